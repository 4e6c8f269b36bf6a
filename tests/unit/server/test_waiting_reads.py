"""Reads wait for the budget `responses`. Only one that cannot fit alone is refused."""

import random
import tracemalloc

import pytest

from quorate.errors import RESOURCE_EXHAUSTED
from quorate.proto.rpc_pb2 import PutRequest, RangeRequest, RequestOp, TxnRequest
from quorate.sched.limits import QUEUED_READS_BYTES
from quorate.server.shared.entry import TXN
from tests.support.fakes.loop import MS, SECOND
from tests.support.node import Node
from tests.support.tiers import quick_first
from tests.unit.server.readers import Client, Reader, at_once, filled, limit_actions, random_range

ALL = RangeRequest(key=b"k", range_end=b"l")
SORTED = RangeRequest(key=b"k", range_end=b"l", sort_target=RangeRequest.MOD, sort_order=RangeRequest.DESCEND)
LIST = TxnRequest(success=[RequestOp(request_range=ALL)])  # of about 6,600 bytes
PART = TxnRequest(success=[RequestOp(request_range=RangeRequest(key=b"k", range_end=b"k0050"))])


def send(node: Node, request: RangeRequest | TxnRequest, reader: Reader) -> Reader:
    if isinstance(request, RangeRequest):
        node.server.reads.range(request, reader)
    else:
        node.server.reads.txn(request, reader)
    return reader


def read(node: Node, readers: list[Reader], limit_ns: int) -> None:
    until_ns, memory = node.loop.monotonic_ns() + limit_ns, node.server.budgets.responses
    while not all(reader.ended for reader in readers):
        assert node.loop.monotonic_ns() < until_ns, "a read is stuck"
        for reader in readers:
            reader.read()
        node.loop.advance(MS)
        assert memory.used <= memory.limit


def with_2_mb() -> Node:
    """Return a member whose budget holds one LIST."""
    node = filled(0, range_part_rows=1, max_response_memory_bytes=2_100_000)
    for number in range(100):
        node.put(b"k%04d" % number, bytes(20_000))
    return node


def assert_idle(node: Node) -> None:
    node.loop.advance(2 * SECOND)
    assert node.server.long_reads() == 0
    assert node.server.budgets.responses.used == 0
    assert node.server.reads.responses.queue.first is None


@pytest.mark.tier("ci")
@pytest.mark.parametrize("request_", [SORTED, LIST])
def test_reads_that_wait_for_their_clients_turn_hold_little_memory(request_: RangeRequest | TxnRequest) -> None:
    node = filled(0, range_part_rows=5)
    for number in range(30):
        node.put(b"k%04d" % number, bytes(20_000))
    request_ = type(request_).FromString(request_.SerializeToString())
    (request_ if isinstance(request_, RangeRequest) else request_.success[0].request_range).serializable = True
    tracemalloc.start()
    readers = [send(node, request_, Reader()) for _ in range(200)]
    used = tracemalloc.get_traced_memory()[0]
    tracemalloc.stop()
    assert used < 3 * QUEUED_READS_BYTES
    read(node, readers, 60 * SECOND)
    assert {reader.received for reader in readers} == {at_once(node, request_)}
    assert_idle(node)


@pytest.mark.parametrize("seed", quick_first(range(16)))
def test_concurrent_reads_have_the_same_outcome_as_each_alone(seed: int) -> None:
    rng = random.Random(seed)
    node = filled(0, range_part_rows=rng.choice([3, 10, 1000]), max_response_memory_bytes=rng.choice([6_000, 15_000]))
    for number in range(120):
        node.put(b"k%03d" % number, bytes(rng.randrange(60)))
    reads: list[tuple[RangeRequest | TxnRequest, Client, Reader]] = []
    for _ in range(50):
        ranges = [rng.choice([SORTED, ALL, random_range(rng, node)]) for _ in range(rng.randint(1, 3))]
        request = rng.choice([ranges[0], TxnRequest(success=[RequestOp(request_range=each) for each in ranges])])
        client = Client(rng)
        client.breaks, client.disconnect_rate = False, rng.choice([0, 0, 0, 0.01])
        alone = Reader(client.needs_length)
        alone.portion = client.portion  # type: ignore[method-assign]
        read(node, [send(node, request, alone)], SECOND)
        reads.append((request, client, alone))
    for request, client, _ in reads:
        send(node, request, client)
        for _ in range(rng.randrange(3)):
            node.loop.step()
    waited, memory = False, node.server.budgets.responses
    for _ in range(20_000):
        if all(client.ended for _, client, _ in reads):
            break
        for _, client, _ in reads:
            client.turn()
        node.loop.advance(5 * MS)
        assert memory.used <= memory.limit
        waited = waited or node.server.reads.responses.queue.first is not None
    assert waited
    for request, client, alone in reads:
        assert client.ended, request
        if client.disconnected:
            continue
        if alone.error is None:
            assert client.received == alone.received == at_once(node, request), (request, client.error)
        else:
            assert client.error is not None
            assert client.error.code == alone.error.code == RESOURCE_EXHAUSTED
    assert_idle(node)


def test_one_client_may_use_the_whole_budget() -> None:
    node = filled(max_response_memory_bytes=7_000)
    reader = send(node, LIST, Reader())
    read(node, [reader], SECOND)
    assert reader.received == at_once(node, LIST)


def test_reads_of_one_client_are_served_oldest_first() -> None:
    node = filled(max_response_memory_bytes=7_000)
    readers = []
    for _ in range(5):
        readers.append(send(node, LIST, Reader()))
        node.loop.advance(100 * MS)
    for reader in readers:
        read(node, [reader], SECOND)
        assert reader.error is None


def test_read_does_not_wait_behind_the_reads_of_the_largest_holder() -> None:
    node = filled(max_response_memory_bytes=9_000)
    for _ in range(5):
        send(node, LIST, Reader(name="greedy:1"))
    node.loop.advance(SECOND)
    modest = send(node, PART, Reader(name="modest:1"))
    read(node, [modest], SECOND)
    assert modest.received == at_once(node, PART)


@pytest.mark.parametrize("writes", [False, True])
def test_response_of_a_stalled_client_is_canceled_only_when_a_read_needs_its_memory(writes: bool) -> None:
    node, stalled = with_2_mb(), Reader(name="stalled:1")
    if writes:
        request = TxnRequest(success=[*LIST.success, RequestOp(request_put=PutRequest(key=b"a"))])
        node.server.proposer.submit(TXN, request, request.SerializeToString(), stalled)
    else:
        send(node, LIST, stalled)
    node.loop.advance(30 * SECOND)
    assert not stalled.ended
    other = send(node, LIST, Reader())
    read(node, [other], SECOND)
    assert other.received == node.read_txn(LIST)
    assert limit_actions(node) == {("responses", "canceled"): (1, "stalled:1")}
    assert stalled.error is not None
    assert "not reading its responses" in stalled.error.text
    assert_idle(node)


def test_read_waits_for_a_slow_client_that_keeps_reading() -> None:
    node = with_2_mb()
    slow = send(node, LIST, Reader(name="slow:1"))
    node.loop.advance(SECOND)
    other = send(node, LIST, Reader())
    for _ in range(40):
        slow.read()
        node.loop.advance(SECOND)
    assert (slow.ended, other.ended, other.length) == (False, False, -1)
    read(node, [slow, other], SECOND)
    assert slow.received == other.received == node.read_txn(LIST)
    assert limit_actions(node) == {("responses", "delayed"): (1, "a:1")}


def test_canceled_reads_leave_the_queue() -> None:
    node = filled(max_response_memory_bytes=7_000)
    holder = send(node, LIST, Reader(name="holder:1"))
    node.loop.advance(SECOND)
    waiting = [send(node, LIST, Reader(name=f"c:{number}")) for number in range(5)]
    node.loop.advance(SECOND)
    for reader in waiting:
        reader.ended = True
    read(node, [holder], SECOND)
    assert_idle(node)
    assert not any(reader.received for reader in waiting)
