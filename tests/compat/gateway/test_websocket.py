"""WebSocket calls to the gateway of Quorate and of upstream etcd, made with the websocket-client library."""

import json
import urllib.request
from base64 import b64decode
from contextlib import closing

import pytest
import websocket

from quorate.client import BlockingClient
from tests.compat.gateway.recorded import b64
from tests.compat.members import running_single
from tests.support.waiting import until

pytestmark = pytest.mark.process

KINDS = ["quorate", pytest.param("upstream", marks=pytest.mark.tier("ci"))]


@pytest.fixture(scope="module", params=KINDS)
def member(request):
    with running_single(request.param) as member:
        yield member


def connect(member, path="/v3/watch", **options):
    url = f"ws://{member.endpoint}{path}"
    return closing(websocket.create_connection(url, timeout=30, skip_utf8_validation=True, **options))


def ask(socket, **request):
    socket.send(json.dumps(request))
    return receive(socket)


def receive(socket):
    """Return the next message, which must be one text frame without a newline."""
    frame = socket.recv_frame()
    assert (frame.opcode, frame.fin) == (websocket.ABNF.OPCODE_TEXT, 1)
    assert not frame.data.endswith(b"\n")
    return json.loads(frame.data)


def post(member, path, **request):
    with urllib.request.urlopen(member.url + path, json.dumps(request).encode(), timeout=30) as response:
        return json.load(response)


@pytest.mark.parametrize("size", [0, 200, 70_000, 1_400_000])
def test_watch_over_websocket_delivers_events_and_can_be_canceled(member, client, size):
    with connect(member) as socket:
        assert ask(socket, create_request={"key": b64("k"), "watch_id": 7})["result"]["created"]
        client.put("k", b"v" * size)
        (event,) = receive(socket)["result"]["events"]
        assert b64decode(event["kv"].get("value", "")) == b"v" * size
        assert ask(socket, progress_request={})["result"]["watch_id"] == "-1"
        assert ask(socket, cancel_request={"watch_id": 7})["result"]["canceled"]


@pytest.mark.tier("ci")
def test_events_of_large_revision_arrive_in_one_websocket_message(member, client):
    for number in range(6):
        client.put(f"k{number}", b"v" * 1_000_000)
    with connect(member) as socket:
        ask(socket, create_request={"key": b64("k"), "range_end": b64("l"), "prev_kv": True})
        client.delete("k", prefix=True)
        assert len(receive(socket)["result"]["events"]) == 6


def test_lease_keepalive_works_over_websocket(member):
    lease = post(member, "/v3/lease/grant", TTL=60)["ID"]
    with connect(member, "/v3/lease/keepalive") as socket:
        for _ in range(3):
            assert ask(socket, ID=lease)["result"]["TTL"] == "60"


def test_gateway_accepts_binary_fragmented_and_multi_request_websocket_messages(member):
    create = json.dumps({"create_request": {"key": b64("k")}})
    with connect(member) as socket:
        socket.send_binary(create.encode())
        socket.send_frame(websocket.ABNF.create_frame(create[:9], websocket.ABNF.OPCODE_TEXT, 0))
        socket.send_frame(websocket.ABNF.create_frame(create[9:], websocket.ABNF.OPCODE_CONT, 1))
        socket.send(create + create)
        assert [receive(socket)["result"].get("watch_id") for _ in range(4)] == [None, "1", "2", "3"]


@pytest.mark.parametrize("clean", [True, False])
def test_gateway_answers_pings_and_ends_watch_when_websocket_closes(member, clean):
    until(lambda: member.metric("etcd_debugging_mvcc_watcher_total") == 0)
    with connect(member) as socket:
        ask(socket, create_request={"key": b64("k")})
        assert member.metric("etcd_debugging_mvcc_watcher_total") == 1
        socket.ping("hello")
        frame = socket.recv_frame()
        assert (frame.opcode, frame.data) == (websocket.ABNF.OPCODE_PONG, b"hello")
        if not clean:
            socket.shutdown()
    until(lambda: member.metric("etcd_debugging_mvcc_watcher_total") == 0)


def test_unknown_path_returns_not_found_error_in_websocket_message(member):
    with connect(member, "/v3/nothing") as socket:
        assert receive(socket) == {"code": 5, "message": "Not Found"}


def test_unsupported_websocket_version_is_refused(member):
    with pytest.raises(websocket.WebSocketBadStatusException) as refused:
        connect(member, header={"Sec-WebSocket-Version": "8"})
    assert (refused.value.status_code, refused.value.resp_headers["sec-websocket-version"]) == (400, "13")


@pytest.mark.tier("ci")
@pytest.mark.parametrize("kind", KINDS)
def test_auth_token_is_accepted_as_subprotocol_or_cookie(kind):
    with running_single(kind, flags=["--bcrypt-cost=4"]) as member:
        post(member, "/v3/auth/user/add", name="root", password="r")
        post(member, "/v3/auth/role/add", name="root")
        post(member, "/v3/auth/user/grant", user="root", role="root")
        post(member, "/v3/auth/enable")
        token = post(member, "/v3/auth/authenticate", name="root", password="r")["token"]
        protocol = {"header": [f"Sec-WebSocket-Protocol: Bearer, {token}"]}
        for options in ({}, protocol, {"cookie": f"a=b; token={token}"}):
            with connect(member, **options) as socket:
                assert ask(socket, create_request={"key": b64("k")})["result"].get("canceled", False) == (not options)
                assert socket.getheaders().get("sec-websocket-protocol") == ("Bearer" if options is protocol else None)


@pytest.mark.tier("ci")
def test_websocket_with_disallowed_host_or_origin_is_refused():
    """This test runs only on Quorate, because upstream etcd checks the Host header but not the Origin header."""
    with running_single("quorate", flags=["--cors=http://good.example:81", "--host-whitelist=127.0.0.1"]) as member:
        for options in ({}, {"suppress_origin": True}, {"origin": "http://good.example:81"}):
            with connect(member, **options) as socket:
                assert ask(socket, create_request={"key": b64("k")})["result"]["created"]
        for options, status in (({"origin": "http://evil.example"}, 403), ({"host": "evil.example"}, 421)):
            with pytest.raises(websocket.WebSocketBadStatusException) as refused:
                connect(member, **options)
            assert refused.value.status_code == status


def test_method_that_takes_one_request_runs_after_first_websocket_message():
    with running_single("quorate") as member, BlockingClient(member.endpoint) as client:
        client.put("k", b"v" * 100_000)
        with connect(member, "/v3/kv/range") as socket:
            socket.send(json.dumps({"key": b64("k"), "range_end": b64("l")}))
            assert b64decode(json.loads(socket.recv())["kvs"][0]["value"]) == b"v" * 100_000
            assert socket.recv_frame().opcode == websocket.ABNF.OPCODE_CLOSE
        with connect(member, "/v3/election/observe") as socket:
            lease = post(member, "/v3/lease/grant", TTL=60)["ID"]
            post(member, "/v3/election/campaign", name=b64("e"), lease=lease, value=b64("first"))
            assert ask(socket, name=b64("e"))["result"]["kv"]["value"] == b64("first")


def test_an_invalid_frame_closes_the_connection():
    with running_single("quorate") as member, connect(member) as socket:
        # This frame is invalid because it is unmasked. WebSocket clients must mask every frame.
        socket.sock.sendall(b"\x81\x02{}")
        frame = socket.recv_frame()
        assert (frame.opcode, frame.data[:2]) == (websocket.ABNF.OPCODE_CLOSE, (1002).to_bytes(2, "big"))


@pytest.mark.tier("ci")
def test_the_socket_stays_open_until_the_client_has_answered_the_close_frame():
    """If the server closed the socket earlier, a late ping from the client would cause a TCP reset.

    A slow client would then lose the response that it has not read yet.
    """
    with running_single("quorate") as member, connect(member, "/v3/kv/range") as socket:
        assert "header" in ask(socket, key=b64("k"))
        assert socket.recv_frame().opcode == websocket.ABNF.OPCODE_CLOSE
        socket.ping("late")
        socket.sock.settimeout(0.5)
        with pytest.raises(TimeoutError):
            socket.sock.recv(1)
        socket.sock.settimeout(30)
        socket.send_close()
        assert socket.sock.recv(1) == b""


@pytest.mark.tier("ci")
@pytest.mark.parametrize("path", ["/v3/watch", "/v3/kv/range"])
def test_stopping_member_sends_going_away_close_frame(path):
    with running_single("quorate") as member, connect(member, path) as socket:
        member.process.terminate()
        frame = socket.recv_frame()
        assert (frame.opcode, frame.data) == (websocket.ABNF.OPCODE_CLOSE, (1001).to_bytes(2, "big"))


@pytest.mark.parametrize("key", ["x", "c2hvcnQ=", "!" * 22 + "=="])
def test_malformed_websocket_key_is_refused(member, key):
    with pytest.raises(websocket.WebSocketBadStatusException) as refused:
        connect(member, header={"Sec-WebSocket-Key": key})
    assert refused.value.status_code == 400
