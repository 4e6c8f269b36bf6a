"""Quorate answers invalid input with upstream etcd's error or closes the connection, and then keeps serving."""

import gzip
import random
import struct
from collections.abc import Callable, Iterator

import pytest

from quorate.proto import rpc_pb2 as pb
from tests.compat.api.rawclient import Response, prefixed, raw, request
from tests.compat.members import running_single
from tests.support.oracle import Member

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]

GOOD = prefixed(pb.RangeRequest(key=b"k").SerializeToString())
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
SETTINGS = b"\0\0\0\x04\0\0\0\0\0"

REQUESTS: dict[str, Callable[[int], Response]] = {
    "good": lambda port: request(port, GOOD),
    "content type with a suffix": lambda port: request(port, GOOD, content_type="application/grpc+proto"),
    "wrong content type": lambda port: request(port, GOOD, content_type="text/plain"),
    "unknown method": lambda port: request(port, GOOD, path="/etcdserverpb.KV/Nothing"),
    "unknown service": lambda port: request(port, GOOD, path="/nothing.Here/Range"),
    "malformed path": lambda port: request(port, GOOD, path="/nothing"),
    "invalid protobuf": lambda port: request(port, prefixed(b"\xff\xff\xff")),
    "wrong wire type": lambda port: request(port, prefixed(b"\x08\x01")),
    "length beyond the message": lambda port: request(port, prefixed(b"\x0a\x7fshort")),
    "compressed flag without an encoding": lambda port: request(port, prefixed(b"abc", flag=1)),
    "unknown encoding": lambda port: request(port, prefixed(b"abc", flag=1), headers=[("grpc-encoding", "rot13")]),
    "gzip": lambda port: request(port, prefixed(gzip.compress(GOOD[5:]), flag=1), headers=[("grpc-encoding", "gzip")]),
    "invalid gzip": lambda port: request(port, prefixed(b"abc", flag=1), headers=[("grpc-encoding", "gzip")]),
    "announced too large": lambda port: request(port, prefixed(b"abc", length=2**31)),
    "too large": lambda port: request(port, prefixed(b"\x0a" + b"\xff\xff\x7f" + b"x" * 2_097_151)),
    "truncated message": lambda port: request(port, prefixed(b"abc", length=100)),
    "truncated prefix": lambda port: request(port, b"\0\0\0"),
    "no message": lambda port: request(port, b""),
    "unknown flag in the prefix": lambda port: request(port, prefixed(GOOD[5:], flag=9)),
    "expired timeout": lambda port: request(port, GOOD, headers=[("grpc-timeout", "0n")]),
    "bad timeout": lambda port: request(port, GOOD, headers=[("grpc-timeout", "soon")]),
    "bad base64 in binary metadata": lambda port: request(port, GOOD, headers=[("x-bin", "!!!")]),
}

# Only these prefixes of an error are compared, because the rest comes from the protobuf or gzip library.
LIBRARY_TEXT = ("grpc: error unmarshalling request:", "grpc: failed to decompress")


@pytest.fixture(scope="module")
def server() -> Iterator[Member]:
    with running_single("quorate") as member:
        yield member


@pytest.fixture(scope="module")
def upstream() -> Iterator[Member]:
    with running_single("upstream") as member:
        yield member


def comparable(response: Response) -> Response:
    response.message = response.message or None  # An empty grpc-message header is equivalent to a missing one.
    for start in LIBRARY_TEXT:
        if response.message and start in response.message:
            response.message = start
    return response


# Responses in which Quorate deliberately differs from upstream.
QUORATE_RESPONSES = {
    # A non-gRPC request is routed to the HTTP handlers, as upstream does on a TLS port.
    "wrong content type": Response(http="404"),
    # Quorate rejects a field with the wrong protobuf wire type. If the request reached the Raft log, it would crash
    # etcd members older than 3.7.
    "wrong wire type": Response(http="200", status="13", message="grpc: error unmarshalling request:"),
    # Upstream answers a request without a message only if the client ends the stream with an empty DATA frame.
    "no message": Response(http="200", status="2", message="EOF"),
}


@pytest.mark.parametrize("name", REQUESTS)
def test_malformed_grpc_request_gets_same_response_as_from_upstream(
    server: Member, upstream: Member, name: str
) -> None:
    quorate = comparable(REQUESTS[name](server.client_port))
    if name in QUORATE_RESPONSES:
        assert quorate == QUORATE_RESPONSES[name]
    else:
        assert quorate == comparable(REQUESTS[name](upstream.client_port))
    check_serving(server)


def frame(kind: int, flags: int, stream: int, payload: bytes, length: int | None = None) -> bytes:
    size = len(payload) if length is None else length
    return struct.pack(">I", size)[1:] + bytes((kind, flags)) + struct.pack(">I", stream) + payload


BROKEN = {
    "garbage": b"\x00\x01\x02garbage\xff\xfe" * 50,
    "a preface with one wrong byte": PREFACE[:-3] + b"X\r\n" + SETTINGS,
    "an oversized frame": PREFACE + SETTINGS + frame(0, 0, 1, b"", length=2**24 - 1) + b"x" * 1000,
    "data on stream 0": PREFACE + SETTINGS + frame(0, 0, 0, b"abc"),
    "data on an idle stream": PREFACE + SETTINGS + frame(0, 0, 7, b"abc"),
    "headers on an even stream": PREFACE + SETTINGS + frame(1, 4, 2, b"\x82\x86\x84"),
    "settings of a wrong length": PREFACE + SETTINGS + frame(4, 0, 0, b"abc"),
    "a short ping": PREFACE + SETTINGS + frame(6, 0, 0, b"abc"),
    "continuation without headers": PREFACE + SETTINGS + frame(9, 4, 1, b"\x82"),
    "invalid hpack": PREFACE + SETTINGS + frame(1, 5, 1, b"\xff\xff\xff\xff\xff\xff"),
    "a window that overflows": PREFACE + SETTINGS + frame(8, 0, 0, struct.pack(">I", 2**31 - 1)),
    "http/1 garbage": b"GET\r\n\r\n\r\n",
    "http/1 with a huge header": b"GET / HTTP/1.1\r\nHost: x\r\nA: " + b"a" * 2_000_000 + b"\r\n\r\n",
}


@pytest.mark.parametrize("name", BROKEN)
def test_protocol_violation_closes_connection(server: Member, name: str) -> None:
    raw(server.client_port, BROKEN[name], finish=False)
    check_serving(server)


@pytest.mark.parametrize("cut", [1, 5, 23, 24, 30, 40])
def test_server_survives_client_that_disconnects_mid_request(server: Member, cut: int) -> None:
    whole = PREFACE + SETTINGS + frame(1, 4, 1, b"\x83\x86" + b"\x00\x05:path\x05/a/b/")
    raw(server.client_port, whole[:cut], finish=True)
    check_serving(server)


def test_random_bytes_never_stop_the_server(server: Member) -> None:
    rng = random.Random(7)
    for _ in range(150):
        start = rng.choice([b"", PREFACE, PREFACE + SETTINGS, b"GET / HTTP/1.1\r\n"])
        body = b"".join(
            frame(rng.randrange(12), rng.randrange(256), rng.choice([0, 1, 1, 3, 2]), rng.randbytes(rng.randrange(40)))
            for _ in range(rng.randrange(6))
        )
        raw(server.client_port, start + (body if rng.random() < 0.7 else rng.randbytes(60)), finish=True)
    check_serving(server)


def check_serving(server: Member) -> None:
    response = request(server.client_port, GOOD)
    assert (response.http, response.status) == ("200", "0")
