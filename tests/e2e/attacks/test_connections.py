"""A member keeps serving when clients abuse connections.

The clients open thousands of idle or slow connections, send endless HTTP/1 requests, flood the member with pings or
logins, and use up its file descriptors.
"""

import contextlib
import os
import re
import socket
import struct
import threading

import grpc
import psutil
import pytest

from quorate.proto.rpc_pb2 import AuthenticateRequest, RangeRequest
from quorate.wire import frames
from tests.e2e.attacks.floods import whole_frames
from tests.e2e.attacks.rig import KV, LIMIT_S, OPTIONS, HealthMonitor, RawConnection, call, headers, raw_connections
from tests.support.oracle import Member, running
from tests.support.rpc import unary
from tests.support.waiting import until
from tests.support.wire import goaway_of

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

GET = b"GET /version HTTP/1.1\r\nHost: h\r\n\r\n"


@pytest.mark.parametrize("greeting", ["nothing", "preface", "half a preface", "half a header", "half a body"])
def test_member_survives_2000_idle_or_incomplete_connections(member, greeting):
    first_bytes = {
        "nothing": b"",
        "preface": frames.PREFACE + frames.settings_frame([]),
        "half a preface": frames.PREFACE[:10],
        "half a header": GET[:-10],
        "half a body": b"POST /x HTTP/1.1\r\nHost: h\r\nContent-Length: 1000000\r\n\r\nabc",
    }[greeting]
    with HealthMonitor(member, 120) as monitor, raw_connections(member.client_port, 2000, first_bytes):
        monitor.wait_served()


def test_reset_connections_leak_no_descriptors(member):
    """Clients close with RST instead of FIN in the middle of a request."""
    with HealthMonitor(member, 80) as monitor:
        before = descriptors(member)
        for _ in range(10):
            with raw_connections(member.client_port, 100) as clients:
                for client in clients:
                    client.send(call(1, KV + b"Range", RangeRequest(key=b"a").SerializeToString())[:-3])
                    client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        monitor.wait_served()
        until(lambda: descriptors(member) <= before + 5)


def descriptors(member: Member) -> int:
    return psutil.Process(member.process.pid).num_fds()


def test_member_survives_slowloris_headers(member):
    """In a Slowloris attack, many connections stay open by sending their request headers one byte at a time."""
    with (
        HealthMonitor(member, 60) as monitor,
        raw_connections(member.client_port, 100, b"GET / HTTP/1.1\r\nX-A: ") as clients,
    ):
        for _ in range(20):
            for client in clients:
                client.send(b"a")
            monitor.wait_served(1)


def test_endless_http1_headers_and_bodies_are_rejected(member):
    with HealthMonitor(member, 60) as monitor:
        for start, piece in (
            (b"GET / HTTP/1.1\r\n", b"X-A: b\r\n" * 1000),
            (b"GET /", b"x" * 8000),
            (b"POST /x HTTP/1.1\r\nHost: h\r\nContent-Length: 99999999999\r\n\r\n", b"x" * 8000),
            (b"POST /x HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n", b"1\r\nx\r\n" * 1000),
            (b"POST /x HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n", b"0" * 8000),
        ):
            client = RawConnection(member.client_port, start)
            reader = threading.Thread(target=client.read_to_end)
            reader.start()
            while client.send(piece):
                pass
            reader.join(30)
            assert client.seen.startswith(b"HTTP/1.1 4"), start
            client.close()
            monitor.wait_served(1)


def test_too_frequent_pings_close_connection_like_upstream():
    """Quorate and upstream etcd answer about the same number of pings before they send GOAWAY (too_many_pings)."""
    found = {}
    for kind in ("upstream", "quorate"):
        member = Member(kind, flags=["--grpc-keepalive-min-time=30s"])
        try:
            member.start()
            with raw_connections(member.client_port, 1) as [client]:
                client.send(headers(1, b"/etcdserverpb.Watch/Watch"))
                answered = 0
                for number in range(10):
                    client.send(frames.frame(frames.PING, 0, 0, number.to_bytes(8, "big")))
                    # Stop when the server closes the connection instead of answering. Pings that the server sends are
                    # ignored.
                    if not answers_ping(client, number):
                        break
                    answered += 1
                goaway = goaway_of(client.seen[: end_of_frames(client.seen)])
                assert goaway is not None
                found[kind] = (goaway, answered)
        finally:
            member.close()
    assert found["quorate"][0] == found["upstream"][0] == (frames.ENHANCE_YOUR_CALM, b"too_many_pings")
    assert abs(found["quorate"][1] - found["upstream"][1]) <= 1


def answers_ping(client: RawConnection, number: int) -> bool:
    """Read until the server acknowledges this ping. Return False if the server ends the connection instead."""
    wanted = (frames.PING, 1, 0, number.to_bytes(8, "big"))
    while True:
        seen = whole_frames(client.seen)
        if any(kind == frames.GOAWAY for kind, *_ in seen):
            return False
        if wanted in seen:
            return True
        if not client.read():
            return False


def end_of_frames(seen: bytes) -> int:
    return sum(9 + len(payload) for *_, payload in whole_frames(seen))


def test_idle_connections_are_evicted_when_descriptors_run_out():
    """New clients are still served and writes still succeed when idle connections exceed the descriptor limit."""
    member = Member("quorate")
    member.launcher = ["sh", "-c", 'ulimit -n 400 && exec "$@"', "sh"]
    try:
        member.start()
        with HealthMonitor(member, 60) as monitor, contextlib.ExitStack() as stack:
            for greeting in (b"", frames.PREFACE + frames.settings_frame([]), GET):
                stack.enter_context(raw_connections(member.client_port, 400, greeting))
                monitor.wait_served(2)
                with RawConnection(member.client_port, GET).socket as fresh:
                    fresh.settimeout(30)
                    assert fresh.recv(100).startswith(b"HTTP/1.1 200")
            assert descriptors(member) <= 400
    finally:
        member.close()


def test_login_flood_does_not_block_other_clients():
    """Ten connections each send 100 Authenticate requests with wrong passwords, at the default bcrypt cost."""
    with running("quorate", flags=["--bcrypt-cost=10"]) as member:
        for line in ("user add root:secret", "user grant-role root root", "user add u:right", "auth enable"):
            assert member.etcdctl(*line.split()).returncode == 0
        with grpc.insecure_channel(member.endpoint, options=OPTIONS) as channel:
            login = unary(channel, "Auth/Authenticate")
            token = login(AuthenticateRequest(name="root", password="secret"), timeout=LIMIT_S).token
        with HealthMonitor(member, 80, token) as monitor, raw_connections(member.client_port, 10) as clients:
            for client in clients:
                client.discard_responses()
                for stream in range(1, 200, 2):
                    guess = AuthenticateRequest(name="u", password=os.urandom(4).hex()).SerializeToString()
                    client.send(call(stream, b"/etcdserverpb.Auth/Authenticate", guess))
            wrong_password = rb'grpc_code="InvalidArgument",grpc_method="Authenticate".*\} [1-9]'
            until(lambda: re.search(wrong_password, member.get("/metrics")), LIMIT_S, "no password was checked")
            monitor.wait_served(20)
