"""`etcdctl get --stream`, compared with upstream's etcdctl 3.7."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator

import pytest

from tests.support.oracle import ROOT, Member, running, upstream_release

pytestmark = [pytest.mark.oracle, pytest.mark.process]


@pytest.fixture(scope="module")
def member() -> Iterator[Member]:
    with running("3.7") as member:
        for number in range(25):
            run(member, [upstream_release("3.7", "etcdctl")], "put", f"k{number:02}", f"v{number}")
        yield member


def run(member: Member, command: list[str], *words: str) -> tuple[int, str, list[str]]:
    """Return status, output, and errors without log lines."""
    env = {"PYTHONPATH": str(ROOT / "src")}
    words = (*command, f"--endpoints={member.endpoint}", *words)
    done = subprocess.run(words, capture_output=True, text=True, timeout=30, check=False, env=env)
    return done.returncode, done.stdout, [line for line in done.stderr.splitlines() if not line.startswith("{")]


@pytest.mark.parametrize(
    "words",
    [
        ["k", "--prefix"],
        ["k", "--prefix", "-w", "json"],
        ["k", "--prefix", "--limit=12", "-w", "fields"],
        ["k", "--prefix", "--keys-only"],
        ["k", "--prefix", "--count-only", "-w", "fields"],
        ["k", "--prefix", "--order=DESCEND"],
        ["k", "--rev=9999"],
        ["none"],
    ],
    ids=" ".join,
)
def test_get_stream_matches_upstream(member: Member, words: list[str]) -> None:
    upstream = run(member, [upstream_release("3.7", "etcdctl")], "get", "--stream", *words)
    quorate = run(member, [sys.executable, "-m", "quorate.cli.etcdctl.main"], "get", "--stream", *words)
    assert quorate == upstream
