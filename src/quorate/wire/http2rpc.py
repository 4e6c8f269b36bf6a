"""Server-side RPCs over HTTP/2: `RpcStream` faces the transport, and `Http2Call` faces the service.

As in grpc-go, a unary call is dispatched as soon as its message is complete. Its response (HEADERS, DATA, trailers) is
queued as constant blocks and the message, which are copied only once, by `take_output`.
"""

from collections.abc import Callable
from typing import Final

from quorate import errors
from quorate.errors import RpcError
from quorate.sched.limits import BACKLOG_BYTES, COUNTED_REQUEST_BYTES
from quorate.wire import frames, grpc
from quorate.wire.deframe import LONG_BYTES, GrpcStream
from quorate.wire.grpc import OK_TRAILERS, OK_TRAILERS_PREFIX, PREFIX_BYTES
from quorate.wire.http2 import Connection
from quorate.wire.pieces import Piece
from quorate.wire.request import RequestHead
from quorate.wire.rpc import Method, ServerCall, StreamHandler

_COMPRESSED_EVENT_BYTES: Final = 64 << 10  # longer events are shared between clients instead of compressed for each


class RpcStream(GrpcStream):
    """The transport's side of one RPC."""

    def __init__(self, conn: Connection, stream_id: int, head: RequestHead, method: Method) -> None:
        super().__init__(conn, stream_id, conn.limits.max_receive_bytes)
        self.head = head
        self.method = method
        self.gzip = head.gzip
        self.call: Http2Call | None = None  # None before a unary method's message, and after the end
        self.body_bytes = 0
        self.got_message = False  # a streaming method has received a message

    def received(self, data: bytes, start: int, end: int, ended: bool) -> None:
        """Process DATA, checking it against the content-length if there is one."""
        if self.call is not None and self.method.unary is not None:
            return  # the service has its message; grpc-go reads no further either
        expected = self.head.content_length
        if expected >= 0:
            self.body_bytes += end - start
            if self.body_bytes > expected or (ended and self.body_bytes != expected):
                self.conn.reset_stream(self, frames.PROTOCOL_ERROR)
                return
        super().received(data, start, end, ended)

    def new_call(self) -> Http2Call:
        """Return the call that the service sees."""
        return Http2Call(self)

    def open(self, serve: StreamHandler) -> None:
        """Call a streaming method. The stream must already be registered with the connection."""
        method = self.method
        call = self.new_call()
        self.call = call
        self.bidi = int(method.kind == "bidi_stream")
        method.started += 1
        if method.traced and method.observer is not None:
            method.observer.began(call, method)
        try:
            serve(call)
        except Exception as error:
            self.failed(error)

    def message(self, message: bytes) -> None:
        """Dispatch a unary call, or deliver a message of a stream."""
        self.conn.stats.received_bytes += len(message)
        traffic = self.conn.traffic
        traffic.requests += 1
        traffic.received += len(message)
        method = self.method
        call = self.call
        if method.unary is None:
            if call is None:
                return
            if self.deadline_ns and self.conn.clock() >= self.deadline_ns:
                self.expired()
                return
            if self.got_message and method.kind == "server_stream":
                self.broken(grpc.SECOND_MESSAGE)
                return
            self.got_message = True
            if method.kind == "server_stream":
                if len(message) >= COUNTED_REQUEST_BYTES and not self._charge_request(len(message)):
                    return
                call.request = message
                call.arrived_ns = self.conn.clock()
            method.received += 1
            if call.on_message is not None:
                try:
                    call.on_message(message)
                except Exception as error:
                    self.failed(error)
        elif call is None:
            call = self.new_call()
            call.request = message
            self.call = call
            method.started += 1
            method.received += 1
            if method.traced and method.observer is not None:
                method.observer.began(call, method)
            if 0 < self.deadline_ns <= call.arrived_ns:
                self.expired()
            else:
                self.conn.when_free(self, message)

    def serve(self, message: bytes) -> None:
        """Call the unary method, or deliver more of a stream's buffered messages."""
        if self.deferred:
            self.on_next_iteration()
            return
        unary = self.method.unary
        call = self.call
        if unary is None or call is None:
            return
        if len(message) >= COUNTED_REQUEST_BYTES and not self._charge_request(len(message)):
            return
        if call.queue_ns:
            call.queue_ns = self.conn.clock() - call.arrived_ns
        try:
            unary(call, message)
        except Exception as error:
            self.failed(error)

    def _charge_request(self, size: int) -> bool:
        """Charge the call's only request until the stream closes. If it exceeds the budget, end the call."""
        if self.conn.hold(self, size):
            return True
        self.reject_over_budget()
        return False

    def reject_over_budget(self) -> None:
        """End the call because the budget for requests is exhausted."""
        self.broken(self.conn.stats.requests.reject(self.conn.peer))

    def half_closed(self) -> None:
        """Notify a streaming service. If the method takes exactly one message and none arrived, end the call."""
        call = self.call
        if self.method.unary is not None:
            if call is None:
                self.end(grpc.NO_UNARY_MESSAGE)
        elif call is None:
            return
        elif not self.got_message and self.method.kind == "server_stream":
            self.broken(grpc.NO_MESSAGE)
        elif call.on_half_close is not None:
            self.notify(call.on_half_close)

    def broken(self, error: RpcError) -> None:
        """End the call with an error that the service did not cause."""
        if self.method.stream is not None and error.code != errors.DEADLINE_EXCEEDED:
            self.method.broken += 1
        mid_message = self.call is not None and self.call.missing > 0
        self._lose(error.code)
        if not mid_message:
            self.end(error)
        else:
            # Clients report CANCEL after their deadline as a timeout, but trailers inside a message as corruption.
            late = error.code == errors.DEADLINE_EXCEEDED
            self.conn.reset_stream(self, frames.CANCEL if late else frames.INTERNAL_ERROR)

    def expired(self) -> None:
        """End the call because its deadline has passed."""
        self.broken(grpc.DEADLINE)

    def aborted(self, code: int) -> None:  # noqa: ARG002
        """The stream was reset, or the connection was lost."""
        self._lose(errors.CANCELED)

    def _lose(self, code: int) -> None:
        """Notify the service that the call was ended from outside."""
        call = self.call
        if call is None or call.ended:
            return
        call.ended = True
        self.call = None
        call.note_end(code, None)
        on_end = call.on_end
        call.clear()
        if on_end is not None:
            self.notify(on_end)

    def notify(self, callback: Callable[[], None]) -> None:
        """Run a service's callback, and end the call if it raises."""
        try:
            callback()
        except Exception as error:
            self.failed(error)

    def failed(self, error: Exception) -> None:
        """End the call of a service that raised. Only an RpcError is passed on to the client."""
        if not isinstance(error, RpcError):
            conn = self.conn
            conn.stats.handler_errors += 1
            if conn.handler_failed is not None:
                conn.handler_failed(self.head.path, error)
            error = RpcError(errors.INTERNAL, "internal error")
        call = self.call
        if call is not None:
            on_end = call.on_end
            call.fail(error)
            if on_end is not None:
                self.notify(on_end)  # the service has not ended the call itself

    def drained(self) -> None:
        """Notify the service that it may send more."""
        call = self.call
        if call is not None and call.on_drain is not None:
            self.notify(call.on_drain)

    def begin(self) -> None:
        """Send the response HEADERS, once."""
        if not self.began:
            self.began = True
            head = self.head
            self.conn.sent_frames += 1
            if self.conn.small_table:
                self.conn.put(self.conn.head(frames.FLAG_END_HEADERS, self.id, head.reply_block))
            else:
                self.conn.put_frame(head.reply_prefix, self, head.reply_block)

    def reply(self, response: bytes) -> None:
        """Send one message and status OK."""
        conn = self.conn
        conn.stats.sent_bytes += len(response)
        self.begin()
        if conn.small_table or self.recv_open or not conn.send_message(self, b"", response):
            self.send_message(response)
            self.end(None)
            return
        conn.put_frame(OK_TRAILERS_PREFIX, self, OK_TRAILERS)
        self.send_open = False
        conn.forget(self)

    def end(self, error: RpcError | None) -> None:
        """Send the trailers after the queued data. If nothing has been sent, this is a trailers-only response."""
        if self.done or self.ending:
            return
        block = OK_TRAILERS if error is None else grpc.trailers_block(error)
        if not self.began:
            self.began = True
            block = self.head.reply_block + block
        self.conn.sent_frames += 1
        self.conn.send_end(self, self.conn.head(frames.END_BOTH, self.id, block))


class Http2Call(ServerCall):
    """A call as the service sees it."""

    def __init__(self, stream: RpcStream) -> None:
        self.path = stream.head.path
        self.ended = False
        self.on_message = None
        self.on_half_close = None
        self.on_end = None
        self.on_drain = None
        self._stream = stream
        self.missing = 0  # bytes still to come of a message that is being sent in parts
        self.request = b""  # of a call that has only one
        self.traffic = stream.conn.traffic
        self.arrived_ns = stream.conn.clock()

    def note_end(self, code: int, response: bytes | None) -> None:
        """Record the call's status and duration, and notify the observer."""
        stream = self._stream
        stream.method.note_end(self, code, self.request, response, stream.conn.clock() - self.arrived_ns)

    def deadline_ns(self) -> int:
        """Return when the call's grpc-timeout ends."""
        return self._stream.deadline_ns

    def metadata(self, name: bytes) -> bytes | None:
        """Return the first value of a request header."""
        return self._stream.head.value(name)

    def peer(self) -> str:
        """Return the client's address."""
        return self._stream.conn.peer

    def common_name(self) -> str | None:
        """Return the CommonName of the client's verified certificate."""
        return self._stream.conn.common_name

    def as_root(self) -> bool:
        """Return whether the connection comes from the member's own backup agent."""
        return self._stream.conn.as_root

    def complete(self, response: bytes) -> None:
        """Respond to a unary call, or send the last message of a stream and end it."""
        if self.ended:
            return
        self.ended = True
        stream = self._stream
        method = stream.method
        method.sent += 1
        self.count_sent(len(response))
        self.note_end(0, response)
        stream.call = None
        stream.reply(response)
        if self.on_end is not None or method.unary is None:
            self.clear()

    def fail(self, error: RpcError) -> None:
        """End the call with an error, or with a reset if a message is partly sent."""
        if self.ended:
            return
        self.ended = True
        stream = self._stream
        self.note_end(error.code, None)
        stream.call = None
        if self.missing > 0:
            stream.conn.reset_stream(stream, frames.INTERNAL_ERROR)
        else:
            stream.end(error)
        self.clear()

    def portion(self) -> int:
        """Return the preferred size of a part."""
        return BACKLOG_BYTES

    def start_response(self, length: int) -> None:
        """Begin a message of `length` bytes."""
        if self.ended:
            return
        self.missing = length
        stream = self._stream
        stream.method.sent += 1
        stream.conn.stats.sent_bytes += length
        stream.begin()
        stream.conn.send_data(stream, length.to_bytes(PREFIX_BYTES, "big"))

    def send_part(self, fields: bytes) -> None:
        """Send the next part of the message."""
        if not self.ended:
            self.missing -= len(fields)
            self.count_sent(len(fields))
            self._stream.conn.send_data(self._stream, fields)

    def end_response(self) -> None:
        """End the call with status OK."""
        self.finish()

    def send(self, message: bytes) -> None:
        """Queue a message of a stream."""
        if not self.ended:
            self._begin_message(len(message))
            self.count_sent(len(message))
            self._stream.send_message(message)

    def send_pieces(self, head: bytes, rest: list[Piece]) -> None:
        """Queue a message of a stream. If `rest` is long, it is not copied."""
        if self.ended:
            return
        stream = self._stream
        size = len(head)
        for piece in rest:
            size += len(piece.data)
        self._begin_message(size)
        self.count_sent(size)
        if len(rest) != 1 or size >= (_COMPRESSED_EVENT_BYTES if stream.gzip else LONG_BYTES):
            stream.send_pieces(head, rest, size)
        elif stream.gzip or not stream.conn.send_message(stream, head, rest[0].data):
            stream.send_message(head + rest[0].data)

    def _begin_message(self, size: int) -> None:
        stream = self._stream
        stream.begin()
        stream.method.sent += 1
        stream.conn.stats.sent_bytes += size

    def finish(self) -> None:
        """End a stream with status OK."""
        if self.ended:
            return
        self.ended = True
        stream = self._stream
        self.note_end(0, b"")
        stream.call = None
        stream.begin()
        stream.end(None)
        self.clear()

    def on_exception(self, error: Exception) -> None:
        """End the call of a service that raised."""
        self._stream.failed(error)

    def pause(self) -> None:
        """Stop delivering messages and granting window."""
        if not self.ended:
            self._stream.pause()

    def resume(self) -> None:
        """Resume delivering messages."""
        if not self.ended:
            self._stream.resume()

    def queued_bytes(self) -> int:
        """Return how many bytes wait for the client."""
        return self._stream.queued

    def backpressured(self) -> bool:
        """Return whether to stop sending until the client reads."""
        return self._stream.conn.backpressured(self._stream)
