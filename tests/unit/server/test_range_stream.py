"""Tests of RangeStream with slow or disconnected clients, and during writes and compactions.

More RangeStream tests are in tests/compat/api.
"""

import random

import pytest

from quorate.errors import COMPACTED
from quorate.mvcc.select import KEY, MOD, VALUE, Row, Selection
from quorate.proto.rpc_pb2 import (
    PutRequest,
    RangeRequest,
    RangeResponse,
    RequestOp,
    TxnRequest,
)
from quorate.sched.limits import SHORT_RESPONSE_BYTES
from quorate.sched.thresholds import thresholds
from quorate.server.read.range_stream import RangeStream
from tests.support.fakes.loop import MS, SECOND
from tests.support.node import Node, interpreted_only
from tests.unit.server.readers import StreamReader, filled, limit_actions

ALL = RangeRequest(key=b"k", range_end=b"l")


def response(node: Node, request: RangeRequest) -> RangeResponse:
    return RangeResponse.FromString(node.server.applier.machine.range(request))


@pytest.mark.parametrize("fields", [{}, {"keys_only": True}, {"limit": 250}, {"count_only": True}, {"revision": 200}])
def test_range_stream_sees_one_revision_despite_writes_and_compactions(fields: dict[str, int]) -> None:
    node = filled()
    request = RangeRequest(key=b"k", range_end=b"l", **fields)  # type: ignore[arg-type]
    expected = response(node, request)
    reader = StreamReader()
    RangeStream(node.server.reads, request, reader, node.config.max_request_bytes).start()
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
    assert reader.merged() == expected
    node.loop.advance(SECOND)
    assert not node.server.store.compactor.busy(), "the compaction must finish once the read has ended"


@interpreted_only
@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.parametrize("since", ["created", "deleted"])
def test_page_ends_early_if_no_later_key_exists_at_the_requested_revision(since: str, stream: bool) -> None:
    node = filled()
    store = node.server.store
    rev = 21
    if since == "deleted":
        node.delete(b"k0020", b"l")
        rev = store.current_rev
        node.put(b"k0000", b"again")
    request = RangeRequest(key=b"k", range_end=b"l", revision=rev, limit=20)
    expected, page_at, parts = response(node, request), store.page_at, list[int]()

    def counted(start: bytes, end: bytes, rev: int, limit: int, *rest: int) -> tuple[list[bytes], bytes]:
        parts.append(limit)
        return page_at(start, end, rev, limit, *rest)

    store.page_at = counted  # type: ignore[method-assign]
    reader = StreamReader()
    if stream:
        RangeStream(node.server.reads, request, reader, node.config.max_request_bytes).start()
    else:
        node.server.reads.range(request, reader)
    reader.read_all(node)
    answer = reader.merged() if stream else RangeResponse.FromString(reader.received)
    assert answer == expected
    assert (len(answer.kvs), answer.count, answer.more) == (20, 20, False)
    assert len(parts) < 10


@interpreted_only
@pytest.mark.parametrize("target", [KEY, MOD, VALUE])
def test_large_stream_message_is_sorted_and_encoded_in_small_chunks(
    target: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = Node().start()
    for part in range(4):
        puts = [PutRequest(key=b"k%04d" % key, value=b"%04d" % (-key % 4000)) for key in range(part, 4000, 4)]
        node.txn(TxnRequest(success=[RequestOp(request_put=put) for put in puts]))
    sort, sorted_rows = Selection.sort, [0]

    def counted(selection: Selection, rows: list[Row], kvs: list[bytes]) -> list[Row]:
        sorted_rows.append(len(rows) + len(kvs))
        return sort(selection, rows, kvs)

    request = RangeRequest(key=b"k", range_end=b"l", limit=-1, sort_target=target)  # type: ignore[arg-type]
    expected = response(node, request)
    monkeypatch.setattr(Selection, "sort", counted)
    reader = StreamReader()
    RangeStream(node.server.reads, request, reader, node.config.max_request_bytes).start()
    reader.read_all(node)
    assert len(reader.messages) == 1
    assert reader.merged() == expected
    assert max(sorted_rows) <= thresholds().range_rows
    assert max(reader.pieces) <= thresholds().range_rows * (expected.ByteSize() // 4000 + 1)
    assert reader.length == sum(reader.pieces)


@pytest.mark.tier("ci")
def test_client_that_does_not_read_gets_one_message_and_uses_bounded_memory() -> None:
    node = filled(keys=3)
    for number in range(200):
        node.put(b"k%04d" % number, b"v" * 100_000)
    reader = StreamReader()
    RangeStream(node.server.reads, ALL, reader, node.config.max_request_bytes).start()
    node.loop.advance(5 * SECOND)
    assert len(reader.messages) == 1
    assert 0 < node.server.reads.responses.memory.used < 5 * SHORT_RESPONSE_BYTES, "only one message is buffered"
    assert node.server.loop.scheduler.waiting() == 0
    reader.read_all(node)
    assert reader.merged() == response(node, ALL)
    assert node.server.reads.responses.memory.used == 0


def test_stream_messages_are_smaller_when_the_memory_budget_is_low() -> None:
    node = filled(keys=3, max_response_memory_bytes=300_000)
    for number in range(30):
        node.put(b"k%04d" % number, b"v" * 100_000)
    reader = StreamReader()
    RangeStream(node.server.reads, ALL, reader, node.config.max_request_bytes).start()
    reader.read_all(node)
    assert reader.merged() == response(node, ALL)
    assert max(map(len, reader.messages)) < 800_000, "ten records would be a megabyte"


def test_stalled_stream_delays_compaction_only_for_a_limited_time() -> None:
    node = filled()
    reader = StreamReader()
    RangeStream(node.server.reads, ALL, reader, node.config.max_request_bytes).start()
    node.put(b"k0299", b"new")
    node.server.store.compact(node.server.store.current_rev, None)
    node.loop.advance(30 * SECOND)
    assert node.server.store.compactor.busy()
    node.loop.advance(40 * SECOND)
    assert not node.server.store.compactor.busy()
    reader.read_all(node)
    assert reader.error is COMPACTED
    assert limit_actions(node) == {("compaction_wait", "canceled"): (1, "a:1")}


def test_disconnected_stream_releases_memory_and_unblocks_compaction() -> None:
    node = filled()
    reader = StreamReader()
    RangeStream(node.server.reads, ALL, reader, node.config.max_request_bytes).start()
    node.loop.advance(SECOND)
    reader.ended = True
    assert reader.on_end is not None
    reader.on_end()
    node.server.store.compact(node.server.store.current_rev, None)
    node.loop.advance(SECOND)
    assert not node.server.store.compactor.busy()
    assert node.server.loop.scheduler.waiting() == 0
    assert node.server.reads.responses.memory.used == 0
