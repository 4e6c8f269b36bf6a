"""The HTTP/2 connection shared by the server and client: frame parsing, streams, settings and pings.

Contract: `receive` accepts bytes from the socket in chunks of any size and calls the streams' methods before it
returns. (A server postpones the input that exceeds its time slice.) `take_output` returns the bytes to write, and
`tick` runs the timers. After a protocol violation, a GOAWAY with the code from RFC 9113 is queued, all streams are
aborted and `closed` is set. The owner then writes the remaining output and closes the socket. No input raises.

A connection is one object built by inheritance, because delegation between objects would slow down every request. Each
layer subclasses the one before it:

    Endpoint          endpoint.py       the interface to the runtime
    Sender            endpoint.py       accounting of unread responses
    FlowControl       flow.py           windows, output and send queues
    AbuseLimits       abuse_limits.py   limits on the peer's use of memory, control frames and time
    Connection        http2.py          frame parsing and the stream lifecycle
    ServerConnection  server.py         request dispatch, scheduling and draining

`ClientConnection` in client.py is the client's counterpart of the last layer.

`Connection` itself buffers one partial frame and one header block (`max_header_block_bytes`). Everything else is
charged by `AbuseLimits` and bounded by `FlowControl`.

Not implemented: priorities (parsed and ignored), server push (refused), and a dynamic table for outgoing headers.
"""

from quorate._typing import Callable, Final
from quorate.sched import limit_table
from quorate.sched.limit_actions import CLOSED
from quorate.sched.limits import SETTINGS_MAX, Limits
from quorate.wire import frames
from quorate.wire.abuse_limits import AbuseLimits
from quorate.wire.endpoint import TransportStats
from quorate.wire.flow import Stream
from quorate.wire.frames import (
    DATA,
    FLAG_ACK,
    FLAG_END_HEADERS,
    FLAG_END_STREAM,
    FLAG_PADDED,
    FLAG_PRIORITY,
    HEAD_BYTES,
    HEADERS,
    MAX_WINDOW,
    PREFACE,
    SETTINGS,
    Http2Error,
)
from quorate.wire.headers import TABLE_SIZE, HeaderBlock, HeaderDecoder

FRAMES_PER_CLOCK_CHECK: Final = 8  # frames, or KiB of frames, handled between two clock reads
LARGE_READ_BYTES: Final = 8 << 10  # a read of at least this size is timed from its first frame
RESET_IDS_KEPT: Final = 1024
DRAIN_PING: Final = b"draining"


class Connection(AbuseLimits):
    """One HTTP/2 connection, on a server or a client."""

    def __init__(self, limits: Limits, clock: Callable[[], int], stats: TransportStats, is_server: bool) -> None:
        super().__init__(limits, clock, stats)
        self.draining = False
        self.peer_last_id = 0  # the highest stream ID that the peer has opened
        self._reset_ids: dict[int, None] = {}  # streams reset by this side; the peer may not know yet
        self._is_server = is_server
        # The incomplete next frame
        self._preface_left = len(PREFACE) if is_server else 0
        self._chunks: list[bytes] = []
        self._have = 0
        self._need = HEAD_BYTES
        self._max_frame = limits.max_frame_bytes
        self._input_deferred = False  # the time slice is used up, so input waits for the next iteration
        # Headers
        self._decoder = HeaderDecoder(limits.max_header_list_bytes, limits.max_header_block_bytes)
        self._block: HeaderBlock | None = None  # an incomplete header block
        self._send_preface()

    def _send_preface(self) -> None:
        limits = self.limits
        values = [
            (frames.SET_INITIAL_WINDOW_SIZE, limits.stream_window),
            (frames.SET_MAX_FRAME_SIZE, limits.max_frame_bytes),
            (frames.SET_MAX_HEADER_LIST_SIZE, limits.max_header_list_bytes),
        ]
        if self._is_server:
            values.append((frames.SET_MAX_CONCURRENT_STREAMS, limits.max_concurrent_streams))
        else:
            values.append((frames.SET_ENABLE_PUSH, 0))
            self.put(PREFACE)
        self.put(frames.settings_frame(values))
        self.put(frames.window_update(0, limits.connection_window - frames.DEFAULT_WINDOW))

    # Called by the owner

    def receive(self, data: bytes) -> None:
        """Process bytes from the peer."""
        if self.closed:
            return
        self._active = True
        if self.stats.late and self._is_server:
            self._input_deferred = True
            self.pause_reading(True)
            self.signal()
        if self._have or self._input_deferred:
            self._chunks.append(data)
            self._have += len(data)
            if self._have < self._need or self._input_deferred:
                return
            data = b"".join(self._chunks)
            self._chunks = []
            self._have = 0
        try:
            at = self._take_preface(data) if self._preface_left else 0
            at = self._parse(data, at)
        except Http2Error as error:
            self.violated(error)
            return
        if at:
            self._partial_ns = 0
        if at < len(data) and not self.closed:
            self._chunks = [data[at:] if at else data]
            self._have = len(data) - at
            if self._input_deferred:
                self.pause_reading(True)
                self.signal()

    def on_next_iteration(self) -> None:
        """Parse the input that was postponed to this iteration."""
        if self._input_deferred:
            self._input_deferred = False
            self.receive(b"")
            if not self._input_deferred:
                self.pause_reading(False)

    def receive_eof(self) -> None:
        """Close the connection. No gRPC client half-closes it while it still expects responses."""
        self.shut("")

    def lost(self) -> None:
        """The socket is gone."""
        self.shut("")
        self.detach()
        self.discard_output()

    def fail(self, code: int, text: str) -> None:
        """End the connection with a GOAWAY."""
        if self.closed:
            return
        self.put(frames.goaway(self.peer_last_id, code, text.encode()))
        self.shut(text)

    def violated(self, error: Http2Error) -> None:
        """End the connection because the peer has violated the protocol or exceeded a limit."""
        if error.limit is not None:
            self.note(error.limit, CLOSED)
        self.fail(error.code, error.text)

    def is_partial(self) -> bool:
        """Return whether the peer has sent an incomplete frame or header block."""
        return (self._have > 0 and not self._input_deferred) or self._block is not None

    # Stream lifecycle

    def shut(self, text: str) -> None:
        """Close the connection, and abort every open stream exactly once."""
        if self.closed:
            return
        self.closed = True
        self.close_text = text
        self._chunks = []
        self._have = 0
        self._drop_block()
        lost = list(self.streams.values())
        self.streams.clear()
        for stream in lost:
            self._drop(stream)
            stream.aborted(-1)
        self.signal()

    def _drop(self, stream: Stream) -> None:
        stream.done = True
        self.discard(stream)
        if stream.held:
            self.release(stream)

    def forget(self, stream: Stream) -> None:
        """Remove a finished stream. A draining connection closes after its last stream."""
        if not stream.done:
            del self.streams[stream.id]
            self._drop(stream)
            if self.draining and not self.streams:
                self._last_stream_gone()

    def _last_stream_gone(self) -> None:
        raise NotImplementedError

    def reset(self, stream_id: int, code: int) -> None:
        """Send RST_STREAM, and remember that frames for the stream may still be in flight."""
        if len(self._reset_ids) >= RESET_IDS_KEPT:
            del self._reset_ids[next(iter(self._reset_ids))]
        self._reset_ids[stream_id] = None
        self.put_control(frames.rst_stream(stream_id, code))

    def reset_stream(self, stream: Stream, code: int) -> None:
        """Reset an open stream because of a protocol violation, and abort it locally."""
        if not stream.began:
            self.charge_reset()
        self.reset(stream.id, code)
        self.forget(stream)
        stream.aborted(code)

    def is_late(self) -> bool:
        """Return whether the time slice is used up, so that further messages should wait. Server only."""
        return False

    def count_decompressed(self, size: int) -> None:
        """Count the decompressed size of a delivered message. Server only."""

    def when_free(self, stream: Stream, message: bytes) -> None:
        """Call `stream.serve` with a complete request, now or in a later iteration. Server only."""
        raise NotImplementedError

    # Frames

    def _take_preface(self, data: bytes) -> int:
        """Check the connection preface, and return how many bytes of `data` belong to it."""
        done = len(PREFACE) - self._preface_left
        size = min(self._preface_left, len(data))
        if data[:size] != PREFACE[done : done + size]:
            raise Http2Error(frames.PROTOCOL_ERROR, "bad connection preface")
        self._preface_left -= size
        return size

    def _parse(self, data: bytes, at: int) -> int:
        """Handle the complete frames from offset `at`, and return the offset of the remainder.

        A server stops early when it has spent `slice_ns`.
        """
        size = len(data)
        until_check = FRAMES_PER_CLOCK_CHECK
        started_ns = 0 if size < LARGE_READ_BYTES else self.clock()
        while size - at >= HEAD_BYTES:
            length = data[at] << 16 | data[at + 1] << 8 | data[at + 2]
            start = at + HEAD_BYTES
            end = start + length
            if length > self._max_frame:
                raise Http2Error(frames.FRAME_SIZE_ERROR, "frame too large")
            if end > size:
                self._need = HEAD_BYTES + length
                return at
            kind = data[at + 3]
            flags = data[at + 4]
            stream_id = (data[at + 5] & 0x7F) << 24 | data[at + 6] << 16 | data[at + 7] << 8 | data[at + 8]
            if self._block is not None or not self._settled:
                self._check_order(kind, flags, stream_id)
            if kind == DATA:
                self._data(data, start, end, flags, stream_id)
            elif kind == HEADERS:
                self._headers(data, start, end, flags, stream_id)
            else:
                self._other(kind, flags, stream_id, data[start:end])
            at = end
            if self.closed:
                return at
            if self._input_deferred:
                break
            until_check -= 1 + (length >> 10)
            if until_check <= 0 and self._is_server:
                until_check = FRAMES_PER_CLOCK_CHECK
                now_ns = self.clock()
                if started_ns == 0:
                    started_ns = now_ns
                elif now_ns - started_ns > self.limits.slice_ns and at < size:
                    self._input_deferred = True
                    break
        self._need = HEAD_BYTES
        return at

    def _check_order(self, kind: int, flags: int, stream_id: int) -> None:
        if self._block is not None:
            if kind != frames.CONTINUATION or stream_id != self._block.stream_id:
                raise Http2Error(frames.PROTOCOL_ERROR, "header block interrupted")
        elif kind != SETTINGS or flags & FLAG_ACK:
            raise Http2Error(frames.PROTOCOL_ERROR, "first frame is not SETTINGS")

    def _data(self, data: bytes, start: int, end: int, flags: int, stream_id: int) -> None:
        length = end - start
        self.recv_window -= length
        if self.recv_window < self._recv_low:
            self.grant_connection()
        stream = self.streams.get(stream_id)
        if stream is None or not stream.recv_open:
            self._stray_data(stream, stream_id, length)
            return
        stream.recv_window -= length
        if stream.recv_window < 0:
            self.reset_stream(stream, frames.FLOW_CONTROL_ERROR)
            return
        if flags & FLAG_PADDED:
            if length == 0 or data[start] >= length:
                raise Http2Error(frames.PROTOCOL_ERROR, "padding longer than its frame")
            end -= data[start]
            start += 1
        ended = flags & FLAG_END_STREAM != 0
        if start == end and not ended:
            self.charge()
        if ended:
            stream.recv_open = False
        stream.received(data, start, end, ended)
        if stream.recv_window < self._stream_low:
            self.grant(stream)

    def _stray_data(self, stream: Stream | None, stream_id: int, length: int) -> None:
        if stream is not None:
            self.reset_stream(stream, frames.STREAM_CLOSED)
            return
        if self.is_idle(stream_id):
            raise Http2Error(frames.PROTOCOL_ERROR, "DATA on an idle stream")
        if stream_id not in self._reset_ids:
            self.charge()
            self.reset(stream_id, frames.STREAM_CLOSED)
        elif length < self.limits.small_data_bytes:
            self.charge()  # larger frames were in flight at the reset, or are as costly to send as to discard

    def is_idle(self, stream_id: int) -> bool:
        """Return whether the stream with this ID has never been opened."""
        raise NotImplementedError

    def _headers(self, data: bytes, start: int, end: int, flags: int, stream_id: int) -> None:
        if stream_id == 0:
            raise Http2Error(frames.PROTOCOL_ERROR, "HEADERS on stream 0")
        if flags & FLAG_PADDED:
            if start == end:
                raise Http2Error(frames.FRAME_SIZE_ERROR, "HEADERS too short")
            end -= data[start]
            start += 1
        if flags & FLAG_PRIORITY:
            start += 5
            if start <= end and frames.read_u31(data, start - 5) == stream_id:
                raise Http2Error(frames.PROTOCOL_ERROR, "stream depends on itself")
        if start > end:
            raise Http2Error(frames.PROTOCOL_ERROR, "padding longer than its frame")
        block = data[start:end]
        ended = flags & FLAG_END_STREAM != 0
        if flags & FLAG_END_HEADERS:
            self.received_headers(stream_id, block, ended)
            return
        self._block = HeaderBlock(stream_id, ended, block)
        self.stats.requests.used += len(block)

    def received_headers(self, stream_id: int, block: bytes, ended: bool) -> None:
        """Process a complete header block."""
        raise NotImplementedError

    def _continuation(self, flags: int, payload: bytes) -> None:
        block = self._block
        if block is None:
            raise Http2Error(frames.PROTOCOL_ERROR, "CONTINUATION without HEADERS")
        block.parts.append(payload)
        block.size += len(payload)
        self.stats.requests.used += len(payload)
        limits = self.limits
        most = limits.max_header_list_bytes if self.stats.requests.exhausted() else limits.max_header_block_bytes
        if block.size > most or len(block.parts) > limits.max_continuations:
            raise Http2Error(frames.ENHANCE_YOUR_CALM, "header block too large", limit_table.HEADER_BLOCK)
        if flags & FLAG_END_HEADERS:
            self._drop_block()
            self.received_headers(block.stream_id, b"".join(block.parts), block.ended)

    def _drop_block(self) -> None:
        if self._block is not None:
            self.stats.requests.used -= self._block.size
            self._block = None

    def _other(self, kind: int, flags: int, stream_id: int, payload: bytes) -> None:
        if kind == frames.CONTINUATION:
            self._continuation(flags, payload)
            return
        if kind == frames.RST_STREAM:
            self._rst_stream(stream_id, payload)
            return
        self.charge()
        if kind == frames.WINDOW_UPDATE:
            self._window_update(stream_id, payload)
        elif kind == frames.PRIORITY:
            self._priority(stream_id, payload)
        elif kind == frames.PUSH_PROMISE:
            raise Http2Error(frames.PROTOCOL_ERROR, "PUSH_PROMISE")
        elif kind in (SETTINGS, frames.PING, frames.GOAWAY):
            if stream_id:
                raise Http2Error(frames.PROTOCOL_ERROR, "connection frame on a stream")
            if kind == SETTINGS:
                self._settings(flags, payload)
            elif kind == frames.PING:
                self._ping(flags, payload)
            else:
                if len(payload) < 8:
                    raise Http2Error(frames.FRAME_SIZE_ERROR, "GOAWAY too short")
                self.going_away(frames.read_u31(payload, 0), int.from_bytes(payload[4:8], "big"), payload[8:])

    def _window_update(self, stream_id: int, payload: bytes) -> None:
        if len(payload) != 4:
            raise Http2Error(frames.FRAME_SIZE_ERROR, "WINDOW_UPDATE is not 4 bytes")
        increment = frames.read_u31(payload, 0)
        if stream_id == 0:
            self.add_window(increment)
            return
        stream = self.streams.get(stream_id)
        if stream is not None:
            bad = self.add_stream_window(stream, increment)
            if bad:
                self.reset_stream(stream, bad)
        elif self.is_idle(stream_id):
            raise Http2Error(frames.PROTOCOL_ERROR, "WINDOW_UPDATE on an idle stream")

    def _rst_stream(self, stream_id: int, payload: bytes) -> None:
        if len(payload) != 4:
            raise Http2Error(frames.FRAME_SIZE_ERROR, "RST_STREAM is not 4 bytes")
        if self.is_idle(stream_id):
            raise Http2Error(frames.PROTOCOL_ERROR, "RST_STREAM on an idle stream")
        stream = self.streams.get(stream_id)
        if stream is None:
            self.charge()
            return
        if not stream.began and not 0 < stream.deadline_ns <= self.clock():  # the next tick would have ended it anyway
            self.charge_reset()
        self.forget(stream)
        stream.aborted(int.from_bytes(payload, "big"))

    def _priority(self, stream_id: int, payload: bytes) -> None:
        if stream_id == 0:
            raise Http2Error(frames.PROTOCOL_ERROR, "PRIORITY on stream 0")
        bad = frames.NO_ERROR
        if len(payload) != 5:
            bad = frames.FRAME_SIZE_ERROR
        elif frames.read_u31(payload, 0) == stream_id:
            bad = frames.PROTOCOL_ERROR
        if bad:
            stream = self.streams.get(stream_id)
            if stream is None:
                raise Http2Error(bad, "bad PRIORITY")
            self.reset_stream(stream, bad)

    def _settings(self, flags: int, payload: bytes) -> None:
        size = len(payload)
        if flags & FLAG_ACK:
            if size:
                raise Http2Error(frames.FRAME_SIZE_ERROR, "SETTINGS acknowledgement with a payload")
            return
        if size % 6:
            raise Http2Error(frames.FRAME_SIZE_ERROR, "SETTINGS is not a multiple of 6 bytes")
        if size > 6 * SETTINGS_MAX:
            raise Http2Error(frames.ENHANCE_YOUR_CALM, "too many settings", limit_table.SETTINGS)
        # Acknowledge before sending data that the new settings allow, because the peer enforces the old settings until
        # it reads the acknowledgment.
        self.put_control(frames.SETTINGS_ACK)
        for at in range(0, size, 6):
            self._setting(int.from_bytes(payload[at : at + 2], "big"), int.from_bytes(payload[at + 2 : at + 6], "big"))
        if not self._settled:
            self._settled = True
            self.settled()
        self.pump()

    def _setting(self, key: int, value: int) -> None:
        if key == frames.SET_INITIAL_WINDOW_SIZE:
            if value > MAX_WINDOW:
                raise Http2Error(frames.FLOW_CONTROL_ERROR, "initial window too large")
            if value != self.peer_window:
                self.charge(min(len(self.streams) // self.limits.streams_per_control_frame, self.limits.control_burst))
                self.resize_windows(value)
        elif key == frames.SET_MAX_FRAME_SIZE:
            if not frames.DEFAULT_FRAME_SIZE <= value < 1 << 24:
                raise Http2Error(frames.PROTOCOL_ERROR, "bad maximum frame size")
            self.peer_frame_bytes = min(value, 4 * frames.DEFAULT_FRAME_SIZE)  # more would harm fairness
        elif key == frames.SET_HEADER_TABLE_SIZE:
            if value < TABLE_SIZE:
                self.shrink_table()
        elif key == frames.SET_ENABLE_PUSH:
            if value > 1 or (value == 1 and not self._is_server):
                raise Http2Error(frames.PROTOCOL_ERROR, "bad ENABLE_PUSH")
        elif key == frames.SET_MAX_CONCURRENT_STREAMS:
            self.peer_max_streams(value)

    def settled(self) -> None:
        """The peer's first SETTINGS frame has arrived."""

    def peer_max_streams(self, count: int) -> None:
        """The peer has set its limit on concurrent streams."""

    def going_away(self, last_id: int, code: int, debug: bytes) -> None:
        """The peer has sent GOAWAY."""

    def _ping(self, flags: int, payload: bytes) -> None:
        if len(payload) != 8:
            raise Http2Error(frames.FRAME_SIZE_ERROR, "PING is not 8 bytes")
        if flags & FLAG_ACK:
            if payload == DRAIN_PING:
                self.drain_acknowledged()
            return
        self.pinged(payload)

    def pinged(self, payload: bytes) -> None:
        """Acknowledge a PING."""
        self.put_control(frames.PING_ACK + payload)

    def drain_acknowledged(self) -> None:
        """The peer has acknowledged the ping that followed the first GOAWAY."""
