"""`etcdctl get --stream`, compared with upstream's etcdctl 3.7."""

from collections.abc import Iterator

import pytest

from quorate.client import BlockingClient
from tests.compat.etcdctl.comparison import Setup
from tests.compat.members import running_single
from tests.support.oracle import Member

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]


@pytest.fixture(scope="module")
def member() -> Iterator[Member]:
    with running_single("3.7") as member, BlockingClient(member.endpoint, timeout_s=30) as client:
        for number in range(25):
            client.put(f"k{number:02}", f"v{number}")
        yield member


def run(member: Member, client: str, *words: str) -> tuple[int, str, list[str]]:
    """Run etcdctl, and return its exit status, its stdout, and its stderr without log lines."""
    done = Setup(client, member).run(words)
    return done.code, done.stdout, [line for line in done.stderr.splitlines() if not line.startswith("{")]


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
    upstream = run(member, "3.7", "get", "--stream", *words)
    quorate = run(member, "quorate", "get", "--stream", *words)
    assert quorate == upstream
