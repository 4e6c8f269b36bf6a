"""Undoing deletions, and finding the revision of a deletion whose response was lost."""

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
from tests.support.tiers import BOTH_KINDS

PREFIX_RANGES = [(b"/d/", b"/d0")]  # all keys with the prefix /d/


def with_client(endpoint: str, action: Callable[[Client], Awaitable[Any]]) -> Any:
    async def run() -> Any:
        async with Client(endpoint) as client:
            return await action(client)

    return asyncio.run(run())


@pytest.mark.tier("ci")
@pytest.mark.parametrize("kind", ["quorate", "3.6"])
def test_revision_of_a_deletion_is_found_from_the_keys_it_deleted(kind: str) -> None:
    """If another client deleted one of the keys earlier, the console must not mistake that deletion for its own."""
    with running(kind) as member, BlockingClient(member.endpoint) as client:
        for number in range(5):
            revision = client.put(f"/d/{number}", "").header.revision
        deletion = Deletion(b"/d/", PREFIX_RANGES, Past(0, 0, revision), 0)

        def find() -> int:
            found: int = with_client(member.endpoint, lambda client: change.find(client, deletion))
            return found

        assert find() == 0
        for number in range(7):
            client.put("/other", str(number))
        client.delete("/d/3")
        assert find() == 0
        deleted_at = client.delete("/d/", prefix=True).header.revision
        for number in range(9):
            client.put("/d/1", str(number))
        client.delete("/d/", prefix=True)
        assert find() == deleted_at
        deletion.revision = deleted_at
        assert with_client(member.endpoint, lambda client: change.undelete(client, deletion))
        assert [pair.key for pair in client.range("/d/", prefix=True).kvs] == [b"/d/0", b"/d/1", b"/d/2", b"/d/4"]


def test_deletion_that_includes_newer_keys_is_not_attributed_to_the_console(etcd: EmbeddedMember) -> None:
    with etcd.client() as client:
        revision = client.put("/d/1", "").header.revision
        client.put("/d/2", "")
        client.delete("/d/", prefix=True)
    assert (
        with_client(
            etcd.endpoint, lambda client: change.find(client, Deletion(b"/d/", PREFIX_RANGES, Past(0, 0, revision), 0))
        )
        == 0
    )


def test_revision_of_a_deletion_of_several_key_ranges_is_found(etcd: EmbeddedMember) -> None:
    """The deletion covers two key ranges, and leaves the key between them in place."""
    with etcd.client() as client:
        for number in range(5):
            revision = client.put(f"/d/{number}", "").header.revision
    deletion = Deletion(b"/d/", [(b"/d/0", b"/d/2"), (b"/d/3", b"/d0")], Past(0, 0, revision), 0)
    assert with_client(etcd.endpoint, lambda client: change.find(client, deletion)) == 0
    with_client(etcd.endpoint, lambda client: change.delete(client, deletion))
    assert deletion.count == 4
    with etcd.client() as client:
        client.put("/other", "")
    assert with_client(etcd.endpoint, lambda client: change.find(client, deletion)) == deletion.revision


def test_deletion_is_found_until_its_revision_is_compacted(etcd: EmbeddedMember) -> None:
    with etcd.client() as client:
        revision = client.put("/d/1", "").header.revision
        for number in range(9):
            before = client.put("/other", str(number)).header.revision
        deleted_at = client.delete("/d/", prefix=True).header.revision
        client.compact(before)
        deletion = Deletion(b"/d/", PREFIX_RANGES, Past(0, 0, revision), 0)
        assert with_client(etcd.endpoint, lambda client: change.find(client, deletion)) == deleted_at
        client.compact(deleted_at)
        with pytest.raises(CompactedError):
            with_client(etcd.endpoint, lambda client: change.find(client, deletion))


@pytest.mark.tier("ci")
@pytest.mark.parametrize("kind", BOTH_KINDS)
def test_undo_skips_only_keys_that_share_a_lease_with_forbidden_keys(kind: str) -> None:
    """The test uses two leases: one also holds a key that the user may not read, the other a key it may not write."""
    with running(kind, flags=["--bcrypt-cost=4"]) as member, BlockingClient(member.endpoint) as client:
        for number in range(50):
            client.put(f"/d/{number:02}", "")
        for number, other in ((7, "/hidden"), (20, "/seen")):
            lease = client.lease_grant(3600).ID
            client.put(f"/d/{number:02}", "", lease=lease)
            revision = client.put(other, "", lease=lease).header.revision
        client.role_add("one")
        client.role_grant("one", "readwrite", "/d/", prefix=True)
        client.role_grant("one", "read", "/seen")
        for name, role in (("root", "root"), ("alice", "one")):
            client.user_add(name, "secret")
            client.user_grant_role(name, role)
        client.auth_enable()
        deletion = Deletion(b"/d/", PREFIX_RANGES, Past(0, 0, revision), 0)

        async def undo() -> bool:
            async with Client(member.endpoint, user="alice", password="secret") as alice:
                await change.delete(alice, deletion)
                return await change.undelete(alice, deletion)

        assert asyncio.run(undo())
    assert (deletion.count, deletion.written, deletion.skipped.count, deletion.skipped.named) == (
        50,
        48,
        2,
        [b"/d/07", b"/d/20"],
    )


def deleted(etcd: EmbeddedMember, keys: int) -> Deletion:
    """Create `keys` keys, delete them as the console does, and return the console's record of the deletion."""
    with etcd.client() as client:
        for start in range(0, keys, 100):
            names = [f"/d/{number:03}" for number in range(start, min(start + 100, keys))]
            client.txn([], [put(name, "") for name in names])
    deletion = Deletion(
        b"/d/",
        PREFIX_RANGES,
        with_client(etcd.endpoint, lambda client: change.preview_delete(client, PREFIX_RANGES)).past,
        0,
    )
    with_client(etcd.endpoint, lambda client: change.delete(client, deletion))
    return deletion


def undo(etcd: EmbeddedMember, deletion: Deletion) -> list[int]:
    """Undo a deletion, and return the number of restored keys after each step."""
    written = []
    while not with_client(etcd.endpoint, lambda client: change.undelete(client, deletion)):
        written.append(deletion.written)
    return [*written, deletion.written]


async def press_undo(client: Client, deletion: Deletion) -> None:
    """Call the API handler of the Undo button."""

    async def body() -> dict[str, int]:
        return {"id": 1}

    session = SimpleNamespace(deletions={1: deletion}, client=client)
    request: Any = SimpleNamespace(json=body, state=SimpleNamespace(session=session))
    await api.undelete(request)


def test_undo_is_refused_after_the_cluster_was_restored_or_replaced(etcd: EmbeddedMember) -> None:
    """The console detects a restored or replaced cluster in three ways.

    The cluster ID has changed, the Raft index has decreased, or the revision has grown by more than the Raft index.
    """
    deletion = deleted(etcd, 3)
    with_client(etcd.endpoint, lambda client: change._read(client, deletion))
    assert not deletion.pager.rest
    known = deletion.past
    others = [
        replace(known, cluster=1),
        replace(known, index=known.index + 999, revision=known.revision + 999),
        replace(known, revision=known.revision - 9),
    ]
    for deletion.past in others:
        with pytest.raises(HTTPException, match="restored from a backup or replaced"):
            with_client(etcd.endpoint, lambda client: press_undo(client, deletion))
    assert deletion.written == 0
    deletion.past = known
    with_client(etcd.endpoint, lambda client: press_undo(client, deletion))
    assert deletion.written == 3


def test_large_deletion_is_undone_in_batches(etcd: EmbeddedMember) -> None:
    deletion = deleted(etcd, 250)
    with patch.object(change, "AHEAD_BYTES", 1), patch.object(change, "STEP_S", 0):
        assert undo(etcd, deletion) == [0, 100, 100, 200, 200, 250]


def test_undo_reads_at_most_100_keys_per_request(etcd: EmbeddedMember) -> None:
    deletion = deleted(etcd, 900)
    with patch.object(Client, "range", autospec=True, side_effect=Client.range) as read:
        assert undo(etcd, deletion)[-1] == 900
    assert [call.kwargs["limit"] for call in read.call_args_list] == [100] * 9


def test_undo_completes_if_compaction_happens_after_all_keys_were_read(etcd: EmbeddedMember) -> None:
    deletion = deleted(etcd, 250)
    with patch.object(change, "STEP_S", 0):
        while deletion.pager.rest:
            assert not with_client(etcd.endpoint, lambda client: change.undelete(client, deletion))
    with etcd.client() as client:
        client.compact(deletion.revision)
    assert undo(etcd, deletion)[-1] == 250


def test_undo_interrupted_by_compaction_restores_the_keys_already_read(etcd: EmbeddedMember) -> None:
    """The error names the last key that was restored."""
    deletion = deleted(etcd, 250)

    async def undelete(client: Client) -> None:
        await change._read(client, deletion)
        await client.compact(deletion.revision)
        await press_undo(client, deletion)

    with pytest.raises(HTTPException, match="compacted: 100 keys were restored, but not those after /d/099"):
        with_client(etcd.endpoint, undelete)


def test_concurrent_undos_restore_each_key_once(etcd: EmbeddedMember) -> None:
    deletion = deleted(etcd, 250)

    async def twice(client: Client) -> list[bool]:
        return await asyncio.gather(*[change.undelete(client, deletion) for _ in range(2)])

    with patch.object(change, "STEP_S", 60):
        assert with_client(etcd.endpoint, twice) == [True, True]
    assert deletion.written == 250


@pytest.mark.tier("ci")
@pytest.mark.parametrize("kind", BOTH_KINDS)
@pytest.mark.parametrize("limit", ["--max-request-bytes=262144", "--max-txn-ops=32"])
def test_undo_works_with_low_request_size_and_txn_limits(kind: str, limit: str) -> None:
    with running(kind, flags=[limit]) as member, BlockingClient(member.endpoint) as client:
        for number in range(40):
            revision = client.put(f"/d/{number:02}", "x" * 30_000).header.revision
        deletion = Deletion(b"/d/", PREFIX_RANGES, Past(0, 0, revision), 0)

        async def undo(client: Client) -> None:
            await change.delete(client, deletion)
            while not await change.undelete(client, deletion):
                pass

        with_client(member.endpoint, undo)
        assert client.range("/d/", prefix=True, count_only=True).count == 40


@pytest.mark.tier("ci")
@pytest.mark.parametrize("kind", BOTH_KINDS)
def test_undo_skips_only_a_key_that_is_too_large_for_a_transaction(kind: str) -> None:
    with running(kind, flags=["--max-request-bytes=10000"]) as member, BlockingClient(member.endpoint) as client:
        client.put("/d/" + 6000 * "x", "")
        revision = client.put("/d/a", "").header.revision
        deletion = Deletion(b"/d/", PREFIX_RANGES, Past(0, 0, revision), 0)
        with_client(member.endpoint, lambda client: change.delete(client, deletion))
        assert with_client(member.endpoint, lambda client: change.undelete(client, deletion))
        assert (deletion.written, deletion.skipped.count, client.range("/d/", prefix=True).kvs[0].key) == (
            1,
            1,
            b"/d/a",
        )
