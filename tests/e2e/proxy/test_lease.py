"""The proxy's keepalives, in this process, between clients that are played and members that are."""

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
from tests.e2e.proxy.played import Call, Mute, member

REQUEST = pb.LeaseKeepAliveRequest(ID=7).SerializeToString()


def refuse(_: object, context: grpc.ServicerContext) -> Iterator[bytes]:
    context.abort(grpc.StatusCode.UNAVAILABLE, "etcdserver: no leader")
    yield b""


def renew(requests: Iterator[bytes], _: grpc.ServicerContext) -> Iterator[bytes]:
    for request in requests:
        yield pb.LeaseKeepAliveResponse(ID=pb.LeaseKeepAliveRequest.FromString(request).ID, TTL=60).SerializeToString()


@pytest.fixture(autouse=True)
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """However busy the machine is, no member is taken for one that hangs."""
    monkeypatch.setattr(lease, "SILENT_S", 60)


class Clients:
    """Clients that renew lease 7 through a proxy."""

    def __init__(self, endpoints: list[str]) -> None:
        self.channel = Channel(endpoints, None, "", "", 5, 2, client_limits())
        upstream = Upstream(self.channel, 0, NullLog())
        self.proxy = LeaseProxy(upstream, Namespace(b""))
        self._calls: list[Call] = []

    def come(self) -> Call:
        """Return the stream of a new client."""
        call = Call()
        self._calls.append(call)
        self.proxy._keep_alive(cast(ServerCall, call))
        return call

    def ask(self) -> Call:
        """Return the stream of a new client that has sent a request."""
        call = self.come()
        call.on_message(REQUEST)
        return call

    async def close(self) -> None:
        for call in self._calls:
            if not call.ended:
                call.leave()
        await self.channel.close()


async def renewed(call: Call) -> int:
    """Return the TTL that the next answer tells."""
    answer = pb.LeaseKeepAliveResponse.FromString(await call.next())
    assert answer.ID == 7
    return answer.TTL


def test_a_member_that_refuses_keepalives_is_left() -> None:
    async def work(endpoints: list[str]) -> None:
        clients = Clients(endpoints)
        assert await renewed(clients.ask()) == 60
        await clients.close()

    with ExitStack() as stack:
        asyncio.run(work([stack.enter_context(member({KEEP_ALIVE: each})) for each in (refuse, refuse, renew)]))


def test_a_member_that_answers_no_keepalive_is_left(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lease, "SILENT_S", 0.2)
    mute = Mute()

    async def work(silent: str, good: str) -> None:
        clients = Clients([silent])
        call = clients.ask()
        assert await asyncio.to_thread(mute.asked.wait, 20)
        clients.channel.set_endpoints([good])
        assert await renewed(call) == 60
        await clients.close()

    with member({KEEP_ALIVE: mute}) as silent, member({KEEP_ALIVE: renew}) as good:
        asyncio.run(work(silent, good))


def test_a_cluster_that_is_slow_gets_more_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lease, "SILENT_S", 0.1)

    def slowly(requests: Iterator[bytes], context: grpc.ServicerContext) -> Iterator[bytes]:
        time.sleep(0.3)
        yield from renew(requests, context)

    async def work(endpoint: str) -> None:
        clients = Clients([endpoint])
        assert await renewed(clients.ask()) == 60
        await clients.close()

    with member({KEEP_ALIVE: slowly}) as endpoint:
        asyncio.run(work(endpoint))


def test_no_renewal_is_answered_by_an_earlier_one() -> None:
    """A client counts its lease's time from when it asked. Here the answers' TTL is their number."""
    arrived, answered = Event(), Event()

    def slowly(requests: Iterator[bytes], _: grpc.ServicerContext) -> Iterator[bytes]:
        for number, _request in enumerate(requests, 1):
            arrived.set()
            assert answered.wait(20)
            yield pb.LeaseKeepAliveResponse(ID=7, TTL=number).SerializeToString()

    async def work(endpoint: str) -> None:
        clients = Clients([endpoint])
        first = clients.ask()
        assert await asyncio.to_thread(arrived.wait, 20)
        later = [clients.ask() for _ in range(3)]
        answered.set()
        assert [await renewed(each) for each in (first, *later)] == [1, 2, 2, 2]
        await clients.close()

    with member({KEEP_ALIVE: slowly}) as endpoint:
        asyncio.run(work(endpoint))


def test_a_client_waits_for_answers_before_it_may_ask_without_end() -> None:
    resume = Event()

    def late(requests: Iterator[bytes], context: grpc.ServicerContext) -> Iterator[bytes]:
        assert resume.wait(20)
        yield from renew(requests, context)

    async def work(endpoint: str) -> None:
        clients = Clients([endpoint])
        call = clients.come()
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


def test_what_clients_asked_who_have_gone_is_forgotten() -> None:
    async def work(endpoint: str) -> None:
        clients = Clients([endpoint])
        staying = clients.ask()
        (renewer,) = clients.proxy._renewers.values()
        for _ in range(10):
            call = clients.come()
            call.flood(REQUEST, WAITING_MAX)
            call.leave()
        kept = [each for groups in (renewer._sent, renewer._waiting) for group in groups.values() for each in group]
        assert len(kept) <= 2 * WAITING_MAX
        assert staying in [each.call for each in kept]
        await clients.close()

    with member({KEEP_ALIVE: Mute()}) as endpoint:
        asyncio.run(work(endpoint))
