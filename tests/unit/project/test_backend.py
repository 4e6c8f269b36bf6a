"""The build backend names the system packages that a compilation lacks."""

import runpy
import sys

import pytest

from tests.support.oracle import ROOT


@pytest.fixture
def requirements(monkeypatch, tmp_path):
    """Return the hook that pip calls first, on a system that has everything."""
    hook = runpy.run_path(str(ROOT / "tools/backend.py"))["get_requires_for_build_wheel"]
    (tmp_path / "Python.h").touch()
    monkeypatch.setattr("sysconfig.get_path", lambda _: str(tmp_path))
    monkeypatch.setenv("CC", "true -pthread")
    monkeypatch.delenv("QUORATE_PURE", raising=False)
    assert hook()
    return hook


def test_missing_headers_are_named_unless_nothing_is_compiled(requirements, monkeypatch, tmp_path):
    (tmp_path / "Python.h").unlink()
    with pytest.raises(SystemExit, match=f"Python.h is missing; install the package python3.{sys.version_info[1]}-dev"):
        requirements()
    monkeypatch.setenv("QUORATE_PURE", "1")
    assert requirements() == []


def test_missing_compiler_is_named(requirements, monkeypatch):
    monkeypatch.setenv("CC", "absent-cc -pthread")
    with pytest.raises(SystemExit, match="absent-cc is missing; install the package gcc"):
        requirements()


def test_installation_on_windows_names_the_client_package(requirements, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(sys, "platform", "win32")
        with pytest.raises(SystemExit, match="do not run on Windows; install quorate-client"):
            requirements()


def test_older_python_is_refused_before_the_build(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(sys, "version_info", (3, 14, 0))
        with pytest.raises(SystemExit, match=r"Python 3\.15 is required"):
            runpy.run_path(str(ROOT / "tools/backend.py"))
