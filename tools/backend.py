"""The build backend: setuptools, plus the compiler's requirements when the package is compiled."""

import os
import shutil
import sys
import sysconfig
from pathlib import Path
from typing import Any

# pip reads `requires-python` only after it has run setup.py, which an older Python cannot parse.
if sys.version_info < (3, 15):  # noqa: UP036
    raise SystemExit(f"quorate: Python 3.15 is required, but {sys.executable} is {sys.version.split()[0]}")

import tomllib

from setuptools import build_meta
from setuptools.build_meta import (
    build_sdist,
    get_requires_for_build_sdist,
    prepare_metadata_for_build_wheel,
)

__all__ = [
    "build_editable",
    "build_sdist",
    "build_wheel",
    "get_requires_for_build_sdist",
    "get_requires_for_build_wheel",
    "prepare_metadata_for_build_wheel",
]


def build_wheel(
    wheel_directory: str, config_settings: dict[str, Any] | None = None, metadata_directory: str | None = None
) -> str:
    """Build a wheel without the deleted and compiled modules that an earlier build has left for setuptools to pack."""
    for staged in [*Path("build").glob("lib*"), *Path("build").glob("bdist*")]:
        shutil.rmtree(staged)
    return build_meta.build_wheel(wheel_directory, config_settings, metadata_directory)


def build_editable(*_arguments: object, **_options: object) -> str:
    raise SystemExit("quorate: editable installations are not supported; install without -e, and put src on PYTHONPATH")


def require_build_tools() -> None:
    """Exit if the C compiler or Python's headers are missing, and name their packages."""
    compiler = (os.environ.get("CC") or sysconfig.get_config_var("CC") or "gcc").split()[0]
    header = Path(sysconfig.get_path("include"), "Python.h")
    python = f"python{sysconfig.get_python_version()}"
    missing = []
    if not shutil.which(compiler):
        missing.append(f"the C compiler {compiler} is missing; install the package gcc, or set CC")
    if not header.exists():
        packages = f"{python}-dev (Debian, Ubuntu) or {python}-devel (Fedora, RHEL)"
        missing.append(f"{header} is missing; install the package {packages}")
    if missing:
        lines = [*missing, "to install without compiling, set QUORATE_PURE=1; the server is then slower"]
        raise SystemExit("\n".join(f"quorate: {line}" for line in lines))


def get_requires_for_build_wheel(config_settings: dict[str, Any] | None = None) -> list[str]:  # noqa: ARG001
    """Return the requirements of a wheel build besides setuptools: none with QUORATE_PURE=1."""
    if sys.platform == "win32":
        raise SystemExit("quorate: the server and the commands do not run on Windows; install quorate-client instead")
    if os.environ.get("QUORATE_PURE") == "1":
        return []
    require_build_tools()
    project = tomllib.loads((Path(__file__).resolve().parent.parent / "pyproject.toml").read_text())
    wanted: list[str] = project["dependency-groups"]["compile"]
    return wanted
