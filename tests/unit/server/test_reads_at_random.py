"""Every kind of read, interleaved with random other work, returns the same as an uninterrupted read."""

from __future__ import annotations

import random

import pytest

from quorate.errors import COMPACTED, RESOURCE_EXHAUSTED, RpcError
from quorate.proto.rpc_pb2 import RangeRequest, RequestOp, TxnRequest
from quorate.server.apply.state_machine import StateMachine
from quorate.server.shared.config import ServerConfig
from tests.unit.server.test_long_reads import Reader
from tests.unit.server.world import MS, SECOND, Node


class Client(Reader):
    """A reader with a way of its own: how often it reads, when it goes away, and how much it is sent at once."""

    def __init__(self, rng: random.Random) -> None:
        super().__init__(rng.random() < 0.6, f"c:{rng.randrange(3)}")
        self.rng = rng
        self.size = rng.choice([0, 30, 200, 2_000])
        self.pace = rng.choice([0.1, 0.5, 1.0])
        self.lost = rng.choice([0, 0, 0, 0.1])
        self.breaks = rng.random() < 0.1
        self.broken = False
        self.vanished = False

    def portion(self) -> int:
        return self.size

    def backpressured(self) -> bool:
        return self.rng.random() < 0.1

    def send_part(self, fields: bytes) -> None:
        if self.breaks and self.rng.random() < 0.3:
            raise ValueError("broken")
        super().send_part(fields)

    def complete(self, response: bytes) -> None:
        if self.vanished:
            return
        assert not self.ended, "answered twice"
        assert self.length < 0, "complete within a response"
        super().complete(response)

    def fail(self, error: RpcError) -> None:
        if self.vanished:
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
        if self.rng.random() < self.lost:
            self.vanished = True
            self.ended = True
            if self.on_end is not None:
                self.on_end()
        elif self.rng.random() < self.pace:
            self.read()


def a_range(rng: random.Random, node: Node) -> RangeRequest:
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


def txn_at_once(executor: StateMachine, request: TxnRequest) -> bytes:
    response = executor.txn(request, True)
    while executor.unfinished is not None:
        response = executor.resume()
    assert isinstance(response, bytes)
    return response


@pytest.mark.parametrize("seed", range(24))
def test_every_read_gives_what_it_would_have_given_at_once(seed: int) -> None:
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
    asked: list[tuple[Client, bytes, object]] = []
    for _ in range(60):
        for _ in range(rng.randrange(4)):
            client = Client(rng)
            if rng.random() < 0.7:
                request = a_range(rng, node)
                asked.append((client, server.applier.machine.range(request), request))
                server.reads.range(request, client)
            else:
                ops = [RequestOp(request_range=a_range(rng, node)) for _ in range(rng.randrange(4))]
                txn = TxnRequest(success=ops)
                asked.append((client, txn_at_once(server.applier.machine, txn), txn))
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
        for client, _, _ in asked:
            client.turn()
    for _ in range(20_000):
        if all(client.ended for client, _, _ in asked):
            break
        for client, _, _ in asked:
            if not client.ended:
                client.read()
        node.loop.advance(MS)
    node.loop.advance(SECOND)
    for client, at_once, what in asked:
        assert client.ended, what
        if client.error is COMPACTED:
            # Until a transaction has compared it is not known which old revisions it reads.
            assert any(op.request_range.revision for op in getattr(what, "success", [])), what
        elif client.error is not None:
            assert client.error.code == RESOURCE_EXHAUSTED, (client.error, what)
            assert client.length < 0, what
        elif client.vanished or client.broken:
            assert at_once.startswith(client.got), what
        else:
            assert client.got == at_once, what
            assert not client.measured or client.length in (-1, len(at_once)), what
    assert any(client.error is None and client.got for client, _, _ in asked)
    assert server.loop.scheduler.waiting() == 0
    assert len(server.store.pins) == 0
    assert server.reads.responses.memory.used == 0
    assert not server.reads.responses.memory.clients
