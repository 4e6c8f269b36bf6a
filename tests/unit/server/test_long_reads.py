"""Long reads see a single revision, run in time slices, and advance only as fast as the client reads."""

import random

import pytest

from quorate.api.lease import LeaseService
from quorate.errors import COMPACTED, RESOURCE_EXHAUSTED
from quorate.mvcc.index_cursor import IndexCursor
from quorate.mvcc.store import StoreOptions
from quorate.proto.kv_pb2 import KeyValue
from quorate.proto.rpc_pb2 import (
    LeaseLeasesRequest,
    LeaseTimeToLiveRequest,
    PutRequest,
    RangeRequest,
    RangeResponse,
    RequestOp,
    TxnRequest,
)
from quorate.sched.thresholds import thresholds
from quorate.server.kv.range_scan import RangeScan
from quorate.server.shared.config import ServerConfig
from quorate.storage.schema import LEASE, lease_key
from tests.support.fakes.loop import MS, SECOND
from tests.support.node import Node, interpreted_only
from tests.unit.mvcc.fakes import Member
from tests.unit.server.readers import Reader, filled, limit_actions


@pytest.mark.parametrize("memory", [1_000, 100_000])
@pytest.mark.parametrize("needs_length", [True, False])
@pytest.mark.parametrize("fields", [{}, {"keys_only": True}, {"limit": 250}, {"min_mod_revision": 50}])
def test_long_range_sees_one_revision_despite_writes_and_compactions(
    needs_length: bool, memory: int, fields: dict[str, int]
) -> None:
    node = filled(max_response_memory_bytes=memory)
    request = RangeRequest(key=b"k", range_end=b"l", **fields)  # type: ignore[arg-type]
    expected = node.server.applier.machine.range(request)
    reader = Reader(needs_length)
    node.server.reads.range(request, reader)
    rng = random.Random(7)
    while not reader.ended:
        if rng.random() < 0.5:
            node.delete(b"k%04d" % rng.randrange(300))
        else:
            node.put(b"k%04d" % rng.randrange(400), b"another")
        node.loop.advance(30 * MS)
        if rng.random() < 0.1:
            node.server.store.compact(node.server.store.current_rev, None)
        reader.read()
    assert reader.error is None
    assert reader.received == expected
    if needs_length:
        assert reader.length == len(reader.received)
    node.loop.advance(SECOND)
    assert not node.server.store.compactor.busy(), "the compaction must finish once the read has ended"


def test_small_range_is_complete_when_other_clients_use_the_memory_budget() -> None:
    node = filled(max_response_memory_bytes=1_000)
    assert node.server.reads.responses.memory.take("b:1", 600, 1_000)
    expected = node.server.applier.machine.range(RangeRequest(key=b"k0001", range_end=b"k0003"))
    reader = Reader()
    node.server.reads.range(RangeRequest(key=b"k0001", range_end=b"k0003"), reader)
    reader.read_all(node)
    assert reader.received == expected


def test_stalled_reader_delays_compaction_only_for_a_limited_time() -> None:
    node = filled(max_response_memory_bytes=1_000)
    reader = Reader()
    node.server.reads.range(RangeRequest(key=b"k", range_end=b"l"), reader)
    node.loop.advance(SECOND)
    node.put(b"k0299", b"new")
    node.server.store.compact(node.server.store.current_rev, None)
    node.loop.advance(30 * SECOND)
    assert node.server.store.compactor.busy()
    node.loop.advance(40 * SECOND)
    assert not node.server.store.compactor.busy()
    reader.read_all(node)
    assert reader.error is COMPACTED
    assert limit_actions(node) == {("compaction_wait", "canceled"): (1, "a:1")}


@pytest.mark.parametrize("needs_length", [True, False])
@pytest.mark.parametrize("fields", [{}, {"limit": 250}, {"revision": 280}])
def test_rest_of_a_slow_range_is_buffered_when_a_compaction_stops_waiting(
    monkeypatch: pytest.MonkeyPatch, needs_length: bool, fields: dict[str, int]
) -> None:
    monkeypatch.setattr(thresholds(), "range_kept_bytes", 500)
    node, reader = filled(), Reader(needs_length)
    request = RangeRequest(key=b"k", range_end=b"l", **fields)  # type: ignore[arg-type]
    expected, memory = node.server.applier.machine.range(request), node.server.budgets.responses
    node.server.reads.range(request, reader)
    node.delete(b"k", b"l")
    node.server.store.compact(node.server.store.current_rev, None)
    node.loop.advance(59 * SECOND)
    assert node.server.store.compactor.busy()
    assert memory.used <= 500
    node.loop.advance(2 * SECOND)
    assert not node.server.store.compactor.busy()
    assert memory.used > 4_000
    reader.read_all(node)
    assert reader.received == expected
    assert (memory.used, len(node.server.store.pins)) == (0, 0)


def test_range_that_has_sent_nothing_starts_again_when_a_compaction_stops_waiting() -> None:
    node, reader = filled(), Reader()
    request = RangeRequest(key=b"k", range_end=b"l")
    reader.backpressured = lambda: True  # type: ignore[method-assign]
    node.server.reads.range(request, reader)
    node.delete(b"k0100")
    node.server.store.compact(node.server.store.current_rev, None)
    node.loop.advance(61 * SECOND)
    assert not node.server.store.compactor.busy()
    del reader.backpressured
    reader.read_all(node)
    assert reader.received == node.server.applier.machine.range(request)


def test_range_that_is_buffered_completely_does_not_delay_a_compaction() -> None:
    node, reader = filled(), Reader()
    node.server.reads.range(RangeRequest(key=b"k", range_end=b"l"), reader)
    node.delete(b"k", b"l")
    node.server.store.compact(node.server.store.current_rev, None)
    node.loop.advance(SECOND)
    assert not node.server.store.compactor.busy()
    reader.read_all(node)
    assert len(RangeResponse.FromString(reader.received).kvs) == 300


def test_disconnected_reader_releases_memory_and_unblocks_compaction() -> None:
    node = filled(max_response_memory_bytes=1_000)
    reader = Reader()
    node.server.reads.range(RangeRequest(key=b"k", range_end=b"l"), reader)
    node.loop.advance(SECOND)
    reader.ended = True
    assert reader.on_end is not None
    reader.on_end()
    node.put(b"k0299", b"new")
    node.server.store.compact(node.server.store.current_rev, None)
    node.loop.advance(SECOND)
    assert not node.server.store.compactor.busy()
    assert node.server.loop.scheduler.waiting() == 0
    assert node.server.reads.responses.memory.used == 0


def test_small_range_does_not_wait_for_large_ranges_of_another_client() -> None:
    node = filled(keys=2000)
    many = [Reader(name="greedy:1") for _ in range(20)]
    for reader in many:
        node.server.reads.range(RangeRequest(key=b"k", range_end=b"l"), reader)
    modest = Reader(name="modest:1")
    node.server.reads.range(RangeRequest(key=b"k", range_end=b"k0050"), modest)
    for _ in range(20):
        node.loop.step()
    assert modest.length > 0
    assert not any(reader.length > 0 for reader in many)


@interpreted_only
def test_txn_that_scans_many_keys_without_results_yields_to_the_event_loop() -> None:
    node = filled()
    store, pages = node.server.store, list[int]()
    page = store.page

    def slow(start: bytes, end: bytes, limit: int, keep: bool) -> tuple[list[bytes], bytes]:
        pages[-1] += 1
        node.loop.now_ns += MS
        return page(start, end, limit, keep)

    store.page = slow  # type: ignore[method-assign]
    nothing = RequestOp(request_range=RangeRequest(key=b"k", range_end=b"l", min_mod_revision=1_000))
    reader = Reader()
    pages.append(0)
    node.server.reads.txn(TxnRequest(success=[nothing] * 3), reader)
    while not reader.ended:
        pages.append(0)
        node.loop.step()
    assert reader.error is None
    assert sum(pages) >= 90
    assert max(pages) <= 3


def test_fully_buffered_responses_are_limited_by_the_memory_budget() -> None:
    node = filled(max_response_memory_bytes=16_000)
    whole = RangeRequest(key=b"k", range_end=b"l", sort_target=RangeRequest.SortTarget.VALUE)
    reader = Reader()
    node.server.reads.range(whole, reader)
    node.loop.advance(SECOND)
    other = Reader()
    request = TxnRequest(success=[RequestOp(request_range=whole)])
    node.server.reads.txn(request, other)
    node.loop.advance(SECOND)
    assert (other.ended, other.length) == (False, -1), "the second read waits"
    assert node.server.budgets.responses.used <= 16_000
    reader.read_all(node)
    assert len(RangeResponse.FromString(reader.received).kvs) == 300
    other.read_all(node)
    assert other.received == node.read_txn(request)


def test_small_responses_succeed_when_the_response_memory_budget_is_exhausted() -> None:
    node = filled(max_response_memory_bytes=1_000)
    assert node.server.reads.responses.memory.take("b:1", 1_000, 1_000)
    first = RangeRequest(key=b"k", range_end=b"l", sort_target=RangeRequest.SortTarget.CREATE, limit=1)
    reader = Reader()
    node.server.reads.range(first, reader)
    other = Reader()
    node.server.reads.txn(TxnRequest(success=[RequestOp(request_range=RangeRequest(key=b"k0001"))]), other)
    node.loop.advance(SECOND)
    assert reader.error is None
    assert other.error is None
    assert reader.ended
    assert other.ended


@pytest.mark.parametrize("limit", [0, 200])
@pytest.mark.parametrize("in_txn", [True, False])
def test_sort_buffer_is_limited_by_the_memory_budget(in_txn: bool, limit: int) -> None:
    node = filled(range_part_rows=1, max_response_memory_bytes=2_000)
    request = RangeRequest(
        key=b"k",
        range_end=b"l",
        sort_target=RangeRequest.SortTarget.VALUE,
        sort_order=RangeRequest.SortOrder.DESCEND,
        limit=limit,
    )
    reader = Reader()
    if in_txn:
        node.server.reads.txn(TxnRequest(success=[RequestOp(request_range=request)]), reader)
    else:
        node.server.reads.range(request, reader)
    steps = 0
    while not reader.ended:
        steps += 1
        assert node.loop.step()
    assert reader.error is not None
    assert reader.error.code == RESOURCE_EXHAUSTED
    assert limit_actions(node) == {("responses", "refused"): (1, "a:1")}
    assert steps < 10, "the request must be rejected before all keys are read"
    assert node.server.reads.responses.memory.used == 0


@pytest.mark.tier("ci")
@pytest.mark.parametrize("list_keys", [True, False])
def test_lease_and_lease_key_lists_are_limited_by_the_memory_budget(list_keys: bool) -> None:
    node = Node(config=ServerConfig(max_response_memory_bytes=4 << 20)).start()
    service = LeaseService(node.server)
    node.grant(7, 600)
    if list_keys:
        for number in range(20):
            node.put(b"%02d" % number + b"k" * 50_000, b"", lease=7)
    else:
        for number in range(60_000):
            node.server.lessor.grant(1 << 62 | number, 600, node.loop.monotonic_ns())
    readers = [Reader(name=f"client:{number}") for number in range(10)]
    for reader in readers:
        if list_keys:
            service.time_to_live(reader, LeaseTimeToLiveRequest(ID=7, keys=True))
        else:
            service.leases(reader, LeaseLeasesRequest())
    memory = node.server.reads.responses.memory
    held = 0
    for _ in range(2_000):
        node.loop.step()
        held = max(held, memory.used)
    assert 2 << 20 < held <= 4 << 20
    assert 0 < sum(reader.length < 0 for reader in readers) < 10, "some lists wait"
    while not all(reader.ended for reader in readers):
        for reader in readers:
            reader.read()
        node.loop.advance(MS)
        assert memory.used <= 4 << 20
    for reader in readers:
        assert reader.error is None
        assert reader.length == len(reader.received) > 700_000
    assert memory.used == 0


@pytest.mark.parametrize("order", [RangeRequest.SortOrder.ASCEND, RangeRequest.SortOrder.DESCEND])
def test_range_sorted_by_create_revision_with_limit_1_reads_only_one_record(
    order: RangeRequest.SortOrder.ValueType,
) -> None:
    member = Member(StoreOptions(cache_bytes=0))
    for number in range(300):
        member.store.put(b"k%03d" % (number * 7 % 300), b"%d" % number, 0, False)
    read: list[bytes] = []
    get_many = member.backend.get_many

    def reading(bucket: bytes, keys: list[bytes], residency: object) -> list[bytes | None]:
        read.extend(keys)
        return get_many(bucket, keys)

    member.backend.get_many = reading  # type: ignore[method-assign]
    target = RangeRequest.SortTarget.CREATE
    request = RangeRequest(
        key=b"k", range_end=b"l", limit=1, sort_target=target, sort_order=order, max_create_revision=200
    )
    scan = RangeScan(member.store, request, 1_000)
    records: list[bytes] = []
    while not scan.finished:
        records += scan.step()
    created = 2 if order == RangeRequest.SortOrder.ASCEND else 200
    assert [KeyValue.FromString(record).create_revision for record in records] == [created]
    assert (scan.more, scan.count, len(read)) == (True, 300, 1)


@pytest.mark.parametrize("step", range(8))
def test_range_continues_across_a_snapshot_install(step: int) -> None:
    """Installing a snapshot frees the key index that a paused range read was using.

    The read must still finish, even if its only remaining work is to count the keys.
    """
    member, leader = Member(), Member()
    for number in range(40):
        for store in (member.store, leader.store):
            store.put(b"k%02d" % number, b"%d" % number, 0, False)
    request = RangeRequest(key=b"k", range_end=b"l", limit=9, sort_target=RangeRequest.SortTarget.VALUE)
    scan = RangeScan(member.store, request, 3)
    scan.pause()
    records = [record for _ in range(step) if not scan.finished for record in scan.step()]
    leader.store.put(b"k99", b"", 0, False)
    old = member.store.index
    member.receive(leader.backend.copy())
    while old.shrink(10):
        pass
    while not scan.finished:
        records += scan.step()
    assert len(records) == 9
    assert scan.count == 40
    scan.close()


def test_compaction_waits_for_readers_after_a_snapshot_aborted_the_previous_compaction() -> None:
    member, leader = Member(), Member()
    for store in (member.store, leader.store):
        for _ in range(3):
            store.put(b"k", b"", 0, False)
    for _ in range(2):
        cursor = IndexCursor(member.store, b"k", b"l", member.store.current_rev - 1)
        cursor.pause()
        member.store.compact(member.store.current_rev, None)
        member.loop.turn()
        assert len(cursor.step(1)) == 1
        member.receive(leader.backend.copy())
        cursor.close()
        member.loop.now_ns += 3600 * SECOND


@pytest.mark.parametrize("keys", [10, 11, 39])
def test_response_of_a_few_chunks_is_sent_immediately(keys: int) -> None:
    node = filled(keys)
    reader = Reader()
    reader.portion = lambda: 1 << 20  # type: ignore[method-assign]
    node.server.reads.range(RangeRequest(key=b"k", range_end=b"l", serializable=True), reader)
    assert reader.ended
    assert len(RangeResponse.FromString(reader.received).kvs) == keys


def test_long_range_buffers_only_a_few_chunks_ahead_of_the_client() -> None:
    node = filled(300, max_response_memory_bytes=1_000)
    reader = Reader()
    node.server.reads.range(RangeRequest(key=b"k", range_end=b"l"), reader)
    reads = 0
    while not reader.ended:
        node.loop.advance(MS)
        assert reader.waiting < 3 * reader.portion() + 10 * 30
        reader.read()
        reads += 1
    assert len(RangeResponse.FromString(reader.received).kvs) == 300


@pytest.mark.parametrize("missing_lease", [False, True])
def test_keys_only_range_returns_the_same_metadata_as_the_stored_records(missing_lease: bool) -> None:
    node = filled(30)
    for lease in (7, 1 << 62):
        node.grant(lease, 100_000)
    for number in range(0, 30, 4):
        node.put(b"k%04d" % number, b"again", lease=(0, 7, 1 << 62)[number % 3])
    node.delete(b"k0008")
    node.put(b"k0008", b"recreated")
    node.txn(TxnRequest(success=[RequestOp(request_put=PutRequest(key=b"k%04d" % n)) for n in (3, 5, 99)]))
    if missing_lease:  # Data from old etcd versions can have keys whose lease no longer exists.
        node.server.backend.delete(LEASE, lease_key(7))
    for _ in range(2):
        for target in range(5):
            request = RangeRequest(key=b"k", range_end=b"l", keys_only=True, sort_target=target, revision=0)  # type: ignore[arg-type]
            wanted = node.server.applier.machine.range(request)
            reader = Reader(False)
            node.server.reads.range(request, reader)
            while not reader.ended:
                node.loop.advance(30 * MS)
                reader.read()
            assert reader.received == wanted
            assert len(RangeResponse.FromString(wanted).kvs) == 31
        node.stop()
        node = Node(node.disk).start()
