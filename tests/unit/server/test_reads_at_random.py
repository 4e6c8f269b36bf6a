"""Every kind of read, interleaved with random other work, returns the same as an uninterrupted read."""

import random
from contextlib import suppress

import pytest

from quorate.errors import COMPACTED, RESOURCE_EXHAUSTED, RpcError
from quorate.proto.rpc_pb2 import RangeRequest, RequestOp, TxnRequest
from quorate.server.shared.config import ServerConfig
from tests.support.fakes.loop import MS, SECOND
from tests.support.node import Node
from tests.support.tiers import quick_first
from tests.unit.server.readers import Client, at_once, random_range


@pytest.mark.parametrize("seed", quick_first(range(24)))
def test_reads_interleaved_with_writes_match_uninterrupted_reads(seed: int) -> None:
    rng = random.Random(seed)
    page_bytes = rng.choice([50, 500, 1 << 20])
    config = ServerConfig(
        range_part_rows=rng.choice([1, 3, 10, 1000]), max_response_memory_bytes=rng.choice([0, 1_000, 20_000, 1 << 30])
    )
    node = Node(config=config).start()
    node.server.store.options.page_bytes = page_bytes
    for number in range(120):
        node.put(b"k%03d" % number, bytes(rng.randrange(60)))
    server = node.server
    reads: list[tuple[Client, list[bytes], RangeRequest | TxnRequest]] = []
    may_wait = config.max_response_memory_bytes < 1 << 30  # a read that waits for memory starts at a later revision
    for _ in range(60):
        for _ in range(rng.randrange(4)):
            client = Client(rng)
            if rng.random() < 0.7:
                request = random_range(rng, node)
                reads.append((client, [at_once(node, request)], request))
                server.reads.range(request, client)
            else:
                ops = [RequestOp(request_range=random_range(rng, node)) for _ in range(rng.randrange(4))]
                txn = TxnRequest(success=ops)
                reads.append((client, [at_once(node, txn)], txn))
                server.reads.txn(txn, client)
        for _ in range(rng.randrange(3)):
            if rng.random() < 0.4:
                node.delete(b"k%03d" % rng.randrange(140))
            else:
                node.put(b"k%03d" % rng.randrange(140), bytes(rng.randrange(60)))
            for client, results, sent in reads:
                if may_wait and not client.ended:
                    with suppress(RpcError):
                        results.append(at_once(node, sent))
        compacted, current = server.store.compact_rev, server.store.current_rev
        if rng.random() < 0.1 and compacted < current and not server.store.compactor.busy():
            server.store.compact(rng.randint(compacted + 1, current), None)
        for _ in range(rng.randrange(20)):
            node.loop.step()
        for client, _, _ in reads:
            client.turn()
    for _ in range(20_000):
        if all(client.ended for client, _, _ in reads):
            break
        for client, _, _ in reads:
            if not client.ended:
                client.read()
        node.loop.advance(MS)
    node.loop.advance(SECOND)
    for client, results, sent in reads:
        assert client.ended, sent
        expected = next((each for each in results if each.startswith(client.received)), results[0])
        if client.error is COMPACTED:
            # Only a read of an old revision may fail as compacted. A txn protects that revision from compaction only
            # after its compares have finished, and no read protects it while it waits in the queue.
            if isinstance(sent, TxnRequest):
                assert any(op.request_range.revision for op in sent.success), sent
            else:
                assert may_wait, sent
                assert 0 < sent.revision < server.store.compact_rev, sent
        elif client.error is not None:
            assert client.error.code == RESOURCE_EXHAUSTED, (client.error, sent)
            assert client.length < 0, sent
        elif client.disconnected or client.broken:
            assert expected.startswith(client.received), sent
        else:
            assert client.received == expected, sent
            assert not client.needs_length or client.length in (-1, len(expected)), sent
    assert any(client.error is None and client.received for client, _, _ in reads)
    assert server.loop.scheduler.waiting() == 0
    assert len(server.store.pins) == 0
    assert server.reads.responses.memory.used == 0
    assert not server.reads.responses.memory.clients
