"""Lease keepalives through an in-process gRPC proxy, with fake clients and members."""

import asyncio
import time
from collections.abc import Iterator
from contextlib import ExitStack
from threading import Event
from typing import cast
from unittest.mock import patch

import grpc
import pytest

from quorate import errors
from quorate.client.channel import Channel
from quorate.client.policy import client_limits
from quorate.interfaces import NullLog
from quorate.proto import rpc_pb2 as pb
from quorate.proxy import lease
from quorate.proxy import upstream as upstream_module
from quorate.proxy.lease import KEEP_ALIVE, UNREAD_BYTES, WAITING_MAX, LeaseProxy
from quorate.proxy.namespace import Namespace
from quorate.proxy.upstream import Upstream
from quorate.wire.rpc import ServerCall
from tests.e2e.proxy.fakes import Call, HangingHandler, member
from tests.support.ports import free_port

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

    def connect(self, **metadata: bytes) -> Call:
        """Return the stream of a new client."""
        call = Call(**metadata)
        self._calls.append(call)
        self.proxy._keep_alive(cast(ServerCall, call))
        return call

    def send_keepalive(self, **metadata: bytes) -> Call:
        """Return the stream of a new client that has sent a request."""
        call = self.connect(**metadata)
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
        assert await renewed(clients.send_keepalive(hasleader=b"true")) == 60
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


def test_keepalives_that_require_a_leader_end_when_no_member_has_one() -> None:
    has_leader = Event()

    def renew_with_leader(requests: Iterator[bytes], context: grpc.ServicerContext) -> Iterator[bytes]:
        yield from (renew if has_leader.is_set() else refuse)(requests, context)

    async def work(endpoints: list[str]) -> None:
        clients = Clients(endpoints)
        waiting = clients.send_keepalive()
        assert (await clients.send_keepalive(hasleader=b"true").next()).text == errors.NO_LEADER.text
        has_leader.set()
        assert await renewed(waiting) == 60
        await clients.close()

    with ExitStack() as stack:
        asyncio.run(work([stack.enter_context(member({KEEP_ALIVE: renew_with_leader})) for _ in range(2)]))


def test_refused_clients_do_not_make_the_proxy_dial_constantly(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upstream_module, "SEARCH_S", 3600)

    async def work(endpoints: list[str]) -> None:
        clients = Clients(endpoints)
        with patch.object(clients.channel, "connect", wraps=clients.channel.connect) as connect:
            for _ in range(8):
                assert (await clients.send_keepalive(hasleader=b"true").next()).text == errors.NO_LEADER.text
        assert connect.call_count <= 6  # three connections, each of which may have been raced against another
        await clients.close()

    with ExitStack() as stack:
        asyncio.run(work([stack.enter_context(member({KEEP_ALIVE: refuse})) for _ in range(2)]))


def test_each_stream_gets_the_error_for_its_own_token() -> None:
    def renew_with_token(requests: Iterator[bytes], context: grpc.ServicerContext) -> Iterator[bytes]:
        for response in renew(requests, context):
            if dict(context.invocation_metadata())["token"] == "expired":
                context.abort(grpc.StatusCode.UNAUTHENTICATED, errors.INVALID_AUTH_TOKEN.text)
            yield response

    async def work(endpoint: str) -> None:
        clients = Clients([endpoint])
        for call in [clients.connect(token=b"expired") for _ in range(3)]:
            call.on_message(REQUEST)
            assert (await call.next()).text == errors.INVALID_AUTH_TOKEN.text
        assert await renewed(clients.send_keepalive(token=b"valid")) == 60
        await clients.close()

    with member({KEEP_ALIVE: renew_with_token}) as endpoint:
        asyncio.run(work(endpoint))


def test_stream_that_requires_a_leader_ends_after_a_long_outage(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upstream_module, "CONNECT_S", 0.05)
    monkeypatch.setattr(upstream_module, "OUTAGE_S", 0.2)

    async def work() -> None:
        clients = Clients([f"127.0.0.1:{free_port()}"])
        waiting = clients.send_keepalive()
        assert await clients.send_keepalive(hasleader=b"true").next() is upstream_module.UNREACHABLE
        assert not waiting.ended
        await clients.close()

    asyncio.run(work())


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
