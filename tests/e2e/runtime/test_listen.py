"""Tests Quorate's HTTP and gRPC listener with grpcio, curl, h2load and plain sockets as clients.

Quorate's own gRPC client connection is tested against a grpcio server.
"""

import asyncio
import contextlib
import gc
import json
import shutil
import socket
import ssl
import subprocess
import threading
import time
from concurrent import futures
from email.utils import formatdate

import grpc
import grpc.aio
import pytest
import trustme

from quorate.base.units import MILLISECOND, SECOND
from quorate.runtime.listen import Listener, http_date
from quorate.runtime.loop import UvLoop
from quorate.runtime.sockets import Socket
from quorate.runtime.tls.info import TlsInfo
from quorate.sched.limits import Limits
from quorate.wire import frames
from quorate.wire.flow import Stream
from quorate.wire.headers import encode_fields
from quorate.wire.http1 import Http1Connection
from quorate.wire.rpc import ServerCall
from quorate.wire.server import ServerConnection
from quorate.wire.web import HttpReply, HttpRequest
from tests.e2e.runtime.connector import Connector
from tests.e2e.runtime.echo_server import EchoServer, Result
from tests.support.waiting import async_until
from tests.support.wire import goaway_of, grpc_message, request_fields, split_frames

UNLIMITED = [("grpc.max_receive_message_length", -1), ("grpc.max_send_message_length", -1)]


@pytest.fixture
def echo():
    echo = EchoServer()
    yield echo
    echo.close()


@pytest.fixture
def channel(echo):
    with grpc.insecure_channel(echo.target, options=UNLIMITED) as channel:
        yield channel


def method(channel, kind, name):
    return getattr(channel, kind)(f"/test.Echo/{name}", lambda m: m, lambda m: m)


# Tests with the blocking grpcio client


def test_unary_calls_succeed_and_are_counted(echo, channel):
    call = method(channel, "unary_unary", "Unary")
    assert call(b"hello", timeout=5) == b"hello"
    assert call(b"", timeout=5) == b""
    pending = [call.future(b"%d" % number, timeout=5) for number in range(500)]
    assert [future.result() for future in pending] == [b"%d" % number for number in range(500)]
    unary = echo.router.methods[b"/test.Echo/Unary"]
    assert (unary.started, unary.received, unary.sent, unary.handled[0]) == (502,) * 4


def test_messages_may_exceed_flow_control_window_but_not_size_limit(echo, channel):
    big = bytes(range(256)) * 8000
    assert method(channel, "unary_unary", "Unary")(big, timeout=20) == big
    assert len(method(channel, "unary_unary", "Big")(b"30000000", timeout=30)) == 30_000_000
    with pytest.raises(grpc.RpcError) as caught:
        method(channel, "unary_unary", "Unary")(b"x" * 2_097_153, timeout=20)
    assert caught.value.code() == grpc.StatusCode.RESOURCE_EXHAUSTED
    assert caught.value.details() == "grpc: received message larger than max (2097153 vs. 2097152)"


def test_server_streaming_call_delivers_all_messages(echo, channel):
    messages = list(method(channel, "unary_stream", "ServerStream")(b"1000 3000", timeout=20))
    assert [len(message) for message in messages] == [3000] * 1000


def test_client_streaming_call_delivers_all_messages(echo, channel):
    answer = method(channel, "stream_unary", "ClientStream")(iter([b"x" * 100_000] * 200), timeout=20)
    assert answer == b"200 20000000"


def test_bidirectional_stream_echoes_messages_in_order(echo, channel):
    def requests():
        for number in range(300):
            yield b"%d" % number

    answers = list(method(channel, "stream_stream", "Bidi")(requests(), timeout=20))
    assert answers == [b"%d" % number for number in range(300)]


def test_metadata_reaches_handler_and_error_statuses_reach_client(echo, channel):
    call = method(channel, "unary_unary", "Meta")
    assert call(b"token", metadata=[("token", "secret")], timeout=5) == b"secret"
    with pytest.raises(grpc.RpcError) as caught:
        method(channel, "unary_unary", "Fail")("nö: 100%".encode(), timeout=5)
    assert caught.value.code() == grpc.StatusCode.NOT_FOUND
    assert caught.value.details() == "nö: 100%"
    with pytest.raises(grpc.RpcError) as caught:
        method(channel, "unary_unary", "Nope")(b"", timeout=5)
    assert caught.value.code() == grpc.StatusCode.UNIMPLEMENTED
    assert caught.value.details() == "unknown method Nope for service test.Echo"
    with pytest.raises(grpc.RpcError) as caught:
        method(channel, "unary_unary", "Crash")(b"", timeout=5)
    assert caught.value.code() == grpc.StatusCode.INTERNAL


def test_deadline_or_cancellation_ends_call_on_server(echo, channel):
    call = method(channel, "unary_unary", "Hang")
    with pytest.raises(grpc.RpcError) as caught:
        call(b"", timeout=0.2)
    assert caught.value.code() == grpc.StatusCode.DEADLINE_EXCEEDED
    echo.until(lambda: len(echo.service.ended) == 1)
    pending = call.future(b"")
    echo.until(lambda: len(echo.service.hanging) == 2)
    pending.cancel()
    echo.until(lambda: len(echo.service.ended) == 2)
    hang = echo.router.methods[b"/test.Echo/Hang"]
    assert sum(hang.handled) == 2


def test_server_enforces_grpc_timeout_header(echo):
    with socket.create_connection(("127.0.0.1", echo.port), timeout=10) as plain:
        from quorate.wire.headers import encode_fields
        from tests.support.wire import HELLO, data, fields

        block = encode_fields(fields(b"/test.Echo/Hang", (b"grpc-timeout", b"50m")))
        group = echo.listener.group
        echo.until(lambda: group.sockets)
        echo.do(group._coarse.cancel)  # the tick of every second would end the call too, but late
        sent_ns = time.monotonic_ns()
        plain.sendall(HELLO + frames.frame(frames.HEADERS, 4, 1, block) + data(1, b""))
        echo.until(lambda: group._fine_ns)
        for _ in range(4):  # the server's own timers, so that a busy host delays them together with the deadline
            echo.await_(asyncio.sleep(0.05))
        assert echo.do(lambda: group._fine is None and len(echo.service.ended) == len(echo.service.hanging))
        assert group._fine_ns >= sent_ns + 50 * MILLISECOND
        receive_until(plain, b"context deadline exceeded")


def test_distant_deadline_causes_no_early_timer_wakeups(echo, channel):
    call = method(channel, "unary_unary", "Unary")
    call(b"", timeout=1e9)
    call(b"", timeout=3600)
    group = echo.listener.group
    assert echo.do(lambda: group._fine.when() - echo.loop.aio.time()) > 3000
    with pytest.raises(grpc.RpcError):
        # This call's deadline is earlier than the previous ones, so the server must reschedule its deadline timer.
        method(channel, "unary_unary", "Hang")(b"", timeout=0.2)
    echo.until(lambda: len(echo.service.ended) == 1)
    echo.until(lambda: group._fine is None or group._fine.when() - echo.loop.aio.time() > 3000)


def test_gzip_requests_are_accepted_and_deflate_is_rejected(echo):
    options = [*UNLIMITED, ("grpc.default_compression_algorithm", int(grpc.Compression.Gzip))]
    with grpc.insecure_channel(echo.target, options=options) as channel:
        message = b"compress me " * 10_000
        assert method(channel, "unary_unary", "Unary")(message, timeout=5) == message
        answers = list(method(channel, "stream_stream", "Bidi")(iter([message] * 5), timeout=5))
        assert answers == [message] * 5
    with grpc.insecure_channel(echo.target, options=UNLIMITED) as channel:
        with pytest.raises(grpc.RpcError) as caught:
            method(channel, "unary_unary", "Unary")(message, timeout=5, compression=grpc.Compression.Deflate)
        assert caught.value.code() == grpc.StatusCode.UNIMPLEMENTED


# Tests with the asyncio grpcio client


def test_grpcio_asyncio_client_makes_unary_and_streaming_calls(echo):
    async def talk():
        async with grpc.aio.insecure_channel(echo.target, options=UNLIMITED) as channel:
            unary = method(channel, "unary_unary", "Unary")
            answers = await asyncio.gather(*[unary(b"%d" % n, timeout=10) for n in range(200)])
            assert answers == [b"%d" % n for n in range(200)]
            stream = method(channel, "unary_stream", "ServerStream")(b"50 100000", timeout=10)
            assert sum([len(message) async for message in stream]) == 5_000_000
            bidi = method(channel, "stream_stream", "Bidi")(timeout=10)
            for number in range(20):
                await bidi.write(b"%d" % number)
                assert await bidi.read() == b"%d" % number
            await bidi.done_writing()
            assert await bidi.code() == grpc.StatusCode.OK
            cancelled = method(channel, "stream_stream", "Bidi")()
            await cancelled.write(b"x")
            assert await cancelled.read() == b"x"
            cancelled.cancel()
            with pytest.raises(grpc.aio.AioRpcError) as caught:
                await method(channel, "unary_unary", "Hang")(b"", timeout=0.1)
            assert caught.value.code() == grpc.StatusCode.DEADLINE_EXCEEDED

    asyncio.run(talk())
    echo.until(lambda: len(echo.service.ended) == 2)


# Tests with curl, h2load and plain sockets


def curl(*args):
    return subprocess.run(["curl", "-sS", "--max-time", "10", *args], capture_output=True, check=True).stdout


@pytest.mark.skipif(shutil.which("curl") is None, reason="curl is not installed")
@pytest.mark.parametrize("version", ["--http1.1", "--http2-prior-knowledge", "--http2"])
def test_curl_works_over_http1_and_http2(echo, version):
    base = f"http://{echo.target}"
    assert json.loads(curl(version, f"{base}/version")) == {"etcdserver": "3.7.4"}
    if version != "--http2-prior-knowledge":  # with this option, curl 7.88 cannot reuse a connection
        both = curl(version, f"{base}/version", f"{base}/nothing")
        assert both == b'{"etcdserver":"3.7.4"}404 page not found\n'
    assert curl(version, "--data-binary", "x" * 50_000, f"{base}/upload") == b"50000"
    assert len(curl(version, f"{base}/flood")) == 20_000_000
    assert b"200" in curl(version, "-I", f"{base}/version").splitlines()[0]


@pytest.mark.skipif(shutil.which("h2load") is None, reason="h2load is not installed")
def test_all_h2load_requests_succeed(echo, tmp_path):
    body = tmp_path / "body"
    body.write_bytes(b"\0\0\0\0\3abc")
    command = ["h2load", "-n", "5000", "-c", "5", "-m", "20", "-d", str(body), "-H", "content-type: application/grpc"]
    command += ["-H", "te: trailers", f"http://{echo.target}/test.Echo/Unary"]
    output = subprocess.run(command, capture_output=True, text=True, check=True, timeout=60).stdout
    assert "5000 succeeded, 0 failed" in output
    assert echo.router.methods[b"/test.Echo/Unary"].handled[0] == 5000


def receive_until(plain, text):
    """Read until `text` has arrived. Fail if the connection closes first."""
    seen = b""
    while text not in seen:
        piece = plain.recv(65536)
        assert piece, seen
        seen += piece


def exchange(echo, data, pause=0.0):
    """Send `data`, and return everything that the server sends until it closes the connection."""
    with socket.create_connection(("127.0.0.1", echo.port), timeout=10) as plain:
        for at in range(0, len(data), 1 if pause else len(data)):
            plain.sendall(data[at : at + (1 if pause else len(data))])
            time.sleep(pause)
        seen = b""
        with contextlib.suppress(ConnectionResetError):
            while piece := plain.recv(65536):
                seen += piece
        return seen


@pytest.mark.parametrize(
    "data", [b"\x16\x03\x01\x02\x00\x01", b"\0\0\0\0", b"PRX / HTTP/1.1\r\n\r\n", b"PRI * HTTP/9\r\n"]
)
def test_connection_that_sends_garbage_is_closed_cleanly(echo, data):
    seen = exchange(echo, data)
    assert seen == b"" or seen.startswith(b"HTTP/1.1 400") or goaway_of(seen)[0] == frames.PROTOCOL_ERROR
    assert json.loads(curl(f"http://{echo.target}/version"))


def test_protocol_is_detected_when_bytes_arrive_one_at_a_time(echo):
    assert b"200 OK" in exchange(echo, b"GET /version HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n", 0.001)
    assert b"200 OK" in exchange(echo, b"POST /upload HTTP/1.0\r\nContent-Length: 2\r\n\r\nab", 0.001)
    seen = exchange(echo, frames.PREFACE + frames.settings_frame([]) + frames.frame(9, 4, 1, b""), 0.001)
    assert goaway_of(seen) == (frames.PROTOCOL_ERROR, b"CONTINUATION without HEADERS")


def test_a_goaway_reaches_a_client_that_is_still_sending(echo):
    flood = frames.PREFACE + frames.settings_frame([]) + frames.frame(frames.PING, 0, 0, bytes(8)) * 300_000
    with socket.create_connection(("127.0.0.1", echo.port), timeout=10) as plain:
        sender = threading.Thread(target=send_quietly, args=(plain, flood))
        sender.start()
        seen = b""
        with contextlib.suppress(OSError):
            while piece := plain.recv(65536):
                seen += piece
        sender.join(10)
    kinds = {kind for kind, *_ in split_frames(seen)}
    assert frames.GOAWAY in kinds
    assert goaway_of(seen)[0] == frames.ENHANCE_YOUR_CALM


def send_quietly(plain, data):
    with contextlib.suppress(OSError):
        plain.sendall(data)


@pytest.mark.tier("release")
def test_client_that_does_not_read_is_paused_with_bounded_buffers():
    limits = Limits()
    limits.max_queued_bytes = 4 << 20
    echo = EchoServer(limits)
    try:
        from tests.support.wire import HELLO, data, headers

        with socket.create_connection(("127.0.0.1", echo.port)) as plain:
            plain.settimeout(0.3)
            plain.sendall(HELLO + frames.window_update(0, 1 << 30) + frames.settings_frame([(4, 1 << 30)]))
            with contextlib.suppress(TimeoutError):
                for number in range(9_000):
                    stream = 2 * number + 1
                    plain.sendall(headers(stream, b"/test.Echo/Big") + data(stream, b"100000"))
            echo.until(lambda: echo.listener.group.sockets)
            sock = next(iter(echo.listener.group.sockets))
            # Wait until the server has stopped writing and the requests have piled up. The server has either parsed
            # them into open HTTP/2 streams, or has paused reading from the socket before parsing them.
            echo.until(lambda: sock.write_paused and (sock.read_paused or len(sock.endpoint.streams) > 1_000), 30)
            assert echo.do(sock.endpoint.backlog) < 8 << 20
            assert echo.router.methods[b"/test.Echo/Big"].sent < 500
            # When the client starts reading responses, the server continues to process the queued requests.
            total = 0
            plain.settimeout(5)
            while total < 30_000_000:
                piece = plain.recv(1 << 20)
                assert piece
                total += len(piece)
            echo.until(lambda: echo.router.methods[b"/test.Echo/Big"].sent > 100)
        echo.until(lambda: not echo.listener.group.sockets)
    finally:
        echo.close()


@pytest.mark.parametrize(
    "request_head", [b"GET /flood HTTP/1.0\r\n\r\n", b"GET /flood HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n"]
)
def test_closing_connection_delivers_full_response_to_slow_reader(echo, request_head):
    with socket.create_connection(("127.0.0.1", echo.port), timeout=10) as plain:
        plain.sendall(request_head)
        total = len(plain.recv(1))
        echo.until(lambda: [sock for sock in echo.listener.group.sockets if sock.endpoint.closed])
        sock = next(iter(echo.listener.group.sockets))
        now_ns = echo.loop.monotonic_ns()
        for seconds in range(1, 50):
            echo.do(lambda seconds=seconds: sock.tick(now_ns + seconds * SECOND))
        while piece := plain.recv(1 << 20):
            total += len(piece)
        assert total > 20_000_000


def test_closing_connection_is_dropped_if_client_never_reads(echo):
    with socket.create_connection(("127.0.0.1", echo.port), timeout=10) as plain:
        plain.sendall(b"GET /flood HTTP/1.0\r\n\r\n")
        echo.until(lambda: [sock for sock in echo.listener.group.sockets if sock.endpoint.closed])
        sock = next(iter(echo.listener.group.sockets))
        echo.until(lambda: sock.write_paused)
        now_ns = echo.loop.monotonic_ns()
        for minutes in (1, 3):
            echo.do(lambda minutes=minutes: sock.tick(now_ns + minutes * 60 * SECOND))
        echo.until(lambda: not echo.listener.group.sockets)


def test_streaming_response_ends_when_client_disconnects(echo):
    with socket.create_connection(("127.0.0.1", echo.port), timeout=10) as plain:
        plain.sendall(b"GET /endless HTTP/1.1\r\nHost: h\r\n\r\n")
        receive_until(plain, b"hello")
        echo.do(lambda: echo.web.open[0].write(b"more"))
        receive_until(plain, b"more")
    echo.until(lambda: echo.web.gone == 1)


@pytest.mark.tier("ci")
def test_silent_clients_are_dropped_after_handshake_timeout():
    limits = Limits()
    limits.handshake_ns = 300_000_000
    echo = EchoServer(limits)
    try:
        with contextlib.ExitStack() as stack:
            clients = []
            for start in (b"", b"PR", b"PRI * HTTP/2.0\r\n", b"GET / HT"):
                plain = stack.enter_context(socket.create_connection(("127.0.0.1", echo.port), timeout=10))
                plain.sendall(start)
                clients.append(plain)
            for plain in clients:
                with contextlib.suppress(ConnectionResetError):
                    while plain.recv(65536):
                        pass
    finally:
        echo.close()


# Tests of graceful shutdown (drain)


def test_drain_finishes_open_calls_and_refuses_new_connections(echo, channel):
    slow = method(channel, "unary_unary", "Hang").future(b"slow", timeout=10)
    echo.until(lambda: len(echo.service.hanging) == 1)
    done = threading.Event()
    echo.do(lambda: echo.listener.drain(10_000_000_000, done.set))
    assert not done.wait(0.1)
    with pytest.raises(OSError):
        socket.create_connection(("127.0.0.1", echo.port), timeout=1)
    call, message = echo.service.hanging[0]
    echo.do(lambda: call.complete(message))
    assert slow.result() == b"slow"
    assert done.wait(10)


def test_drain_aborts_calls_still_open_at_timeout(echo, channel):
    slow = method(channel, "unary_unary", "Hang").future(b"slow", timeout=10)
    echo.until(lambda: len(echo.service.hanging) == 1)
    done = threading.Event()
    echo.do(lambda: echo.listener.drain(200_000_000, done.set))
    assert done.wait(10)
    with pytest.raises(grpc.RpcError) as caught:
        slow.result()
    assert caught.value.code() == grpc.StatusCode.UNAVAILABLE


@pytest.mark.parametrize("end", [Listener.close, lambda listener: listener.drain(60 * SECOND, lambda: None)])
def test_connection_that_is_accepted_just_before_the_end_is_not_served(echo, end):
    def accept_and_end():
        protocol = echo.listener.protocol()
        end(echo.listener)  # asyncio calls `connection_made` only in its next iteration
        return protocol

    server = echo.await_(echo.loop.aio.create_server(accept_and_end, "127.0.0.1", 0))
    echo.port = server.sockets[0].getsockname()[1]
    try:
        assert exchange(echo, b"GET /version HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n") == b""
    finally:
        echo.do(server.close)


# Tests with TLS


def test_tls_listener_serves_grpcio_and_curl(tmp_path):
    authority = trustme.CA()
    issued = authority.issue_cert("localhost")
    root, cert, key = (tmp_path / name for name in ("ca.pem", "cert.pem", "key.pem"))
    authority.cert_pem.write_to_path(str(root))
    issued.cert_chain_pems[0].write_to_path(cert)
    issued.private_key_pem.write_to_path(key)
    echo = EchoServer(info=TlsInfo(str(cert), str(key)))
    try:
        credentials = grpc.ssl_channel_credentials(root.read_bytes())
        with grpc.secure_channel(f"localhost:{echo.port}", credentials, options=UNLIMITED) as channel:
            assert method(channel, "unary_unary", "Unary")(b"x" * 500_000, timeout=10) == b"x" * 500_000
        for version in ("--http1.1", "--http2"):
            url = f"https://localhost:{echo.port}/version"
            args = [version, "--cacert", str(root), "--resolve", f"localhost:{echo.port}:127.0.0.1", url]
            assert json.loads(curl(*args)) == {"etcdserver": "3.7.4"}
    finally:
        echo.close()


# Tests of Quorate's gRPC client connection


class GrpcioEcho(grpc.GenericRpcHandler):
    """A grpcio server with the same methods as the echo service."""

    def service(self, details):
        name = details.method.rpartition("/")[2]
        if name == "Unary":
            return grpc.unary_unary_rpc_method_handler(lambda request, context: request)
        if name == "ServerStream":
            return grpc.unary_stream_rpc_method_handler(self.server_stream)
        if name == "ClientStream":
            return grpc.stream_unary_rpc_method_handler(lambda requests, context: b"%d" % sum(map(len, requests)))
        if name == "Bidi":
            return grpc.stream_stream_rpc_method_handler(lambda requests, context: requests)
        if name == "Fail":
            return grpc.unary_unary_rpc_method_handler(self.fail)
        if name == "Hang":
            return grpc.unary_unary_rpc_method_handler(lambda request, context: time.sleep(0.5) or b"")
        return None

    def server_stream(self, request, context):
        count, size = request.split()
        for _ in range(int(count)):
            yield b"m" * int(size)

    def fail(self, request, context):
        context.set_trailing_metadata([("x-more", "yes")])
        context.abort(grpc.StatusCode.OUT_OF_RANGE, request.decode())


@pytest.fixture
def grpcio_server():
    server = grpc.server(futures.ThreadPoolExecutor(4), handlers=[GrpcioEcho()], options=UNLIMITED)
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    yield port
    server.stop(None).wait(5)


def test_quorate_client_connection_works_with_grpcio_server(grpcio_server):
    loop = UvLoop()

    async def talk():
        connector = Connector(loop)
        conn = await connector.connect("127.0.0.1", grpcio_server)
        unary = [Result(conn, "Unary", [b"%d" % number]) for number in range(100)]
        big = Result(conn, "Unary", [b"b" * 5_000_000])
        stream = Result(conn, "ServerStream", [b"300 10000"])
        upload = Result(conn, "ClientStream", [b"x" * 50_000] * 50)
        bidi = Result(conn, "Bidi", [b"1", b"22", b"333"])
        failed = Result(conn, "Fail", ["spät".encode()])
        late = Result(conn, "Hang", [b""], 100_000_000)
        results = [*unary, big, stream, upload, bidi, failed, late]
        outcomes = await asyncio.wait_for(asyncio.gather(*[result.done for result in results]), 20)
        assert outcomes[:-2] == [(0, "")] * 104
        assert outcomes[-2] == (11, "spät")
        # Check only the status code (4 is DEADLINE_EXCEEDED). The error message depends on whether the client or the
        # server notices the timeout first.
        assert outcomes[-1][0] == 4
        assert [result.messages for result in unary] == [[b"%d" % number] for number in range(100)]
        assert big.messages == [b"b" * 5_000_000]
        assert len(stream.messages) == 300
        assert upload.messages == [b"2500000"]
        assert bidi.messages == [b"1", b"22", b"333"]
        assert failed.trailers[b"x-more"] == b"yes"
        unknown = Result(conn, "Nope", [b""])
        assert (await unknown.done)[0] == 12
        conn.close()
        await asyncio.sleep(0.05)
        connector.close()

    try:
        loop.aio.run_until_complete(talk())
    finally:
        loop.close()


def test_quorate_client_call_fails_as_unavailable_when_server_aborts(echo):
    async def talk():
        conn = await Connector(echo.loop).connect("127.0.0.1", echo.port)
        result = Result(conn, "Unary", [b"u" * 1_500_000])
        assert await result.done == (0, "")
        hanging = Result(conn, "Hang", [b""])
        await async_until(lambda: echo.service.hanging)
        echo.listener.group.abort_all()
        assert (await hanging.done)[0] == 14
        assert conn.closed

    echo.await_(talk())


def count_instances(*kinds):
    return len([one for one in gc.get_objects() if isinstance(one, kinds)])


@pytest.mark.tier("ci")
@pytest.mark.parametrize("secure", [False, True])
def test_disconnected_clients_leak_no_objects(secure, tmp_path):
    """The garbage collector is disabled, so that reference cycles show up as leaks."""
    info = None
    if secure:
        certificate = trustme.CA().issue_cert("127.0.0.1")
        certificate.private_key_pem.write_to_path(tmp_path / "key")
        certificate.cert_chain_pems[0].write_to_path(tmp_path / "cert")
        info = TlsInfo(cert_file=str(tmp_path / "cert"), key_file=str(tmp_path / "key"))
    echo = EchoServer(info=info)
    kinds = (ServerConnection, Http1Connection, Socket, Stream, ServerCall, HttpRequest, HttpReply)
    fields = {path: encode_fields([(k.encode(), v.encode()) for k, v in request_fields(path)]) for path in PATHS}
    hello = frames.PREFACE + frames.settings_frame([(frames.SET_INITIAL_WINDOW_SIZE, 1 << 30)])
    hello += frames.window_update(0, 1 << 30)
    web = encode_fields([(b":method", b"GET"), (b":scheme", b"http"), (b":path", b"/flood"), (b":authority", b"x")])
    gc.freeze()  # hides existing objects from gc.get_objects, which makes counting fast
    gc.disable()
    try:
        before = count_instances(*kinds)
        for _ in range(3):
            for path, message in PATHS.items():
                request = frames.frame(frames.HEADERS, 4, 1, fields[path])
                request += frames.frame(frames.DATA, 0, 1, grpc_message(message))
                request_and_disconnect(echo, secure, hello + request)
            request_and_disconnect(echo, secure, hello + frames.frame(frames.HEADERS, 5, 1, web))
            request_and_disconnect(echo, secure, b"GET /flood HTTP/1.1\r\nHost: x\r\n\r\n")
            request_and_disconnect(echo, secure, b"GET /endless HTTP/1.1\r\nHost: x\r\n\r\n")
        echo.service.calls.clear()
        echo.service.ended.clear()
        echo.service.hanging.clear()
        echo.web.open.clear()
        assert count_instances(*kinds) == before
        assert echo.do(lambda: echo.listener.group.stats.unsent.used) == 0
    finally:
        gc.unfreeze()
        gc.enable()
        echo.close()


PATHS = {"/test.Echo/Big": b"9000000", "/test.Echo/ServerStream": b"90 100000", "/test.Echo/Bidi": b"m"}


def request_and_disconnect(echo, secure, request):
    """Send a request, read the start of the response, and disconnect."""
    plain = socket.create_connection(("127.0.0.1", echo.port))
    if secure:
        context = ssl.create_default_context()
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        plain = context.wrap_socket(plain)
    with plain:
        plain.sendall(request)
        assert plain.recv(1000)
        echo.until(lambda: len(echo.listener.group.sockets) == 1)
    echo.until(lambda: not echo.listener.group.sockets)


def test_http_date_equals_that_of_the_standard_library():
    for seconds in range(0, 2**32, 9_999_991):
        assert http_date(seconds).decode() == formatdate(seconds, usegmt=True)
