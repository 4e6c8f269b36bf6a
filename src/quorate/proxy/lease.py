"""The proxy's Lease service. Each client's keepalive stream is relayed on a stream of its own, with its credentials.

If that stream breaks, or the member stops responding, the unanswered requests are sent again on a new one. Any other
error, such as an expired token, ends the client's stream.

Source: etcd's server/proxy/grpcproxy/lease.go. That proxy keeps renewing a lease for a while after the client's last
request; this one renews only on request.
"""

import asyncio
from collections import deque
from typing import Final

from quorate.client import methods
from quorate.client.link import Stream
from quorate.errors import CANCELED, UNAVAILABLE, RpcError
from quorate.proto.rpc_pb2 import LeaseKeepAliveRequest, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse
from quorate.proxy.kv import parse
from quorate.proxy.namespace import Namespace
from quorate.proxy.upstream import SILENT_S, Upstream, fields_of
from quorate.wire.rpc import Router, ServerCall

KEEP_ALIVE: Final = methods.LEASE_KEEP_ALIVE.path
TIME_TO_LIVE: Final = methods.LEASE_TIME_TO_LIVE.path
WAITING_MAX: Final = 1000
"""A client is paused when it has this many pending requests, or more than UNREAD_BYTES of unread responses."""

UNREAD_BYTES: Final = 64 << 10


class LeaseProxy:
    """Serves keepalives, and namespaces the keys in TimeToLive. The other methods are forwarded."""

    def __init__(self, upstream: Upstream, namespace: Namespace) -> None:
        self._upstream = upstream
        self._namespace = namespace

    def register(self, router: Router) -> None:
        router.stream(KEEP_ALIVE.decode(), "bidi_stream", self._keep_alive)
        if self._namespace.prefix:
            router.unary(TIME_TO_LIVE.decode(), self._upstream.serve(self._time_to_live))
        else:
            router.unary(TIME_TO_LIVE.decode(), self._upstream.forward(TIME_TO_LIVE, True))

    async def _time_to_live(self, call: ServerCall, raw: bytes) -> bytes:
        parse(LeaseTimeToLiveRequest, raw)
        answer = await self._upstream.unary(TIME_TO_LIVE, fields_of(call), raw, True)
        response = LeaseTimeToLiveResponse.FromString(answer)
        keys = self._namespace.keys(response.keys)
        del response.keys[:]
        response.keys.extend(keys)
        return response.SerializeToString()

    def _keep_alive(self, call: ServerCall) -> None:
        _KeepAlive(self._upstream, call)


class _KeepAlive:
    """One client's stream. A member responds to each request, in their order."""

    def __init__(self, upstream: Upstream, call: ServerCall) -> None:
        self._upstream = upstream
        self._call = call
        self._pending: deque[bytes] = deque()
        self._half_closed = False
        self._stream: Stream | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._timeout_s = SILENT_S  # doubles with each silent stream, because the whole cluster may be slow
        call.on_message = self._request
        call.on_half_close = self._half_close
        call.on_drain = self._continue
        self._task = upstream.answer(call, self._run)

    async def _run(self) -> None:
        fields = fields_of(self._call)
        self._call.fail(await self._upstream.keep_stream(KEEP_ALIVE, fields, _can_resume, self._begin, self._received))

    def _request(self, raw: bytes) -> None:
        try:
            request = LeaseKeepAliveRequest(ID=parse(LeaseKeepAliveRequest, raw).ID).SerializeToString()
        except RpcError as error:
            self._call.abort(error)
            return
        self._pending.append(request)
        if len(self._pending) >= WAITING_MAX or self._call.queued_bytes() > UNREAD_BYTES:
            self._call.pause()
        if self._stream is not None:
            self._stream.send(request)
        if len(self._pending) == 1:
            self._restart_timer()

    def _half_close(self) -> None:
        self._half_closed = True
        self._continue()

    def _continue(self) -> None:
        """Once all requests have responses, finish the stream or read more requests."""
        if self._pending:
            return
        if self._half_closed:
            self._call.finish()
            self._task.cancel()
        elif not self._call.queued_bytes():
            self._call.resume()

    def _begin(self, stream: Stream) -> None:
        self._stream = stream
        for request in self._pending:
            stream.send(request)
        self._restart_timer()

    async def _received(self, raw: bytes) -> None:
        self._pending.popleft()
        self._timeout_s = SILENT_S
        self._restart_timer()
        self._call.send(raw)
        self._continue()

    def _restart_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if self._pending and self._stream is not None:
            self._timer = asyncio.get_running_loop().call_later(self._timeout_s, self._fail_over, self._stream)

    def _fail_over(self, silent: Stream) -> None:
        if not silent.ended:
            self._timeout_s *= 2
            silent.cancel()


def _can_resume(error: RpcError) -> bool:
    return error.code in (UNAVAILABLE, CANCELED)
