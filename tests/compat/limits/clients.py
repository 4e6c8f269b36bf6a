"""Clients that a test can slow down or stop, for real members and for those in virtual time."""

import http.client
import socket
from collections import defaultdict
from collections.abc import Callable
from contextlib import closing, suppress
from typing import Any
from urllib.parse import unquote

import h2.config
import h2.connection
import h2.events

from quorate.proto import rpc_pb2 as pb
from tests.compat.limits.cases import LIMIT_S
from tests.support.oracle import Member
from tests.support.rpc import Client
from tests.support.wire import grpc_message, request_fields

OK = (0, "")


class Tcp:
    """A connection to a real member."""

    def __init__(self, member: Member) -> None:
        self.socket = socket.create_connection(("127.0.0.1", member.client_port), LIMIT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.address = f"127.0.0.1:{self.socket.getsockname()[1]}"

    def send(self, data: bytes) -> None:
        with suppress(ConnectionError):  # `read` shows that
            self.socket.sendall(data)

    def read(self) -> bytes:
        """Wait for data. Return b"" if the member has closed the connection."""
        try:
            return self.socket.recv(1 << 20)
        except ConnectionError:
            return b""

    def close(self) -> None:
        self.socket.close()


def read_to_end(connection: Any) -> bytes:
    return b"".join(iter(connection.read, b""))


class H2:
    """A gRPC client on the h2 library. Like the Go client, it sends parts of all its requests in turn.

    While `reading` is false, it gives the member no more than HTTP/2's initial window of 64 KiB.
    """

    def __init__(self, connection: Any, reading: bool = True) -> None:
        self.connection = connection
        self.address = connection.address
        self.reading = reading
        self.h2 = h2.connection.H2Connection(h2.config.H2Configuration(header_encoding="ascii"))
        self.h2.initiate_connection()
        self.h2.increment_flow_control_window(1 << 30)
        self.unsent: dict[int, bytearray] = {}
        self.responses: defaultdict[int, list[bytes]] = defaultdict(list)
        self.status: dict[int, tuple[int, str]] = {}  # of the calls that have ended; a reset is -1
        self.pongs = 0
        self._ending: set[int] = set()
        self._input: defaultdict[int, bytearray] = defaultdict(bytearray)
        self._unread: defaultdict[int, int] = defaultdict(int)

    def start(self, method: str, *requests: Any, end: bool = True, **metadata: str) -> int:
        """Queue a call such as "KV/Put", and return its stream."""
        stream = self.h2.get_next_available_stream_id()
        self.h2.send_headers(stream, request_fields(f"/etcdserverpb.{method}", **metadata))
        self.send(stream, b"".join([grpc_message(each.SerializeToString()) for each in requests]), end)
        return stream

    def send(self, stream: int, data: bytes, end: bool) -> None:
        self.unsent.setdefault(stream, bytearray()).extend(data)
        if end:
            self._ending.add(stream)

    def call(self, method: str, request: Any, **metadata: str) -> tuple[int, str]:
        """Make a call, and return its status."""
        return self.finish([self.start(method, request, **metadata)])[0]

    def finish(self, streams: list[int]) -> list[tuple[int, str]]:
        """Wait for the end of these calls, and return the status of each."""
        self.wait(lambda: all(stream in self.status for stream in streams))
        return [self.status[stream] for stream in streams]

    def watch(self, key: bytes, **fields: Any) -> int:
        """Create a watch on a new stream."""
        request = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key, **fields))
        stream = self.start("Watch/Watch", request, end=False)
        self.wait(lambda: self.responses[stream])
        assert pb.WatchResponse.FromString(self.responses[stream].pop(0)).created
        return stream

    def events(self, stream: int, count: int) -> list[Any]:
        """Read until a watch has delivered this many events."""
        events: list[Any] = []
        self.reading = True
        while len(events) < count:
            self.wait(lambda: self.responses[stream])
            response = pb.WatchResponse.FromString(self.responses[stream].pop(0))
            assert not response.canceled, response
            events += response.events
        return events

    def wait(self, condition: Callable[[], object]) -> None:
        """Send and receive until the condition holds."""
        self.flush()
        while not condition():
            self.receive()
            self.flush()

    def flush(self) -> None:
        """Send all that flow control allows."""
        if self.reading:
            self.open_windows()
        while [stream for stream in list(self.unsent) if self._send_frame(stream)]:
            self.connection.send(self.h2.data_to_send())
        self.connection.send(self.h2.data_to_send())

    def open_windows(self) -> None:
        while self._unread:
            stream, size = self._unread.popitem()
            if size and stream not in self.status:
                self.h2.increment_flow_control_window(size, stream)

    def _send_frame(self, stream: int) -> bool:
        data = self.unsent[stream]
        if stream in self.status:
            del self.unsent[stream]
            return False
        size = max(min(len(data), self.h2.local_flow_control_window(stream), 16384), 0)
        if data and not size:
            return False
        if size or stream in self._ending:
            self.h2.send_data(stream, bytes(data[:size]), end_stream=size == len(data) and stream in self._ending)
        del data[:size]
        if not data:
            del self.unsent[stream]
        return True

    def receive(self) -> None:
        data = self.connection.read()
        assert data, "the member has closed the connection"
        for event in self.h2.receive_data(data):
            if isinstance(event, h2.events.DataReceived):
                self._unread[event.stream_id] += event.flow_controlled_length
                self._split(event.stream_id, event.data)
            elif isinstance(event, h2.events.ResponseReceived | h2.events.TrailersReceived):
                fields = dict(event.headers)
                if "grpc-status" in fields:
                    self.status[event.stream_id] = int(fields["grpc-status"]), unquote(fields.get("grpc-message", ""))
            elif isinstance(event, h2.events.StreamReset):
                self.status.setdefault(event.stream_id, (-1, str(event.error_code)))
            elif isinstance(event, h2.events.PingAckReceived):
                self.pongs += 1

    def _split(self, stream: int, data: bytes) -> None:
        buffer = self._input[stream]
        buffer += data
        while len(buffer) >= (end := 5 + int.from_bytes(buffer[1:5], "big")):
            self.responses[stream].append(bytes(buffer[5:end]))
            del buffer[:end]


def post(member: Member, path: str, body: bytes, headers: dict[str, str] | None = None) -> tuple[int, str]:
    """Send an HTTP/1.1 request, and return the response's status and body."""
    with closing(http.client.HTTPConnection(member.endpoint, timeout=LIMIT_S)) as connection:
        connection.request("POST", path, body, headers or {})
        response = connection.getresponse()
        return response.status, response.read().decode()


def call(member: Member, method: str, request: Any, **options: Any) -> Any:
    """Make one call with grpcio. Raises grpc.RpcError."""
    with Client(member.endpoint) as client:
        return client.call(method, request, LIMIT_S, **options)


def store(member: Member, keys: list[bytes], size: int) -> list[int]:
    """Put values of this size one after another, and return their revisions."""
    with Client(member.endpoint) as client:
        requests = [pb.PutRequest(key=key, value=bytes(size)) for key in keys]
        return [client.call("KV/Put", request, LIMIT_S).header.revision for request in requests]
