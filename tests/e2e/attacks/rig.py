"""Monitors a server's memory during an attack, while a well-behaved client keeps using the server.

    with HealthMonitor(member, bound_mb=80):
        ...the attack...

At the end, the server must be running, and its resident memory must never have grown by more than the bound. All puts
and reads of the well-behaved client must have succeeded, including several after the attack began.
"""

import contextlib
import functools
import os
import socket
import threading
import time
from collections.abc import Iterator
from types import TracebackType

import grpc
import psutil

from quorate.proto.rpc_pb2 import PutRequest, RangeRequest
from quorate.wire import frames
from quorate.wire.headers import encode_fields
from tests.support.oracle import Member
from tests.support.rpc import unary
from tests.support.waiting import until
from tests.support.wire import grpc_message

MB = 1 << 20
LIMIT_S = 60
ROUNDS = 5  # minimum number of put-and-read rounds that the well-behaved client must complete
KV = b"/etcdserverpb.KV/"

OPTIONS = [
    ("grpc.enable_http_proxy", 0),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.max_receive_message_length", -1),
]


class HealthMonitor:
    """Samples the member's memory and runs a well-behaved client during a with block."""

    def __init__(self, member: Member, bound_mb: int, token: str = "") -> None:
        assert member.process is not None
        self.member = member
        self.bound_mb = bound_mb
        self.rounds = 0
        self.peak = 0
        self.error: BaseException | None = None
        self._process = psutil.Process(member.process.pid)
        self._metadata = [("token", token)] if token else []
        self._stop = threading.Event()
        self._threads = [threading.Thread(target=self._work), threading.Thread(target=self._sample)]
        self._channel = grpc.insecure_channel(member.endpoint, options=OPTIONS)

    def __enter__(self) -> HealthMonitor:
        self.round()
        self.base = self._process.memory_info().rss
        for thread in self._threads:
            thread.start()
        return self

    def round(self) -> None:
        """Put a key and read it back."""
        put = unary(self._channel, "KV/Put")
        get = unary(self._channel, "KV/Range")
        value = os.urandom(8)
        put(PutRequest(key=b"healthy", value=value), timeout=LIMIT_S, metadata=self._metadata)
        answer = get(RangeRequest(key=b"healthy"), timeout=LIMIT_S, metadata=self._metadata)
        assert answer.kvs[0].value == value

    def _work(self) -> None:
        try:
            while not self._stop.is_set():
                self.round()
                self.rounds += 1
                time.sleep(0.01)
        except BaseException as error:
            self.error = error

    def _sample(self) -> None:
        with contextlib.suppress(psutil.NoSuchProcess):
            while not self._stop.is_set():
                self.peak = max(self.peak, self._process.memory_info().rss)
                time.sleep(0.01)

    def grown_mb(self) -> float:
        """Return the peak growth of the member's resident memory, in MB."""
        return (max(self.peak, self._process.memory_info().rss) - self.base) / MB

    def wait_served(self, rounds: int = ROUNDS) -> None:
        """Wait until the well-behaved client has completed this many more rounds."""
        target = self.rounds + rounds
        stuck = "the healthy client is stuck"
        until(lambda: self.rounds >= target or self.error is not None, LIMIT_S, stuck)

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        try:
            if error is None:
                self.wait_served()
                self.grown = self.grown_mb()
        finally:
            self._stop.set()
            for thread in self._threads:
                thread.join(LIMIT_S)
            self._channel.close()
        if error is None:
            assert self.error is None, f"the healthy client failed: {self.error!r}\n{self.member.log_tail(1500)}"
            assert self.member.process is not None
            assert self.member.process.poll() is None, "the server has exited"
            assert self.grown < self.bound_mb, f"memory has grown by {self.grown:.0f} MB"


class RawConnection:
    """A TCP connection for sending arbitrary bytes."""

    def __init__(self, port: int, greeting: bytes | None = None, receive_buffer: int = 0) -> None:
        self.socket = socket.socket()
        if receive_buffer:
            self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_buffer)
        self.socket.settimeout(LIMIT_S)
        self.socket.connect(("127.0.0.1", port))
        self.seen = b""
        self.send(frames.PREFACE + frames.settings_frame([]) if greeting is None else greeting)

    def send(self, data: bytes, within: float = LIMIT_S) -> bool:
        """Send data. Return False if the server has closed the connection, or on timeout."""
        self.socket.settimeout(within)
        try:
            self.socket.sendall(data)
        except OSError:
            return False
        finally:
            self.socket.settimeout(LIMIT_S)
        return True

    def read(self, size: int = 65536) -> bytes:
        """Read once. Return b"" if the server has closed the connection."""
        try:
            data = self.socket.recv(size)
        except ConnectionError:
            return b""
        self.seen += data
        return data

    def read_to_end(self) -> bytes:
        """Read until the server closes the connection, and return everything received on it."""
        while self.read():
            pass
        return self.seen

    def discard_responses(self) -> None:
        """Read and discard the server's data in a background thread."""
        threading.Thread(target=self._discard, daemon=True).start()

    def _discard(self) -> None:
        with contextlib.suppress(OSError):
            while self.socket.recv(1 << 20):
                pass

    def close(self) -> None:
        self.socket.close()


@contextlib.contextmanager
def raw_connections(
    port: int, count: int, greeting: bytes | None = None, receive_buffer: int = 0
) -> Iterator[list[RawConnection]]:
    """Open `count` connections for the duration of a with block."""
    opened: list[RawConnection] = []
    try:
        for _ in range(count):
            opened.append(RawConnection(port, greeting, receive_buffer))
        yield opened
    finally:
        for one in opened:
            one.close()


def rpc_fields(path: bytes, *more: tuple[bytes, bytes]) -> list[tuple[bytes, bytes]]:
    fields = [(b":method", b"POST"), (b":scheme", b"http"), (b":path", path), (b":authority", b"localhost")]
    return [*fields, (b"content-type", b"application/grpc"), (b"te", b"trailers"), *more]


@functools.lru_cache
def _header_block(path: bytes, *more: tuple[bytes, bytes]) -> bytes:
    return encode_fields(rpc_fields(path, *more))


def headers(stream: int, path: bytes, *more: tuple[bytes, bytes], end: bool = False) -> bytes:
    """The HEADERS frame of a gRPC call."""
    flags = frames.FLAG_END_HEADERS | (frames.FLAG_END_STREAM if end else 0)
    return frames.frame(frames.HEADERS, flags, stream, _header_block(path, *more))


def data(stream: int, message: bytes, end: bool = True) -> bytes:
    """DATA frames with one gRPC message."""
    body = grpc_message(message)
    pieces = [body[at : at + 16384] for at in range(0, len(body), 16384)]
    out = [frames.frame(frames.DATA, 0, stream, piece) for piece in pieces[:-1]]
    return b"".join([*out, frames.frame(frames.DATA, frames.FLAG_END_STREAM if end else 0, stream, pieces[-1])])


def call(stream: int, path: bytes, message: bytes) -> bytes:
    """Return the HEADERS and DATA frames of a unary gRPC call."""
    return headers(stream, path) + data(stream, message)
