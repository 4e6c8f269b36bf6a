"""The build step: mypyc translates the modules listed by tools/compiled.py to C, which is compiled on all cores.

With QUORATE_PURE=1 nothing is compiled and the package runs interpreted. QUORATE_OPT sets the C optimization level for
all modules. By default only the hot modules are fully optimized, which halves the build time.

QUORATE_PROFILE=generate instruments the hot modules, and QUORATE_PROFILE=use optimizes them with the profile that they
have since written to build/. That needs GCC, and both builds must run in one source directory: see `make dist`.

Object files are cached in the folder QUORATE_OBJECT_CACHE, by default in build/: see tools/object_cache.py. mypyc
always runs, because compiled modules also embed the constants that they import from interpreted ones.
"""

import os
import re
import runpy
import shutil
import sys
import tomllib
import zlib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from setuptools import Extension, setup
from setuptools.command.build_ext import build_ext

ROOT = Path(__file__).resolve().parent
sys.path.insert(0, str(ROOT / "tools"))

from compiled import client_modules, compiled_modules, hot_modules  # noqa: E402
from object_cache import ObjectCache  # noqa: E402

CORES = os.cpu_count() or 1
TARGET = Path(f"build/c-{sys.implementation.cache_tag}")
UNITS = 8  # C files per kind (hot and cold); the compiler reads 2 MB of declarations for each
LEVELS = {"hot": "-O2", "runtime": "-O2", "cold": "-Og"}  # -Og compiles almost as fast as -O0, into 40% less code
C_FLAGS = [
    "-fcommon",  # every C file defines the table of its imports
    "-w",  # this and the next: the analyses behind warnings are wasted on generated code
    "-Wno-all",
    "--param=ggc-min-heapsize=500000",  # in kB; GCC collects garbage less often, and Clang ignores it
]
PROFILE = os.environ.get("QUORATE_PROFILE", "")
PROFILE_FLAGS = {
    "": [],
    "generate": ["-fprofile-generate"],
    # Threads make the counts inexact. Code that the training did not reach must not be optimized for size.
    "use": ["-fprofile-use", "-fprofile-correction", "-fprofile-partial-training", f"-flto={CORES}"],
}
TOP_LEVEL = re.compile(r"^char CPyDef_\w+___top_level__\(void\)", re.MULTILINE)

# The parts of Python.h that a shim needs. Parsing the full header would take longer than compiling all shims.
SHIM_HEADER = """
typedef struct _object PyObject;
#define NULL ((void *)0)
#define PyMODINIT_FUNC __attribute__((visibility("default"))) PyObject *
#define Py_DECREF Py_DecRef
void Py_DecRef(PyObject *);
void PyErr_Clear(void);
void *PyCapsule_GetPointer(PyObject *, const char *);
PyObject *Py_BuildValue(const char *, ...);
PyObject *PyImport_ImportModuleLevel(const char *, PyObject *, PyObject *, PyObject *, int);
PyObject *PyObject_GetAttrString(PyObject *, const char *);
"""


def extensions() -> list[Extension]:
    """Return the libraries that hold the modules' code, and a shim for each module, which imports it from there.

    The clients' modules have their own library, because `etcdctl` would spend a tenth of its time on loading the rest.
    """
    from mypyc.build import include_dir, mypycify

    if PROFILE not in PROFILE_FLAGS:
        raise SystemExit(f"quorate: QUORATE_PROFILE must be generate or use, not {PROFILE!r}")
    if PROFILE == "use" and not any(Path("build").rglob("hot_native_*.gcda")):
        raise SystemExit("quorate: build/ has no profile; build with QUORATE_PROFILE=generate, and run tools/train.py")
    print("quorate: checking types and writing C code", flush=True)
    os.environ["MYPYPATH"] = str(ROOT / "src")
    client = client_modules(ROOT)
    groups = [
        (["src/" + name.replace(".", "/") + ".py" for name in names], f"quorate.{library}")
        for library, names in (
            ("client_native", client),
            ("native", [name for name in compiled_modules(ROOT) if name not in client]),
        )
    ]
    # With its cache, mypyc 2.5 leaves out C files that the cached modules need, and the library fails to load.
    options = ["--follow-imports=silent", "--explicit-package-bases", f"--cache-dir={os.devnull}"]
    made = mypycify(
        [*options, *(file for files, _ in groups for file in files)],
        debug_level="0",
        multi_file=True,
        separate=groups,
        target_dir=str(TARGET),
    )
    # Use the same paths in every build, wherever mypyc is installed, so that object files can be reused.
    shutil.copytree(include_dir(), TARGET / "runtime", dirs_exist_ok=True)
    for extension in made:
        if extension.name.endswith("__mypyc"):
            extension.include_dirs = [str(TARGET / name) for name in ("runtime", "runtime/strings", ".", "quorate")]
            extension.sources = joined(extension)
            extension.extra_compile_args = [*extension.extra_compile_args, *C_FLAGS]
            extension.extra_link_args = [*PROFILE_FLAGS[PROFILE], "-O2", "-w"] if PROFILE else []
        else:
            path = Path(extension.sources[0])
            path.write_text(path.read_text().replace("#include <Python.h>", SHIM_HEADER))
    return made


def joined(library: Extension) -> list[str]:
    """Write a few C files that together hold all of the library's sources, and return them."""
    title = library.name.removeprefix("quorate.").removesuffix("__mypyc")
    hot = {f"__native_{name.replace('.', '___')}.c" for name in hot_modules(ROOT)}
    units: dict[str, list[str]] = {}
    for source in sorted(library.sources):
        name = Path(source).name
        kind, number = "cold", zlib.crc32(name.encode()) % UNITS
        if name in hot:
            kind = "hot"
        elif not name.startswith("__native_quorate___"):
            kind, number = "runtime", 0
        units.setdefault(f"{kind}_{title}_{number}.c", []).append(Path(source).read_text())
    for unit, texts in units.items():
        # A module's top level is a seventh of the code, and runs only once.
        (TARGET / unit).write_text(TOP_LEVEL.sub(r'__attribute__((cold, optimize("Og"))) \g<0>', "\n".join(texts)))
    return [str(TARGET / unit) for unit in units]


class ParallelBuild(build_ext):
    """Compiles on all cores and prints progress. setuptools would compile an extension's files one at a time."""

    def finalize_options(self) -> None:
        """Build the extensions in parallel."""
        super().finalize_options()
        self.parallel = CORES
        self.force = True  # the object cache compares contents, where setuptools would compare modification times

    def build_extensions(self) -> None:
        """Compile and link."""
        compile_some = self.compiler.compile
        pool = ThreadPoolExecutor(CORES)
        cache = ObjectCache(Path(os.environ.get("QUORATE_OBJECT_CACHE") or "build/objects"))
        runner = "call" if hasattr(self.compiler, "call") else "spawn"  # older versions of setuptools have only spawn
        run = getattr(self.compiler, runner)

        def run_cached(command: list[str], **options: Any) -> None:
            if "-c" in command:
                cache.compile(command, lambda changed: run(changed, **options))
            else:
                run(command, **options)

        def compile_one(source: str, options: dict[str, Any]) -> list[str]:
            kind = Path(source).name.partition("_")[0]
            level = f"-O{os.environ['QUORATE_OPT']}" if "QUORATE_OPT" in os.environ else LEVELS.get(kind, "-O1")
            profiled = PROFILE_FLAGS[PROFILE] if kind in ("hot", "runtime") else []
            options["extra_postargs"] = [*options["extra_postargs"], level, *profiled]
            objects: list[str] = compile_some([source], **options)
            if kind in LEVELS and Path(objects[0]) not in cache.hits:
                print(f"quorate: compiled {Path(source).name}", flush=True)
            return objects

        def compile_all(sources: list[str], **options: Any) -> list[str]:
            ordered = sorted(sources, reverse=True)  # hot_... before cold_...: the longest first
            parts = [pool.submit(compile_one, source, dict(options)) for source in ordered]
            return [name for part in parts for name in part.result()]

        self.compiler.compile = compile_all
        setattr(self.compiler, runner, run_cached)
        try:
            with pool:
                super().build_extensions()
        finally:
            cache.trim()
        total = len(cache.hits) + len(cache.misses)
        print(f"quorate: reused {len(cache.hits)} of {total} object files from {cache.folder}", flush=True)


def description(root: Path) -> str:
    """Return the README for a package index, where relative links do not work.

    They point to the release's tag in `project.urls.Repository`. Without that URL, only their text is kept.
    """
    text = (root / "README.md").read_text("utf-8")
    link = re.compile(r"\[([^]]+)\]\((?!\w+:|#)([^\s)]+)\)")
    urls = tomllib.loads((root / "pyproject.toml").read_text("utf-8"))["project"].get("urls", {})
    if "Repository" not in urls:
        return re.sub(r"<picture>.*</picture>", "", link.sub(r"\1", text))
    repository = urls["Repository"].rstrip("/").removesuffix(".git")
    tag = "v" + runpy.run_path(str(root / "src/quorate/version.py"))["VERSION"]
    text = link.sub(rf"[\1]({repository}/blob/{tag}/\2)", text)
    return re.sub(r'\b(src|srcset)="(?!\w+:)', rf'\1="{repository}/raw/{tag}/', text)


# pip also runs this file to read the metadata, and so does an sdist build.
compiling = os.environ.get("QUORATE_PURE") != "1" and not {"egg_info", "dist_info", "sdist"} & set(sys.argv)
setup(
    ext_modules=extensions() if compiling else [],
    cmdclass={"build_ext": ParallelBuild},
    long_description=description(ROOT),
    long_description_content_type="text/markdown",
)
