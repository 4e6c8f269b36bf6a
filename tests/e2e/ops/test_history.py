"""Tests the `history` command, which lists the revisions of a key and the differences between them."""

import asyncio
import json
import random
import re

import pytest

from quorate.client import Client
from quorate.ops.keys.history import DELETE, PUT, Revision, history
from quorate.ops.keys.rendering import HEX, JSON, TEXT, YAML, difference, render
from quorate.testing import EmbeddedMember
from tests.support.in_process import etcdctl, inspect
from tests.support.oracle import Member, running


def test_values_are_rendered_as_text_json_yaml_or_hex() -> None:
    assert (render(b"").form, render(b"").text) == (TEXT, "")
    assert (render(b"plain").form, render(b"plain").text) == (TEXT, "plain\n")
    assert (render(b'{"a":[1]}').form, render(b'{"a":[1]}').text) == (JSON, '{\n  "a": [\n    1\n  ]\n}\n')
    custom = render(b'{"apiVersion":"example.com/v1","kind":"Thing","spec":{"size":"3"}}')
    assert (custom.form, custom.text) == (YAML, 'apiVersion: example.com/v1\nkind: Thing\nspec:\n  size: "3"\n')
    assert render(b"\0abc").form == render(b"\xff\xfe").form == HEX
    assert render(bytes(range(60, 80))).text.startswith("<=>")
    assert render(b"\0abc").text == f"00000000: {'0061 6263':39}  .abc\n"
    assert "provider aescbc" in render(b"k8s:enc:aescbc:v1:key1:\x01\x02").note


@pytest.mark.parametrize(
    ("old", "new", "changed"),
    [
        (b"same", b"same", []),
        (b"a\nb", b"a\nc", ["-b", "+c"]),
        (b"", b"new", ["+new"]),
        (b'{"a":1,"b":2}', b'{"a":1,"b":3}', ['-  "b": 2', '+  "b": 3']),
        (b'{"a":1}', b'{"a": 1}', ['-{"a":1}', '+{"a": 1}']),
        (b"line", b"line\n", ["-line", "+line"]),
        (b"\0\1", b"\0\2", ["-00000000: 0001", "+00000000: 0002"]),
    ],
)
def test_diff_is_empty_only_for_equal_values(old: bytes, new: bytes, changed: list[str]) -> None:
    lines = [line for line in difference(old, new, "old", "new")[2:] if line[0] in "+-"]
    assert [line.partition("  ")[0] if ": " in line and "0000" in line else line for line in lines] == changed


@pytest.mark.process
@pytest.mark.tier("ci")
@pytest.mark.parametrize("kind", ["quorate", "3.5", "3.7"])
def test_history_returns_every_uncompacted_revision(kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """After random puts, deletes and a compaction, the history equals what was written.

    It must not use a watch from an old revision, because upstream etcd blocks writes while it reads those events.
    """
    monkeypatch.setattr(Client, "watch", None)
    rng = random.Random(7)
    keys = [b"a", b"b", b"c/\0"]
    written: dict[bytes, list[Revision]] = {key: [] for key in keys}
    compacted = 0

    def retained(key: bytes) -> list[Revision]:
        """Return the key's revisions that survive compaction: the one current at the compaction, and all later ones."""
        newest = written[key][::-1]
        kept = [step for step in newest if step.mod_revision > compacted]
        older = newest[len(kept) : len(kept) + 1]
        return kept + [step for step in older if step.kind == PUT or step.mod_revision == compacted]

    async def work(member: Member) -> None:
        nonlocal compacted
        async with Client(member.endpoint) as client:
            lease = (await client.lease_grant(600)).ID
            for number in range(300):
                key = rng.choice(keys)
                last = written[key][-1] if written[key] else Revision(DELETE, 0)
                if rng.random() < 0.2 and last.kind == PUT:
                    revision = (await client.delete(key)).header.revision
                    written[key].append(Revision(DELETE, revision))
                else:
                    value, held = b"%d" % number, rng.choice([0, lease])
                    revision = (await client.put(key, value, lease=held)).header.revision
                    created = last.create_revision or revision
                    written[key].append(Revision(PUT, revision, last.version + 1, created, held, value))
                if number == 150:
                    compacted = revision - rng.randrange(20)
                    await client.compact(compacted, physical=True)
            for key in keys:
                found = await history(client, key, limit=1000, since=1)
                assert not found.more
                assert found.searched == 0
                # Ignore a deletion at exactly the compacted revision, because only some etcd versions keep it.
                assert [step for step in found.revisions if step != Revision(DELETE, compacted)] == [
                    step for step in retained(key) if step != Revision(DELETE, compacted)
                ]
                few = await history(client, key, limit=5)
                assert (few.revisions, few.more) == (found.revisions[:5], True)
                small = await history(client, key, bytes_max=10)
                assert sum(len(step.value) for step in small.revisions) <= 10
                assert small.more
            await client.put(b"a", b"")
            deleted = (await client.delete(b"a")).header.revision
            found = await history(client, b"a", since=deleted, limit=1)
            assert (found.revisions, found.more) == ([Revision(DELETE, deleted)], True)
            await client.put(b"a", b"")
            found = await history(client, b"a", since=deleted + 1)
            assert ([step.kind for step in found.revisions], found.searched) == ([PUT], deleted + 1)

    with running(kind, flags=["--max-txn-ops=50"]) as member:
        asyncio.run(work(member))


def test_history_of_a_long_key_stays_within_the_request_size_limit(etcd: EmbeddedMember) -> None:
    """`history` reads many revisions in one transaction and repeats the key for each, which can exceed the limit."""

    async def work() -> None:
        async with Client(etcd.endpoint) as client:
            for number in range(150):
                await client.put("other", str(number))
            written = (await client.put("k" * 17_000, "")).header.revision
            found = await history(client, b"k" * 17_000)
            assert [step.mod_revision for step in found.revisions] == [written]

    asyncio.run(work())


@pytest.mark.process
def test_history_command_prints_revisions_diffs_and_errors() -> None:
    with running("quorate") as member:
        for value in ("one\ntwo", "one\n2"):
            etcdctl(member, "put", "a", value)
        etcdctl(member, "del", "a")
        etcdctl(member, "put", "a", "again")
        shown = re.sub(r"  (-|\d{4}-\d\d-\d\d \d\d:\d\d:\d\d|WRITTEN) +", "  ", inspect(member, "history", "a").stdout)
        assert shown == (
            "REVISION  VERSION  CHANGE  SIZE  LINES  LEASE\n"
            "       5  1  put      5 B  +1 -0\n"
            "       4  delete\n"
            "       3  2  put      5 B  +1 -1\n"
            "       2  1  put      7 B  +2 -0\n"
        )
        changed = "--- revision 2\n+++ revision 3\n@@ -1,2 +1,2 @@\n one\n-two\n+2\n"
        assert inspect(member, "history", "a", "--diff=3").stdout == changed
        assert inspect(member, "history", "a", "--diff=2..3").stdout == changed
        result = json.loads(inspect(member, "history", "a", "--limit=1", "-w", "json").stdout)
        assert (result["key"], result["more"]) == ("YQ==", True)
        newest = {"type": "PUT", "mod_revision": 5, "create_revision": 5, "version": 1, "lease": 0, "value": "YWdhaW4="}
        result["history"][0].pop("written", None)
        assert result["history"] == [newest]
        assert inspect(member, "history", "b").stdout == (
            "no revisions found: the key never existed, or was deleted before the last compaction; "
            "--from URL searches a backup\n"
        )
        assert inspect(member, "history").returncode == 128
        assert inspect(member, "history", "a", "--diff=x").returncode == 128
        etcdctl(member, "compaction", "5")
        gone = inspect(member, "history", "a", "--diff=2..5")
        assert (gone.returncode, "revision 2 is compacted" in gone.stderr) == (1, True)
