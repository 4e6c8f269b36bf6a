"""Deletions whose answer was lost, and how they are undone."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import pytest
from starlette.exceptions import HTTPException

from quorate.client import BlockingClient, Client, CompactedError
from quorate.client.ops import put
from quorate.console import api, change
from quorate.console.change import Deletion
from quorate.console.past import Past
from quorate.testing import EmbeddedMember
from tests.support.oracle import running

D = [(b"/d/", b"/d0")]  # all that begin with /d/


def ask(endpoint: str, what: Callable[[Client], Awaitable[Any]]) -> Any:
    async def run() -> Any:
        async with Client(endpoint) as client:
            return await what(client)

    return asyncio.run(run())


@pytest.mark.oracle
@pytest.mark.parametrize("kind", ["quorate", "3.6"])
def test_a_deletion_is_found_by_what_it_took(kind: str) -> None:
    """Not what others have deleted before."""
    with running(kind) as member, BlockingClient(member.endpoint) as client:
        for number in range(5):
            seen = client.put(f"/d/{number}", "").header.revision
        what = Deletion(b"/d/", D, Past(0, 0, seen), 0)

        def find() -> int:
            found: int = ask(member.endpoint, lambda client: change.find(client, what))
            return found

        assert find() == 0
        for number in range(7):
            client.put("/other", str(number))
        client.delete("/d/3")
        assert find() == 0
        gone = client.delete("/d/", prefix=True).header.revision
        for number in range(9):
            client.put("/d/1", str(number))
        client.delete("/d/", prefix=True)
        assert find() == gone
        what.revision = gone
        assert ask(member.endpoint, lambda client: change.undelete(client, what))
        assert [pair.key for pair in client.range("/d/", prefix=True).kvs] == [b"/d/0", b"/d/1", b"/d/2", b"/d/4"]


def test_what_others_have_deleted_together_with_newer_keys_was_not_ours(etcd: EmbeddedMember) -> None:
    with etcd.client() as client:
        seen = client.put("/d/1", "").header.revision
        client.put("/d/2", "")
        client.delete("/d/", prefix=True)
    assert ask(etcd.endpoint, lambda client: change.find(client, Deletion(b"/d/", D, Past(0, 0, seen), 0))) == 0


def test_a_deletion_of_several_ranges_is_found(etcd: EmbeddedMember) -> None:
    """Whose keys between them stay."""
    with etcd.client() as client:
        for number in range(5):
            seen = client.put(f"/d/{number}", "").header.revision
    what = Deletion(b"/d/", [(b"/d/0", b"/d/2"), (b"/d/3", b"/d0")], Past(0, 0, seen), 0)
    assert ask(etcd.endpoint, lambda client: change.find(client, what)) == 0
    ask(etcd.endpoint, lambda client: change.delete(client, what))
    assert what.count == 4
    with etcd.client() as client:
        client.put("/other", "")
    assert ask(etcd.endpoint, lambda client: change.find(client, what)) == what.revision


def test_a_deletion_is_found_behind_what_is_compacted(etcd: EmbeddedMember) -> None:
    with etcd.client() as client:
        seen = client.put("/d/1", "").header.revision
        for number in range(9):
            before = client.put("/other", str(number)).header.revision
        gone = client.delete("/d/", prefix=True).header.revision
        client.compact(before)
        what = Deletion(b"/d/", D, Past(0, 0, seen), 0)
        assert ask(etcd.endpoint, lambda client: change.find(client, what)) == gone
        client.compact(gone)
        with pytest.raises(CompactedError):
            ask(etcd.endpoint, lambda client: change.find(client, what))


@pytest.mark.oracle
@pytest.mark.parametrize("kind", ["quorate", "upstream"])
def test_what_lives_with_keys_of_others_stays_away_alone(kind: str) -> None:
    """Whether this user may not read them, so that nobody tells if the lease has ended, or may not write them."""
    with running(kind) as member, BlockingClient(member.endpoint) as client:
        for number in range(50):
            client.put(f"/d/{number:02}", "")
        for number, other in ((7, "/hidden"), (20, "/seen")):
            lease = client.lease_grant(3600).ID
            client.put(f"/d/{number:02}", "", lease=lease)
            seen = client.put(other, "", lease=lease).header.revision
        client.role_add("one")
        client.role_grant("one", "readwrite", "/d/", prefix=True)
        client.role_grant("one", "read", "/seen")
        for name, role in (("root", "root"), ("alice", "one")):
            client.user_add(name, "secret")
            client.user_grant_role(name, role)
        client.auth_enable()
        what = Deletion(b"/d/", D, Past(0, 0, seen), 0)

        async def undo() -> bool:
            async with Client(member.endpoint, user="alice", password="secret") as alice:
                await change.delete(alice, what)
                return await change.undelete(alice, what)

        assert asyncio.run(undo())
    assert (what.count, what.written, what.skipped, sorted(what.skipped_keys)) == (50, 48, 2, [b"/d/07", b"/d/20"])


def deleted(etcd: EmbeddedMember, keys: int) -> Deletion:
    """Delete so many keys."""
    with etcd.client() as client:
        for start in range(0, keys, 100):
            names = [f"/d/{number:03}" for number in range(start, min(start + 100, keys))]
            client.txn([], [put(name, "") for name in names])
    what = Deletion(b"/d/", D, ask(etcd.endpoint, lambda client: change.preview_delete(client, D)).past, 0)
    ask(etcd.endpoint, lambda client: change.delete(client, what))
    return what


def undo(etcd: EmbeddedMember, what: Deletion) -> list[int]:
    """Bring all keys back, and return how many there were after each step."""
    written = []
    while not ask(etcd.endpoint, lambda client: change.undelete(client, what)):
        written.append(what.written)
    return [*written, what.written]


async def press_undo(client: Client, what: Deletion) -> None:
    """Ask for a deletion to be undone, as a page does."""

    async def body() -> dict[str, int]:
        return {"id": 1}

    session = SimpleNamespace(deletions={1: what}, client=client)
    request: Any = SimpleNamespace(json=body, state=SimpleNamespace(session=session))
    await api.undelete(request)


def test_a_cluster_with_another_history_gets_nothing_back(etcd: EmbeddedMember) -> None:
    """Whatever was read before: it is another cluster, or its log is shorter, or too short for its revisions."""
    what = deleted(etcd, 3)
    ask(etcd.endpoint, lambda client: change._read(client, what))
    assert not what.rest
    known = what.past
    others = [
        replace(known, cluster=1),
        replace(known, index=known.index + 999, revision=known.revision + 999),
        replace(known, revision=known.revision - 9),
    ]
    for what.past in others:
        with pytest.raises(HTTPException, match="restored from a backup or replaced"):
            ask(etcd.endpoint, lambda client: press_undo(client, what))
    assert what.written == 0
    what.past = known
    ask(etcd.endpoint, lambda client: press_undo(client, what))
    assert what.written == 3


def test_many_keys_are_brought_back_step_by_step(etcd: EmbeddedMember) -> None:
    what = deleted(etcd, 250)
    with patch.object(change, "AHEAD_BYTES", 1), patch.object(change, "STEP_S", 0):
        assert undo(etcd, what) == [0, 100, 100, 200, 200, 250]


def test_no_page_has_more_keys_than_may_be_large(etcd: EmbeddedMember) -> None:
    what = deleted(etcd, 900)
    with patch.object(Client, "range", autospec=True, side_effect=Client.range) as read:
        assert undo(etcd, what)[-1] == 900
    assert [call.kwargs["limit"] for call in read.call_args_list] == [100] * 9


def test_no_compaction_takes_what_was_read(etcd: EmbeddedMember) -> None:
    what = deleted(etcd, 250)
    with patch.object(change, "STEP_S", 0):
        while what.rest:
            assert not ask(etcd.endpoint, lambda client: change.undelete(client, what))
    with etcd.client() as client:
        client.compact(what.revision)
    assert undo(etcd, what)[-1] == 250


def test_a_compaction_leaves_what_was_read_before(etcd: EmbeddedMember) -> None:
    """And whoever has asked is told where the rest begins."""
    what = deleted(etcd, 250)

    async def undelete(client: Client) -> None:
        await change._read(client, what)
        await client.compact(what.revision)
        await press_undo(client, what)

    with pytest.raises(HTTPException, match="compacted: 100 keys were restored, but not those after /d/099"):
        ask(etcd.endpoint, undelete)


def test_two_pages_undo_the_same(etcd: EmbeddedMember) -> None:
    what = deleted(etcd, 250)

    async def twice(client: Client) -> list[bool]:
        return await asyncio.gather(*[change.undelete(client, what) for _ in range(2)])

    with patch.object(change, "STEP_S", 60):
        assert ask(etcd.endpoint, twice) == [True, True]
    assert what.written == 250


@pytest.mark.oracle
@pytest.mark.parametrize("kind", ["quorate", "upstream"])
@pytest.mark.parametrize("limit", ["--max-request-bytes=262144", "--max-txn-ops=32"])
def test_servers_that_take_less_get_their_keys_back(kind: str, limit: str) -> None:
    with running(kind, flags=[limit]) as member, BlockingClient(member.endpoint) as client:
        for number in range(40):
            seen = client.put(f"/d/{number:02}", "x" * 30_000).header.revision
        what = Deletion(b"/d/", D, Past(0, 0, seen), 0)

        async def undo(client: Client) -> None:
            await change.delete(client, what)
            while not await change.undelete(client, what):
                pass

        ask(member.endpoint, undo)
        assert client.range("/d/", prefix=True, count_only=True).count == 40


@pytest.mark.oracle
@pytest.mark.parametrize("kind", ["quorate", "upstream"])
def test_a_key_that_no_transaction_holds_stays_away_alone(kind: str) -> None:
    with running(kind, flags=["--max-request-bytes=10000"]) as member, BlockingClient(member.endpoint) as client:
        client.put("/d/" + 6000 * "x", "")
        seen = client.put("/d/a", "").header.revision
        what = Deletion(b"/d/", D, Past(0, 0, seen), 0)
        ask(member.endpoint, lambda client: change.delete(client, what))
        assert ask(member.endpoint, lambda client: change.undelete(client, what))
        assert (what.written, what.skipped, client.range("/d/", prefix=True).kvs[0].key) == (1, 1, b"/d/a")
