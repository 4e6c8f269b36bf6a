"""The proxy's Lease service. The keepalives of all clients with the same token share one upstream stream.

Keepalives that arrive while one for the same lease is in flight are sent as one request after its response. They cannot
share the earlier response, because a client counts the TTL from the time of its own request. If the member stops
responding, the proxy fails over before the leases expire.

Source: etcd's server/proxy/grpcproxy/lease.go. That proxy keeps renewing a lease for a while after the client's last
request; this one renews only on request.
"""

from __future__ import annotations

import asyncio
from typing import Final

from quorate.client import methods
from quorate.client.link import Stream
from quorate.errors import CANCELED, UNAVAILABLE, RpcError
from quorate.proto.rpc_pb2 import (
    LeaseKeepAliveRequest,
    LeaseKeepAliveResponse,
    LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
)
from quorate.proxy.kv import parse
from quorate.proxy.namespace import Namespace
from quorate.proxy.upstream import SILENT_S, Upstream, fields_of, token_of
from quorate.wire.headers import Field
from quorate.wire.rpc import Router, ServerCall

KEEP_ALIVE: Final = methods.LEASE_KEEP_ALIVE.path
TIME_TO_LIVE: Final = methods.LEASE_TIME_TO_LIVE.path
WAITING_MAX: Final = 1000
"""A client is paused when it has this many pending requests, or more than UNREAD_BYTES of unread responses."""

UNREAD_BYTES: Final = 64 << 10
GONE_MAX: Final = 1000
"""Pending requests of disconnected clients are purged once there are more than this many."""


class LeaseProxy:
    """Serves keepalives, and namespaces the keys in TimeToLive. The other methods are forwarded."""

    def __init__(self, upstream: Upstream, namespace: Namespace) -> None:
        self._upstream = upstream
        self._namespace = namespace
        self._renewers: dict[bytes, _Renewer] = {}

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
        token = token_of(call)
        renewer = self._renewers.get(token)
        if renewer is None or renewer.over:
            renewer = self._renewers[token] = _Renewer(self, self._upstream, token, fields_of(call))
        client = _Client(call, renewer)
        call.on_message = client.request
        call.on_half_close = client.half_closed
        call.on_drain = client.resume
        call.on_end = client.gone

    def drop(self, token: bytes, renewer: _Renewer) -> None:
        """Forget an upstream stream that has ended."""
        if self._renewers.get(token) is renewer:
            del self._renewers[token]


class _Client:
    """One client's stream."""

    def __init__(self, call: ServerCall, renewer: _Renewer) -> None:
        self.call = call
        self.waiting = 0
        self._renewer = renewer
        self._closing = False
        self._paused = False
        renewer.clients += 1

    def request(self, raw: bytes) -> None:
        try:
            lease_id = parse(LeaseKeepAliveRequest, raw).ID
        except RpcError as error:
            self.fail(error)
            return
        self.waiting += 1
        if self.waiting >= WAITING_MAX or self.call.queued_bytes() > UNREAD_BYTES:
            self._paused = True
            self.call.pause()
        self._renewer.ask(lease_id, self)

    def answer(self, raw: bytes) -> None:
        if self.call.ended:
            return
        self.waiting -= 1
        self.call.send(raw)
        if self._closing and not self.waiting:
            self._finish()
        else:
            self.resume()

    def resume(self) -> None:
        """Resume reading requests once all have responses and the client has read them."""
        if self._paused and not self.waiting and not self.call.queued_bytes():
            self._paused = False
            self.call.resume()

    def half_closed(self) -> None:
        self._closing = True
        if not self.waiting:
            self._finish()

    def _finish(self) -> None:
        self.call.finish()
        self.gone()

    def fail(self, error: RpcError) -> None:
        if not self.call.ended:
            self.call.fail(error)
            self.gone()

    def gone(self) -> None:
        self._renewer.leave(self.waiting)


class _Renewer:
    """One upstream keepalive stream."""

    def __init__(self, proxy: LeaseProxy, upstream: Upstream, token: bytes, fields: list[Field]) -> None:
        self.clients = 0
        self.over = False
        self._proxy = proxy
        self._upstream = upstream
        self._token = token
        self._fields = [field for field in fields if field[0] != b"hasleader"]
        self._waiting: dict[int, list[_Client]] = {}  # by lease
        self._sent: dict[int, list[_Client]] = {}  # by lease: the clients that get the next response
        self._gone = 0  # upper bound on the requests of disconnected clients in both maps
        self._steps = 0  # counts responses and new streams
        self._check_scheduled = False
        self._silence_factor = 1  # in units of SILENT_S; doubles with each silent stream, until a response arrives
        self._stream: Stream | None = None
        self._task = upstream.spawn(self._run())

    def ask(self, lease_id: int, client: _Client) -> None:
        self._waiting.setdefault(lease_id, []).append(client)
        self._send(lease_id)

    def _send(self, lease_id: int) -> None:
        """Send one request for all clients that wait for a lease, unless one is already in flight."""
        if self._stream is None or self._stream.ended or lease_id in self._sent or lease_id not in self._waiting:
            return
        self._sent[lease_id] = self._waiting.pop(lease_id)
        self._stream.send(LeaseKeepAliveRequest(ID=lease_id).SerializeToString())
        if not self._check_scheduled:
            self._schedule_check()

    def _schedule_check(self) -> None:
        self._check_scheduled = True
        asyncio.get_running_loop().call_later(self._silence_factor * SILENT_S, self._check_silence, self._steps)

    def _check_silence(self, steps: int) -> None:
        """Cancel the stream if requests are in flight and nothing has happened since the counter was `steps`."""
        self._check_scheduled = False
        if self._sent and self._stream is not None:
            if steps == self._steps:
                self._silence_factor *= 2
                self._stream.cancel()
            else:
                self._schedule_check()

    def leave(self, waiting: int) -> None:
        """Remove a client that had `waiting` pending requests. Removing the last client closes the stream."""
        self.clients -= 1
        if self.clients == 0 and not self.over:
            self.over = True
            self._proxy.drop(self._token, self)
            self._task.cancel()
        self._gone += waiting
        if self._gone > GONE_MAX:
            self._gone = 0
            self._sent = {lease_id: _present(clients) for lease_id, clients in self._sent.items()}
            self._waiting = {
                lease_id: left for lease_id, clients in self._waiting.items() if (left := _present(clients))
            }

    async def _run(self) -> None:
        error = await self._upstream.keep_stream(KEEP_ALIVE, self._fields, _can_resume, self._begin, self._answered)
        self._refused(error)

    def _begin(self, stream: Stream) -> None:
        self._stream = stream
        self._steps += 1
        for lease_id, clients in self._sent.items():  # unanswered on the previous stream
            self._waiting.setdefault(lease_id, []).extend(clients)
        self._sent = {}
        for lease_id in list(self._waiting):
            self._send(lease_id)

    async def _answered(self, raw: bytes) -> None:
        self._steps += 1
        self._silence_factor = 1
        lease_id = LeaseKeepAliveResponse.FromString(raw).ID
        for client in self._sent.pop(lease_id, []):
            client.answer(raw)
        self._send(lease_id)

    def _refused(self, error: RpcError) -> None:
        self.over = True
        self._proxy.drop(self._token, self)
        groups = [*self._sent.values(), *self._waiting.values()]
        self._sent, self._waiting = {}, {}
        for client in {client: None for group in groups for client in group}:
            client.fail(error)


def _present(clients: list[_Client]) -> list[_Client]:
    return [client for client in clients if not client.call.ended]


def _can_resume(error: RpcError) -> bool:
    return error.code in (UNAVAILABLE, CANCELED)
