"""How the JSON gateway handles large responses, too many concurrent calls, and responses that it cannot convert."""

import json
from base64 import b64decode
from itertools import pairwise

import pytest

from quorate.api.lease import LeaseService
from quorate.api.lockout import Lockout
from quorate.api.watch import WatchService
from quorate.base.protowire import message_field
from quorate.gateway import lines as lines_module
from quorate.gateway.call import CallSlots, GatewayCall, Shared
from quorate.gateway.encode import to_json
from quorate.gateway.lines import STEP_BYTES
from quorate.gateway.routes import ROUTES, Route
from quorate.proto.kv_pb2 import Event, KeyValue
from quorate.proto.rpc_pb2 import (
    LeaseTimeToLiveRequest,
    PutRequest,
    RangeRequest,
    RangeResponse,
    RequestOp,
    ResponseHeader,
    ResponseOp,
    TxnRequest,
    TxnResponse,
    WatchCreateRequest,
    WatchRequest,
    WatchResponse,
)
from quorate.sched.budget import Budgets
from quorate.server.shared.config import ServerConfig
from quorate.server.shared.entry import PUT
from quorate.wire.rpc import Method, ServerCall
from tests.compat.gateway.reply import Reply
from tests.support.fakes.loop import MS, SECOND, FakeLoop, member_loop
from tests.support.node import Node

LOOP = member_loop()


def call_of(
    route: Route, loop: FakeLoop = LOOP, peer: str = "somebody", slots: CallSlots | None = None
) -> tuple[GatewayCall, Reply, list[Exception]]:
    reply, failures = Reply(), []
    method = Method(route.rpc_path, "unary", None, None)
    shared = Shared(loop, Budgets(), slots or CallSlots(1), lambda path, error: failures.append(error))
    return GatewayCall(route, method, reply, [], {}, peer, shared), reply, failures


@pytest.mark.parametrize(("closes", "waited_ms", "applied"), [(True, 0, True), (True, 200, False), (False, 200, True)])
def test_write_that_has_waited_is_dropped_if_its_client_has_closed_the_connection(closes, waited_ms, applied) -> None:
    node = Node().start()
    call, reply, _ = call_of(ROUTES["/v3/kv/put"], node.loop)
    node.loop.advance(waited_ms * MS)
    request = PutRequest(key=b"k")
    node.server.proposer.submit(PUT, request, request.SerializeToString(), call)
    if closes:
        reply.on_half_close()
    node.loop.run_until(lambda: call.ended)
    assert (reply.written[0] == 200) == (node.server.store.current_record(b"k") is not None) == applied


@pytest.mark.parametrize("has_slot", [False, True], ids=["for a slot", "in the service"])
def test_waiting_call_ends_if_its_client_has_closed_the_connection(has_slot: bool) -> None:
    loop, slots, started = member_loop(), CallSlots(1), []
    route = ROUTES["/v3/auth/authenticate"]
    method = Method(route.rpc_path, "unary", lambda call, _: started.append(call), None)
    replies = [Reply(), Reply()]
    calls = [GatewayCall(route, method, each, [], {}, "a", Shared(loop, Budgets(), slots)) for each in replies]
    for call in calls:
        call.begin(b"")
    gone = 0 if has_slot else 1
    replies[gone].on_half_close()
    assert not calls[gone].ended
    loop.advance(SECOND)
    replies[gone].on_half_close()
    assert replies[gone].written[0] == 499
    calls[0].complete(b"")
    assert started == (calls if has_slot else calls[:1])


def deep_response(levels: int) -> bytes:
    """Return a serialized TxnResponse that is nested `levels` deep."""
    inner = b""
    for _ in range(levels):
        for tag in (b"\x22", b"\x1a"):
            size = len(inner)
            inner = tag + (bytes([size]) if size < 128 else bytes([size & 127 | 128, size >> 7])) + inner
    return inner


def test_response_that_cannot_be_converted_to_json_is_internal_error() -> None:
    call, reply, failures = call_of(ROUTES["/v3/kv/txn"])
    call.resolve(deep_response(60))
    assert reply.written == [500, b'{"code":13,"message":"internal error"}']
    assert len(failures) == 1
    call, reply, failures = call_of(ROUTES["/v3/kv/txn"])
    call.resolve(deep_response(3))
    assert reply.written[0] == 200
    assert not failures


def test_invalid_response_message_ends_stream_with_internal_error() -> None:
    call, reply, failures = call_of(ROUTES["/v3/watch"])
    call.guarded(call.send)(b"\xff")
    assert reply.written[0] == 500
    assert call.ended
    assert len(failures) == 1


def records(count: int) -> list[KeyValue]:
    return [KeyValue(key=b"k%d" % number, value=b"v" * 100, mod_revision=number, version=1) for number in range(count)]


def test_large_response_is_written_only_as_fast_as_client_reads() -> None:
    listed = RangeResponse(header=ResponseHeader(revision=7), kvs=records(5000), count=5000)
    response = TxnResponse(succeeded=True, responses=[ResponseOp(response_range=listed), ResponseOp()])
    call, reply, _ = call_of(ROUTES["/v3/kv/txn"])
    call.complete(response.SerializeToString())
    writes = 0
    while not reply.ended:
        LOOP.settle()
        assert reply.waiting < 300_000
        reply.read()
        writes += 1
    assert writes > 5
    assert reply.written[0] == 200
    assert b"".join(reply.written[1:]) == to_json(response).encode()  # type: ignore[arg-type]


def test_range_response_sent_in_parts_forms_one_json_object() -> None:
    parts = [
        RangeResponse(header=ResponseHeader(revision=7)),
        RangeResponse(kvs=records(3)),
        RangeResponse(kvs=records(2)),
        RangeResponse(more=True, count=9),
    ]
    call, reply, _ = call_of(ROUTES["/v3/kv/range"])
    call.start_response(0)
    for part in parts:
        call.send_part(part.SerializeToString())
    call.end_response()
    whole = RangeResponse.FromString(b"".join(part.SerializeToString() for part in parts))
    assert b"".join(reply.written[1:]) == to_json(whole).encode()  # type: ignore[arg-type]


def test_lease_keys_response_releases_memory_as_client_reads() -> None:
    node = Node().start()
    node.grant(7, 600)
    keys = [b"%02d" % number + b"k" * 50_000 for number in range(40)]
    for key in keys:
        node.put(key, b"", lease=7)
    call, reply, _ = call_of(ROUTES["/v3/lease/timetolive"], node.loop)
    LeaseService(node.server).time_to_live(call, LeaseTimeToLiveRequest(ID=7, keys=True))
    node.loop.advance(SECOND)
    held = []
    while not reply.ended:
        held.append(node.server.reads.responses.memory.used)
        reply.read()
        node.loop.advance(SECOND)
    assert held == sorted(held, reverse=True)
    assert len(set(held)) > 5
    answer = json.loads(b"".join(reply.written[1:]))  # type: ignore[arg-type]
    assert [b64decode(key) for key in answer["keys"]] == keys
    assert answer["grantedTTL"] == "600"


def test_txn_response_counts_against_memory_limit_until_client_reads_it() -> None:
    node = Node(config=ServerConfig(max_response_memory_bytes=400_000)).start()
    for number in range(40):
        node.put(b"k%02d" % number, b"v" * 10_000)
    request = TxnRequest(success=[RequestOp(request_range=RangeRequest(key=b"k", range_end=b"l"))])
    calls = [call_of(ROUTES["/v3/kv/txn"], node.loop, f"c:{number}") for number in range(5)]
    for call, _, _ in calls:
        node.server.reads.txn(request, call)
        node.loop.advance(SECOND)
    assert [reply.written[:1] for _, reply, _ in calls] == [[200], [200], [], [], []]
    calls[0][0].lost()
    for call, reply, _ in calls[1:]:
        while not call.ended:
            reply.read()
            node.loop.advance(MS)
        assert reply.written[0] == 200
    assert len(node.server.store.pins) == 0
    node.loop.advance(SECOND)
    assert node.server.reads.responses.memory.used == 0


def test_long_wait_for_a_slot_is_counted() -> None:
    slots, loop = CallSlots(1), FakeLoop()
    calls = [call_of(ROUTES["/v3/watch"], loop, slots=slots)[0] for _ in range(3)]
    for call in calls:
        call.begin(None)
    loop.advance(SECOND // 2)
    calls[0].lost()
    loop.advance(SECOND)
    assert [list(call._shared.stats.actions.all) for call in calls] == [[], [], [("streams", "delayed")]]


def test_calls_above_concurrency_limit_wait_in_order() -> None:
    """--max-concurrent-streams limits the total number of gateway calls, over all HTTP connections.

    This matches upstream, whose gateway forwards all calls over one gRPC connection.
    """
    slots = CallSlots(2)
    calls = [call_of(ROUTES["/v3/watch"], slots=slots)[0] for _ in range(5)]
    received_by_call: list[list[bytes]] = []
    for number, call in enumerate(calls):
        received: list[bytes] = []

        def serve(call: ServerCall, received: list[bytes] = received) -> None:
            received.append(b"begun")
            call.on_message = received.append
            call.on_half_close = lambda: received.append(b"half closed")

        call._method = Method(call.path, "bidi_stream", None, serve)
        received_by_call.append(received)
        call.begin(None)
        call.take(b"%d" % number)
        call.half_close()
    whole = [[b"begun", b"%d" % number, b"half closed"] for number in range(5)]
    assert received_by_call == [*whole[:2], [], [], []]
    calls[2].lost()
    calls[0].finish()
    assert received_by_call == [*whole[:2], [], whole[3], []]
    calls[1].lost()
    assert received_by_call == [*whole[:2], [], *whole[3:]]


@pytest.mark.parametrize(("count", "size"), [(5, 1 << 20), (20_000, 0)])
def test_queued_call_that_sends_too_much_data_gets_status_429(count: int, size: int) -> None:
    slots = CallSlots(1)
    call_of(ROUTES["/v3/watch"], slots=slots)[0].begin(None)
    call, reply, _ = call_of(ROUTES["/v3/watch"], slots=slots)
    call.begin(None)
    for _ in range(count):
        call.take(bytes(size))
    assert call.ended
    assert reply.written[0] == 429


@pytest.mark.tier("ci")
def test_thousands_of_queued_calls_complete_without_stack_overflow() -> None:
    slots = CallSlots(1)
    first = call_of(ROUTES["/v3/kv/range"], slots=slots)[0]
    first._method = Method(first.path, "unary", lambda call, message: None, None)
    first.begin(b"")
    others = [call_of(ROUTES["/v3/kv/range"], slots=slots)[0] for _ in range(3000)]
    for call in others:
        call._method = Method(call.path, "unary", lambda call, message: call.complete(b""), None)
        call.begin(b"")
    assert not any(call.ended for call in others)
    first.complete(b"")
    assert all(call.ended for call in others)


def watch_through(node: Node, count: int, **fields: object) -> list[tuple[GatewayCall, Reply]]:
    """Start `count` watches on separate gateway calls, and discard their `created` responses."""
    method = Method(b"", "", None, WatchService(node.server, Lockout(node.server)).watch)
    shared = Shared(node.loop, node.server.budgets, CallSlots(0))
    calls = []
    for number in range(count):
        reply = Reply()
        call = GatewayCall(ROUTES["/v3/watch"], method, reply, [], {}, f"c:{number}", shared)
        call.begin(None)
        call.take(WatchRequest(create_request=WatchCreateRequest(**fields)).SerializeToString())
        reply.read()
        reply.written.clear()
        calls.append((call, reply))
    return calls


@pytest.mark.tier("ci")
@pytest.mark.parametrize("size", [1, 40_000, 1_400_000])
@pytest.mark.parametrize("count", [1, 5])
def test_each_watch_response_is_written_as_one_chunk(size: int, count: int) -> None:
    node = Node().start()
    for number in range(count):
        node.put(b"<k%d>" % number, b"v" * size)
    ((_, reply),) = watch_through(node, 1, key=b"<", range_end=b"=", prev_kv=True)
    txn = node.server.store.begin()
    txn.delete_range(b"<", b"=", False)
    txn.end()
    node.loop.advance(SECOND)
    (line,) = reply.written
    assert line.count(b"\n") == 1
    assert [len(b64decode(event["prev_kv"]["value"])) for event in json.loads(line)["result"]["events"]] == [
        size
    ] * count
    assert (node.server.budgets.unsent.used, node.server.budgets.watch_revisions.used) == (0, 0)


def test_event_for_many_watchers_is_converted_to_json_once(monkeypatch: pytest.MonkeyPatch) -> None:
    node = Node().start()
    calls = watch_through(node, 6, key=b"k")
    translated = []
    monkeypatch.setattr(lines_module, "to_json", lambda message: translated.append(message) or to_json(message))
    node.put(b"k", b"v" * 800_000)
    node.loop.advance(SECOND)
    assert [len(reply.written) for _, reply in calls] == [1] * 6
    assert sum(len(message.events) for message in translated) == 1


def test_events_queued_for_many_watchers_count_once_against_memory_budget_until_freed() -> None:
    node = Node().start()
    txn = node.server.store.begin()
    for number in range(6):
        txn.put(b"k%d" % number, b"v" * 1_000_000, 0, False)
    txn.end()
    calls = watch_through(node, 8, key=b"k", range_end=b"l", start_revision=1)
    budget = node.server.budgets.watch_revisions
    while not all(call.queued_bytes() > 6_000_000 for call, _ in calls):
        assert node.loop.step()
    assert 6_000_000 < budget.used < 15_000_000
    for call, _ in calls:
        call.lost()
    assert budget.used == 0


def test_large_event_is_sent_to_watchers_over_several_loop_iterations() -> None:
    node = Node().start()
    replies = [reply for _, reply in watch_through(node, 40, key=b"k")]
    node.put(b"k", b"v" * 300_000)
    received = [0]
    while received[-1] < len(replies):
        assert node.loop.step()
        received.append(sum(reply.waiting > 400_000 for reply in replies))
    assert max(after - before for before, after in pairwise(received)) < 35


def test_large_watch_response_is_converted_to_json_in_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    events = [Event(type="DELETE", prev_kv=KeyValue(key=b"%d" % number, value=b"v" * 9000)) for number in range(500)]
    responses = [
        WatchResponse(header=ResponseHeader(revision=2), events=events),
        WatchResponse(watch_id=3, canceled=True),
    ]
    sizes = []
    monkeypatch.setattr(lines_module, "to_json", lambda message: sizes.append(message.ByteSize()) or to_json(message))
    call, reply, _ = call_of(ROUTES["/v3/watch"])
    for response in responses:
        call.send(response.SerializeToString())
    assert call.queued_bytes() > 4_500_000
    call.finish()
    call.send(b"")
    assert not reply.ended
    LOOP.settle()
    assert reply.ended
    assert reply.written[0] == 200
    assert max(sizes) < STEP_BYTES + 10_000
    assert reply.written[1:] == [b'{"result":%s}\n' % to_json(response).encode() for response in responses]


def test_large_invalid_watch_response_ends_stream_with_internal_error() -> None:
    call, reply, failures = call_of(ROUTES["/v3/watch"])
    call.send(message_field(WatchResponse.EVENTS_FIELD_NUMBER, bytes(3 << 20)))
    LOOP.settle()
    assert (call.ended, reply.written[0]) == (True, 500)
    assert len(failures) == 1


def test_stream_reports_backpressure_when_connection_buffer_is_full() -> None:
    call, reply, _ = call_of(ROUTES["/v3/watch"])
    assert not call.backpressured()
    reply.full = True
    assert call.backpressured()
