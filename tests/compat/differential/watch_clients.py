"""Watch clients that read only when the test tells them to, and the checks of what they received."""

import queue
import zlib
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

import grpc

from quorate.proto import rpc_pb2 as pb
from tests.support import rpc

CALL_TIMEOUT_S = 30
STREAM_TIMEOUT_S = 60
DEFAULT_MESSAGE_LIMIT = 4 << 20  # gRPC's default size limit for received messages, in bytes
ALL_WATCHERS = -1  # the watch ID in the response to a progress request


class Event(NamedTuple):
    """A watch event with checksums in place of its values, so that a failure is short enough to read."""

    revision: int
    type: int
    key: bytes
    kv_crc: int
    prev_kv_crc: int

    @classmethod
    def of(cls, event: Any) -> Event:
        checksums = (zlib.crc32(kv.SerializeToString()) for kv in (event.kv, event.prev_kv))
        return cls(event.kv.mod_revision, event.type, event.kv.key, *checksums)


class Received:
    """The events that one watcher received, and the header revisions that came with them."""

    def __init__(self) -> None:
        self.events: list[Event] = []
        self.fragments: list[Event] = []  # events of a response whose last fragment has not arrived
        # For each response: its header revision, and the total number of events received up to that response.
        self.headers: list[tuple[int, int]] = []

    @property
    def last_revision(self) -> int:
        return self.events[-1].revision if self.events else 0

    def add(self, response: pb.WatchResponse) -> None:
        """Record an event response or a progress notification."""
        assert not response.created, "the watch was created twice"
        assert not response.canceled, f"the server canceled the watch: {response.cancel_reason!r}"
        self.fragments += map(Event.of, response.events)
        if not response.fragment:
            self.events += self.fragments
            self.fragments = []
            self.headers.append((response.header.revision, len(self.events)))

    def check_headers(self, expected: Sequence[Event], name: object = "watcher") -> None:
        """Check that resuming at any `header.revision + 1` would neither skip nor repeat an expected event."""
        for revision, count in self.headers:
            due = sum(event.revision <= revision for event in expected)
            assert count == due, f"{name}: a header named revision {revision} after {count} of its {due} events"

    def check(self, expected: Sequence[Event], name: object = "watcher") -> None:
        """Check that the header revisions are safe to resume from, and that exactly the expected events arrived."""
        self.check_headers(expected, name)
        assert self.events == list(expected), name


class Connection(rpc.Client):
    """A client with a TCP connection of its own and a small, fixed flow-control window.

    Responses that the test has not read therefore wait in the server, and not in grpcio.
    """

    def __init__(self, endpoint: str, message_limit: int = -1) -> None:
        options = {
            "grpc.enable_http_proxy": 0,
            "grpc.use_local_subchannel_pool": 1,
            "grpc.http2.bdp_probe": 0,
            "grpc.max_receive_message_length": message_limit,
        }
        self.channel = grpc.insecure_channel(endpoint, list(options.items()))
        self.streams: list[WatchStream] = []

    def __enter__(self) -> Connection:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        for stream in self.streams:
            stream.drop()
        self.channel.close()

    def get(self, key: bytes) -> pb.RangeResponse:
        return self.call("KV/Range", pb.RangeRequest(key=key), CALL_TIMEOUT_S)

    def write(self, operations: Iterable[pb.RequestOp]) -> int:
        """Run the operations in one transaction, and return its revision."""
        return self.call("KV/Txn", pb.TxnRequest(success=operations), CALL_TIMEOUT_S).header.revision

    def watch(self, prefix: bytes, timeout: float | None = STREAM_TIMEOUT_S, **options: Any) -> WatchStream:
        """Open a stream with one watch on a prefix, and wait until the server has created the watch."""
        stream = WatchStream(self.channel, timeout)
        self.streams.append(stream)
        stream.create(prefix, **options)
        response = stream.read()
        assert response.created, response.header
        assert not response.canceled, response.cancel_reason
        return stream


class WatchStream:
    """A watch stream that takes a response from the connection only when `read` is called."""

    def __init__(self, channel: grpc.Channel, timeout: float | None) -> None:
        self._requests: queue.Queue[pb.WatchRequest | None] = queue.Queue()
        method = channel.stream_stream(*rpc.parts("Watch/Watch"))
        self._call = method(iter(self._requests.get, None), timeout=timeout)

    def create(self, prefix: bytes, **options: Any) -> None:
        request = pb.WatchCreateRequest(key=prefix, range_end=prefix_end(prefix), **options)
        self._requests.put(pb.WatchRequest(create_request=request))

    def cancel(self, watch_id: int) -> None:
        self._requests.put(pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id=watch_id)))

    def request_progress(self) -> None:
        self._requests.put(pb.WatchRequest(progress_request=pb.WatchProgressRequest()))

    def read(self) -> pb.WatchResponse:
        return next(self._call)

    def read_through(self, revision: int) -> Received:
        """Read until the events of a revision have arrived. The stream must have only one watch."""
        received = Received()
        while received.last_revision < revision:
            received.add(self.read())
        return received

    def drop(self) -> None:
        """Reset the stream, and discard the responses that were not read."""
        self._requests.put(None)
        self._call.cancel()


def prefix_end(prefix: bytes) -> bytes:
    return prefix[:-1] + bytes([prefix[-1] + 1])


def put(key: bytes, value: bytes = b"v") -> pb.RequestOp:
    return pb.RequestOp(request_put=pb.PutRequest(key=key, value=value))


def delete(prefix: bytes) -> pb.RequestOp:
    return pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=prefix, range_end=prefix_end(prefix)))


def unrelated_puts() -> list[pb.RequestOp]:
    """Return puts of keys that no test watches.

    They lengthen the history, so that a server needs several batches to read it for a lagging watcher.
    """
    return [put(b"unwatched/%03d" % number) for number in range(120)]
