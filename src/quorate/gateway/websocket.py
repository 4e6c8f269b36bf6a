"""The gateway over a WebSocket: messages from the client are the request body, and each response line is a message.

The status and headers of the response are dropped, so an error arrives as a message. A token comes as the subprotocol
`Bearer, TOKEN` or the cookie `token`, because browsers cannot set headers.
Source: github.com/tmc/grpc-websocket-proxy, as etcd's server/embed/serve.go configures it.
"""

import re
from typing import Final

from wsproto.connection import Connection, ConnectionType
from wsproto.events import BytesMessage, CloseConnection, Ping, TextMessage
from wsproto.frame_protocol import CloseReason, Opcode
from wsproto.utilities import generate_accept_token

from quorate.interfaces import Loop, Timer
from quorate.sched.limit_actions import CLOSED, LimitActions
from quorate.sched.limit_table import WEBSOCKET_CLOSE
from quorate.sched.limits import BACKLOG_BYTES, WEBSOCKET_CLOSE_NS
from quorate.wire.pieces import Piece
from quorate.wire.web import STATUS_TEXTS, Field, HttpReply, HttpRequest

_VERSION: Final = b"13"
_KEY: Final = re.compile(rb"[A-Za-z0-9+/]{22}==")  # 16 bytes in base64


def accept(request: HttpRequest, reply: HttpReply, loop: Loop, actions: LimitActions) -> Tunnel | None:
    """Complete the handshake and return the tunnel, or refuse the request and return None."""
    key = request.header(b"sec-websocket-key") or b""
    if request.method != b"GET" or not _KEY.fullmatch(key) or not request.has_token(b"sec-websocket-version", _VERSION):
        status = 400 if request.method == b"GET" else 405
        reply.error(status, STATUS_TEXTS[status].decode(), [(b"Sec-Websocket-Version", _VERSION)])
        return None
    headers = [(b"Upgrade", b"websocket"), (b"Connection", b"Upgrade")]
    headers.append((b"Sec-WebSocket-Accept", generate_accept_token(key)))
    if (request.header(b"sec-websocket-protocol") or b"").startswith(b"Bearer"):
        headers.append((b"Sec-WebSocket-Protocol", b"Bearer"))
    reply.upgrade(headers)
    return Tunnel(request, reply, loop, actions)


def _authorization(request: HttpRequest) -> bytes | None:
    for cookie in (request.header(b"cookie") or b"").split(b";"):
        name, _, value = cookie.strip().partition(b"=")
        if name == b"token":
            return b"Bearer " + value.strip(b'"')
    _, bearer, token = (request.header(b"sec-websocket-protocol") or b"").partition(b"Bearer,")
    return b"Bearer " + token.strip() if bearer else request.header(b"authorization")


class _TunneledRequest(HttpRequest):
    """The POST request that a WebSocket represents."""

    def __init__(self, outer: HttpRequest) -> None:
        token = _authorization(outer)
        headers = [] if token is None else [(b"authorization", token)]
        super().__init__(b"POST", outer.target, headers, outer.peer, outer.version)
        self.common_name = outer.common_name
        self.traffic = outer.traffic
        self._outer = outer

    def pause_body(self) -> None:
        self._outer.pause_body()

    def resume_body(self) -> None:
        self._outer.resume_body()


class Tunnel(HttpReply):
    """An open WebSocket, as the reply to its `request`."""

    def __init__(self, request: HttpRequest, reply: HttpReply, loop: Loop, actions: LimitActions) -> None:
        super().__init__()
        self._loop = loop
        self._actions = actions
        self._timer: Timer | None = None  # while the client's close frame is awaited
        self.request = _TunneledRequest(request)
        self._outer_request = request
        self._outer = reply
        self._frames = Connection(ConnectionType.SERVER)
        self._within = False  # a message is partly sent
        self._ping: Ping | None = None  # the latest ping, if its pong is delayed because the client is not reading
        request.on_body = self._receive
        reply.on_end = self._disconnect
        reply.on_shutdown = self._shut_down
        reply.on_drain = self._drained

    # From the client

    def _receive(self, data: bytes) -> None:
        self._frames.receive_data(data)
        for event in self._frames.events():
            if self._outer.ended:
                return
            if isinstance(event, TextMessage | BytesMessage):
                body = event.data.encode() if isinstance(event.data, str) else bytes(event.data)
                if self.request.on_body is not None:
                    self.request.on_body(body + b"\n" if event.message_finished else body)
            elif isinstance(event, Ping):
                self._ping = event
                if self._outer.queued_bytes() < BACKLOG_BYTES:
                    self._pong()
            elif isinstance(event, CloseConnection):  # wsproto reports a protocol error like this, too
                self._disconnect(event.code)

    def _pong(self) -> None:
        ping, self._ping = self._ping, None
        if ping is not None and not self.ended:
            self._outer.write(self._frames.send(ping.response()))

    def _drained(self) -> None:
        if self.on_drain is not None:
            self.on_drain()
        self._pong()
        if self.ended and self._timer is None and not self._outer.ended:
            self._timer = self._loop.later(WEBSOCKET_CLOSE_NS, self._close_timed_out)

    def _close_timed_out(self) -> None:
        self._actions.note(WEBSOCKET_CLOSE, CLOSED, self._outer_request.peer)
        self._disconnect()

    def _shut_down(self) -> None:
        self._disconnect(CloseReason.GOING_AWAY)

    def _disconnect(self, code: int = CloseReason.NORMAL_CLOSURE) -> None:
        """Close the connection, and end the call if it is still running."""
        on_end = self.on_end
        self._close(code)
        self._outer.end()
        self._outer_request.on_body = None
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if on_end is not None:
            on_end()

    # To the client

    def respond(self, status: int, headers: list[Field], body: bytes) -> None:  # noqa: ARG002
        if body:
            self.write(body + b"\n")
        self.end()

    def start(self, status: int, headers: list[Field]) -> None:  # noqa: ARG002
        self.started = True

    def write(self, chunk: bytes) -> None:
        if chunk:
            self.write_pieces([Piece(chunk)])

    def write_pieces(self, pieces: list[Piece]) -> None:
        """Send one frame. A newline finishes the message, and is not part of it."""
        if self.ended:
            return
        finished = pieces[-1].data.endswith(b"\n")
        if finished:
            pieces = [*pieces[:-1], Piece(pieces[-1].data[:-1])]
        # The header is written here (RFC 6455, 5.2), because wsproto would copy the payload for each client.
        size = sum([len(piece.data) for piece in pieces])
        first = (0x80 if finished else 0) | (Opcode.CONTINUATION if self._within else Opcode.TEXT)
        code, extended = (size, 0) if size < 126 else (126, 2) if size < 1 << 16 else (127, 8)
        header = bytes((first, code)) + (size.to_bytes(extended, "big") if extended else b"")
        self._within = not finished
        self._outer.write_pieces([Piece(header), *[piece for piece in pieces if piece.data]])

    def end(self) -> None:
        if self._within:
            self.write(b"\n")
        self._close(CloseReason.NORMAL_CLOSURE)

    def go_away(self) -> None:
        self._close(CloseReason.GOING_AWAY)

    def abort(self) -> None:
        self._close(CloseReason.INTERNAL_ERROR)

    def _close(self, code: int) -> None:
        """Send the close frame. The socket stays open for the reply: a ping to a closed one would reset it early."""
        if not self.ended:
            self.ended = True
            self.clear()
            self._outer.write(self._frames.send(CloseConnection(code)))

    def queued_bytes(self) -> int:
        return self._outer.queued_bytes()

    def backpressured(self) -> bool:
        return self._outer.backpressured()
