"""Tests how the client chooses an endpoint, and how it fails over when a member hangs, is down or is a learner."""

import asyncio
import importlib
import math
import socket
import ssl
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from quorate import errors
from quorate.client import BlockingClient, Client, ClosedError, DeadlineError, EtcdError, TlsOptions, watch
from quorate.client.methods import AUTHENTICATE, LEASE_KEEP_ALIVE, PUT, RANGE, WATCH
from quorate.errors import RpcError
from quorate.wire import frames
from tests.e2e.proxy.fakes import HangingHandler, Method, learner
from tests.e2e.proxy.fakes import member as fake_member
from tests.support.oracle import QUORATE_ETCDCTL, Member
from tests.support.oracle import run as run_etcdctl
from tests.support.ports import free_port
from tests.support.tcp_proxy import Proxy

CONNECT_S = 20.0


@pytest.fixture
def hung() -> Iterator[str]:
    """An endpoint that accepts TCP connections but never responds."""
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen()
        yield f"127.0.0.1:{listener.getsockname()[1]}"


def test_constructor_error_names_missing_or_invalid_tls_file(tmp_path: Path) -> None:
    none, text = tmp_path / "none.pem", tmp_path / "text.pem"
    text.write_text("no certificate")
    for tls in (TlsOptions(ca_file=str(none)), TlsOptions(cert_file=str(text), key_file=str(none))):
        with pytest.raises(FileNotFoundError, match=str(none)):
            Client(tls=tls)
    for tls in (TlsOptions(ca_file=str(text)), TlsOptions(cert_file=str(text))):
        with pytest.raises(ssl.SSLError, match=str(text)):
            Client(tls=tls)


@pytest.mark.tier("ci")
@pytest.mark.process
def test_call_succeeds_when_one_endpoint_hangs(member: Member, hung: str) -> None:
    async def run() -> None:
        for _ in range(6):  # repeated because the client picks its first endpoint at random
            async with Client([hung, member.endpoint], timeout_s=10, connect_timeout_s=CONNECT_S) as client:
                await client.get("k")

    asyncio.run(run())


@pytest.mark.tier("ci")
@pytest.mark.process
def test_client_fails_over_when_member_stops_responding(member: Member) -> None:
    async def run() -> None:
        one, two = [await Proxy(member.client_port).start() for _ in range(2)]
        async with Client([one.endpoint, two.endpoint], timeout_s=10) as client:
            await client.get("k")
            used = one if one.connections else two
            used.hold_responses(True)
            with pytest.raises(DeadlineError):
                await client.get("k", timeout_s=0.5)
            await client.get("k")
            await client.put("k", "v")
            used.hold_responses(False)
        await one.close()
        await two.close()

    asyncio.run(run())


@pytest.mark.tier("ci")
@pytest.mark.process
def test_client_tries_next_address_of_host_when_first_hangs(member: Member, monkeypatch: pytest.MonkeyPatch) -> None:
    async def run() -> None:
        with socket.socket() as dead:
            dead.bind(("127.0.0.9", member.client_port))
            dead.listen()
            loop = asyncio.get_running_loop()

            async def found(host: str, port: int, **_: object) -> list[Any]:
                assert host == "etcd.test"
                return [
                    (socket.AF_INET, socket.SOCK_STREAM, 6, "", (address, port))
                    for address in ("127.0.0.9", "127.0.0.1")
                ]

            monkeypatch.setattr(loop, "getaddrinfo", found)
            async with Client(f"etcd.test:{member.client_port}", timeout_s=10, connect_timeout_s=CONNECT_S) as client:
                await client.get("k")

    asyncio.run(run())


@pytest.mark.tier("ci")
@pytest.mark.process
@pytest.mark.parametrize("loops", ["asyncio", "uvloop"])
def test_client_can_be_reused_across_event_loops(member: Member, loops: str) -> None:
    client = Client(member.endpoint)
    run = importlib.import_module(loops).run
    for number in range(3):
        assert run(client.put("k", str(number))).header.revision
    asyncio.run(client.close())

    async def late() -> None:
        with pytest.raises(ClosedError):
            await client.get("k")
        await client.close()

    asyncio.run(late())


def test_close_ends_pending_calls_and_watches() -> None:
    async def run() -> None:
        client = Client(f"127.0.0.1:{free_port()}", timeout_s=60)
        watcher = client.watch("k")
        watching = asyncio.create_task(watcher.next())
        reading = asyncio.create_task(client.get("k"))
        await asyncio.sleep(0.05)
        await watcher.close()
        assert await asyncio.wait_for(watching, 10) is None
        assert not reading.done()
        await client.close()
        with pytest.raises(ClosedError):
            await asyncio.wait_for(reading, 10)
        assert asyncio.all_tasks() == {asyncio.current_task()}

    asyncio.run(run())


def test_watch_backoff_grows_when_stream_fails_immediately(monkeypatch: pytest.MonkeyPatch) -> None:
    """The fake stream fails at once, as on a member without a leader. Each retry must wait longer than the last."""
    pauses: list[int] = []

    def pause(attempt: int) -> float:
        pauses.append(attempt)
        return 0.0

    async def ended() -> bytes:
        raise RpcError(errors.UNAVAILABLE, errors.NO_LEADER.text)

    async def stream(*_: object) -> tuple[None, Any]:
        if len(pauses) >= 8:
            raise ClosedError
        return None, SimpleNamespace(next=ended, send=lambda _: None, cancel=lambda: None, headers=[])

    async def run() -> None:
        monkeypatch.setattr(watch, "backoff_s", pause)
        channel: Any = SimpleNamespace(
            stream=stream, stale=lambda _: False, leave=lambda _: None, waiting=asyncio.timeout
        )
        with pytest.raises(ClosedError):
            await watch.Watcher(channel, watch.pb.WatchCreateRequest(key=b"k")).next()

    asyncio.run(run())
    assert pauses == sorted(set(pauses))


def test_watch_does_not_request_fragmentation() -> None:
    """The client avoids the `fragment` option, because upstream etcd needs quadratic time to split up a response."""
    received: list[watch.pb.WatchRequest] = []

    def begin(requests: Iterator[bytes], _: object) -> Iterator[bytes]:
        received.append(watch.pb.WatchRequest.FromString(next(requests)))
        yield watch.pb.WatchResponse(created=True).SerializeToString()

    with fake_member({WATCH.path: begin}) as endpoint, BlockingClient(endpoint) as client:
        client.watch("k").ready()
    assert (received[0].create_request.key, received[0].create_request.fragment) == (b"k", False)


@pytest.mark.tier("ci")
def test_client_fails_over_from_member_that_serves_only_serializable_reads() -> None:
    hanging = HangingHandler()

    def found(requests: Iterator[bytes], _: object) -> Iterator[bytes]:
        next(requests)
        yield b""

    async def run(endpoint: str) -> None:
        async with Client(endpoint) as client:
            used = await client.channel.link()
            put = asyncio.create_task(client.put("k", "v", timeout_s=2))
            assert await asyncio.to_thread(hanging.called.wait, 20)
            await client.get("k", serializable=True)
            with pytest.raises(DeadlineError):
                await put
            assert client.channel.present() is not used

    with fake_member({PUT.path: hanging, RANGE.path: found}) as endpoint:
        asyncio.run(run(endpoint))


def test_watch_fails_on_response_above_max_receive_size() -> None:
    def begin(requests: Iterator[bytes], _: object) -> Iterator[bytes]:
        next(requests)
        yield watch.pb.WatchResponse(cancel_reason="x" * 1000).SerializeToString()

    with fake_member({WATCH.path: begin}) as endpoint, BlockingClient(endpoint, max_receive_bytes=999) as client:
        watcher = client.watch("k", start_revision=1)
        with pytest.raises(EtcdError, match="received message larger than max"):
            watcher.next(timeout_s=20)


def test_keepalive_interval_doubles_after_too_many_pings() -> None:
    async def run(endpoint: str) -> None:
        async with Client(endpoint, keepalive_s=10) as client:
            for limit_s in (10, 20, 40):
                link = await client.channel.link()
                assert link.http.limits.keepalive_ns == limit_s * 10**9
                link.http.receive(frames.goaway(0, frames.ENHANCE_YOUR_CALM, b"too_many_pings"))

    with fake_member({}) as endpoint:
        asyncio.run(run(endpoint))


def test_failover_abandons_both_connections_to_hung_member() -> None:
    async def run(endpoint: str) -> None:
        async with Client(endpoint) as client:
            near_stream_limit = await client.channel.link()
            near_stream_limit.lasting, near_stream_limit.http.max_streams = 1, 2
            present = await client.channel.link(True)
            assert present is not near_stream_limit
            present.heard_s = math.inf
            client.channel.leave(near_stream_limit)
            assert client.channel.present() is present
            present.heard_s = 0
            client.channel.leave(near_stream_limit)
            assert client.channel.present() is None
            assert present.http.limits is near_stream_limit.http.limits is client.channel._draining_limits

    with fake_member({}) as endpoint:
        asyncio.run(run(endpoint))


def test_client_fails_over_from_learner_to_voter() -> None:
    """A learner rejects Authenticate requests too, so the client must also fail over while it logs in."""

    def respond_with(answer: Any) -> Method:
        def method(requests: Iterator[bytes], _: object) -> Iterator[bytes]:
            for _request in requests:
                yield answer.SerializeToString()

        return method

    answers = {
        AUTHENTICATE.path: respond_with(watch.pb.AuthenticateResponse(token="t")),
        PUT.path: respond_with(watch.pb.PutResponse()),
        WATCH.path: respond_with(watch.pb.WatchResponse(created=True)),
        LEASE_KEEP_ALIVE.path: respond_with(watch.pb.LeaseKeepAliveResponse(ID=7, TTL=60)),
    }

    async def run(work: Callable[[Client], Awaitable[object]], user: str, *endpoints: str) -> None:
        async with Client(endpoints, user=user, timeout_s=20) as client:
            while (link := await client.channel.link()).target.name != endpoints[0]:
                client.channel.leave(link)
            await work(client)

    with fake_member(dict.fromkeys(answers, learner)) as other, fake_member(answers) as voter:
        for user in ("", "u"):
            asyncio.run(run(lambda client: client.put("k", "v"), user, other, voter))
            asyncio.run(run(lambda client: client.watch("k").ready(timeout_s=20), user, other, voter))
            with pytest.raises(EtcdError, match="not supported for learner"):
                asyncio.run(run(lambda client: client.put("k", "v"), user, other))
        done = run_etcdctl(*QUORATE_ETCDCTL, f"--endpoints={other},{voter}", "put", "k", "v")
        assert done.stdout == "OK\n"
        done = run_etcdctl(*QUORATE_ETCDCTL, f"--endpoints={other},{voter}", "lease", "keep-alive", "--once", "7")
        assert "keepalived with TTL(60)" in done.stdout
