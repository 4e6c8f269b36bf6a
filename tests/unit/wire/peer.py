"""The client side of an HTTP/2 connection to the server under test."""

import contextlib
import gzip

import h2.config
import h2.connection
import h2.events
import h2.exceptions
import h2.settings

from tests.support.wire import Server, grpc_message, request_fields


class Peer:
    """An h2 client that is connected in memory to a Quorate server connection."""

    def __init__(self, server: Server | None = None, feed=None) -> None:
        self.server = server if server is not None else Server()
        config = h2.config.H2Configuration(client_side=True, header_encoding=None, validate_outbound_headers=False)
        self.h2 = h2.connection.H2Connection(config)
        self.h2.initiate_connection()
        self.feed = feed if feed is not None else self.server.conn.receive
        self.headers: dict[int, dict[bytes, bytes]] = {}
        self.trailers: dict[int, dict[bytes, bytes]] = {}
        self.data: dict[int, bytes] = {}
        self.ended: set[int] = set()
        self.resets: dict[int, int] = {}
        self.pings = 0
        self.goaway = None
        self.auto_window = True
        self.turn()

    def turn(self) -> None:
        """Transfer bytes in both directions until neither side has more to send."""
        while True:
            out = self.h2.data_to_send()
            if out:
                self.feed(out)
            back = self.server.conn.take_output()
            if back:
                for event in self.h2.receive_data(back):
                    self.event(event)
            if not out and not back:
                return

    def event(self, event) -> None:
        if isinstance(event, h2.events.ResponseReceived):
            self.headers[event.stream_id] = dict(event.headers)
        elif isinstance(event, h2.events.TrailersReceived):
            self.trailers[event.stream_id] = dict(event.headers)
        elif isinstance(event, h2.events.DataReceived):
            self.data[event.stream_id] = self.data.get(event.stream_id, b"") + event.data
            if self.auto_window and event.flow_controlled_length:
                self.h2.increment_flow_control_window(event.flow_controlled_length)
                with contextlib.suppress(h2.exceptions.StreamClosedError):
                    self.h2.increment_flow_control_window(event.flow_controlled_length, event.stream_id)
        elif isinstance(event, h2.events.StreamEnded):
            self.ended.add(event.stream_id)
        elif isinstance(event, h2.events.StreamReset):
            self.resets[event.stream_id] = event.error_code
        elif isinstance(event, h2.events.ConnectionTerminated):
            self.goaway = (event.error_code, event.additional_data)
        elif isinstance(event, h2.events.PingAckReceived):
            self.pings += 1

    def open(self, path="/test.Echo/Unary", end=False, fields=None, **more) -> int:
        stream = self.h2.get_next_available_stream_id()
        self.h2.send_headers(stream, fields if fields is not None else request_fields(path, **more), end_stream=end)
        return stream

    def send(self, stream: int, message: bytes, end=False) -> None:
        self.send_raw(stream, grpc_message(message), end)

    def send_raw(self, stream: int, data: bytes, end=False) -> None:
        while data:
            capacity = min(self.h2.local_flow_control_window(stream), self.h2.max_outbound_frame_size)
            assert capacity > 0
            piece, data = data[:capacity], data[capacity:]
            self.h2.send_data(stream, piece, end_stream=end and not data)
            if data:
                self.turn()

    def call(self, message: bytes, path="/test.Echo/Unary", **more) -> int:
        stream = self.open(path, **more)
        self.send(stream, message, end=True)
        self.turn()
        return stream

    def status(self, stream: int) -> tuple[int, str]:
        fields = self.trailers.get(stream) or self.headers[stream]
        return int(fields[b"grpc-status"]), fields.get(b"grpc-message", b"").decode()


def messages(data: bytes) -> list[tuple[int, bytes]]:
    """Return the compressed flag and the uncompressed content of each message."""
    found = []
    while data:
        end = 5 + int.from_bytes(data[1:5], "big")
        assert end <= len(data)
        found.append((data[0], gzip.decompress(data[5:end]) if data[0] else data[5:end]))
        data = data[end:]
    return found
