"""The server side of an HTTP/2 connection: opens a stream for each request, schedules requests, and drains.

A request is an RPC (`http2rpc`), goes to the HTTP handler (`http2web`), or is refused immediately. If a response ends
before the client has closed its side, RST_STREAM(NO_ERROR) follows it.

A unary or HTTP request waits in `_waiting` while it is backpressured (see `flow`), when the connection has used its
time slice, or after the iteration's deadline. Waiting requests are charged to the budget for requests.

While many of a client's writes wait for the budget for proposals, its connection gets no more receive window. Those
writes are complete, so they end without further input. Each response, and each tick, checks the window again.

While the bucket for resets is empty, the connection's input waits, so a flood of resets costs little. The connection
also drains. A client that cancels many calls thus moves its new calls to a new connection, where they cannot delay the
keepalives of the streams that it keeps on this one.

grpc-go estimates the bandwidth-delay product (BDP): whenever it receives DATA and has no such ping outstanding, it
sends a WINDOW_UPDATE and a PING. With one request in flight, that doubles the reads and writes of both sides. So the
acknowledgment of this ping is delayed until BDP_SAMPLE_BYTES have been sent, data waits for window, or the next tick.
The client only uses it to enlarge its windows. All other pings, such as keepalive pings, are acknowledged immediately.
"""

from collections.abc import Callable
from typing import Final

from quorate import errors
from quorate.base.gotext import quote
from quorate.base.units import SECOND
from quorate.errors import RpcError
from quorate.sched.limit_actions import CLOSED, DELAY_NS, DELAYED, REFUSED
from quorate.sched.limit_table import HEADERS, PROPOSALS, RESETS, STREAMS, UNSENT_RESPONSES, Limit
from quorate.sched.limits import DECOMPRESSED_BYTES, QUEUED_CALL_BYTES, Limits
from quorate.wire import frames
from quorate.wire.abuse_limits import Bucket, PingPolicy
from quorate.wire.endpoint import BUSY, IDLE, UNUSED, TransportStats
from quorate.wire.flow import Stream
from quorate.wire.frames import Http2Error
from quorate.wire.gzip_call import GzipStream
from quorate.wire.http2 import DRAIN_PING, Connection
from quorate.wire.http2rpc import RpcStream
from quorate.wire.http2web import WebStream
from quorate.wire.request import HTTP, MALFORMED, RequestHead, RequestReader, oversized
from quorate.wire.rpc import NEVER_NS, Method, Router
from quorate.wire.stream_allowance import StreamAllowance
from quorate.wire.web import HttpHandler

GAPS_KEPT: Final = 64
BDP_PING: Final = b"\x02\x04\x10\x10\x09\x0e\x07\x07"  # grpc-go: bdpPing
BDP_SAMPLE_BYTES: Final = 128 << 10
_CHECK_NS: Final = DELAY_NS * 9 // 10  # the tick of each second may come slightly early


class ServerConnection(Connection):
    """One client's HTTP/2 connection."""

    def __init__(
        self, router: Router, limits: Limits, clock: Callable[[], int], peer: str, stats: TransportStats
    ) -> None:
        super().__init__(limits, clock, stats, True)
        self.peer = peer
        self.http: HttpHandler | None = None
        """Serves requests that are not gRPC. If it is None, they are refused as in grpc-go."""
        self._reader = RequestReader(router)
        self._heads: dict[bytes, RequestHead] = {}
        self._gaps: list[tuple[int, int]] = []  # ranges of ids that the client skipped
        self.pings: PingPolicy | None = PingPolicy(limits)
        self._allowance = StreamAllowance(limits, stats.requests)
        self._resets = Bucket(limits.reset_burst, limits.resets_per_second, clock)
        self._owes_reset = False  # the latest reset has found the bucket empty
        self._checked_ns = clock()  # see `_check_limits`
        self._delayed_by: Limit | None = None  # at that time
        self._used_all_streams = False  # since then
        self._bdp_left = 0  # bytes to send before the BDP ping is acknowledged; 0 if there is no such ping
        # Scheduling
        self._waiting: dict[int, tuple[Stream, bytes]] = {}  # by stream id, in order
        self._served = 0  # requests and messages served in this iteration
        self._served_ns = 0  # when the first of them was served
        self._late = False  # the connection has used its time slice in this iteration
        self._decompressed_bytes = 0  # decompressed bytes in this iteration; gzip can expand 1000:1
        self._throttled = False  # a window update for the connection is due, but withheld
        # Drain
        self._refuse_after = frames.MAX_STREAM_ID
        self._drain_ns = 0
        self._stopping = False  # since `end_streams`

    # Requests

    def received_headers(self, stream_id: int, block: bytes, ended: bool) -> None:
        """Open a stream, or process an open stream's trailers."""
        head = self._heads.get(block)
        if head is None:
            head = self._read_head(block)
        if stream_id <= self.peer_last_id or stream_id & 1 == 0:
            self._received_trailers(stream_id, head, ended)
            return
        if stream_id != self.peer_last_id + 2 and stream_id != 1:
            self._note_gap(self.peer_last_id + 2 - (self.peer_last_id + 1) % 2, stream_id - 2)
        self.peer_last_id = stream_id
        if len(self.streams) + 1 == self._allowance.count:
            self._used_all_streams = True
        if stream_id > self._refuse_after or len(self.streams) >= self._allowance.highest:
            if stream_id <= self._refuse_after:
                self.note(STREAMS, REFUSED)
            self.charge()
            self.reset(stream_id, frames.REFUSED_STREAM)
        elif head.method is not None:
            self._open_rpc(stream_id, head, head.method, ended)
        else:
            self._open_other(stream_id, head, ended)

    def _read_head(self, block: bytes) -> RequestHead:
        decoder = self._decoder
        generation = decoder.generation
        fields = decoder.decode(block)
        if decoder.too_large:
            self.note(HEADERS, REFUSED)
            self._heads.clear()  # the table may have changed
            return oversized()
        head = self._reader.read(fields)
        decoder.keep(self._heads, block, head, generation)
        return head

    def _note_gap(self, first: int, last: int) -> None:
        self._gaps.append((first, last))
        if len(self._gaps) > GAPS_KEPT:
            del self._gaps[0]

    def is_idle(self, stream_id: int) -> bool:
        """Return whether the client has never opened the stream with this ID."""
        if stream_id > self.peer_last_id or stream_id & 1 == 0:
            return True
        return any(first <= stream_id <= last for first, last in self._gaps)

    def _received_trailers(self, stream_id: int, head: RequestHead, ended: bool) -> None:
        stream = self.streams.get(stream_id)
        if stream is None:
            if self.is_idle(stream_id):
                raise Http2Error(frames.PROTOCOL_ERROR, "bad stream id")
            if stream_id not in self._reset_ids:
                raise Http2Error(frames.STREAM_CLOSED, "HEADERS on a closed stream")
            self.charge()
        elif not stream.recv_open:
            self.reset_stream(stream, frames.STREAM_CLOSED)
        elif not ended or any(name[:1] == b":" for name, _ in head.fields):
            self.reset_stream(stream, frames.PROTOCOL_ERROR)
        else:
            stream.recv_open = False
            stream.received(b"", 0, 0, True)

    def _open_rpc(self, stream_id: int, head: RequestHead, method: Method, ended: bool) -> None:
        stream = GzipStream(self, stream_id, head, method) if head.gzip else RpcStream(self, stream_id, head, method)
        self.streams[stream_id] = stream
        self.opened += 1
        if head.timeout_ns >= 0:
            self.set_deadline(stream, self.clock() + head.timeout_ns)
        if method.stream is not None:
            stream.open(method.stream)
            if self._stopping:  # it has arrived between the two GOAWAY frames
                _end_bidi_stream(stream)
        if ended and not stream.done:
            stream.recv_open = False
            stream.received(b"", 0, 0, True)

    def _open_other(self, stream_id: int, head: RequestHead, ended: bool) -> None:
        """Serve or refuse a request that is not a valid call of a registered method."""
        if head.kind == MALFORMED:
            self.charge()
            self.reset(stream_id, frames.PROTOCOL_ERROR)
            return
        if head.kind == HTTP and self.http is not None:
            stream = WebStream(self, stream_id, head, self.http)
            self.streams[stream_id] = stream
            self.opened += 1
            stream.open(ended)
            return
        refusal = head.refusal
        if head.kind == HTTP:
            unsupported = RequestHead(head.fields)
            content_type = quote(head.value(b"content-type") or b"")
            text = f"invalid gRPC request content-type {content_type}"
            unsupported.refuse(415, b"application/grpc", RpcError(errors.INVALID_ARGUMENT, text))
            refusal = unsupported.refusal
        self.put_control(self.head(frames.END_BOTH, stream_id, refusal))
        if not ended:
            self.reset(stream_id, frames.NO_ERROR)

    # Scheduling

    def when_free(self, stream: Stream, message: bytes) -> None:
        """Serve a complete request now, or queue it for a later iteration."""
        if self._late or self._waiting or self.backpressured(stream):
            if isinstance(stream, RpcStream) and stream.call is not None:
                stream.call.queue_ns = NEVER_NS
            self.defer(stream, message)
            self.signal()
            return
        self.is_late()
        stream.serve(message)

    def is_late(self) -> bool:
        """Count a served request or message, and return whether the time slice is used up."""
        self._served += 1
        if self._served == 1:
            self._served_ns = self.clock()
        elif self._served & 7 == 0:
            self._late = self.clock() - self._served_ns > self.limits.slice_ns
        return self._late

    def count_decompressed(self, size: int) -> None:
        """Count decompressed bytes. Beyond DECOMPRESSED_BYTES, further input waits for the next iteration."""
        self._decompressed_bytes += size
        if self._decompressed_bytes > DECOMPRESSED_BYTES:
            self._late = True
            self._input_deferred = True
            self.signal()

    def defer(self, stream: Stream, message: bytes) -> None:
        """Queue a request, or reject it if it does not fit in the budget."""
        if self.hold(stream, len(message) + QUEUED_CALL_BYTES):
            self._waiting[stream.id] = (stream, message)
        else:
            stream.reject_over_budget()

    def shed(self, size: int) -> None:
        """Refuse the newest requests that are not being served, until `size` bytes are free or none is left."""
        goal = self.held_bytes - size
        try:
            for stream in reversed(list(self.streams.values())):
                if self.held_bytes <= goal:
                    return
                if stream.held and not stream.ending and (stream.is_receiving() or stream.id in self._waiting):
                    stream.reject_over_budget()
        except Http2Error as error:
            self.violated(error)

    def charge_reset(self) -> None:
        """Charge a stream that is reset before any response. If the bucket is empty, drain and postpone the input."""
        if not self._resets.take():
            if not self.draining:
                self.note(RESETS, CLOSED)
                self.drain()
            self._owes_reset = True
            self._input_deferred = True
            self._tick_soon(self.clock())
            self.pause_reading(True)

    def _tick_soon(self, now_ns: int) -> None:
        """Ask for a tick when the bucket has another reset."""
        due_ns = now_ns + SECOND // self.limits.resets_per_second
        self.deadline_ns = min(self.deadline_ns or due_ns, due_ns)

    def on_next_iteration(self) -> None:
        """Parse the input that was postponed, unless it waits for the bucket of resets."""
        if self._input_deferred and not self._owes_reset:
            super().on_next_iteration()

    def grant_connection(self) -> None:
        """Replenish the receive window, unless the client's waiting writes would fill the budget for proposals."""
        proposals = self.stats.proposals
        waiting = proposals.clients
        is_large = waiting.get(self.peer, 0) * len(waiting) > proposals.limit
        self._throttled = self.recv_window >= 0 and is_large and proposals.used > 2 * proposals.limit
        if not self._throttled:
            super().grant_connection()

    def take_output(self) -> bytes:
        """Return the output, then start a new time slice and serve the waiting requests."""
        if self._throttled and not self.closed:
            self.grant_connection()
        if self._bdp_left:
            if self.out_bytes >= self._bdp_left or self.queued_bytes:
                self._acknowledge_bdp()
            else:
                self._bdp_left -= self.out_bytes
        output = super().take_output()
        self._served = 0
        self._decompressed_bytes = 0
        self.stats.compressed_bytes = 0
        self._late = False
        if self.stats.late:
            if self._waiting or self._input_deferred:
                self.signal()
            return output
        if self._waiting:
            self._serve_waiting()
        if not self._late:
            self.on_next_iteration()
        return output

    def _serve_waiting(self) -> None:
        self._served_ns = self.clock()
        for stream_id in list(self._waiting):
            waiting = self._waiting.get(stream_id)
            if waiting is None or (not waiting[0].deferred and self.backpressured(waiting[0])):
                continue  # gone, or waiting until the client reads
            stream, message = self._waiting.pop(stream_id)
            self.release(stream)
            if stream.deadline_ns and self.clock() >= stream.deadline_ns:
                stream.expired()  # the client has stopped waiting, so the call must not take effect
            else:
                stream.serve(message)
            if self.clock() - self._served_ns > self.limits.slice_ns:
                self._late = True
                self.signal()
                return

    def _drop(self, stream: Stream) -> None:
        super()._drop(stream)
        if self._waiting:
            self._waiting.pop(stream.id, None)

    def shut(self, text: str) -> None:
        """Close the connection, and abort every open stream exactly once."""
        self._allowance.charge(0)
        super().shut(text)

    def sent_end(self, stream: Stream) -> None:
        """Close the stream once the response is complete, even if the client has more to send."""
        stream.send_open = False
        if stream.recv_open:
            self.reset(stream.id, frames.NO_ERROR)
        self.forget(stream)

    def eviction_priority(self) -> int:
        """Return UNUSED, IDLE or BUSY."""
        if self.streams:
            return BUSY
        return IDLE if self.peer_last_id else UNUSED

    # Drain and pings

    def drain(self) -> None:
        """Refuse new streams, finish the open ones, then close (grpc-go: outgoingGoAwayHandler)."""
        if self.draining or self.closed:
            return
        self.draining = True
        self._drain_ns = self.clock()
        self.put(frames.goaway(frames.MAX_STREAM_ID, frames.NO_ERROR, b"graceful_stop"))
        self.put(frames.PING_HEAD + DRAIN_PING)
        if not self._settled:
            self.shut("")

    def end_streams(self) -> None:
        """End the open and all later bidirectional streams, because the listener stops."""
        self._stopping = True
        for stream in list(self.streams.values()):
            _end_bidi_stream(stream)

    def drain_acknowledged(self) -> None:
        """Send the second GOAWAY, which names the last stream that will be served."""
        if self.draining and self._refuse_after == frames.MAX_STREAM_ID:
            self._refuse_after = self.peer_last_id
            self.put(frames.goaway(self.peer_last_id, frames.NO_ERROR, b""))
            if not self.streams:
                self.shut("")

    def _last_stream_gone(self) -> None:
        if self._refuse_after != frames.MAX_STREAM_ID:
            self.shut("")

    def tick(self, now_ns: int) -> None:
        """Run the timers."""
        super().tick(now_ns)
        self._acknowledge_bdp()
        if now_ns - self._checked_ns > _CHECK_NS and not self.closed:
            self._checked_ns = now_ns
            self._check_limits()
        if self._owes_reset and self._resets.take():
            self._owes_reset = False
            self.signal()
        elif self._owes_reset:
            self._tick_soon(now_ns)
        if (self._waiting or self._throttled) and not self.closed:
            self.signal()  # requests may be waiting for budget that other connections have since released
        if self.draining and not self.closed and now_ns - self._drain_ns >= self.limits.drain_ping_ns:
            self.drain_acknowledged()

    def _check_limits(self) -> None:
        """Update the allowance of streams, and count a limit that has delayed the client since the previous check."""
        if self._allowance.update(self.streams, self.peer_last_id):
            self.put(frames.settings_frame([(frames.SET_MAX_CONCURRENT_STREAMS, self._allowance.count)]))
        limit = self._delaying_limit()
        if limit is not None and limit is self._delayed_by:
            self.note(limit, DELAYED)
        self._delayed_by, self._used_all_streams = limit, False

    def _delaying_limit(self) -> Limit | None:
        if self._owes_reset:
            return RESETS
        if self._throttled:
            return PROPOSALS
        if self.over_budget() or (self._waiting and self.queued_bytes > self.limits.max_queued_bytes):
            return UNSENT_RESPONSES
        return STREAMS if self._used_all_streams or len(self.streams) >= self._allowance.count else None

    def pinged(self, payload: bytes) -> None:
        """Acknowledge a PING, now or later, and enforce the keepalive policy (grpc-go: handlePing)."""
        self._acknowledge_bdp()  # acknowledgments keep the order of their pings
        if payload == BDP_PING and self.queued_bytes == 0:
            self._bdp_left = BDP_SAMPLE_BYTES
        else:
            super().pinged(payload)
        if self.pings is not None:
            self.pings.pinged(self.clock(), self.sent_frames, bool(self.streams))

    def _acknowledge_bdp(self) -> None:
        if self._bdp_left and not self.closed:
            self._bdp_left = 0
            self.put(frames.PING_ACK + BDP_PING)


def _end_bidi_stream(stream: Stream) -> None:
    """End a watch, keepalive or other bidirectional stream with "server stopped", which makes clients fail over."""
    if isinstance(stream, RpcStream) and stream.call is not None and stream.method.kind == "bidi_stream":
        stream.call.abort(errors.STOPPED)
