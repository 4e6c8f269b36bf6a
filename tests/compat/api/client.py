"""A client that records a server's responses, so that two servers can be compared."""

import queue
import threading
from collections.abc import Iterator
from typing import Any

import grpc
from google.protobuf.json_format import MessageToDict

QUIET_S = 0.25
_HIDDEN = {"cluster_id", "member_id", "raft_term", "leader", "raftTerm", "raftIndex", "raftAppliedIndex"}


def masked(message: Any, own_id: int = 0) -> Any:
    """Return a message as a dict, with IDs, terms and Raft indexes masked."""
    fields = MessageToDict(message, preserving_proto_field_name=True, always_print_fields_with_no_presence=True)
    return _scrub(fields, str(own_id))


def _scrub(value: Any, own_id: str) -> Any:
    if isinstance(value, dict):
        return {name: "*" if name in _HIDDEN else _scrub(item, own_id) for name, item in value.items()}
    if isinstance(value, list):
        return [_scrub(item, own_id) for item in value]
    return "own id" if value == own_id and own_id != "0" else value


class Client:
    """A bare gRPC client of one server, without retries or request validation."""

    def __init__(self, endpoint: str) -> None:
        self.channel = grpc.insecure_channel(
            endpoint, options=[("grpc.max_receive_message_length", -1), ("grpc.http2.bdp_probe", 0)]
        )
        self.own_id = 0

    def call(
        self, path: str, request: Any, response_type: Any, metadata: tuple[tuple[str, str | bytes], ...] = ()
    ) -> Any:
        """Make a unary call. Returns the response, or the gRPC status code and message if the call fails."""
        raw = request if isinstance(request, bytes) else request.SerializeToString()
        method = self.channel.unary_unary(path, lambda data: data, response_type.FromString)
        try:
            return method(raw, timeout=10, metadata=metadata)
        except grpc.RpcError as error:
            return (error.code().name, error.details())

    def call_masked(self, path: str, request: Any, response_type: Any, metadata: Any = ()) -> Any:
        """Make a unary call. Returns the response as a dict with IDs masked, or the error's status code and message."""
        answer = self.call(path, request, response_type, metadata)
        return answer if isinstance(answer, tuple) else masked(answer, self.own_id)

    def open_stream(self, path: str, response_type: Any, metadata: Any = ()) -> Stream:
        """Open a stream."""
        return Stream(self, path, response_type, metadata)

    def close(self) -> None:
        """Close the channel."""
        self.channel.close()


class Stream:
    """A bidirectional stream whose responses are collected by a background thread."""

    def __init__(self, client: Client, path: str, response_type: Any, metadata: Any) -> None:
        self._client = client
        self._requests: queue.Queue[bytes | None] = queue.Queue()
        self._responses: queue.Queue[Any] = queue.Queue()
        method = client.channel.stream_stream(path, lambda data: data, response_type.FromString)
        self._call = method(self._iterate(), timeout=60, metadata=metadata)
        self._thread = threading.Thread(target=self._read, daemon=True)
        self._thread.start()

    def _iterate(self) -> Iterator[bytes]:
        while (request := self._requests.get()) is not None:
            yield request

    def _read(self) -> None:
        try:
            for answer in self._call:
                self._responses.put(masked(answer, self._client.own_id))
            self._responses.put("the end")
        except grpc.RpcError as error:
            self._responses.put((error.code().name, error.details()))

    def send(self, request: Any) -> None:
        """Send one message."""
        self._requests.put(request if isinstance(request, bytes) else request.SerializeToString())

    def half_close(self) -> None:
        """Close the sending side of the stream."""
        self._requests.put(None)

    def take(self, count: int = 1, quiet_s: float = QUIET_S) -> list[Any]:
        """Wait for `count` responses, then collect more until the stream has been idle for `quiet_s`."""
        responses = [self._responses.get(timeout=30) for _ in range(count)]
        while True:
            try:
                responses.append(self._responses.get(timeout=quiet_s))
            except queue.Empty:
                return responses

    def exchange(self, request: Any, count: int = 1) -> list[Any]:
        """Send one message and return the responses, of which there must be at least `count`."""
        self.send(request)
        # A short wait is enough: if an extra response arrives later, the next read from this stream detects it.
        return self.take(count, 0.02 if count else QUIET_S)

    def exchange_and_close(self, request: Any, count: int = 1) -> list[Any]:
        """Send one message, half-close the stream, and return the responses."""
        self.send(request)
        self.half_close()
        return self.take(count)

    def cancel(self) -> None:
        """Reset the stream."""
        self._requests.put(None)
        self._call.cancel()
        self._thread.join(5)
