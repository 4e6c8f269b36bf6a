"""The Lease service of the proxy: keepalives of all clients share a stream to the cluster.

Requests for a lease that come while one for it is under way leave together, once that is answered: a client counts its
lease's time from when it asked, so that no answer to an earlier request may be its answer. Whoever asks decides
whose stream it is: each user has one. A member that leaves requests unanswered is left while the leases still live.
Source: etcd's server/proxy/grpcproxy/lease.go, which keeps a lease alive on its own for a while behind its client's
last request; here only clients do.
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
"""A client with so many requests unanswered, or with UNREAD_BYTES of answers unread, has to wait with others."""

UNREAD_BYTES: Final = 64 << 10
GONE_MAX: Final = 1000
"""After so many requests were left behind by clients that went, they are forgotten."""


class LeaseProxy:
    """Keepalives and the keys of leases; the other methods are passed on."""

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
        """Let go of a stream to the cluster that has ended."""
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
        """Take requests again once all were answered and the answers read."""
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
    """A stream of keepalives to the cluster."""

    def __init__(self, proxy: LeaseProxy, upstream: Upstream, token: bytes, fields: list[Field]) -> None:
        self.clients = 0
        self.over = False
        self._proxy = proxy
        self._upstream = upstream
        self._token = token
        self._fields = [field for field in fields if field[0] != b"hasleader"]
        self._waiting: dict[int, list[_Client]] = {}  # by lease
        self._sent: dict[int, list[_Client]] = {}  # whom the next answer for a lease is for
        self._gone = 0  # how many in both have gone, at most
        self._steps = 0  # answers and new streams
        self._looking = False
        self._patience = 1  # in SILENT_S; more for a cluster that has left streams silent since it answered last
        self._stream: Stream | None = None
        self._task = upstream.spawn(self._run())

    def ask(self, lease_id: int, client: _Client) -> None:
        self._waiting.setdefault(lease_id, []).append(client)
        self._send(lease_id)

    def _send(self, lease_id: int) -> None:
        """Ask for all who wait for a lease, unless an earlier request for it is under way."""
        if self._stream is None or self._stream.ended or lease_id in self._sent or lease_id not in self._waiting:
            return
        self._sent[lease_id] = self._waiting.pop(lease_id)
        self._stream.send(LeaseKeepAliveRequest(ID=lease_id).SerializeToString())
        if not self._looking:
            self._look_later()

    def _look_later(self) -> None:
        self._looking = True
        asyncio.get_running_loop().call_later(self._patience * SILENT_S, self._look, self._steps)

    def _look(self, steps: int) -> None:
        """Give the stream up if it has been silent since `steps` were counted, when something was under way."""
        self._looking = False
        if self._sent and self._stream is not None:
            if steps == self._steps:
                self._patience *= 2
                self._stream.cancel()
            else:
                self._look_later()

    def leave(self, waiting: int) -> None:
        """Let go of a client, who left so many requests behind; without any client, the stream is given up."""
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
        error = await self._upstream.keep_stream(KEEP_ALIVE, self._fields, _goes_on, self._begin, self._answered)
        self._refused(error)

    def _begin(self, stream: Stream) -> None:
        self._stream = stream
        self._steps += 1
        for lease_id, clients in self._sent.items():  # of the stream before
            self._waiting.setdefault(lease_id, []).extend(clients)
        self._sent = {}
        for lease_id in list(self._waiting):
            self._send(lease_id)

    async def _answered(self, raw: bytes) -> None:
        self._steps += 1
        self._patience = 1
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


def _goes_on(error: RpcError) -> bool:
    return error.code in (UNAVAILABLE, CANCELED)
