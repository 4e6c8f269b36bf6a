"""The object cache returns what the compiler would produce, whatever happens to its folder."""

import errno
import os
import runpy
import shutil
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.support.oracle import ROOT

ObjectCache = runpy.run_path(str(ROOT / "tools/object_cache.py"))["ObjectCache"]
FILES = {
    "unit.c": '#include "local.h"\n#include <system.h>\nint scale(int x) { return x * LOCAL + SYSTEM + EXTRA; }\n',
    "include/local.h": "#define LOCAL 3\n#ifndef EXTRA\n#define EXTRA 0\n#endif\n",
    "system/system.h": "#define SYSTEM 5\n",
    "cc": '#!/bin/sh\nexec gcc "$@"\n',
}


def run(command):
    subprocess.run(command, check=True)


def command(*flags):
    """Return a command like those of setuptools, which name the checkout's virtual environment."""
    includes = [f"-I{Path.cwd()}/.venv/include", "-Iinclude", "-isystem", "system"]
    return ["./cc", "-g", *includes, "-c", "unit.c", "-o", "unit.o", "-O1", "-g0", *flags]


def fresh(*flags):
    run(command(*flags))
    return Path("unit.o").read_bytes()


def build(folder, *flags, run=run):
    """Compile as a new build would. Return whether the cache had the object, and the object."""
    Path("unit.o").unlink(missing_ok=True)
    cache = ObjectCache(folder)
    cache.compile(command(*flags), run)
    cache.trim()
    return bool(cache.hits), Path("unit.o").read_bytes()


def edit(name, old, new):
    """Change a file, but not its modification time."""
    path = Path(name)
    status = path.stat()
    path.write_text(path.read_text().replace(old, new))
    os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns))


@pytest.fixture
def folder(monkeypatch, tmp_path):
    """Enter a small checkout, and return the folder of a cache."""
    for name, text in FILES.items():
        path = tmp_path / "checkout" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    monkeypatch.chdir(tmp_path / "checkout")
    Path("cc").chmod(0o755)
    return tmp_path / "cache"


def test_checkout_at_another_path_gets_the_object_without_compiling(folder, monkeypatch, tmp_path):
    assert build(folder) == (False, fresh())
    monkeypatch.chdir(shutil.copytree(".", tmp_path / "another checkout"))
    assert build(folder, run=pytest.fail) == (True, fresh())


def test_debug_information_names_the_right_checkout(folder, monkeypatch, tmp_path):
    flags = ("-g", "-gz=none")  # uncompressed, so that the path can be found
    build(folder, *flags)
    monkeypatch.chdir(shutil.copytree(".", tmp_path / "another checkout"))
    hit, content = build(folder, *flags)
    assert not hit
    assert os.getcwdb() in content


@pytest.mark.parametrize(
    ("name", "old", "new"),
    [
        ("unit.c", "x *", "x /"),
        ("include/local.h", "3", "7"),
        ("system/system.h", "5", "7"),
        ("cc", '"$@"', '"$@" -ffunction-sections'),
    ],
)
def test_changed_file_is_compiled_again(folder, name, old, new):
    _, before = build(folder)
    edit(name, old, new)
    assert build(folder) == (False, fresh())
    assert fresh() != before


@pytest.mark.parametrize("flag", ["-O0", "-DEXTRA=1", "-ffunction-sections", "-Wa,--defsym,added=1"])
def test_changed_flag_is_compiled_again(folder, flag):
    _, before = build(folder)
    assert build(folder, flag) == (False, fresh(flag))
    assert fresh(flag) != before


def test_new_header_earlier_in_the_search_path_is_noticed(folder):
    build(folder)
    Path("include/system.h").write_text("#define SYSTEM 7\n")
    assert build(folder) == (False, fresh())


@pytest.mark.parametrize("line", ["Target: ", "gcc version "])
def test_other_compiler_under_the_same_name_is_noticed(folder, line):
    build(folder)
    edit("cc", 'exec gcc "$@"', f'{{ gcc "$@" 2>&1 >&3 | sed "s/^{line}/&other/" >&2; }} 3>&1')
    assert [build(folder)[0] for _ in range(2)] == [False, True]


def test_profiled_objects_are_not_cached(folder):
    Path("main.c").write_text("int scale(int); int main(void) { return scale(1) != 8; }\n")
    assert os.getcwdb() + b"/unit.gcda" in build(folder, "-fprofile-generate")[1]
    run(["gcc", "-fprofile-generate", "main.c", "unit.o", "-o", "train"])
    run(["./train"])
    use = ["-fprofile-use", "-Werror=missing-profile"]
    assert build(folder, *use) == (False, fresh(*use))
    assert not folder.exists()


def test_source_that_changes_during_a_compilation_does_not_corrupt_the_entry(folder):
    def run_after_truncation(command):
        Path("unit.c").write_text("")
        run(command)

    build(folder, run=run_after_truncation)
    Path("unit.c").write_text(FILES["unit.c"])
    assert build(folder) == (True, fresh())


@pytest.mark.parametrize(("old", "new"), [("local.h", "absent.h"), ("return", "retrun")])
def test_compiler_error_is_reported_and_not_cached(folder, capfd, old, new):
    edit("unit.c", old, new)
    with pytest.raises(subprocess.CalledProcessError):
        build(folder)
    assert new in capfd.readouterr().err
    assert not folder.exists()


def test_interrupted_compilation_is_not_cached(folder):
    def interrupted(command):
        Path(command[-1]).write_bytes(b"\x7fELF")
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        build(folder, run=interrupted)
    assert build(folder) == (False, fresh())


@pytest.mark.parametrize(
    "corrupt",
    [lambda _: b"", lambda data: data[:-1], lambda data: data[:99] + bytes([data[99] ^ 1]) + data[100:]],
    ids=["empty", "truncated", "flipped"],
)
def test_corrupt_entry_is_replaced(folder, corrupt):
    build(folder)
    (entry,) = folder.iterdir()
    entry.write_bytes(corrupt(entry.read_bytes()))
    assert build(folder) == (False, fresh())
    assert build(folder) == (True, fresh())


def test_simultaneous_builds_store_one_entry(folder):
    barrier = threading.Barrier(2, timeout=60)

    def run_together(command):
        run(command)
        barrier.wait()

    with ThreadPoolExecutor(2) as pool:
        list(pool.map(lambda _: ObjectCache(folder).compile(command(), run_together), range(2)))
    assert Path("unit.o").read_bytes() == fresh()
    assert len(list(folder.iterdir())) == 1
    assert build(folder) == (True, fresh())


def test_build_succeeds_if_the_folder_cannot_be_created(folder):
    folder.touch()
    assert build(folder / "objects") == (False, fresh())


def test_full_disk_leaves_no_partial_entry(folder, monkeypatch):
    write_bytes = Path.write_bytes

    def write_until_full(path, data):
        if path.parent != folder:
            return write_bytes(path, data)
        write_bytes(path, data[:10])
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(Path, "write_bytes", write_until_full)
    assert build(folder) == (False, fresh())
    assert not list(folder.iterdir())


def test_read_only_cache_is_still_read(folder, monkeypatch):
    def read_only(function):  # permissions would not stop root
        def call(path, *arguments, **options):
            if Path(path).parent == folder:
                raise OSError(errno.EROFS, "Read-only file system")
            return function(path, *arguments, **options)

        return call

    build(folder)
    for owner, name in ((os, "utime"), (Path, "unlink"), (Path, "write_bytes")):
        monkeypatch.setattr(owner, name, read_only(getattr(owner, name)))
    ObjectCache(folder).trim(0)
    assert build(folder) == (True, fresh())
    assert build(folder, "-O0") == (False, fresh("-O0"))


def test_trim_removes_the_least_recently_used_entries_and_no_other_files(tmp_path):
    cache = ObjectCache(tmp_path)
    for age, digit in enumerate("abc"):
        cache.store(digit * 64, b"object")
        os.utime(tmp_path / f"{digit * 64}.o.gz", (9 - age, 9 - age))
    size = (tmp_path / f"{'a' * 64}.o.gz").stat().st_size
    for name in ("notes.o.gz", f"{'d' * 64}.o.gz.unfinished"):
        (tmp_path / name).write_text("old")
        os.utime(tmp_path / name, (1, 1))
    assert cache.load("c" * 64) == b"object"
    cache.trim(2 * size)
    assert sorted(path.name[0] for path in tmp_path.iterdir()) == ["a", "c", "n"]


SETUP = """
import runpy, sys, setuptools
setup, found = setuptools.setup, {}
setuptools.setup = found.update
runpy.run_path(sys.argv.pop(1))
unit = setuptools.Extension("unit", ["unit.c"], ["include", "system"], extra_compile_args=["-g0"])
setup(ext_modules=[unit], cmdclass=found["cmdclass"], py_modules=[])
"""


@pytest.mark.tier("release")
def test_setup_caches_in_the_named_folder_or_else_in_build(folder, monkeypatch, tmp_path):
    def build_extension(**variables):
        words = [sys.executable, "-c", SETUP, ROOT / "setup.py", "build_ext", "--inplace"]
        return subprocess.check_output(words, env=os.environ | {"QUORATE_PURE": "1"} | variables, text=True)

    monkeypatch.delenv("QUORATE_OBJECT_CACHE", raising=False)
    another = shutil.copytree(".", tmp_path / "another checkout")
    assert "reused 0 of 1 object files from build/objects" in build_extension()
    (library,) = Path.cwd().glob("unit.*.so")
    shutil.move("build/objects", folder)
    monkeypatch.chdir(another)
    assert f"reused 1 of 1 object files from {folder}" in build_extension(QUORATE_OBJECT_CACHE=str(folder))
    assert Path(library.name).read_bytes() == library.read_bytes()
    assert not Path("build/objects").exists()
