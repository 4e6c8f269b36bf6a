"""Quorate's public Python names, commands and flags match the list in surface.txt."""

import subprocess
import sys

import pytest

from tests.compat.released.surface import LISTING, Surface, incompatibilities, parse
from tests.support.oracle import ROOT, environment


@pytest.fixture(scope="module")
def current() -> Surface:
    """List the public API from the source files, even if this process has imported the compiled package."""
    command = [sys.executable, "-m", "tests.compat.released.surface"]
    return parse(subprocess.check_output(command, cwd=ROOT, env=environment(), text=True, timeout=100))


def test_no_public_name_or_parameter_of_earlier_release_was_removed(current: Surface) -> None:
    assert list(incompatibilities(parse(LISTING.read_text()), current)) == []


def test_surface_txt_lists_every_public_name(current: Surface) -> None:
    listed = parse(LISTING.read_text())
    assert [name for name, words in current.items() if listed.get(name) != words] == [], "run make api-listing"


@pytest.mark.parametrize(
    ("now", "problem"),
    [
        ("f: a b= * c=", ""),
        ("f: a= b= new= * c= d= **kwargs", ""),
        ("f: a b= c=", ""),
        ("g: a b= * c=", "f is gone"),
        ("f: a b= * **kwargs", "f: parameter c is gone or has lost its default"),
        ("f: a b * c=", "f: parameter b is gone or has lost its default"),
        ("f: a b= * c= d", "f: new parameter d has no default"),
        ("f: a new= b= * c=", "f: positional parameters have moved"),
        ("f: a * b= c=", "f: positional parameters have moved"),
    ],
)
def test_incompatible_changes_are_detected(now: str, problem: str) -> None:
    assert "".join(incompatibilities(parse("f: a b= * c="), parse(now))) == problem
