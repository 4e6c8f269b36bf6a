"""The gateway's HTTP handler: a POST to a path in `routes` becomes an in-process call of that method.

The body is the request as JSON. Anything after it is ignored, and an empty body is an empty request. A client-streaming
method gets the body's messages as they arrive, up to the first invalid one. Every path is also served over a WebSocket
(see `websocket`).

Source: grpc-gateway 2.29, runtime/mux.go, and the generated api/etcdserverpb/gw/rpc.pb.gw.go.
"""

from collections.abc import Callable, Iterator
from typing import Final
from urllib.parse import unquote

from google.protobuf.message import Message

from quorate import errors
from quorate.errors import RpcError
from quorate.gateway import decode
from quorate.gateway.call import CallSlots, GatewayCall, Shared, refuse
from quorate.gateway.decode import WrongValueError
from quorate.gateway.gojson import VALUE_BYTES, Decoder, JsonError, NeedMoreError, TooLargeError
from quorate.gateway.head import is_websocket, metadata_of, timeout_of
from quorate.gateway.paths import clean, path_of, redirect
from quorate.gateway.plain import read_plain
from quorate.gateway.routes import ROUTES, Route
from quorate.interfaces import Loop
from quorate.sched.budget import Budgets
from quorate.sched.limit_actions import REFUSED
from quorate.sched.limit_table import HTTP_BODY
from quorate.sched.limits import JSON_BODY_FACTOR, JSON_VALUES_MAX, JSON_VALUES_PER_TXN_OP, RESERVE_BYTES, STEP_NS
from quorate.sched.scheduler import DONE, MORE, Job
from quorate.wire import grpc
from quorate.wire.rpc import Router
from quorate.wire.web import STREAMED, Field, HttpReply, HttpRequest

PREFIX: Final = "/v3/"

PIECE_BYTES: Final = 4 << 10
"""Bytes of a body that are parsed in one step."""

_FORM: Final = b"application/x-www-form-urlencoded"
_NO_PATH: Final = RpcError(errors.NOT_FOUND, "Not Found")
_NO_METHOD: Final = RpcError(errors.UNIMPLEMENTED, "Method Not Allowed")


class Gateway:
    """Serves the requests under /v3/, for which `is_mine` is true. It is called like an HttpHandler."""

    def __init__(
        self,
        router: Router,
        loop: Loop,
        budgets: Budgets,
        max_message_bytes: int,
        max_txn_ops: int,
        max_calls: int,
        handler_failed: Callable[[bytes, Exception], None] | None = None,
    ) -> None:
        self._shared = Shared(loop, budgets, CallSlots(max_calls), handler_failed)
        self.stats = self._shared.stats
        self.clock = loop.monotonic_ns
        self._router = router
        self._loop = loop
        self.scheduler = loop.scheduler
        self.max_message_bytes = max_message_bytes
        self.body_bytes = max_message_bytes * JSON_BODY_FACTOR
        self.max_values = max(JSON_VALUES_MAX, max_txn_ops * JSON_VALUES_PER_TXN_OP)
        self.reserve_bytes = max_message_bytes + RESERVE_BYTES  # a call may hold this much of an exhausted budget

    def is_mine(self, request: HttpRequest) -> bool:
        """Return whether the normalized path belongs to the gateway."""
        path = clean(path_of(request))
        return path.startswith(PREFIX) or path == "/v3"

    def body_limit(self, request: HttpRequest) -> int:
        """Return the body limit for a single message, or STREAMED for a client-streaming method."""
        route = ROUTES.get(unquote(path_of(request)))
        if route is not None and route.reads_stream and request.method == b"POST":
            return STREAMED
        return self.body_bytes

    def handle(self, request: HttpRequest, reply: HttpReply, extra: list[Field]) -> None:
        path = path_of(request)
        cleaned = clean(path)
        if cleaned != path or path == "/v3":
            redirect(request, reply, extra, "/v3/" if cleaned == "/v3" else cleaned)
            return
        streamed = is_websocket(request)
        if request.traffic is not None:
            request.traffic.gateway = "websocket" if streamed else "json"
        if streamed:
            from quorate.gateway.websocket import accept  # wsproto is loaded when it is first needed

            tunnel = accept(request, reply, self._loop, self.stats.actions)
            if tunnel is None:
                return
            request, reply = tunnel.request, tunnel
        override = request.header(b"x-http-method-override") or b""
        if override and request.method == b"POST" and request.header(b"content-type") == _FORM:
            request.method = override.upper()
            request.body = b""  # Go has consumed the body as a form
        route = ROUTES.get(unquote(path))
        if route is None:
            refuse(reply, extra, _NO_PATH)
        elif request.method != b"POST":
            refuse(reply, extra, _NO_METHOD)
        else:
            self._serve(route, request, reply, extra, streamed or route.reads_stream)

    def _serve(self, route: Route, request: HttpRequest, reply: HttpReply, extra: list[Field], streamed: bool) -> None:
        try:
            method = self._router.methods.get(route.rpc_path)
            if method is None:
                service, _, name = route.rpc_path[1:].decode().partition("/")
                raise RpcError(errors.UNIMPLEMENTED, f"unknown method {name} for service {service}")
            timeout_ns = timeout_of(request)
            metadata = metadata_of(request)
            if timeout_ns is not None and timeout_ns < 0:
                raise grpc.DEADLINE.with_traceback(None)
        except RpcError as error:
            refuse(reply, extra, error)
            return
        call = GatewayCall(route, method, reply, extra, metadata, request.peer, self._shared)
        call.traffic = request.traffic
        call.gateway_cert = request.common_name
        if timeout_ns is not None:
            call.timeout_ns = timeout_ns
            call.timer = self._loop.later(timeout_ns, call.guarded(call.expired))
        _Reading(self, route, call, request, streamed)


class _Reading(Job):
    """A job that parses requests from a body and passes them to the call, in time slices.

    While it has a backlog of input, the body is paused.
    """

    def __init__(self, gateway: Gateway, route: Route, call: GatewayCall, request: HttpRequest, streamed: bool) -> None:
        self.client = request.peer
        self._gateway = gateway
        self._route = route
        self._call = call
        self._request = request
        self._rest = bytearray(request.body)  # input not yet fed to the decoder
        request.body = b""
        self._whole = not streamed  # the body is complete
        self._decoder = Decoder(max_values=gateway.max_values)
        self._charged = 0  # to the budget for requests
        self._begun = False
        self._released = False
        self._message: Message | None = None  # the request that is being converted,
        self._filling: Iterator[None] | None = None  # and the rest of that work
        self._waits = False  # queued in the scheduler
        self._paused = False
        call.on_over = self._release
        if streamed:
            request.on_body = self._more
            request.on_body_end = self._end
        else:
            self._resume()

    def _more(self, data: bytes) -> None:
        self._rest += data
        self._resume()

    def _end(self) -> None:
        self._whole = True
        self._resume()

    def _release(self) -> None:
        """Stop reading, release the buffers and break the reference cycles."""
        self._call.on_over = None
        self._request.on_body = None
        self._request.on_body_end = None
        self._rest = bytearray()
        self._decoder.close()
        self._charge()
        self._released = True
        self._message = None
        self._filling = None
        self._pause(False)

    def _charge(self) -> None:
        """Charge the budget for what has been received and is not a message yet."""
        held = len(self._rest) + self._decoder.waiting_bytes() + self._decoder.values * VALUE_BYTES
        self._gateway.stats.requests.used += held - self._charged
        self._charged = held

    def _exceeds_reserve(self) -> bool:
        """Return whether this call holds too much of an exhausted budget.

        Parsed values are many times larger than their text, so only one call at a time can have many of them.
        """
        budget, parsed = self._gateway.stats.requests, self._decoder.values * VALUE_BYTES
        allowed = JSON_VALUES_MAX * VALUE_BYTES if budget.used - self._charged < budget.limit else RESERVE_BYTES
        return parsed > allowed or self._charged - parsed > self._gateway.reserve_bytes

    def _pause(self, paused: bool) -> None:
        if self._paused != paused:
            self._paused = paused
            if paused:
                self._request.pause_body()
            else:
                self._request.resume_body()

    def _resume(self) -> None:
        if not self._waits and self.step() == MORE:
            self._waits = True
            self._pause(not self._whole)
            self._gateway.scheduler.add(self)

    def step(self) -> int:
        """Continue reading for about STEP_NS."""
        clock = self._gateway.clock
        end_ns = clock() + STEP_NS
        while not self._released and self._advance() == MORE:
            if clock() >= end_ns:
                return MORE
        self._waits = False
        self._pause(False)
        return DONE

    def _advance(self) -> int:
        """Do a small unit of work. Return DONE if it needs more input, or if no request follows."""
        try:
            return self._parse() if self._filling is None else self._fill(self._filling)
        except JsonError as invalid:
            if isinstance(invalid, TooLargeError):
                self._gateway.stats.actions.note(invalid.limit, REFUSED, self.client)
            if self._route.reads_stream:
                return self._deliver(None)
            return self._abort(RpcError(errors.INVALID_ARGUMENT, str(invalid)))

    def _parse(self) -> int:
        """Continue to parse the next request. Raises JsonError."""
        decoder = self._decoder
        if decoder.waiting_bytes() == 0:
            decoder.close()  # frees the text of the previous request
            if not self._rest:
                return self._deliver(None) if self._whole else self._feed()
            message = read_plain(self._route.request, self._rest)
            if message is not None:
                self._rest.clear()
                return self._deliver(message)
        try:
            value = decoder.value()
        except NeedMoreError:
            return self._feed()
        if value is None:
            return self._deliver(None)
        self._message = self._route.request()
        self._filling = decode.fill(self._message, value)
        return MORE

    def _fill(self, filling: Iterator[None]) -> int:
        """Convert one more value of the parsed request. Raises JsonError."""
        try:
            for _ in filling:
                return MORE
        except WrongValueError as error:
            raise JsonError(f"proto: {error.before}({self._decoder.place(error.value)}): {error.text}") from None
        message = self._message
        self._message = None
        self._filling = None
        return self._deliver(message)

    def _deliver(self, message: Message | None) -> int:
        """Pass a request to the call. None means that the body has no more requests."""
        encoded = b"" if message is None else message.SerializeToString()
        if len(encoded) > self._gateway.max_message_bytes:
            return self._abort(grpc.too_large(len(encoded), self._gateway.max_message_bytes))
        if self._route.reads_stream:
            self._begin()
            if message is not None:
                self._call.take(encoded)
                return MORE
            self._call.half_close()
        else:
            self._begin_with(encoded)
        self._release()
        return DONE

    def _abort(self, error: RpcError) -> int:
        if self._route.reads_stream:
            self._begin()
        self._call.abort(error)
        self._release()
        return DONE

    def _feed(self) -> int:
        """Feed the decoder the next chunk of input. Return DONE if it must wait for more, or has ended the call."""
        decoder, budget = self._decoder, self._gateway.stats.requests
        self._charge()
        if budget.exhausted() and self._exceeds_reserve():
            return self._abort(budget.reject(self.client))
        if self._rest:
            decoder.feed(self._rest[:PIECE_BYTES])
            del self._rest[:PIECE_BYTES]
        elif self._whole:
            decoder.end()
        else:
            waiting, limit = decoder.waiting_bytes(), self._gateway.body_bytes
            if waiting > limit:
                self._gateway.stats.actions.note(HTTP_BODY, REFUSED, self.client)
                return self._abort(grpc.too_large(waiting, limit))
            return DONE
        return MORE

    def _begin(self) -> None:
        if not self._begun:
            self._begun = True
            self._call.begin(None)

    def _begin_with(self, message: bytes) -> None:
        """Call a method that takes one request."""
        call = self._call
        if not self._route.writes_stream:
            call.begin(message)
        else:
            call.begin(None)
            call.take(message)
            call.half_close()

    def on_exception(self, error: Exception) -> None:
        self._call.on_exception(error)
