"""Lease keepalives through an in-process gRPC proxy, with fake clients and members."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from contextlib import ExitStack
from threading import Event
from typing import cast

import grpc
import pytest

from quorate.client.channel import Channel
from quorate.client.policy import client_limits
from quorate.interfaces import NullLog
from quorate.proto import rpc_pb2 as pb
from quorate.proxy import lease
from quorate.proxy.lease import KEEP_ALIVE, UNREAD_BYTES, WAITING_MAX, LeaseProxy
from quorate.proxy.namespace import Namespace
from quorate.proxy.upstream import Upstream
from quorate.wire.rpc import ServerCall
from tests.e2e.proxy.fakes import Call, HangingHandler, member

REQUEST = pb.LeaseKeepAliveRequest(ID=7).SerializeToString()


def refuse(_: object, context: grpc.ServicerContext) -> Iterator[bytes]:
    context.abort(grpc.StatusCode.UNAVAILABLE, "etcdserver: no leader")
    yield b""


def renew(requests: Iterator[bytes], _: grpc.ServicerContext) -> Iterator[bytes]:
    for request in requests:
        yield pb.LeaseKeepAliveResponse(ID=pb.LeaseKeepAliveRequest.FromString(request).ID, TTL=60).SerializeToString()


@pytest.fixture(autouse=True)
def long_failover_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    """Raise the proxy's failover timeout, so that a busy machine does not trigger a failover."""
    monkeypatch.setattr(lease, "SILENT_S", 60)


class Clients:
    """Clients that renew lease 7 through a proxy."""

    def __init__(self, endpoints: list[str]) -> None:
        self.channel = Channel(endpoints, None, "", "", 5, 2, client_limits())
        upstream = Upstream(self.channel, 0, NullLog())
        self.proxy = LeaseProxy(upstream, Namespace(b""))
        self._calls: list[Call] = []

    def connect(self) -> Call:
        """Return the stream of a new client."""
        call = Call()
        self._calls.append(call)
        self.proxy._keep_alive(cast(ServerCall, call))
        return call

    def send_keepalive(self) -> Call:
        """Return the stream of a new client that has sent a request."""
        call = self.connect()
        call.on_message(REQUEST)
        return call

    async def close(self) -> None:
        for call in self._calls:
            if not call.ended:
                call.leave()
        await self.channel.close()


async def renewed(call: Call) -> int:
    """Return the TTL in the next keepalive response."""
    answer = pb.LeaseKeepAliveResponse.FromString(await call.next())
    assert answer.ID == 7
    return answer.TTL


def test_proxy_fails_over_when_member_rejects_keepalives() -> None:
    async def work(endpoints: list[str]) -> None:
        clients = Clients(endpoints)
        assert await renewed(clients.send_keepalive()) == 60
        await clients.close()

    with ExitStack() as stack:
        asyncio.run(work([stack.enter_context(member({KEEP_ALIVE: each})) for each in (refuse, refuse, renew)]))


def test_proxy_fails_over_when_keepalive_gets_no_response(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lease, "SILENT_S", 0.2)
    hanging = HangingHandler()

    async def work(silent: str, good: str) -> None:
        clients = Clients([silent])
        call = clients.send_keepalive()
        assert await asyncio.to_thread(hanging.called.wait, 20)
        clients.channel.set_endpoints([good])
        assert await renewed(call) == 60
        await clients.close()

    with member({KEEP_ALIVE: hanging}) as silent, member({KEEP_ALIVE: renew}) as good:
        asyncio.run(work(silent, good))


def test_keepalive_timeout_grows_for_slow_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lease, "SILENT_S", 0.1)

    def slowly(requests: Iterator[bytes], context: grpc.ServicerContext) -> Iterator[bytes]:
        time.sleep(0.3)
        yield from renew(requests, context)

    async def work(endpoint: str) -> None:
        clients = Clients([endpoint])
        assert await renewed(clients.send_keepalive()) == 60
        await clients.close()

    with member({KEEP_ALIVE: slowly}) as endpoint:
        asyncio.run(work(endpoint))


def test_keepalive_is_not_answered_with_response_to_earlier_request() -> None:
    """A keepalive that arrives while another is in flight must wait for a new renewal of the lease.

    A client counts the TTL from the time of its own request, so an earlier response would overstate the time left. The
    fake member numbers its responses in the TTL field, so that the test can tell them apart.
    """
    arrived, answered = Event(), Event()

    def slowly(requests: Iterator[bytes], _: grpc.ServicerContext) -> Iterator[bytes]:
        for number, _request in enumerate(requests, 1):
            arrived.set()
            assert answered.wait(20)
            yield pb.LeaseKeepAliveResponse(ID=7, TTL=number).SerializeToString()

    async def work(endpoint: str) -> None:
        clients = Clients([endpoint])
        first = clients.send_keepalive()
        assert await asyncio.to_thread(arrived.wait, 20)
        later = [clients.send_keepalive() for _ in range(3)]
        answered.set()
        assert [await renewed(each) for each in (first, *later)] == [1, 2, 2, 2]
        await clients.close()

    with member({KEEP_ALIVE: slowly}) as endpoint:
        asyncio.run(work(endpoint))


def test_proxy_pauses_client_with_too_many_pending_keepalives_or_unread_responses() -> None:
    resume = Event()

    def late(requests: Iterator[bytes], context: grpc.ServicerContext) -> Iterator[bytes]:
        assert resume.wait(20)
        yield from renew(requests, context)

    async def work(endpoint: str) -> None:
        clients = Clients([endpoint])
        call = clients.connect()
        assert call.flood(REQUEST, 10 * WAITING_MAX) == WAITING_MAX
        resume.set()
        for _ in range(WAITING_MAX):
            assert await renewed(call) == 60
        assert not call.paused
        call.unread = UNREAD_BYTES + 1
        assert call.flood(REQUEST, 10) == 1
        assert await renewed(call) == 60
        assert call.paused
        call.unread = 0
        call.on_drain()
        assert not call.paused
        await clients.close()

    with member({KEEP_ALIVE: late}) as endpoint:
        asyncio.run(work(endpoint))


def test_pending_keepalives_of_disconnected_clients_are_dropped() -> None:
    async def work(endpoint: str) -> None:
        clients = Clients([endpoint])
        staying = clients.send_keepalive()
        (renewer,) = clients.proxy._renewers.values()
        for _ in range(10):
            call = clients.connect()
            call.flood(REQUEST, WAITING_MAX)
            call.leave()
        kept = [each for groups in (renewer._sent, renewer._waiting) for group in groups.values() for each in group]
        assert len(kept) <= 2 * WAITING_MAX
        assert staying in [each.call for each in kept]
        await clients.close()

    with member({KEEP_ALIVE: HangingHandler()}) as endpoint:
        asyncio.run(work(endpoint))
