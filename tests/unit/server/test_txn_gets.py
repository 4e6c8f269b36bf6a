"""The plain gets of a read-only transaction share one cursor. A get with a limit takes the general path instead."""

import random

import pytest

from quorate.errors import COMPACTED
from quorate.proto.rpc_pb2 import Compare, RangeRequest, RequestOp, TxnRequest
from quorate.sched.limits import COMPACTION_WAIT_NS
from tests.support.fakes.loop import SECOND
from tests.unit.server.readers import Reader, filled

KEYS = [b"k%04d" % number for number in range(40)]
GETS = TxnRequest(success=[RequestOp(request_range=RangeRequest(key=key)) for key in KEYS])


@pytest.mark.parametrize("seed", range(3))
def test_gets_match_the_general_path_during_writes_and_compactions(seed: int) -> None:
    rng, node = random.Random(seed), filled(30)
    store, unfinished = node.server.store, 0
    for _ in range(15):
        plain = TxnRequest(compare=[Compare(key=b"absent")] * rng.choice([0, 0, 70]))
        general = TxnRequest(compare=plain.compare)
        for key in rng.choices(KEYS, k=rng.choice([1, 5, 60])):
            end = rng.choice([b""] * 9 + [b"l"])
            plain.success.add(request_range=RangeRequest(key=key, range_end=end, serializable=rng.random() < 0.5))
            general.success.add(request_range=RangeRequest(key=key, range_end=end, limit=len(KEYS)))
        expected, reader, ranges = node.read_txn(general), Reader(), store.counts.ranges
        node.server.reads.txn(plain, reader)
        unfinished += not reader.ended and reader.length < 0
        for key in rng.sample(KEYS, 8):
            store.put(key, rng.randbytes(rng.choice([0, 100, 2000])), 0, False)
        node.delete(rng.choice(KEYS))
        store.compact(store.current_rev, None)
        reader.read_all(node)
        assert reader.received == expected
        assert store.counts.ranges - ranges == len(plain.compare) + len(plain.success)
        assert node.server.reads.responses.memory.used == 0
    assert unfinished > 0


def test_gets_share_one_pin_and_release_it_before_the_client_has_read_the_response() -> None:
    node, reader = filled(len(KEYS)), Reader()
    pins = node.server.store.pins
    others = len(pins)
    node.server.reads.txn(GETS, reader)
    assert len(pins) == others + 1
    node.loop.advance(SECOND)
    assert not reader.ended
    assert len(pins) == others


def test_gets_fail_if_a_compaction_stops_waiting_for_them() -> None:
    node, reader = filled(len(KEYS)), Reader()
    store = node.server.store
    node.read_txn(GETS)  # fills the value cache
    node.server.reads.txn(GETS, reader)
    store.pins.hold(store.current_rev + 1, COMPACTION_WAIT_NS)
    reader.read_all(node)
    assert reader.error is COMPACTED
