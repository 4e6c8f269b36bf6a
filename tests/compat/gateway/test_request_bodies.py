"""The gateway parses request bodies in short time slices, and pauses reading when it falls behind.

The tests use a fake clock that advances only when the gateway does work.
"""

import json
from collections.abc import Callable

import pytest

from quorate.base.units import MILLISECOND
from quorate.gateway import base64, decode, handler
from quorate.gateway.handler import Gateway
from quorate.proto.rpc_pb2 import Compare, RangeRequest, TxnRequest, WatchRequest
from quorate.sched.budget import Budgets
from quorate.wire.rpc import Router, ServerCall
from quorate.wire.web import HttpRequest
from tests.compat.gateway.reply import Reply
from tests.support.fakes.loop import member_loop

WORK_NS = 20_000


class Request(HttpRequest):
    """A request that records whether the gateway has paused reading its body."""

    def __init__(self, path: bytes, body: bytes = b"") -> None:
        super().__init__(b"POST", path, [], "somebody", b"1.1")
        self.body = body
        self.flows = True

    def pause_body(self) -> None:
        self.flows = False

    def resume_body(self) -> None:
        self.flows = True


class FakeServices:
    """A gateway with fake Watch and Txn services, which record the messages that they receive."""

    def __init__(self, max_txn_ops: int = 128) -> None:
        self.loop = member_loop()
        self.received: list[bytes] = []
        self.half_closed = False
        self.ends = 0
        router = Router()
        router.stream("/etcdserverpb.Watch/Watch", "bidi_stream", self._watch)
        router.unary("/etcdserverpb.KV/Txn", lambda call, message: self.received.append(message))
        self.gateway = Gateway(router, self.loop, Budgets(), 2 << 20, max_txn_ops, 100)

    def _watch(self, call: ServerCall) -> None:
        def take(message: bytes) -> None:
            self.received.append(message)
            self.loop.now_ns += WORK_NS

        def half_close() -> None:
            self.half_closed = True

        def end() -> None:
            self.ends += 1

        call.on_end = end
        call.on_message = take
        call.on_half_close = half_close

    def run_until_idle(self, *calls: Callable[[], None]) -> int:
        """Run the callbacks and the loop until it is idle. Returns the duration of the longest callback."""
        self.loop.ready.extend(calls)
        longest_ns = 0
        while self.loop.ready:
            started_ns = self.loop.now_ns
            self.loop.ready.popleft()()
            longest_ns = max(longest_ns, self.loop.now_ns - started_ns)
        return longest_ns


def test_body_with_many_messages_is_parsed_in_short_time_slices() -> None:
    services = FakeServices()
    request = Request(b"/v3/watch")
    services.gateway.handle(request, Reply(), [])
    assert request.on_body is not None
    request.on_body(b"{}" * 3000 + b'{"cancel_request":{"watch_')
    assert len(services.received) < 100
    assert not request.flows
    request.on_body(b'id":"7"}}')  # This chunk was already in flight when the gateway paused reading.
    assert services.run_until_idle() < 5 * MILLISECOND
    assert services.received[:3000] == [b""] * 3000
    assert [WatchRequest.FromString(message).cancel_request.watch_id for message in services.received[3000:]] == [7]
    assert request.flows
    assert request.on_body_end is not None
    request.on_body_end()
    assert services.half_closed


@pytest.mark.parametrize(("headers", "timeout_ms"), [([(b"grpc-timeout", b"300m")], 300), ([], 2_000)])
def test_service_gets_the_deadline_of_the_request(headers, timeout_ms) -> None:
    router, loop, deadlines = Router(), member_loop(), []
    router.unary("/etcdserverpb.KV/Txn", lambda call, _: deadlines.append(call.deadline_ns()))
    request = HttpRequest(b"POST", b"/v3/kv/txn", headers, "somebody", b"1.1")
    request.body, began_ns = b"{}", loop.now_ns
    Gateway(router, loop, Budgets(), 2 << 20, 128, 100).handle(request, Reply(), [])
    loop.advance(MILLISECOND)
    assert deadlines == [began_ns + timeout_ms * MILLISECOND]


def test_ended_call_stops_parsing_its_body() -> None:
    services = FakeServices()
    request, reply = Request(b"/v3/watch"), Reply()
    services.gateway.handle(request, reply, [])
    assert request.on_body is not None
    request.on_body(b"{}" * 3000)
    taken = len(services.received)
    assert reply.on_end is not None
    reply.on_end()
    assert request.flows
    assert request.on_body is None
    services.run_until_idle()
    assert len(services.received) == taken


@pytest.mark.parametrize("levels", [0, 1])
def test_large_txn_is_decoded_in_short_time_slices(monkeypatch: pytest.MonkeyPatch, levels: int) -> None:
    services = FakeServices()

    def slow(text: bytes) -> bytes | None:
        services.loop.now_ns += WORK_NS
        return original_decode(text)

    original_decode = base64.decode
    monkeypatch.setattr(decode.base64, "decode", slow)
    txn: dict[str, object] = {"success": [{"request_put": {"key": "YQ==", "value": "Yg=="}}] * 2000}
    for _ in range(levels):
        txn = {"success": [{"request_txn": txn}]}
    request = Request(b"/v3/kv/txn", json.dumps(txn).encode())
    assert services.run_until_idle(lambda: services.gateway.handle(request, Reply(), [])) < 5 * MILLISECOND
    read = TxnRequest.FromString(services.received[0])
    for _ in range(levels):
        read = read.success[0].request_txn
    assert [op.request_put.value for op in read.success] == [b"b"] * 2000


def test_incomplete_stream_requests_count_against_memory_budget() -> None:
    services = FakeServices()
    budget = services.gateway.stats.requests
    budget.limit = 6_000_000
    replies = [Reply(), Reply()]
    for reply in replies:
        request = Request(b"/v3/watch")
        services.gateway.handle(request, reply, [])
        request.on_body(b'{"create_request":{"key":"' + b"A" * 4_000_000)
        services.run_until_idle()
    assert replies[0].written == []
    assert b'memory budget \\"requests\\"' in replies[1].written[-1]
    assert 4_000_000 < budget.used < 4_100_000
    replies[0].on_end()
    assert budget.used == 0


def test_service_is_notified_when_oversized_request_ends_stream() -> None:
    services = FakeServices()
    request = Request(b"/v3/watch")
    services.gateway.handle(request, Reply(), [])
    request.on_body(b'{}{"create_request":{"key":"' + b"A" * 4_000_000 + b'"}}')
    services.run_until_idle()
    assert services.ends == 1


@pytest.mark.parametrize(
    ("max_txn_ops", "budget", "is_served"), [(100, 1 << 30, True), (50, 1 << 30, False), (100, 500_000, False)]
)
def test_number_of_values_follows_max_txn_ops_within_the_memory_budget(
    max_txn_ops: int, budget: int, is_served: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(handler, "JSON_VALUES_MAX", 100)
    services = FakeServices(max_txn_ops)
    requests = services.gateway.stats.requests
    requests.limit = budget
    largest = [{"request_range": dict.fromkeys(RangeRequest.DESCRIPTOR.fields_by_name)}] * 100
    compares = [dict.fromkeys(Compare.DESCRIPTOR.fields_by_name)] * 100
    body = json.dumps({"compare": compares, "success": largest, "failure": largest}).encode()
    services.run_until_idle(lambda: services.gateway.handle(Request(b"/v3/kv/txn", body), Reply(), []))
    assert [len(TxnRequest.FromString(each).failure) for each in services.received] == [100] * is_served
    assert requests.used == 0


@pytest.mark.tier("ci")
def test_only_one_request_with_many_values_may_exceed_the_memory_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(handler, "STEP_NS", 0)  # the requests take turns
    services = FakeServices()
    requests = services.gateway.stats.requests
    requests.limit = 500_000
    body = json.dumps({"success": [{"request_put": {"key": "aw==", "value": "dg=="}}] * 3000}).encode()

    def send() -> None:
        for _ in range(3):
            services.gateway.handle(Request(b"/v3/kv/txn", body), Reply(), [])

    services.run_until_idle(send)
    assert (len(services.received), requests.rejections, requests.used) == (1, 2, 0)
