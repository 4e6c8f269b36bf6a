"""HTTP/2 flow control: streams, send and receive windows, and the data that waits for window.

DATA goes straight to the output if the stream window, the connection window and the output buffer have capacity and no
other stream is waiting. Otherwise it is queued on its stream, and `pump` sends one frame per stream, round-robin.
HEADERS and control frames never wait. The output is therefore bounded by `Limits.output_high_bytes` plus small frames,
and the backlog of a slow peer shows in its streams' `queued`.

Streams that send the same bytes refer to the same `Piece`, which is charged once. The output has views of its long
frames, so that only `take_output` copies them. Until then, or until the next tick, the piece stays charged.

Invariants:

- `queued` is the number of unsent bytes in `queue`.
- A stream is in `_ring` exactly once if `in_ring` is set.
- A stream that has bytes to send and an open window is in `_ring`.

A receive window is replenished when half of it is used, unless the stream is paused or `window_withheld` is set.
"""

from quorate._typing import Any, Final, deque
from quorate.sched.budget import Allocation
from quorate.sched.limit_table import CONTROL_FRAMES
from quorate.sched.limits import Limits
from quorate.wire import frames
from quorate.wire.endpoint import Sender, TransportStats
from quorate.wire.frames import Http2Error
from quorate.wire.grpc import PREFIX_BYTES
from quorate.wire.headers import EMPTY_TABLE
from quorate.wire.pieces import Piece, PieceQueue

RING_EMPTY_MAX: Final = 100  # streams with nothing to send that may stay in the ring before it is pruned
VIEW_BYTES: Final = 4 << 10  # shorter frames are copied, which is as fast as creating a view


class Stream:
    """One HTTP/2 stream. The server and client subclass it, and the connection calls the methods below."""

    def __init__(self, stream_id: int, recv_window: int, send_window: int) -> None:
        self.id = 0
        self.id_bytes = b""  # the ID as encoded in a frame header
        self.set_id(stream_id)
        self.recv_open = True  # the peer may send more DATA or trailers
        self.send_open = True  # END_STREAM has not been sent yet
        self.began = False  # something has been sent on this stream
        self.done = False  # removed from the connection's streams
        self.recv_window = recv_window
        self.send_window = send_window  # may become negative (RFC 9113, 6.9.2)
        self.paused = False  # grant no more window, and deliver no messages
        self.window_withheld = False  # grant no more window, but deliver what still arrives
        self.bidi = 0  # 1 for a bidirectional call, such as a watch
        self.deferred = False  # it has received messages that wait for the next iteration
        self.held = 0  # received bytes that the stream keeps; charged to the budget for requests
        self.deadline_ns = 0  # 0 = none
        self.queue: PieceQueue | None = None
        self.queued = 0
        self.in_ring = False
        self.tail = b""  # the frame with END_STREAM that follows the last queued byte
        self.ending = False

    def set_id(self, stream_id: int) -> None:
        """Set the stream ID."""
        self.id = stream_id
        self.id_bytes = stream_id.to_bytes(4, "big")

    def received(self, data: bytes, start: int, end: int, ended: bool) -> None:
        """Process the DATA payload data[start:end]. `ended` is the END_STREAM flag."""
        raise NotImplementedError

    def aborted(self, code: int) -> None:
        """The stream was reset with `code`, or the connection was lost (code -1)."""
        raise NotImplementedError

    def expired(self) -> None:
        """The stream's deadline has passed."""
        raise NotImplementedError

    def drained(self) -> None:
        """The send queue has become empty."""

    def serve(self, message: bytes) -> None:
        """Serve a complete request; see Connection.when_free."""
        raise NotImplementedError

    def reject_over_budget(self) -> None:
        """Reject a request that cannot be served now and does not fit in the budget for waiting."""
        raise NotImplementedError

    def is_receiving(self) -> bool:
        """Return whether the stream buffers input that it has not delivered."""
        return False


class FlowControl(Sender):
    """The output and windows of an HTTP/2 connection. `queued_bytes` is the total over all streams."""

    def __init__(self, limits: Limits, stats: TransportStats) -> None:
        super().__init__(limits, stats)
        self.streams: dict[int, Stream] = {}
        # Receive side
        self.recv_window = limits.connection_window
        self._recv_low = limits.connection_window // 2
        self._stream_low = limits.stream_window // 2
        # Send side, as set by the peer's SETTINGS and WINDOW_UPDATE frames
        self.send_window = frames.DEFAULT_WINDOW
        self.peer_window = frames.DEFAULT_WINDOW  # initial window of a new stream
        self.peer_frame_bytes = frames.DEFAULT_FRAME_SIZE
        self.small_table = False  # the peer has set its HPACK table size below the default
        # Output and queues
        self.out_bytes = 0
        self.sent_frames = 0  # HEADERS and DATA frames of replies
        self._high = limits.output_high_bytes
        self._out: list[Any] = []  # bytes and memoryviews
        self._lent: list[Allocation] = []  # of the pieces that these views refer to
        self._control_bytes = 0
        self._ring: deque[Stream] = deque()
        self._ring_empty = 0  # streams in the ring that have nothing to send
        self._backlogged = [0, 0]  # streams with queued bytes: those of other calls, and `bidi` ones

    def backpressured(self, stream: Stream) -> bool:
        """Return whether a stream should wait before it produces more.

        A stream without a backlog of its own waits only if several others of its kind have one, and then only if it
        could not send right away or the member's budget is exhausted. So watches never delay a get.
        """
        if self.queued_bytes == 0:
            return False
        if stream.queued == 0 and self._backlogged[stream.bidi] <= self.limits.free_streams:
            return False
        return self.over_budget() or (self.queued_bytes > self.limits.max_queued_bytes and not self.can_send(stream, 1))

    def take_output(self) -> bytes:
        """Return the output, which the caller must write, and refill it from the streams' queues."""
        output = b"".join(self._out)
        self._out = []
        self._return_lent()
        self.out_bytes = 0
        self._control_bytes = 0
        self._signalled = False
        if self._ring:
            self.pump()
        return output

    def copy_views(self) -> None:
        """Replace the views in the output by copies, so that output that is not taken keeps no piece in memory."""
        if self._lent:
            self._out = [b"".join(self._out)]
            self._return_lent()

    def _return_lent(self) -> None:
        while self._lent:
            self._lent.pop().let_go()

    def discard_output(self) -> None:
        """Drop the output, and stop sending from the streams' queues."""
        self._out = []
        self._return_lent()
        self.out_bytes = 0
        self._ring.clear()
        self._ring_empty = 0

    def has_output(self) -> bool:
        """Return whether `take_output` would return any bytes."""
        return self.out_bytes > 0

    def backlog(self) -> int:
        """Return the number of unsent bytes, in the output and in all streams."""
        return self.out_bytes + self.queued_bytes

    def put(self, frame: bytes) -> None:
        """Queue whole frames, or the last part of a frame, for the next write."""
        self._out.append(frame)
        self.out_bytes += len(frame)
        if not self._signalled:
            self.signal()

    def put_frame(self, prefix: bytes, stream: Stream, payload: bytes) -> None:
        """Queue a frame that begins with `prefix`, a result of `frames.frame_prefix`."""
        self._out.append(prefix)
        self._out.append(stream.id_bytes)
        self.out_bytes += frames.HEAD_BYTES
        self.put(payload)

    def put_control(self, frame: bytes) -> None:
        """Queue a frame that responds to the peer. Raises Http2Error if too many such frames are unread."""
        self._control_bytes += len(frame)
        if self._control_bytes > self.limits.max_control_bytes:
            raise Http2Error(frames.ENHANCE_YOUR_CALM, "too many unread control frames", CONTROL_FRAMES)
        self.put(frame)

    def can_send(self, stream: Stream, size: int) -> bool:
        """Return whether `size` bytes can be sent immediately as one DATA frame."""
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
            self.put_frame((size << 16).to_bytes(5, "big"), stream, piece)
            return
        self.send_piece(stream, Piece(piece))

    def send_message(self, stream: Stream, head: bytes, body: bytes) -> bool:
        """Send the gRPC message `head + body` as one DATA frame without copying it, if `can_send` allows that."""
        length = len(head) + len(body)
        size = PREFIX_BYTES + length
        if not self.can_send(stream, size):
            return False
        stream.send_window -= size
        self.send_window -= size
        self.sent_frames += 1
        out = self._out
        out.append((size << 16).to_bytes(5, "big"))
        out.append(stream.id_bytes)
        out.append(length.to_bytes(PREFIX_BYTES, "big"))
        if head:
            out.append(head)
        self.out_bytes += frames.HEAD_BYTES + size - len(body)
        self.put(body)
        return True

    def send_piece(self, stream: Stream, piece: Piece) -> None:
        """Queue a non-empty piece on a stream without copying it, and send what the windows permit."""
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
        """Send the frame that carries END_STREAM, after the stream's queued data."""
        stream.ending = True
        if stream.queued:
            stream.tail = tail
        else:
            self.put(tail)
            self.sent_end(stream)

    def sent_end(self, stream: Stream) -> None:
        """END_STREAM has been sent. The server and client decide what follows."""
        raise NotImplementedError

    def enroll(self, stream: Stream) -> None:
        """Add a stream to the ring if it has data and an open window."""
        if stream.queued and not stream.in_ring and stream.send_window > 0:
            stream.in_ring = True
            self._ring.append(stream)

    def pump(self) -> None:
        """Move queued DATA to the output, round-robin by frame, while the windows and the output have capacity."""
        ring = self._ring
        while ring and self.send_window > 0 and self.out_bytes < self._high:
            stream = ring.popleft()
            stream.in_ring = False
            if stream.queued == 0:
                self._ring_empty -= 1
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
        self._out.append((size << 16).to_bytes(5, "big"))
        self._out.append(stream.id_bytes)
        view = queue.take_view(size, self._lent) if size >= VIEW_BYTES else None
        if view is not None:
            self._out.append(view)
        else:
            before = queue.size
            self._out.extend(queue.take(size))
            self.unread_bytes -= before - queue.size
        self.out_bytes += frames.HEAD_BYTES + size
        if not self._signalled:
            self.signal()

    def discard(self, stream: Stream) -> None:
        """Drop what a stream has queued."""
        queue = stream.queue
        if queue is not None and stream.queued:
            self.unread_bytes -= queue.size
            self.copy_views()
            queue.clear()
            self.queued_bytes -= stream.queued
            stream.queued = 0
            self._backlogged[stream.bidi] -= 1
            if stream.in_ring:
                self._ring_empty += 1
                if self._ring_empty > RING_EMPTY_MAX and self._ring_empty > len(self._ring) // 2:
                    self._prune_ring()
        stream.queue = None

    def _prune_ring(self) -> None:
        """Remove streams with nothing to send from the ring. A closed window would otherwise keep them forever."""
        ring = self._ring
        for _ in range(len(ring)):
            stream = ring.popleft()
            if stream.queued:
                ring.append(stream)
            else:
                stream.in_ring = False
        self._ring_empty = 0

    # Headers

    def head(self, flags: int, stream_id: int, block: bytes) -> bytes:
        """Return the frames of a header block.

        Outgoing blocks never use the dynamic table. But if the peer shrinks its table, the next block must begin with a
        size update (RFC 7541, 4.2). For such a peer, every block does.
        """
        if self.small_table:
            block = EMPTY_TABLE + block
        return frames.header_frames(flags, stream_id, block)

    def shrink_table(self) -> None:
        """Handle a smaller HPACK table size from the peer. Queued trailers get the size update too."""
        if self.small_table:
            return
        self.small_table = True
        for stream in self.streams.values():
            tail = stream.tail
            if len(tail) > frames.HEAD_BYTES and tail[3] == frames.HEADERS and tail[4] & frames.FLAG_END_HEADERS:
                stream.tail = self.head(tail[4], stream.id, tail[frames.HEAD_BYTES :])

    # Windows

    def add_window(self, increment: int) -> None:
        """Apply a WINDOW_UPDATE to the connection. Raises Http2Error."""
        self.send_window += increment
        if increment == 0:
            raise Http2Error(frames.PROTOCOL_ERROR, "window increment of 0")
        if self.send_window > frames.MAX_WINDOW:
            raise Http2Error(frames.FLOW_CONTROL_ERROR, "connection window overflows")
        self.pump()

    def add_stream_window(self, stream: Stream, increment: int) -> int:
        """Apply a WINDOW_UPDATE to a stream. Return the code to reset the stream with, or NO_ERROR."""
        stream.send_window += increment
        if increment == 0:
            return frames.PROTOCOL_ERROR
        if stream.send_window > frames.MAX_WINDOW:
            return frames.FLOW_CONTROL_ERROR
        self.enroll(stream)
        self.pump()
        return frames.NO_ERROR

    def resize_windows(self, size: int) -> None:
        """Apply a new initial window size, which also changes the windows of open streams."""
        change = size - self.peer_window
        self.peer_window = size
        for stream in list(self.streams.values()):
            stream.send_window += change
            if stream.send_window > frames.MAX_WINDOW:
                raise Http2Error(frames.FLOW_CONTROL_ERROR, "stream window overflows")
            self.enroll(stream)

    def grant(self, stream: Stream) -> None:
        """Replenish a stream's receive window, unless the stream is paused or its window is withheld."""
        if stream.paused or stream.window_withheld:
            return
        if stream.recv_open and not stream.done and stream.recv_window < self._stream_low:
            self.put(frames.window_update(stream.id, self.limits.stream_window - stream.recv_window))
            stream.recv_window = self.limits.stream_window

    def grant_connection(self) -> None:
        """Replenish the connection's receive window. Raises Http2Error if the peer has exceeded it."""
        if self.recv_window < 0:
            raise Http2Error(frames.FLOW_CONTROL_ERROR, "connection window exceeded")
        self.put(frames.window_update(0, self.limits.connection_window - self.recv_window))
        self.recv_window = self.limits.connection_window
