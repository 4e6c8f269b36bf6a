"""The package's description is the README, without links that would be broken on a package index."""

import re
import runpy
import sys

import pytest

from quorate.version import VERSION
from tests.support.oracle import ROOT

REPOSITORY = "https://example.com/owner/name"
README = (ROOT / "README.md").read_text()


def targets(text):
    return re.findall(r'(?:\]\(|\]: |(?:href|src|srcset)=")([^\s)"]+)', text)


@pytest.fixture
def description(monkeypatch, tmp_path):
    """Return a function that runs setup.py with these project URLs, and returns the package's description."""
    arguments = {}
    monkeypatch.setenv("QUORATE_PURE", "1")
    monkeypatch.setattr("setuptools.setup", arguments.update)
    monkeypatch.setattr(sys, "path", list(sys.path))
    for name in ("README.md", "src", "tools"):
        (tmp_path / name).symlink_to(ROOT / name)
    (tmp_path / "setup.py").write_text((ROOT / "setup.py").read_text())

    def run(urls):
        (tmp_path / "pyproject.toml").write_text(f"[project.urls]\n{urls}")
        runpy.run_path(str(tmp_path / "setup.py"))
        return arguments["long_description"]

    return run


def test_relative_links_become_text_without_a_repository(description):
    text = description("")
    assert targets(text) == [each for each in targets(README) if each.startswith(("https:", "#"))]
    assert "The license is Apache 2.0; NOTICE has the credits." in text


@pytest.mark.parametrize("suffix", ["", "/", ".git"])
def test_relative_links_point_to_the_tag_in_the_repository(description, suffix):
    text = description(f'Repository = "{REPOSITORY}{suffix}"')
    for before, after in zip(targets(README), targets(text), strict=True):
        view = "raw" if before.endswith(".webp") else "blob"
        assert after == (before if before.startswith(("https:", "#")) else f"{REPOSITORY}/{view}/v{VERSION}/{before}")
