"""The build backend: setuptools, plus the compiler's requirements when the package is compiled."""

import os
import tomllib
from pathlib import Path
from typing import Any

from setuptools.build_meta import (
    build_sdist,
    build_wheel,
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


def get_requires_for_build_wheel(config_settings: dict[str, Any] | None = None) -> list[str]:  # noqa: ARG001
    """Return the requirements of a wheel build besides setuptools: none with QUORATE_PURE=1."""
    if os.environ.get("QUORATE_PURE") == "1":
        return []
    project = tomllib.loads((Path(__file__).resolve().parent.parent / "pyproject.toml").read_text())
    wanted: list[str] = project["dependency-groups"]["compile"]
    return wanted
