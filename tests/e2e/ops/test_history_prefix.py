"""Tests `quorate history --prefix`, which lists the changes to all keys under a prefix."""

import base64
import json
import shlex

import pytest

from quorate.client import BlockingClient, ops
from tests.e2e.cli.commands import output
from tests.support.oracle import LONG_TIMEOUT_FLAGS, running

pytestmark = [pytest.mark.process, pytest.mark.tier("release")]


@pytest.mark.parametrize("kind", ["quorate", "3.7", pytest.param("3.5", marks=pytest.mark.tier("release"))])
def test_changes_are_listed_and_the_suggested_command_undoes_the_deletions(kind: str) -> None:
    with running(kind) as member, BlockingClient(member.endpoint, timeout_s=30) as client:

        def history(*flags: str) -> str:
            return output("history", f"--endpoints={member.endpoint}", *LONG_TIMEOUT_FLAGS, "--prefix=/my app/", *flags)

        def changes(*flags: str) -> list[tuple[int, int, int, bytes]]:
            found = json.loads(history("-w", "json", *flags))["changes"]
            return [(each["revision"], each["puts"], each["deletes"], base64.b64decode(each["key"])) for each in found]

        assert history() == "no changes found under this prefix\n"
        client.txn([], [ops.put(f"/my app/{name}", "1") for name in "abc"])
        client.txn([], [ops.put("/elsewhere", "1"), ops.put("/my app/d", "1"), ops.delete("/my app/c")])
        client.delete("/my app/d")
        client.delete("/my app/", prefix=True)
        client.put("/my app/\x1b[2J", "1")
        client.put("/elsewhere", "2")
        expected = [(6, 1, 0, b"/my app/\x1b[2J"), (5, 0, 2, b"/my app/a")]
        expected += [(4, 0, 1, b"/my app/d"), (3, 1, 1, b"/my app/d")]
        assert changes() == [*expected, (2, 3, 0, b"/my app/a")]
        assert changes("--since=5") == expected[:2]
        assert "raise --limit" in history("--limit=3")

        client.compact(2)
        assert changes() == expected
        text = history()
        assert "up to revision 2 is compacted" in text
        assert "\x1b" not in text
        output(*shlex.split(text.splitlines()[-1])[1:], "--yes")
        assert [pair.key[-1:] for pair in client.range("/my app/", prefix=True).kvs] == [b"a", b"b", b"d"]
