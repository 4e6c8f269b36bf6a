"""The fast paths of HTTP/1 and the JSON gateway serve ordinary requests, and give the results of the general paths."""

import gc
import random

import pytest

from quorate.gateway import decode, gojson, plain
from quorate.gateway.call import GatewayCall
from quorate.gateway.handler import Gateway
from quorate.proto.rpc_pb2 import TxnRequest, WatchRequest
from quorate.sched.budget import Budgets
from quorate.wire.http1head import plain_head
from quorate.wire.rpc import Router
from quorate.wire.web import HttpRequest
from tests.compat.gateway.reply import Reply
from tests.fuzz import gateway_targets as targets
from tests.fuzz.target import split_chunks
from tests.support.fakes.loop import member_loop


def serve(path: bytes, chunks: list[bytes], max_bytes: int = 1 << 20) -> tuple[list[bytes], list[object]]:
    """Send a body to a gateway. Return the messages that reach the service, and the response."""
    router, loop, reply, received = Router(), member_loop(), Reply(), []

    def watch(call):
        call.on_message, call.on_half_close = received.append, call.finish

    def txn(call, message):
        received.append(message)
        call.complete(b"")

    router.stream("/etcdserverpb.Watch/Watch", "bidi_stream", watch)
    router.unary("/etcdserverpb.KV/Txn", txn)
    gateway = Gateway(router, loop, Budgets(), max_bytes, 128, 0)
    request = HttpRequest(b"POST", path, [], "client", b"1.1")
    request.body = b"" if path == b"/v3/watch" else b"".join(chunks)
    gateway.handle(request, reply, [])
    for chunk in chunks:
        if request.on_body is not None:
            request.on_body(chunk)
    if request.on_body_end is not None:
        request.on_body_end()
    loop.settle()
    assert gateway.stats.requests.used == 0
    return received, reply.written


@pytest.mark.parametrize(
    ("check", "draw", "count"),
    [
        (targets.json_request, targets.draw_request, 5000),
        (targets.json_response, targets.draw_response, 300),
        (targets.http_path, targets.draw_path, 1000),
        (targets.http1_head, targets.draw_head, 2000),
        (targets.http1_framing, targets.draw_exchange, 1000),
    ],
)
def test_fast_path_agrees_with_its_reference(check, draw, count) -> None:
    rng = random.Random(1)
    for _ in range(count):
        check(draw(rng))


def test_ordinary_requests_take_the_fast_paths() -> None:
    assert plain_head(b"POST /v3/kv/put HTTP/1.1\r\nHost: [::1]:2379\r\nAccept: */*\r\nContent-Length: 2\r\n\r\n")
    rng = random.Random(1)
    for _ in range(300):
        data = targets.draw_request(rng, oddness=0)
        assert plain.read_plain(targets.WEIGHTED_ROUTES[data[0]].request, bytearray(data[1:])) is not None, data


@pytest.mark.parametrize("excess", [0, 1])
def test_body_gives_the_same_request_on_both_sides_of_each_threshold(excess: int) -> None:
    long = b'{"compare":[{"key":"YQ=="}]}'.rjust(plain.MAX_BYTES + excess)
    numerous = b'{"compare":[{}],"x":[0%b]}' % (b",0" * (plain.MAX_MARKS - 5 + excess))
    for body in (long, numerous):
        assert (plain.read_plain(TxnRequest, bytearray(body)) is None) == bool(excess)
        assert serve(b"/v3/kv/txn", [body])[0] == [targets.read_general(TxnRequest, body).SerializeToString()]


def test_message_limit_applies_to_the_fast_path() -> None:
    body = b'{"compare":[{"key":"YWFh"}]}'
    assert serve(b"/v3/kv/txn", [body], max_bytes=7)[1][0] == 200
    assert serve(b"/v3/kv/txn", [body], max_bytes=6)[1][0] == 429


@pytest.mark.parametrize(("innermost", "status"), [(b"{}", 200), (b'{"success":[{}]}', 400)])
def test_depth_limit_applies_to_the_fast_path(innermost: bytes, status: int) -> None:
    levels = decode.MAX_DEPTH // 2
    assert serve(b"/v3/kv/txn", [b'{"success":[{"request_txn":' * levels + innermost + b"}]}" * levels])[1][0] == status


@pytest.mark.parametrize(("depth", "status"), [(500, 200), (gojson.MAX_DEPTH - 1, 200), (gojson.MAX_DEPTH, 400)])
def test_deeply_nested_unknown_field_does_not_overflow_the_stack(depth: int, status: int) -> None:
    assert serve(b"/v3/kv/txn", [b'{"x":' + b"[" * depth + b"]" * depth + b"}"])[1][0] == status


def test_stream_gets_the_same_requests_however_its_body_is_split() -> None:
    """Only a chunk that is one whole request may take the fast path, not one that is an object inside a request."""
    rng = random.Random(1)
    bodies = [b"{}", b'{"progress_request":{}}', b'{"cancel_request":{"watch_id":1e1}}', b' {"createRequest":{}}\n']
    for _ in range(100):
        sent = rng.choices(bodies, k=5)
        expected = [targets.read_general(WatchRequest, body).SerializeToString() for body in sent]
        sent += rng.choice([[], [b"{"], [b"[]", b"{}"]])  # an invalid request ends the stream
        chunks = [chunk for body in sent for chunk in split_chunks(body, rng.choice([1, 2, 100]))]
        assert serve(b"/v3/watch", chunks) == serve(b"/v3/watch", [b"".join(sent)]) == (expected, [200, b""])


def test_ended_calls_are_freed_without_the_garbage_collector() -> None:
    def alive() -> int:
        return sum(type(each) in (GatewayCall, gojson.Value) for each in gc.get_objects(generation=0))

    gc.collect(0)
    gc.disable()
    try:
        for path in (b"/v3/kv/txn", b"/v3/watch"):
            for body in (b"{}", b'{"x":["\\u0041"]}', b'{"x":[', b'{"success":[1],"create_request":1}'):
                serve(path, [body])
        assert alive() == 0
    finally:
        gc.enable()
