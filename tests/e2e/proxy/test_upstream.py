"""Failover and backpressure in the gRPC proxy when its member hangs or is a learner."""

import asyncio
import math
import time
from collections import Counter
from collections.abc import Callable, Coroutine, Iterator
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import Mock, patch

import grpc
import pytest

from quorate.client.target import parse_targets
from quorate.errors import NO_LEADER, STOPPED, TOO_MANY_REQUESTS, RpcError
from quorate.interfaces import NullLog
from quorate.proto.kv_pb2 import Event, KeyValue
from quorate.proto.rpc_pb2 import (
    Member,
    PutRequest,
    RangeRequest,
    RequestOp,
    ResponseHeader,
    TxnRequest,
    WatchCreateRequest,
    WatchProgressRequest,
    WatchRequest,
    WatchResponse,
)
from quorate.proxy import partitions, server
from quorate.proxy import upstream as upstream_module
from quorate.proxy.broadcast import WATCH, Broadcast, WatchHub
from quorate.proxy.cache import name_of
from quorate.proxy.kv import PUT, RANGE, RANGE_STREAM, TXN, KvProxy
from quorate.proxy.namespace import Namespace
from quorate.proxy.server import channel_of
from quorate.proxy.settings import ProxySettings
from quorate.proxy.upstream import Upstream
from quorate.proxy.watch import WAITING_BYTES, WatchStream
from quorate.runtime.log.zap import ZapLog
from quorate.wire.rpc import ServerCall
from tests.e2e.proxy.fakes import Call, HangingHandler, Method, learner, member
from tests.support.waiting import until

LOCK = b"/v3lockpb.Lock/Lock"
HOUR_NS = 3600 * 10**9
CREATE = WatchRequest(create_request=WatchCreateRequest(key=b"k" * 100_000)).SerializeToString()
CREATED = WatchResponse(header=ResponseHeader(revision=1), created=True).SerializeToString()


def respond_with(*answers: bytes) -> Callable[[Iterator[bytes], grpc.ServicerContext], Iterator[bytes]]:
    """Return a gRPC handler that sends these responses to the first request, and ignores further requests."""

    def method(requests: Iterator[bytes], _: grpc.ServicerContext) -> Iterator[bytes]:
        next(requests)
        yield from answers
        for _request in requests:
            continue

    return method


def with_upstream(work: Callable[[Upstream], Coroutine[Any, Any, None]], endpoint: str) -> None:
    """Run `work` with a cluster connection that has the proxy's default settings."""

    async def run() -> None:
        channel = channel_of(ProxySettings([endpoint]))
        try:
            async with asyncio.timeout(30):
                await work(Upstream(channel, 0, NullLog()))
        finally:
            await channel.close()

    asyncio.run(run())


def test_proxy_fails_over_when_unanswered_call_is_cancelled(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upstream_module, "SILENT_S", 0)
    hanging = HangingHandler()

    async def work(upstream: Upstream) -> None:
        call = asyncio.create_task(upstream.unary(PUT, [], b"", False))
        assert await asyncio.to_thread(hanging.called.wait, 20)
        upstream.channel.set_endpoints([good])
        call.cancel()
        await asyncio.wait({call})
        assert await upstream.unary(PUT, [], b"", False) == b"done"

    with member({PUT: hanging}) as silent, member({PUT: respond_with(b"done")}) as good:
        with_upstream(work, silent)


def test_member_gets_the_deadline_of_a_write() -> None:
    remaining_s = []

    def put(_, context):
        remaining_s.append(context.time_remaining())
        yield b""

    async def work(upstream: Upstream) -> None:
        call = cast(ServerCall, Call(**{"grpc-timeout": b"1H"}))
        await KvProxy(upstream, Namespace(b""), False)._put(call, PutRequest(key=b"k").SerializeToString())

    with member({PUT: put}) as endpoint:
        with_upstream(work, endpoint)
    assert remaining_s == [pytest.approx(3600, abs=60)]


def test_cancelled_transaction_invalidates_cache() -> None:
    hanging = HangingHandler()

    async def work(upstream: Upstream) -> None:
        kv = KvProxy(upstream, Namespace(b""), False)
        read = RangeRequest(key=b"k", serializable=True)
        name = name_of(read)
        kv.cache.add(name, read, b"old", math.inf)
        assert kv.cache.get(name) == b"old"
        change = TxnRequest(success=[RequestOp(request_put=PutRequest(key=b"k"))])
        call = asyncio.create_task(kv._txn(cast(ServerCall, Call()), change.SerializeToString()))
        assert await asyncio.to_thread(hanging.called.wait, 20)
        call.cancel()
        await asyncio.wait({call})
        assert kv.cache.get(name) is None

    with member({TXN: hanging}) as endpoint:
        with_upstream(work, endpoint)


def test_proxy_does_not_fail_over_while_member_answers_other_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upstream_module, "SILENT_S", 0)
    hanging = HangingHandler()

    async def work(upstream: Upstream) -> None:
        call = asyncio.create_task(upstream.unary(PUT, [], b"", False))
        assert await asyncio.to_thread(hanging.called.wait, 20)
        used = upstream.channel.present()
        assert await upstream.unary(RANGE, [], b"", False) == b"found"
        call.cancel()
        await asyncio.wait({call})
        assert upstream.channel.present() is used is not None

    with member({PUT: hanging, RANGE: respond_with(b"found")}) as endpoint:
        with_upstream(work, endpoint)


def test_proxy_fails_over_from_member_that_serves_only_serializable_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upstream_module, "SILENT_S", 0)
    hanging = HangingHandler()

    async def work(upstream: Upstream) -> None:
        call = asyncio.create_task(upstream.unary(PUT, [], b"", False))
        assert await asyncio.to_thread(hanging.called.wait, 20)
        assert await upstream.unary(RANGE, [], b"", True, True) == b"found"
        call.cancel()
        await asyncio.wait({call})
        assert upstream.channel.present() is None

    with member({PUT: hanging, RANGE: respond_with(b"found")}) as endpoint:
        with_upstream(work, endpoint)


def test_proxy_fails_over_from_learner_to_voter() -> None:
    methods = (PUT, RANGE_STREAM, WATCH)

    async def work(upstream: Upstream) -> None:
        async def connect_to_learner() -> None:
            upstream.channel.set_endpoints([voter, other])
            while (link := await upstream.link()).target.name != other:
                upstream.leave(link)

        async def received(raw: bytes) -> None:
            update.set_result(raw)

        await connect_to_learner()
        upstream.channel.set_endpoints([voter])
        assert await upstream.unary(PUT, [], b"", False) == b"done"
        await connect_to_learner()
        call = Call()
        upstream.forward_stream(RANGE_STREAM)(cast(ServerCall, call))
        call.on_message(b"k")
        assert await call.next() == b"done"
        await connect_to_learner()
        update: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        keeping = upstream.keep_stream(WATCH, [], lambda _: False, lambda stream: stream.send(b""), received)
        task = asyncio.create_task(keeping)
        await asyncio.wait({task, update}, return_when=asyncio.FIRST_COMPLETED)
        assert not task.done()
        assert update.result() == b"done"
        task.cancel()
        await asyncio.wait({task})
        call.leave()

    with (
        member(dict.fromkeys(methods, learner)) as other,
        member(dict.fromkeys(methods, respond_with(b"done"))) as voter,
    ):
        with_upstream(work, other)


def test_endpoint_auto_sync_excludes_learners() -> None:
    async def members() -> list[Member]:
        return [Member(clientURLs=["http://other:1"], isLearner=True), Member(clientURLs=["http://voter:1"])]

    async def run() -> None:
        found: asyncio.Queue[list[str]] = asyncio.Queue()
        cluster: Any = SimpleNamespace(members=members)
        channel: Any = SimpleNamespace(set_endpoints=found.put_nowait)
        task = asyncio.create_task(server._sync(cluster, channel, 0, ZapLog()))
        assert await asyncio.wait_for(found.get(), 20) == ["http://voter:1"]
        task.cancel()

    asyncio.run(run())


def test_shared_watch_fails_over_when_member_hangs() -> None:
    event = Event(kv=KeyValue(key=b"k", mod_revision=2))
    update = WatchResponse(header=ResponseHeader(revision=2), events=[event]).SerializeToString()

    async def work(upstream: Upstream) -> None:
        call = Call()
        WatchStream(WatchHub(upstream, Namespace(b"")), cast(ServerCall, call))
        call.on_message(CREATE)
        assert WatchResponse.FromString(await call.next()).created
        upstream.channel.set_endpoints([good])
        link = upstream.channel.present()
        assert link is not None
        for hours in (1, 2, 3):  # simulate hours without any data from the member, not even ping responses
            link.http.tick(time.monotonic_ns() + hours * HOUR_NS)
        assert list(WatchResponse.FromString(await call.next()).events) == [event]
        call.leave()

    with (
        member({WATCH: HangingHandler(CREATED)}) as silent,
        member({WATCH: respond_with(CREATED, update)}) as good,
    ):
        with_upstream(work, silent)


@pytest.mark.tier("ci")
def test_watch_leaves_a_member_without_leader_only_if_another_has_one(monkeypatch: pytest.MonkeyPatch) -> None:
    """The watch does not require a leader, so its member keeps it open."""
    monkeypatch.setattr(partitions, "CHECK_S", 0.01)
    monkeypatch.setattr(partitions, "ENDPOINT_S", 20)
    event = Event(kv=KeyValue(key=b"k", mod_revision=2))
    update = WatchResponse(header=ResponseHeader(revision=2), events=[event]).SerializeToString()
    with_leader: set[str] = set()
    refusals, watches = Counter[str](), Counter[str]()

    def watch(name: str, *answers: bytes) -> Method:
        def method(requests: Iterator[bytes], context: grpc.ServicerContext) -> Iterator[bytes]:
            if "hasleader" not in dict(context.invocation_metadata()):
                watches[name] += 1
            elif name not in with_leader:
                refusals[name] += 1
                context.abort(grpc.StatusCode.UNAVAILABLE, NO_LEADER.text)
            yield from respond_with(*answers)(requests, context)

        return method

    async def work(upstream: Upstream) -> None:
        upstream.channel.picker.replace([(await upstream.link()).target, *parse_targets([second], False)])
        call = Call()
        hub = WatchHub(upstream, Namespace(b""))
        WatchStream(hub, cast(ServerCall, call))
        call.on_message(CREATE)
        assert WatchResponse.FromString(await call.next()).created
        with patch.object(Broadcast, "fail_over") as fail_over:
            await asyncio.to_thread(until, lambda: refusals["second"] >= 3)
        assert not fail_over.called
        with_leader.add("second")
        assert list(WatchResponse.FromString(await call.next()).events) == [event]
        assert watches == {"first": 1, "second": 1}
        call.leave()

    with member({WATCH: watch("first", CREATED)}) as first, member({WATCH: watch("second", CREATED, update)}) as second:
        with_upstream(work, first)


def test_slow_client_receives_all_historical_events() -> None:
    class Slow(Call):
        """A client whose send buffer is full after every message."""

        def send(self, raw: bytes) -> None:
            super().send(raw)
            self.unread = 1 << 30

        async def next(self) -> Any:
            answer = await super().next()
            self.unread = 0
            self.on_drain()
            return answer

    async def work(upstream: Upstream) -> None:
        call = Slow()
        WatchStream(WatchHub(upstream, Namespace(b"")), cast(ServerCall, call))
        call.on_message(CREATE)
        assert WatchResponse.FromString(await call.next()).created
        for revision in (2, 3, 4):
            assert [each.kv.mod_revision for each in WatchResponse.FromString(await call.next()).events] == [revision]
        call.leave()

    events = [Event(kv=KeyValue(key=b"k", mod_revision=revision)) for revision in (2, 3, 4)]
    past = [WatchResponse(header=ResponseHeader(revision=4), events=[each]).SerializeToString() for each in events]
    with member({WATCH: respond_with(CREATED, *past)}) as endpoint:
        with_upstream(work, endpoint)


def test_pending_lock_call_does_not_use_request_memory_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upstream_module, "WAITING_BYTES", 10)
    hanging = HangingHandler()

    async def work(upstream: Upstream) -> None:
        unused: Any = None
        proxy, namespace = server.GrpcProxy(ProxySettings([]), ZapLog(), unused), Namespace(b"")
        proxy._register(upstream, namespace, KvProxy(upstream, namespace, False), WatchHub(upstream, namespace), unused)
        handler = proxy.router.methods[LOCK].stream
        assert handler is not None
        call = Call()
        handler(cast(ServerCall, call))
        call.on_message(b"12345678")
        assert await asyncio.to_thread(hanging.called.wait, 20)
        link = upstream.channel.present()
        assert link is not None
        assert link.lasting == 1
        assert await upstream.unary(RANGE, [], b"12345678", True) == b"found"
        call.leave()

    with member({LOCK: hanging, RANGE: respond_with(b"found")}) as endpoint:
        with_upstream(work, endpoint)


def test_unanswered_progress_request_does_not_block_new_watches() -> None:
    other = WatchRequest(create_request=WatchCreateRequest(key=b"other")).SerializeToString()

    async def work(upstream: Upstream) -> None:
        call = Call()
        WatchStream(WatchHub(upstream, Namespace(b"")), cast(ServerCall, call))
        call.on_message(CREATE)
        assert WatchResponse.FromString(await call.next()).created
        call.on_message(WatchRequest(progress_request=WatchProgressRequest()).SerializeToString())
        call.on_message(other)
        assert WatchResponse.FromString(await call.next()).created
        call.leave()

    with member({WATCH: respond_with(CREATED)}) as endpoint:
        with_upstream(work, endpoint)


def test_watch_creation_is_backpressured_while_member_hangs() -> None:
    hanging = HangingHandler()

    async def work(upstream: Upstream) -> None:
        call = Call()
        WatchStream(WatchHub(upstream, Namespace(b"")), cast(ServerCall, call))
        taken = call.flood(CREATE, 1000)
        assert taken * len(CREATE) < WAITING_BYTES + len(CREATE)
        assert await asyncio.to_thread(hanging.called.wait, 20)
        upstream.channel.set_endpoints([good])
        link = upstream.channel.present()
        assert link is not None
        link.abort()
        for _ in range(taken):
            assert WatchResponse.FromString(await call.next()).created
        while call.paused:
            await asyncio.sleep(0)
        call.leave()

    with member({WATCH: hanging}) as silent, member({WATCH: respond_with(CREATED)}) as good:
        with_upstream(work, silent)


def test_pending_requests_above_memory_limit_are_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upstream_module, "WAITING_BYTES", 10)
    hanging = HangingHandler()

    async def work(upstream: Upstream) -> None:
        call = asyncio.create_task(upstream.unary(PUT, [], b"12345678", False))
        assert await asyncio.to_thread(hanging.called.wait, 20)
        with pytest.raises(RpcError, match=TOO_MANY_REQUESTS.text):
            await upstream.unary(RANGE, [], b"123", True)
        call.cancel()
        await asyncio.wait({call})
        assert await upstream.unary(RANGE, [], b"123", True) == b"found"

    with member({PUT: hanging, RANGE: respond_with(b"found")}) as endpoint:
        with_upstream(work, endpoint)


@pytest.mark.parametrize(("stops", "links"), [(1, 1), (2, 2)])
def test_one_locked_out_stream_does_not_move_the_proxy_to_another_member(stops: int, links: int) -> None:
    """The simple tokens of its other clients may have expired there."""
    left = iter(range(stops))

    def watch(requests: Iterator[bytes], context: grpc.ServicerContext) -> Iterator[bytes]:
        if next(left, None) is not None:
            context.abort(grpc.StatusCode.UNAVAILABLE, STOPPED.text)
        context.abort(grpc.StatusCode.PERMISSION_DENIED, "denied")
        yield b""

    async def work(upstream: Upstream) -> None:
        streams = []
        await upstream.keep_stream(WATCH, [], lambda error: error.text == STOPPED.text, streams.append, Mock())
        assert len({stream.link for stream in streams}) == links

    with member({WATCH: watch}) as endpoint:
        with_upstream(work, endpoint)
