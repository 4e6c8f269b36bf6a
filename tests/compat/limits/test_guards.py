"""Each guard acts on an idle member. Where a case goes on after that, it applies the guard's remedy."""

import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from threading import Event
from types import SimpleNamespace

import grpc
import pytest
from google.protobuf import json_format

from quorate.base.protowire import message_field
from quorate.proto import TIMES_OF_MAX
from quorate.proto import rpc_pb2 as pb
from quorate.proto.insight_pb2 import TimesOfRequest, TimesOfResponse
from quorate.runtime.tls import pipe
from quorate.runtime.tls.info import TlsInfo
from quorate.sched import limit_table as table
from quorate.sched.limit_actions import CANCELED, CLOSED, DELAYED, REFUSED
from quorate.sched.limits import BACKLOG_BYTES, MIB, WATCH_RESPONSE_BYTES, Limits
from quorate.wire import frames
from tests.compat.limits.cases import LIMIT_S, acts, case, count
from tests.compat.limits.clients import H2, OK, call, post, read_to_end, store
from tests.e2e.attacks.floods import FLOODS
from tests.support.certificates import Authority
from tests.support.oracle import Member, running
from tests.support.rpc import Client
from tests.support.tls_members import client_context, embedded, https_get, tls_member
from tests.support.waiting import until
from tests.support.wire import HELLO, goaway_of, grpc_message

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

GET = pb.RangeRequest(key=b"k")
TOO_MANY_OPERATIONS = "etcdserver: too many operations in txn request"
REMEDIES = [
    "--max-txn-ops=4096",
    f"--max-request-bytes={4 * MIB}",
    "--grpc-keepalive-min-time=1ns",
    "--grpc-keepalive-interval=1s",
    "--grpc-keepalive-timeout=1h",
]


@pytest.fixture(scope="module")
def member() -> Iterator[Member]:
    with running("quorate") as member:
        yield member


@pytest.fixture(scope="module")
def raised() -> Iterator[Member]:
    """A member with the flags that the remedies name."""
    with running("quorate", flags=REMEDIES) as member:
        yield member


def tree(width: int) -> pb.TxnRequest:
    """Return a transaction with three levels of this width, in a branch that is not taken."""
    operation = pb.RequestOp(request_range=GET)
    for _ in range(3):
        operation = pb.RequestOp(request_txn=pb.TxnRequest(failure=[operation] * width))
    return operation.request_txn


# Guards on a request


@case(table.TXN_OPERATIONS)
def test_transaction_with_too_many_nested_operations_is_refused(member, raised):
    with acts(member, table.TXN_OPERATIONS, REFUSED), pytest.raises(grpc.RpcError, match=TOO_MANY_OPERATIONS):
        call(member, "KV/Txn", tree(26))
    assert call(member, "KV/Txn", tree(25)).succeeded
    assert call(raised, "KV/Txn", tree(26)).succeeded


@case(table.TXN_DEPTH)
def test_too_deeply_nested_transaction_is_refused(member, connect):
    def nested(levels: int) -> SimpleNamespace:
        body = b""
        for _ in range(levels - 1):
            body = message_field(2, message_field(4, body))
        return SimpleNamespace(SerializeToString=lambda: body)

    client, levels = H2(connect(member)), table.TXN_DEPTH.value.number
    with acts(member, table.TXN_DEPTH, REFUSED, times=3):
        assert client.call("KV/Txn", nested(levels + 1)) == (3, TOO_MANY_OPERATIONS)
        assert "nested too deep" in client.call("KV/Txn", nested(60))[1]
        body = b'{"success":[{"request_txn":' * 60 + b"{}" + b"}]}" * 60
        assert "recursion depth" in post(member, "/v3/kv/txn", body)[1]
    assert client.call("KV/Txn", nested(levels)) == OK


@case(table.MEMBER_REQUEST)
def test_member_with_too_many_peer_urls_is_refused(member):
    (own,) = call(member, "Cluster/MemberList", pb.MemberListRequest()).members
    with acts(member, table.MEMBER_REQUEST, REFUSED), pytest.raises(grpc.RpcError, match="member URLs are invalid"):
        call(member, "Cluster/MemberUpdate", pb.MemberUpdateRequest(ID=own.ID, peerURLs=[member.peer_url] * 400))
    updated = call(member, "Cluster/MemberUpdate", pb.MemberUpdateRequest(ID=own.ID, peerURLs=[member.peer_url]))
    assert updated.members[0].peerURLs == [member.peer_url]


def test_times_of_too_many_revisions_are_refused(member):
    with Client(member.endpoint) as client:
        path = "/quorate.Insight/TimesOf"
        times_of = client.channel.unary_unary(path, TimesOfRequest.SerializeToString, TimesOfResponse.FromString)
        with pytest.raises(grpc.RpcError, match="INVALID_ARGUMENT"):
            times_of(TimesOfRequest(revisions=[1] * (TIMES_OF_MAX + 1)), LIMIT_S)
        assert len(times_of(TimesOfRequest(revisions=[1] * TIMES_OF_MAX), LIMIT_S).unix_nanos) == TIMES_OF_MAX


@pytest.mark.tier("release")
@case(table.JSON_VALUES)
def test_json_request_with_too_many_values_is_refused(member, raised):
    leaf = {"request_range": dict.fromkeys(pb.RangeRequest.DESCRIPTOR.fields_by_name) | {"key": "aw=="}}
    body = json.dumps({"failure": [{"request_txn": {"failure": [leaf] * 100}}] * 120}).encode()
    with acts(member, table.JSON_VALUES, REFUSED):
        status, text = post(member, "/v3/kv/txn", body)
    assert (status, "values" in text) == (400, True), text
    assert post(raised, "/v3/kv/txn", body)[0] == 200


@case(table.JSON_SCALARS)
def test_json_list_with_too_many_scalars_is_refused(member):
    def body(scalars: int) -> bytes:
        return json.dumps({"key": "aw==", "ignored": [1] * scalars}).encode()

    with acts(member, table.JSON_SCALARS, REFUSED):
        status, text = post(member, "/v3/kv/range", body(table.JSON_SCALARS.value.number + 10))
    assert (status, "more than 10000 entries in a JSON array" in text) == (400, True), text
    assert post(member, "/v3/kv/range", body(table.JSON_SCALARS.value.number))[0] == 200


@pytest.mark.tier("release")
@case(table.HEADERS)
def test_request_with_too_large_headers_fails_and_its_connection_stays_usable(member, connect):
    client, size = H2(connect(member)), table.HEADERS.value.number
    with acts(member, table.HEADERS, REFUSED, times=2):
        assert client.call("KV/Range", GET, padding="a" * size)[0] == 8
        assert post(member, "/v3/kv/range", b"{}", {"padding": "a" * size})[0] == 431
    assert client.call("KV/Range", GET, padding="a" * (size - 1000)) == OK


@case(table.HTTP_BODY)
def test_too_large_http_body_is_refused(member, raised):
    body = json_format.MessageToJson(GET).encode().ljust(16 * MIB + 1)
    with acts(member, table.HTTP_BODY, REFUSED, times=2):
        assert post(member, "/v3/kv/range", b"", {"Content-Length": str(len(body))})[0] == 413
        assert post(member, "/health", b"", {"Content-Length": str(2 * MIB + 1)})[0] == 413
    assert post(raised, "/v3/kv/range", body)[0] == 200
    assert post(raised, "/health", bytes(2 * MIB + 1))[0] == 405


# Guards on a stream


def send_without_reading(member: Member, client: H2, limit: table.Limit, stream: int, requests: bytes) -> None:
    """Send requests until the limit has delayed them."""
    client.send(stream, requests, end=False)

    def is_delayed() -> bool:
        client.call("KV/Range", GET)  # takes the member's window updates; other calls are not delayed
        return count(member, limit, DELAYED) > 0

    with acts(member, limit, DELAYED, client.address):
        until(is_delayed, LIMIT_S)


@pytest.mark.tier("release")
@case(table.UNREAD_REPLIES)
def test_requests_of_a_watch_stream_wait_until_their_replies_are_read(member, connect):
    client = H2(connect(member), reading=False)
    stream = client.watch(b"k", watch_id=1)
    duplicate = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"k", watch_id=1))
    number = table.UNREAD_REPLIES.value.number // 80  # a refusal is longer than that
    send_without_reading(
        member, client, table.UNREAD_REPLIES, stream, grpc_message(duplicate.SerializeToString()) * number
    )
    client.reading = True
    client.wait(lambda: len(client.responses[stream]) == number or stream in client.status)
    assert stream not in client.status


@pytest.mark.tier("release")
@case(table.QUEUED_KEEPALIVES)
def test_keepalives_wait_until_their_responses_are_read(member, connect):
    client = H2(connect(member), reading=False)
    lease = call(member, "Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=3600)).ID
    stream = client.start("Lease/LeaseKeepAlive", end=False)
    number = table.QUEUED_KEEPALIVES.value.number + BACKLOG_BYTES // 30  # a response is longer than that
    renewal = grpc_message(pb.LeaseKeepAliveRequest(ID=lease).SerializeToString())
    send_without_reading(member, client, table.QUEUED_KEEPALIVES, stream, renewal * number)
    client.reading = True
    client.wait(lambda: len(client.responses[stream]) == number or stream in client.status)
    assert stream not in client.status


@case(table.COMPACTION_WAIT)
def test_compaction_cancels_a_watcher_that_does_not_read(member, connect):
    revisions = store(member, [b"compacted"] * 12, MIB // 2)
    client = H2(connect(member), reading=False)
    stream = client.watch(b"compacted", start_revision=revisions[0])

    def last() -> pb.WatchResponse:
        return pb.WatchResponse.FromString(b"".join(client.responses[stream][-1:]))

    with acts(member, table.COMPACTION_WAIT, CANCELED, client.address):
        call(member, "KV/Compact", pb.CompactionRequest(revision=revisions[-1]))
        member.wait_for_log("finished scheduled compaction", LIMIT_S)
        client.reading = True
        client.wait(lambda: last().canceled)
    assert last().compact_revision == revisions[-1]


def test_history_is_split_into_watch_responses_of_bounded_size(member, connect):
    revisions = store(member, [b"merged"] * 25, 100_000)
    client = H2(connect(member))
    stream = client.watch(b"merged", start_revision=revisions[0])

    def delivered() -> list[int]:
        responses = map(pb.WatchResponse.FromString, client.responses[stream])
        return [event.kv.mod_revision for response in responses for event in response.events]

    client.wait(lambda: revisions[-1] in delivered())
    assert delivered() == revisions
    assert 200_000 < max(map(len, client.responses[stream])) <= WATCH_RESPONSE_BYTES


# Guards on a connection


def goaway_after(member: Member, connection, limit: table.Limit, data: bytes) -> tuple[int, bytes]:
    """Send frames that make a limit close the connection. Return the error code and the text of the GOAWAY."""
    with acts(member, limit, CLOSED, connection.address):
        connection.send(HELLO + data)
        return goaway_of(read_to_end(connection))


@case(table.HEADER_BLOCK)
def test_endless_header_block_closes_the_connection(member, connect):
    block = frames.frame(frames.HEADERS, 0, 3, b"") + FLOODS["CONTINUATION"] * 81
    assert goaway_after(member, connect(member), table.HEADER_BLOCK, block)[0] == frames.ENHANCE_YOUR_CALM


def test_too_large_frame_closes_the_connection(member, connect):
    connection = connect(member)
    connection.send(HELLO + frames.frame(frames.HEADERS, 0, 1, bytes(Limits().max_frame_bytes + 1)))
    assert goaway_of(read_to_end(connection))[0] == frames.FRAME_SIZE_ERROR


@case(table.SETTINGS)
def test_too_many_settings_close_the_connection(member, connect):
    frame = frames.settings_frame([(99, 1)] * (table.SETTINGS.value.number + 1))
    assert goaway_after(member, connect(member), table.SETTINGS, frame)[0] == frames.ENHANCE_YOUR_CALM


@case(table.CONTROL_FRAMES)
def test_too_many_control_frames_close_the_connection(member, connect):
    flood = FLOODS["PRIORITY"] * 4 * table.CONTROL_FRAMES.value.number
    assert goaway_after(member, connect(member), table.CONTROL_FRAMES, flood)[0] == frames.ENHANCE_YOUR_CALM


def test_frequent_pings_close_the_connection(member, raised, connect):
    connection = connect(member)
    connection.send(HELLO + FLOODS["PING"] * 5)
    assert goaway_of(read_to_end(connection)) == (frames.ENHANCE_YOUR_CALM, b"too_many_pings")
    client = H2(connect(raised))
    client.watch(b"k")
    for number in range(10):
        client.h2.ping(bytes(8))
        client.wait(lambda number=number: client.pongs > number)
    assert client.call("KV/Range", GET) == OK


def test_unanswered_ping_closes_the_connection(raised, connect):
    suspended = H2(connect(raised))
    suspended.watch(b"k")
    with running("quorate", flags=["--grpc-keepalive-interval=1s", "--grpc-keepalive-timeout=1s"]) as member:
        connection = connect(member)
        connection.send(HELLO)
        assert frames.frame(frames.PING, 0, 0, bytes(8))[:9] in read_to_end(connection)
    assert suspended.call("KV/Range", GET) == OK


@pytest.mark.tier("release")
@case(table.HANDSHAKE)
def test_connections_that_never_send_a_byte_are_closed(member, connect, tmp_path):
    authority = Authority(tmp_path)
    with tls_member("quorate", authority, authority.issue("server").flags()) as secure:
        plain, tls = connect(member), connect(secure)
        with acts(member, table.HANDSHAKE, CLOSED, plain.address), acts(secure, table.HANDSHAKE, CLOSED, tls.address):
            for connection in (plain, tls):
                connection.socket.settimeout(3 * LIMIT_S)
                assert connection.read() == b""


@case(table.TLS_CHAIN)
def test_large_certificate_waits_for_the_handshake_thread(tmp_path):
    authority, release = Authority(tmp_path), Event()
    own, short = authority.issue("server"), client_context(authority, authority.issue("short"))
    large = client_context(authority, authority.issue("large", hosts=[f"host-{n}.etcd.test" for n in range(1000)]))
    info = TlsInfo(str(own.cert), str(own.key), trusted_ca_file=str(authority.cert), client_cert_auth=True)
    with embedded(tmp_path, info) as member, ThreadPoolExecutor() as pool:
        port = member.client_port
        watched = SimpleNamespace(get=lambda path: https_get(port, path, short)[1], log=member.log_path.read_text)
        with acts(watched, table.TLS_CHAIN, DELAYED):
            until(pipe._THREAD.submit(release.wait).running)  # as in a flood of such handshakes
            try:
                waiting = pool.submit(https_get, port, "/version", large, timeout=LIMIT_S)
                until(pipe._THREAD._work_queue.qsize)
                assert https_get(port, "/version", short)[0] == 200
                time.sleep(1.1)
                assert not waiting.done()
            finally:
                release.set()
            assert waiting.result()[0] == 200
