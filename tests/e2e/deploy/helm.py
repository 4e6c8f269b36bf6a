"""Finds Helm."""

import shutil
from pathlib import Path

import pytest

from tests.support.oracle import CACHE


def helm_path():
    found = shutil.which(CACHE / "helm/bin/helm") or shutil.which("helm")
    return Path(found or pytest.skip("Helm is not installed; `make helm` does it"))
