"""Flow control: streams, the windows of both directions, and what waits for the peer to open them.

DATA goes straight to the output when the stream's window, the connection's window and the output buffer have room and
nobody waits; else it queues with its stream, and `pump` takes one frame a stream in turn. HEADERS and control frames
never wait. So the output is bounded by `Limits.output_high_bytes` plus small frames, and what a slow peer costs shows
in `queued` of its streams.

Streams that send the same bytes refer to the same `Piece`, which is copied frame by frame and charged once.

Invariants: `queued` is the sum of the bytes in `queue` not yet sent; a stream is in `ring` once when `in_ring` is set;
a stream with bytes to send and an open window is in `ring`.

The windows that we grant are opened again when half of them is used, unless the receiver of a stream has enough.
"""

from __future__ import annotations

from quorate._typing import Final, deque
from quorate.sched.limits import Limits
from quorate.wire import frames
from quorate.wire.endpoint import Sender, TransportStats
from quorate.wire.frames import Http2Error
from quorate.wire.headers import EMPTY_TABLE
from quorate.wire.pieces import Piece, PieceQueue

LEFT_MAX: Final = 100  # streams in the ring that have nothing to send any more


class Stream:
    """One stream of an HTTP/2 connection. The roles subclass it; the connection calls the methods below."""

    def __init__(self, stream_id: int, recv_window: int, send_window: int) -> None:
        self.id = 0
        self.id_bytes = b""  # as in a frame's head
        self.set_id(stream_id)
        self.recv_open = True  # the peer may send more DATA or trailers
        self.send_open = True  # we have not yet sent END_STREAM
        self.began = False  # the peer has been sent something on it
        self.done = False  # no longer among the connection's streams
        self.recv_window = recv_window
        self.send_window = send_window  # may become negative (RFC 9113, 6.9.2)
        self.paused = False  # the receiver wants no more window granted, and no messages
        self.window_withheld = False  # it wants no more window granted, and takes what still comes
        self.bidi = 0  # 1 for a bidirectional call, such as a watch
        self.behind = False  # it has received messages that wait for the next iteration
        self.held = 0  # received bytes that the stream keeps; counted against Limits.max_assembly_bytes
        self.deadline_ns = 0  # 0 = none
        self.queue: PieceQueue | None = None
        self.queued = 0
        self.in_ring = False
        self.tail = b""  # the frame with END_STREAM that follows the last queued byte
        self.ending = False

    def set_id(self, stream_id: int) -> None:
        """Take the number that the stream has on its connection."""
        self.id = stream_id
        self.id_bytes = stream_id.to_bytes(4, "big")

    def received(self, data: bytes, start: int, end: int, ended: bool) -> None:
        """Take DATA: data[start:end], and whether it was the last of the stream."""
        raise NotImplementedError

    def aborted(self, code: int) -> None:
        """The stream is gone: reset by the peer with `code`, or lost with the connection (code -1)."""
        raise NotImplementedError

    def expired(self) -> None:
        """The stream's deadline has passed."""
        raise NotImplementedError

    def drained(self) -> None:
        """Nothing is queued any more."""

    def serve(self, message: bytes) -> None:
        """Serve a whole request; see Connection.when_free."""
        raise NotImplementedError

    def reject_over_budget(self) -> None:
        """End it: a whole request cannot be served now, and cannot wait either."""
        raise NotImplementedError


class FlowControl(Sender):
    """An HTTP/2 connection's output and windows. `queued_bytes` are those of all streams."""

    def __init__(self, limits: Limits, stats: TransportStats) -> None:
        super().__init__(limits, stats)
        self.streams: dict[int, Stream] = {}
        # What the peer may send
        self.recv_window = limits.connection_window
        self._recv_low = limits.connection_window // 2
        self._stream_low = limits.stream_window // 2
        # What we may send, by the peer's settings and updates
        self.send_window = frames.DEFAULT_WINDOW
        self.peer_window = frames.DEFAULT_WINDOW  # of a new stream
        self.peer_frame_bytes = frames.DEFAULT_FRAME_SIZE
        self.small_table = False  # the peer wants a smaller header table than the usual one
        # What leaves now, and what waits
        self.out_bytes = 0
        self.sent_frames = 0  # HEADERS and DATA frames of replies
        self._high = limits.output_high_bytes
        self._out: list[bytes] = []
        self._control_bytes = 0
        self._ring: deque[Stream] = deque()
        self._left = 0  # how many in the ring have nothing to send
        self._backlogged = [0, 0]  # streams with queued bytes: those of other calls, and `bidi` ones

    def backpressured(self, stream: Stream) -> bool:
        """Tell whether a stream should wait before it produces more.

        A stream without a backlog of its own waits only if several others of its kind have one, and then only if it
        could not send right away or the member's budget is exhausted. So watches never delay a get.
        """
        if self.queued_bytes == 0:
            return False
        if stream.queued == 0 and self._backlogged[stream.bidi] <= self.limits.free_streams:
            return False
        return self.over_budget() or (self.queued_bytes > self.limits.max_queued_bytes and not self.can_send(stream, 1))

    def take_output(self) -> bytes:
        """Return everything queued; the caller must write it. What waited for room in the output moves up."""
        out = self._out
        self._out = []
        self.out_bytes = 0
        self._control_bytes = 0
        self._signalled = False
        if self._ring:
            self.pump()
        return b"".join(out)

    def discard_output(self) -> None:
        """Drop everything queued; what the streams have queued goes with them."""
        self._out = []
        self.out_bytes = 0
        self._ring.clear()
        self._left = 0

    def has_output(self) -> bool:
        """Tell whether `take_output` would give anything."""
        return self.out_bytes > 0

    def backlog(self) -> int:
        """Return how many bytes wait to be sent, in the output and in all streams."""
        return self.out_bytes + self.queued_bytes

    def put(self, frame: bytes) -> None:
        """Queue whole frames for the next write."""
        self._out.append(frame)
        self.out_bytes += len(frame)
        if not self._signalled:
            self.signal()

    def put_control(self, frame: bytes) -> None:
        """Queue a frame that the peer provoked. Raises Http2Error when it provokes many and reads none."""
        self._control_bytes += len(frame)
        if self._control_bytes > self.limits.max_control_bytes:
            raise Http2Error(frames.ENHANCE_YOUR_CALM, "too many unread control frames")
        self.put(frame)

    def can_send(self, stream: Stream, size: int) -> bool:
        """Tell whether so many bytes may leave now as one DATA frame."""
        return (
            size <= stream.send_window
            and size <= self.send_window
            and size <= self.peer_frame_bytes
            and self.out_bytes < self._high
            and stream.queued == 0
            and not self._ring
        )

    def send_data(self, stream: Stream, piece: bytes) -> None:
        """Send bytes on a stream as windows permit."""
        size = len(piece)
        if size == 0:
            return
        if self.can_send(stream, size):
            stream.send_window -= size
            self.send_window -= size
            self.sent_frames += 1
            self.put(b"".join(((size << 16).to_bytes(5, "big"), stream.id_bytes, piece)))
            return
        self.send_piece(stream, Piece(piece))

    def send_piece(self, stream: Stream, piece: Piece) -> None:
        """Send bytes on a stream, not none, from a queue that refers to them."""
        queue = stream.queue
        if queue is None:
            queue = PieceQueue()
            stream.queue = queue
        queue.put(piece, self.stats.unsent)
        size = len(piece.data)
        self._backlogged[stream.bidi] += stream.queued == 0
        self.unread_bytes += size
        stream.queued += size
        self.queued_bytes += size
        self.enroll(stream)
        self.pump()

    def send_end(self, stream: Stream, tail: bytes) -> None:
        """Send the frame that carries END_STREAM, behind whatever the stream has queued."""
        stream.ending = True
        if stream.queued:
            stream.tail = tail
        else:
            self.put(tail)
            self.sent_end(stream)

    def sent_end(self, stream: Stream) -> None:
        """Our side of the stream is closed; the roles decide what follows."""
        raise NotImplementedError

    def enroll(self, stream: Stream) -> None:
        """Put a stream that can send into the ring."""
        if stream.queued and not stream.in_ring and stream.send_window > 0:
            stream.in_ring = True
            self._ring.append(stream)

    def pump(self) -> None:
        """Move queued DATA to the output, one frame a stream in turn, while windows and the output have room."""
        ring = self._ring
        while ring and self.send_window > 0 and self.out_bytes < self._high:
            stream = ring.popleft()
            stream.in_ring = False
            if stream.queued == 0:
                self._left -= 1
            if stream.done or stream.send_window <= 0:
                continue
            self._emit(stream)
            if stream.queued:
                self.enroll(stream)
            elif stream.ending:
                self.put(stream.tail)
                self.sent_end(stream)
            else:
                stream.drained()

    def _emit(self, stream: Stream) -> None:
        queue = stream.queue
        assert queue is not None
        size = min(stream.send_window, self.send_window, self.peer_frame_bytes, stream.queued)
        stream.queued -= size
        self.queued_bytes -= size
        self._backlogged[stream.bidi] -= stream.queued == 0
        stream.send_window -= size
        self.send_window -= size
        self.sent_frames += 1
        before = queue.size
        self._out += [(size << 16).to_bytes(5, "big"), stream.id_bytes, *queue.take(size)]
        self.unread_bytes -= before - queue.size
        self.out_bytes += frames.HEAD_BYTES + size
        if not self._signalled:
            self.signal()

    def discard(self, stream: Stream) -> None:
        """Drop what a stream has queued."""
        queue = stream.queue
        if queue is not None and stream.queued:
            self.unread_bytes -= queue.size
            queue.clear()
            self.queued_bytes -= stream.queued
            stream.queued = 0
            self._backlogged[stream.bidi] -= 1
            if stream.in_ring:
                self._left += 1
                if self._left > LEFT_MAX and self._left > len(self._ring) // 2:
                    self._tidy()
        stream.queue = None

    def _tidy(self) -> None:
        """Let go of those in the ring that have nothing to send: a closed window would keep them for ever."""
        ring = self._ring
        for _ in range(len(ring)):
            stream = ring.popleft()
            if stream.queued:
                ring.append(stream)
            else:
                stream.in_ring = False
        self._left = 0

    # Headers

    def head(self, flags: int, stream_id: int, block: bytes) -> bytes:
        """Return the frames of a header block.

        What we send uses no table. But a peer that makes its table smaller waits for us to say that we know: the next
        block must begin with a size update (RFC 7541, 4.2), and for such peers every one does.
        """
        if self.small_table:
            block = EMPTY_TABLE + block
        return frames.header_frames(flags, stream_id, block)

    def shrink_table(self) -> None:
        """The peer has made its header table smaller: this holds for trailers that wait, too."""
        if self.small_table:
            return
        self.small_table = True
        for stream in self.streams.values():
            tail = stream.tail
            if len(tail) > frames.HEAD_BYTES and tail[3] == frames.HEADERS and tail[4] & frames.FLAG_END_HEADERS:
                stream.tail = self.head(tail[4], stream.id, tail[frames.HEAD_BYTES :])

    # Windows

    def widen(self, increment: int) -> None:
        """The peer takes so much more on the connection. Raises Http2Error."""
        self.send_window += increment
        if increment == 0:
            raise Http2Error(frames.PROTOCOL_ERROR, "window increment of 0")
        if self.send_window > frames.MAX_WINDOW:
            raise Http2Error(frames.FLOW_CONTROL_ERROR, "connection window overflows")
        self.pump()

    def widen_stream(self, stream: Stream, increment: int) -> int:
        """The peer takes so much more on a stream. Returns the code to reset it with, NO_ERROR when all is well."""
        stream.send_window += increment
        if increment == 0:
            return frames.PROTOCOL_ERROR
        if stream.send_window > frames.MAX_WINDOW:
            return frames.FLOW_CONTROL_ERROR
        self.enroll(stream)
        self.pump()
        return frames.NO_ERROR

    def resize_windows(self, size: int) -> None:
        """The peer has another initial window, which changes those of open streams as well."""
        change = size - self.peer_window
        self.peer_window = size
        for stream in list(self.streams.values()):
            stream.send_window += change
            if stream.send_window > frames.MAX_WINDOW:
                raise Http2Error(frames.FLOW_CONTROL_ERROR, "stream window overflows")
            self.enroll(stream)

    def grant(self, stream: Stream) -> None:
        """Open a stream's receive window again, unless its receiver has enough."""
        if stream.paused or stream.window_withheld:
            return
        if stream.recv_open and not stream.done and stream.recv_window < self._stream_low:
            self.put(frames.window_update(stream.id, self.limits.stream_window - stream.recv_window))
            stream.recv_window = self.limits.stream_window

    def grant_connection(self) -> None:
        """Open the connection's receive window again. Raises Http2Error when the peer has exceeded it."""
        if self.recv_window < 0:
            raise Http2Error(frames.FLOW_CONTROL_ERROR, "connection window exceeded")
        self.put(frames.window_update(0, self.limits.connection_window - self.recv_window))
        self.recv_window = self.limits.connection_window
