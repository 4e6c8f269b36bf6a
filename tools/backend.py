"""The build backend: setuptools, plus the compiler's requirements when the package is compiled."""

import os
import shutil
import tomllib
from pathlib import Path
from typing import Any

from setuptools import build_meta
from setuptools.build_meta import (
    build_sdist,
    get_requires_for_build_sdist,
    prepare_metadata_for_build_wheel,
)

__all__ = [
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


def get_requires_for_build_wheel(config_settings: dict[str, Any] | None = None) -> list[str]:  # noqa: ARG001
    """Return the requirements of a wheel build besides setuptools: none with QUORATE_PURE=1."""
    if os.environ.get("QUORATE_PURE") == "1":
        return []
    project = tomllib.loads((Path(__file__).resolve().parent.parent / "pyproject.toml").read_text())
    wanted: list[str] = project["dependency-groups"]["compile"]
    return wanted
