"""The gateway parses request bodies in short time slices, with backpressure. Only work advances the test clock."""

from __future__ import annotations

import json
from collections.abc import Callable

import pytest

from quorate.base.units import MILLISECOND
from quorate.gateway import base64, decode
from quorate.gateway.handler import Gateway
from quorate.proto.rpc_pb2 import TxnRequest, WatchRequest
from quorate.sched.budget import Budgets
from quorate.wire.rpc import Router, ServerCall
from quorate.wire.web import HttpRequest
from tests.compat.gateway.test_call import Reply
from tests.unit.server.world import FakeLoop

WORK_NS = 20_000


class Request(HttpRequest):
    """Remembers whether its body may flow."""

    def __init__(self, path: bytes, body: bytes = b"") -> None:
        super().__init__(b"POST", path, [], "somebody", b"1.1")
        self.body = body
        self.flows = True

    def pause_body(self) -> None:
        self.flows = False

    def resume_body(self) -> None:
        self.flows = True


class World:
    """A gateway to a Watch and a Txn that keep what they get."""

    def __init__(self) -> None:
        self.loop = FakeLoop()
        self.got: list[bytes] = []
        self.half_closed = False
        self.ends = 0
        router = Router()
        router.stream("/etcdserverpb.Watch/Watch", "bidi_stream", self._watch)
        router.unary("/etcdserverpb.KV/Txn", lambda call, message: self.got.append(message))
        self.gateway = Gateway(router, self.loop, Budgets(), 2 << 20, 100)

    def _watch(self, call: ServerCall) -> None:
        def take(message: bytes) -> None:
            self.got.append(message)
            self.loop.now_ns += WORK_NS

        def half_close() -> None:
            self.half_closed = True

        def end() -> None:
            self.ends += 1

        call.on_end = end
        call.on_message = take
        call.on_half_close = half_close

    def longest(self, *calls: Callable[[], None]) -> int:
        """Make the calls and let the loop come to rest; return how long the longest step took."""
        self.loop.ready.extend(calls)
        longest_ns = 0
        while self.loop.ready:
            began_ns = self.loop.now_ns
            self.loop.ready.popleft()()
            longest_ns = max(longest_ns, self.loop.now_ns - began_ns)
        return longest_ns


def test_many_small_messages_of_a_body_are_taken_in_steps() -> None:
    world = World()
    request = Request(b"/v3/watch")
    world.gateway.handle(request, Reply(), [])
    assert request.on_body is not None
    request.on_body(b"{}" * 3000 + b'{"cancel_request":{"watch_')
    assert len(world.got) < 100
    assert not request.flows
    request.on_body(b'id":"7"}}')  # was under way
    assert world.longest() < 5 * MILLISECOND
    assert world.got[:3000] == [b""] * 3000
    assert [WatchRequest.FromString(message).cancel_request.watch_id for message in world.got[3000:]] == [7]
    assert request.flows
    assert request.on_body_end is not None
    request.on_body_end()
    assert world.half_closed


def test_a_call_that_ends_reads_no_more() -> None:
    world = World()
    request, reply = Request(b"/v3/watch"), Reply()
    world.gateway.handle(request, reply, [])
    assert request.on_body is not None
    request.on_body(b"{}" * 3000)
    taken = len(world.got)
    assert reply.on_end is not None
    reply.on_end()
    assert request.flows
    assert request.on_body is None
    world.longest()
    assert len(world.got) == taken


@pytest.mark.parametrize("levels", [0, 1])
def test_a_long_transaction_is_made_into_a_message_in_steps(monkeypatch: pytest.MonkeyPatch, levels: int) -> None:
    world = World()

    def slow(text: bytes) -> bytes | None:
        world.loop.now_ns += WORK_NS
        return upstream(text)

    upstream = base64.decode
    monkeypatch.setattr(decode.base64, "decode", slow)
    txn: dict[str, object] = {"success": [{"request_put": {"key": "YQ==", "value": "Yg=="}}] * 2000}
    for _ in range(levels):
        txn = {"success": [{"request_txn": txn}]}
    request = Request(b"/v3/kv/txn", json.dumps(txn).encode())
    assert world.longest(lambda: world.gateway.handle(request, Reply(), [])) < 5 * MILLISECOND
    read = TxnRequest.FromString(world.got[0])
    for _ in range(levels):
        read = read.success[0].request_txn
    assert [op.request_put.value for op in read.success] == [b"b"] * 2000


def test_unfinished_requests_of_streams_are_charged_refused_and_freed() -> None:
    world = World()
    budget = world.gateway.stats.requests
    budget.limit = 6_000_000
    replies = [Reply(), Reply()]
    for reply in replies:
        request = Request(b"/v3/watch")
        world.gateway.handle(request, reply, [])
        request.on_body(b'{"create_request":{"key":"' + b"A" * 4_000_000)
        world.longest()
    assert replies[0].said == []
    assert b'memory budget \\"requests\\"' in replies[1].said[-1]
    assert 4_000_000 < budget.used < 4_100_000
    replies[0].on_end()
    assert budget.used == 0


def test_a_service_is_told_when_a_request_that_is_too_large_ends_its_stream() -> None:
    world = World()
    request = Request(b"/v3/watch")
    world.gateway.handle(request, Reply(), [])
    request.on_body(b'{}{"create_request":{"key":"' + b"A" * 4_000_000 + b'"}}')
    world.longest()
    assert world.ends == 1
