"""Browsing and searching the key tree. A level is the list of keys and sub-prefixes directly under a prefix."""

import asyncio
import json
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, patch

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorate.client import BlockingClient, Client, EtcdError
from quorate.client.channel import Channel
from quorate.client.link import Link
from quorate.client.ops import put
from quorate.client.target import Target
from quorate.console import api, browse
from quorate.console.browse import READ_KEYS, Entry, QueryStrategy, entry, read_level, strategy_for
from quorate.console.health import Health
from quorate.console.security import Session
from quorate.errors import UNIMPLEMENTED
from quorate.ops.probe.access import Access
from quorate.proto import rpc_pb2 as pb
from quorate.testing import EmbeddedMember
from tests.e2e.cluster.partition import CuttableCluster
from tests.support.cluster import cluster
from tests.support.oracle import running
from tests.support.waiting import async_until, until

KEYS = st.lists(
    st.text("ab/\x1f~\x7f", min_size=1, max_size=7).map(str.encode) | st.binary(min_size=1, max_size=3), max_size=60
)


async def read_all_pages(endpoint: str, prefix: bytes, wanted: int, strategy: QueryStrategy) -> list[Entry]:
    """Read one level of the key tree, page by page."""
    found: list[Entry] = []
    start = b""
    async with Client(endpoint) as client:
        while True:
            page = await read_level(client, strategy, prefix, start, wanted)
            assert len(page.entries) <= wanted
            found += page.entries
            if not page.next:
                return found
            assert page.entries, "an empty page would make the browser loop"
            start = page.next


def write(client: BlockingClient, keys: list[bytes]) -> None:
    for at in range(0, len(keys), 100):
        client.txn([], [put(key, b"") for key in keys[at : at + 100]])


@settings(max_examples=50)
@given(
    keys=KEYS,
    prefix=st.sampled_from([b"", b"a", b"a/", b"/a/"]),
    wanted=st.integers(1, 9),
    limit=st.integers(1, 4),
    longest=st.sampled_from([1, 3, 99]),
    strategy=st.builds(QueryStrategy, st.integers(1, 99), st.booleans()),
)
@pytest.mark.tier("release")
def test_tree_level_matches_a_full_key_listing(
    etcd_session: EmbeddedMember,
    keys: list[bytes],
    prefix: bytes,
    wanted: int,
    limit: int,
    longest: int,
    strategy: QueryStrategy,
) -> None:
    etcd_session.clear()
    keys = sorted(set(keys))
    with etcd_session.client() as client:
        write(client, keys)
    small = {"FIRST_KEYS": limit, "MORE_KEYS": limit, "FEW": 3 * limit, "NAME_BYTES": longest}
    with patch.multiple(browse, **small):
        expected = list(dict.fromkeys([entry(prefix, key) for key in keys if key.startswith(prefix)]))
        assert asyncio.run(read_all_pages(etcd_session.endpoint, prefix, wanted, strategy)) == expected


@pytest.mark.parametrize(
    ("names", "keys", "most"),
    [
        ([f"{number:03}" for number in range(40)], 150, 5),
        ([f"{number:03}" for number in range(200)], 30, 6),
        ([chr(0x4E00 + 89 * number) for number in range(200)], 30, 7),
    ],
)
@pytest.mark.tier("ci")
def test_listing_a_tree_level_skips_the_keys_nested_below_it(
    etcd: EmbeddedMember, names: list[str], keys: int, most: int
) -> None:
    """Listing many large sub-prefixes must take few round trips, because the cluster may have a high latency."""
    with etcd.client() as client:
        write(client, [f"/registry/{name}/{key}".encode() for name in names for key in range(keys)])

    async def read() -> list[Entry]:
        async with Client(etcd.endpoint) as client:
            return (await read_level(client, await strategy_for(client), b"/registry/")).entries

    with patch.object(browse, "_read_ranges", wraps=browse._read_ranges) as requests:
        assert len(asyncio.run(read())) == len(names)
    assert requests.await_count <= most


def test_tree_can_be_listed_with_a_low_max_txn_ops() -> None:
    with running("quorate", flags=["--max-txn-ops=32"]) as member, BlockingClient(member.endpoint) as client:
        client.put("/a/b", "")

        async def read() -> list[Entry]:
            async with Client(member.endpoint) as client:
                return (await read_level(client, QueryStrategy(use_txn=True), b"/")).entries

        assert asyncio.run(read()) == [Entry(b"/a/", is_level=True)]


@pytest.mark.tier("ci")
def test_tree_can_be_listed_on_a_learner() -> None:
    """A learner rejects transactions, so the console must fall back to range requests."""
    with cluster(["quorate"]) as made:
        made.puts(made.members[0], ["/a/b"])
        learner = made.join("quorate", "--learner")

        async def read() -> list[Entry]:
            async with Client(learner.endpoint) as client:
                return (await read_level(client, QueryStrategy(use_txn=True), b"/")).entries

        until(lambda: asyncio.run(read()) == [Entry(b"/a/", is_level=True)])


def test_ranges_are_read_concurrently_at_one_revision(etcd: EmbeddedMember) -> None:
    """The console must not batch the reads in a transaction: canceling a transaction crashes etcd before 3.5.7."""
    requests: list[int] = []
    in_flight = most = 0

    async def read(meanwhile: Callable[[], object]) -> list[bytes]:
        class InterruptedClient(Client):
            async def txn(self, *_, **__):  # type: ignore[no-untyped-def]
                raise AssertionError

            async def range(self, *args, revision=0, **options):  # type: ignore[no-untyped-def]
                nonlocal in_flight, most
                requests.append(revision)
                in_flight += 1
                most = max(most, in_flight)
                found = await super().range(*args, revision=revision, **options)
                in_flight -= 1
                if len(requests) == 2:  # this is the first of the concurrent reads
                    meanwhile()
                return found

        async with InterruptedClient(etcd.endpoint) as client:
            with patch.multiple(browse, FIRST_KEYS=2, FEW=1):
                return [each.name for each in (await read_level(client, QueryStrategy(), b"/")).entries]

    with etcd.client() as client:
        write(client, [b"/a/1", b"/a/2", b"/b", b"/z"])
        before = client.get("/z").mod_revision  # type: ignore[union-attr]
        assert asyncio.run(read(lambda: client.delete("/z"))) == [b"/a/", b"/b", b"/z"]
        assert set(requests[2:]) == {before}
        assert 1 < most <= browse.CONCURRENT_READS
        requests.clear()
        assert asyncio.run(read(lambda: client.compact(client.put("/y", "").header.revision))) == [b"/a/", b"/b", b"/y"]


@pytest.mark.tier("ci")
@pytest.mark.parametrize(("kind", "most"), [("3.6", 100), ("3.7", READ_KEYS), ("quorate", READ_KEYS)])
def test_batches_are_small_on_servers_that_load_values_for_keys_only_ranges(kind: str, most: int) -> None:
    """Before 3.7, etcd loads the values even for a keys-only range request, so large batches use much memory."""
    # Each entry is the total number of keys that the in-flight requests ask for at one moment.
    requests = [0]

    class CountingClient(Client):
        async def range(self, *args, limit=0, **options):  # type: ignore[no-untyped-def]
            requests.append(requests[-1] + limit)
            try:
                return await super().range(*args, limit=limit, **options)
            finally:
                requests.append(requests[-1] - limit)

        async def txn(self, compare, success, *args, **options):  # type: ignore[no-untyped-def]
            requests.extend([sum(each.request_range.limit for each in success), 0])
            return await super().txn(compare, success, *args, **options)

    async def work(endpoint: str) -> browse.Matches:
        async with CountingClient(endpoint) as client:
            strategy = await strategy_for(client)
            assert len((await read_level(client, strategy, b"/")).entries) == 40
            return await browse.search(client, strategy, b"missing")

    with running(kind) as member:
        with BlockingClient(member.endpoint) as client:
            for number in range(400):
                client.put(f"/{number % 40}/{number}", "x" * 10_000)
            # Wait until the values are committed to the database.
            until(lambda: client.status().dbSizeInUse > 4_000_000)
        with patch.object(browse, "READ_BYTES", 500_000):
            assert asyncio.run(work(member.endpoint)).searched == 400
    assert max(requests) <= most


@pytest.mark.tier("ci")
@pytest.mark.parametrize(("kinds", "use_txn"), [(["3.5"], False), (["3.6", "3.5"], False), (["3.6"], True)])
def test_transactions_are_used_only_if_no_member_runs_etcd_3_5(kinds: list[str], use_txn: bool) -> None:
    """The console must consider the versions of all members, not only of the member that it is connected to."""
    with cluster(kinds) as made:
        made.agree()

        async def find() -> QueryStrategy:
            async with Client(made.members[0].endpoint) as client:
                return await strategy_for(client)

        if use_txn:
            until(lambda: asyncio.run(find()).use_txn)
        else:
            assert not asyncio.run(find()).use_txn


def test_transactions_are_not_used_after_a_downgrade_to_3_5_starts() -> None:
    """A console may stay open for weeks, so it must check the cluster's version again."""
    client = AsyncMock(spec=Client)
    client.times_of.side_effect = EtcdError(UNIMPLEMENTED, "unknown method")
    access = Access(["127.0.0.1:1"])
    session = Session(access, client, Health(access))

    def use_txn(**status: object) -> bool:
        client.status.return_value = pb.StatusResponse(version="3.7.4", **status)
        return asyncio.run(api.strategy_for(session)).use_txn

    assert use_txn(storageVersion="3.6.0")
    assert use_txn(storageVersion="3.6.0")
    assert not use_txn(storageVersion="3.6.0", downgradeInfo=pb.DowngradeInfo(enabled=True, targetVersion="3.5.0"))
    session.strategy = None
    assert use_txn(storageVersion="3.6.0")
    assert not use_txn(storageVersion="3.5.0")


@pytest.mark.tier("ci")
def test_console_fails_over_from_a_partitioned_member() -> None:
    """A partitioned member still serves serializable reads, but its data is stale."""
    made = CuttableCluster(["quorate"] * 3)

    async def work() -> None:
        partitioned, other = made.followers()
        access = Access([partitioned.endpoint])
        session = Session(access, access.client(), Health(access))

        async def names() -> tuple[list[str], bool]:
            request: Any = SimpleNamespace(scope={"query_string": b""}, state=SimpleNamespace(session=session))
            found = json.loads(bytes((await api.level(request)).body))
            return [each["name"] for each in found["entries"]], found.get("sure")

        async def is_sure_of(*expected: str) -> bool:
            return await names() == ([*expected], True)

        made.puts(other, ["/old"])
        await async_until(lambda: is_sure_of("/old"))
        made.network.cut_off([partitioned])
        made.puts(other, ["/new"])
        assert await names() == (["/old"], False)
        session.client.channel.set_endpoints([partitioned.endpoint, other.endpoint])
        await async_until(lambda: is_sure_of("/new", "/old"))
        await session.close()

    try:
        made.start()
        asyncio.run(asyncio.wait_for(work(), 60))
    finally:
        made.close()


@pytest.mark.tier("ci")
def test_slow_connect_does_not_count_toward_the_response_timeout(etcd: EmbeddedMember) -> None:
    connect = Channel.connect

    async def connect_late(channel: Channel, target: Target) -> Link:
        await asyncio.sleep(1.5 * browse.RESPONSE_TIMEOUT_S)
        return await connect(channel, target)

    async def work() -> tuple[bytes, bool]:
        async with Client(etcd.endpoint) as client:
            return await browse.from_quorum(client, AsyncMock(return_value=b"value"))

    with patch.object(Channel, "connect", autospec=True, side_effect=connect_late) as connecting:
        assert asyncio.run(work()) == (b"value", True)
    assert connecting.call_count == 1


def test_read_from_a_hung_member_is_canceled_and_retried_on_another(etcd: EmbeddedMember) -> None:
    requests = []

    async def read() -> str:
        requests.append(asyncio.current_task())
        if len(requests) == 1:
            await asyncio.Event().wait()
        return "value"

    async def work() -> None:
        async with asyncio.timeout(20), Client([etcd.endpoint, etcd.endpoint]) as client:
            with patch.object(browse, "agrees", side_effect=[False, True]):
                assert await browse.from_quorum(client, read) == ("value", True)
            assert requests[0] is not None
            assert requests[0].cancelled()

    asyncio.run(work())


def test_continued_search_keeps_its_revision_until_that_is_compacted(etcd: EmbeddedMember) -> None:
    with etcd.client() as client:
        for number in range(6):
            revision = client.put(f"/{number}", "").header.revision

        async def find(start: bytes = b"", at: int = 0) -> browse.Matches:
            async with Client(etcd.endpoint) as searcher:
                return await browse.search(searcher, QueryStrategy(batch_size=2), b"/", start, at)

        with patch.object(browse, "MATCHES", 4):
            first = asyncio.run(find())
            assert (len(first.keys), first.revision) == (4, revision)
            client.delete("/4")
            assert asyncio.run(find(first.next, first.revision)).keys == [b"/4", b"/5"]
            client.compact(client.put("/9", "").header.revision)
            assert asyncio.run(find(first.next, first.revision)).keys == [b"/5", b"/9"]


def test_search_matches_key_names_ignoring_case(etcd: EmbeddedMember) -> None:
    with etcd.client() as client:
        write(client, [f"/a/{number}/Cart".encode() for number in range(300)] + [b"/b/cart\xff", b"/c/other"])

    async def find(text: bytes, permitted: browse.Ranges = browse.EVERYTHING) -> browse.Matches:
        async with Client(etcd.endpoint) as client:
            return await browse.search(client, QueryStrategy(), text, permitted=permitted)

    first = asyncio.run(find(b"cART"))
    assert len(first.keys) == browse.MATCHES
    assert first.next > first.keys[-1]
    assert asyncio.run(find(b"cart", [(b"/b/", b"/b0")])).keys == [b"/b/cart\xff"]
    last = asyncio.run(find(b"missing"))
    assert (last.keys, last.next, last.searched) == ([], b"", 302)


def test_search_limits_how_many_keys_the_server_has_to_count(etcd: EmbeddedMember) -> None:
    """For each page of results, upstream etcd counts all keys in the requested range.

    The search must therefore request narrow key ranges.
    """
    with etcd.client() as client:
        write(client, [f"/{level:02}/{key:02}".encode() for level in range(50) for key in range(40)])
    counted = 0

    class CountingClient(Client):
        async def range(self, *args, **options):  # type: ignore[no-untyped-def]
            nonlocal counted
            found = await super().range(*args, **options)
            counted += found.count
            return found

    async def find() -> browse.Matches:
        async with CountingClient(etcd.endpoint) as client:
            return await browse.search(client, QueryStrategy(batch_size=10), b"missing")

    with patch.object(browse, "SEARCH_S", 60):
        assert asyncio.run(find()).searched == 2000
    assert counted < 20 * 2000


def test_search_of_many_permitted_ranges_stops_at_its_time_limit_and_resumes(etcd: EmbeddedMember) -> None:
    ranges = [(f"/{level}/".encode(), f"/{level}0".encode()) for level in range(5)]
    with etcd.client() as client:
        write(client, [start + b"key" for start, _ in ranges])

    async def find(start: bytes) -> browse.Matches:
        async with Client(etcd.endpoint) as client:
            return await browse.search(client, QueryStrategy(), b"key", start, permitted=ranges)

    found, start = [], b""
    with patch.object(browse, "SEARCH_S", -1):
        while not found or start:
            one = asyncio.run(find(start))
            found.append(one.keys)
            start = one.next
    assert found == [[start + b"key"] for start, _ in ranges]
