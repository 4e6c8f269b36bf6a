"""Every kind of read, interleaved with random other work, returns the same as an uninterrupted read."""

from __future__ import annotations

import random

import pytest

from quorate.errors import COMPACTED, RESOURCE_EXHAUSTED, RpcError
from quorate.proto.rpc_pb2 import RangeRequest, RequestOp, TxnRequest
from quorate.server.shared.config import ServerConfig
from tests.support.fakes.loop import MS, SECOND
from tests.support.node import Node
from tests.unit.server.readers import Reader, txn_at_once


class Client(Reader):
    """A fake client with a random read rate, chunk size, and probability of disconnecting."""

    def __init__(self, rng: random.Random) -> None:
        super().__init__(rng.random() < 0.6, f"c:{rng.randrange(3)}")
        self.rng = rng
        self.size = rng.choice([0, 30, 200, 2_000])
        self.read_rate = rng.choice([0.1, 0.5, 1.0])
        self.disconnect_rate = rng.choice([0, 0, 0, 0.1])
        self.breaks = rng.random() < 0.1
        self.broken = False
        self.disconnected = False

    def portion(self) -> int:
        return self.size

    def backpressured(self) -> bool:
        return self.rng.random() < 0.1

    def send_part(self, fields: bytes) -> None:
        if self.breaks and self.rng.random() < 0.3:
            raise ValueError("broken")
        super().send_part(fields)

    def complete(self, response: bytes) -> None:
        if self.disconnected:
            return
        assert not self.ended, "answered twice"
        assert self.length < 0, "complete() was called during a chunked response"
        super().complete(response)

    def fail(self, error: RpcError) -> None:
        if self.disconnected:
            return
        assert not self.ended, "answered twice"
        super().fail(error)

    def on_exception(self, error: Exception) -> None:
        assert self.breaks, error
        self.broken = True
        self.ended = True

    def turn(self) -> None:
        if self.ended:
            return
        if self.rng.random() < self.disconnect_rate:
            self.disconnected = True
            self.ended = True
            if self.on_end is not None:
                self.on_end()
        elif self.rng.random() < self.read_rate:
            self.read()


def random_range(rng: random.Random, node: Node) -> RangeRequest:
    def key() -> bytes:
        return b"k%03d" % rng.randrange(140)

    store = node.server.store
    request = RangeRequest(key=rng.choice([b"k", b"\x00", key(), key()]))
    request.range_end = rng.choice([b"", b"\x00", b"l", b"l", key(), key(), request.key + b"\x00"])
    if rng.random() < 0.3:
        request.revision = rng.randint(max(1, store.compact_rev), store.current_rev)
    if rng.random() < 0.4:
        request.limit = rng.choice([-1, 1, 2, 9, 10, 11, 50, 119, 120, 121, 1001])
    if rng.random() < 0.4:
        request.sort_order = rng.randrange(3)  # type: ignore[assignment]
        request.sort_target = rng.randrange(5)  # type: ignore[assignment]
    request.keys_only = rng.random() < 0.2
    request.count_only = rng.random() < 0.1
    for name in ("min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision"):
        if rng.random() < 0.08:
            setattr(request, name, rng.randrange(store.current_rev + 2))
    return request


@pytest.mark.parametrize("seed", range(24))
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
    reads: list[tuple[Client, bytes, object]] = []
    for _ in range(60):
        for _ in range(rng.randrange(4)):
            client = Client(rng)
            if rng.random() < 0.7:
                request = random_range(rng, node)
                reads.append((client, server.applier.machine.range(request), request))
                server.reads.range(request, client)
            else:
                ops = [RequestOp(request_range=random_range(rng, node)) for _ in range(rng.randrange(4))]
                txn = TxnRequest(success=ops)
                reads.append((client, txn_at_once(server.applier.machine, txn), txn))
                server.reads.txn(txn, client)
        for _ in range(rng.randrange(3)):
            if rng.random() < 0.4:
                node.delete(b"k%03d" % rng.randrange(140))
            else:
                node.put(b"k%03d" % rng.randrange(140), bytes(rng.randrange(60)))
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
    for client, expected, sent in reads:
        assert client.ended, sent
        if client.error is COMPACTED:
            # Only a txn that reads an old revision may fail as compacted. The txn protects that revision from
            # compaction only after its compares have finished.
            assert any(op.request_range.revision for op in getattr(sent, "success", [])), sent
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
