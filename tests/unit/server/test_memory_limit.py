"""A member under a memory limit serves large responses from the pool, and starts with a WAL that exceeds the limit."""

import pytest

from quorate.errors import RESOURCE_EXHAUSTED, CorruptError
from quorate.proto.rpc_pb2 import PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse
from quorate.raft.types import NO_LIMIT
from quorate.sched.thresholds import thresholds
from quorate.server.shared.config import ServerConfig
from quorate.server.shared.entry import TXN
from quorate.storage.wal import WalOptions
from tests.support.fakes.loop import SECOND
from tests.support.node import Node
from tests.unit.server.readers import Reader

MEMORY = 16 << 20
VALUE = bytes(50_000)
SORTED = RangeRequest(key=b"k", range_end=b"l", sort_order=RangeRequest.DESCEND, sort_target=RangeRequest.MOD)


@pytest.fixture(autouse=True)
def _small_messages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(thresholds(), "raft_message_bytes", len(VALUE))


def filled(keys: int, memory: int) -> Node:
    node = Node(config=ServerConfig(memory_bytes=memory)).start()
    for number in range(keys):
        node.put(b"k%03d" % number, VALUE)
    return node


@pytest.mark.parametrize("form", ["range", "read-only txn", "txn"])
def test_sorted_list_of_a_tenth_of_the_limit_is_served(form: str) -> None:
    node, reader = filled(33, MEMORY), Reader()
    request = TxnRequest(success=[RequestOp(request_range=SORTED)])
    if form == "range":
        node.server.reads.range(SORTED, reader)
    elif form == "read-only txn":
        node.server.reads.txn(request, reader)
    else:
        request.success.append(RequestOp(request_put=PutRequest(key=b"a")))
        node.server.proposer.submit(TXN, request, request.SerializeToString(), reader)
    reader.read_all(node)
    assert reader.error is None
    if form == "range":
        response = RangeResponse.FromString(reader.received)
    else:
        response = TxnResponse.FromString(reader.received).responses[0].response_range
    assert [each.key for each in response.kvs] == [b"k%03d" % number for number in reversed(range(33))]
    assert node.server.budgets.responses.used == 0


def test_sorted_list_that_exceeds_the_pool_is_refused() -> None:
    node, reader = filled(70, MEMORY), Reader()
    node.server.reads.range(SORTED, reader)
    reader.read_all(node)
    assert reader.error is not None
    assert reader.error.code == RESOURCE_EXHAUSTED
    assert node.server.budgets.responses.used == 0


def test_sort_of_small_records_is_charged_for_their_objects() -> None:
    node, reader = filled(0, MEMORY), Reader()
    node.txn(TxnRequest(success=[RequestOp(request_put=PutRequest(key=b"k%d" % number)) for number in range(100)]))
    node.server.budgets.unsent.used = node.server.budgets.pool.limit - 10_000
    node.server.budgets.responses.limit = 0
    node.server.reads.range(SORTED, reader)
    reader.read_all(node)
    assert reader.error is not None


@pytest.fixture
def restarted(monkeypatch: pytest.MonkeyPatch) -> Node:
    """Return a member that is about to start. Its WAL has 3 MB, in several segments, that its database lacks."""
    monkeypatch.setattr(
        "quorate.server.boot.bootstrap.WalOptions", lambda clock, unsafe: WalOptions(clock, unsafe, 400_000)
    )
    node = filled(0, 0)
    node.stop()
    path = f"{node.config.snap_dir}/db"
    file = node.disk.open(path)
    empty = file.read_at(file.size(), 0)
    node = Node(node.disk).start()
    for number in range(60):
        node.put(b"k%03d" % number, VALUE)
    node.stop()
    file.truncate(0)
    file.write_at(empty, 0)
    file.close()
    return Node(node.disk, ServerConfig(memory_bytes=MEMORY // 4, snapshot_count=5))


def test_start_replays_a_backlog_without_loading_it(restarted: Node) -> None:
    storage = restarted.components.raft_storage
    assert restarted.components.store.current_rev == 1
    assert storage.held_bytes <= MEMORY // 64
    assert len(storage.entries(storage.last_index() - 5, storage.last_index(), 2 * len(VALUE) + 200)) == 2
    restarted.start().loop.advance(SECOND)
    assert [restarted.get(b"k%03d" % number) for number in range(60)] == [VALUE] * 60


def test_wal_segments_are_released_only_after_their_unloaded_entries(restarted: Node) -> None:
    storage, wal = restarted.components.raft_storage, restarted.components.wal
    restarted.start().loop.advance(SECOND)
    assert restarted.server.snapshots.index > 60
    kept = storage.entries(storage.first_index(), storage.last_index() + 1, NO_LIMIT)
    assert sum(VALUE in (entry.data or b"") for entry in kept) > 50
    for _ in range(12):
        restarted.put(b"new", VALUE)
    restarted.loop.advance(SECOND)
    assert len(wal._segments) <= 2


def test_unloaded_entry_that_changed_on_disk_is_corruption(restarted: Node) -> None:
    storage = restarted.components.raft_storage
    restarted.components.wal._segments[3].write_at(b"\xff", 10_000)
    with pytest.raises(CorruptError, match="has changed since the start"):
        storage.entries(storage.first_index(), storage.last_index() + 1, NO_LIMIT)
