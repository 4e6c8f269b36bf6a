"""Tests how the client logs in, replaces invalidated auth tokens, and reports permission errors."""

import asyncio
from collections.abc import Iterator
from unittest.mock import Mock

import pytest

from quorate.client import (
    BlockingClient,
    Client,
    DeadlineError,
    Lease,
    PermissionDeniedError,
    WatchBatch,
    Watcher,
    recipes,
)
from quorate.client.policy import clock_s
from quorate.proto import rpc_pb2 as pb
from tests.support.oracle import Member, running
from tests.support.tcp_proxy import Proxy
from tests.support.tiers import BOTH_KINDS
from tests.support.waiting import async_until, until

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]


@pytest.fixture(scope="module", params=BOTH_KINDS)
def auth_member(request: pytest.FixtureRequest) -> Iterator[Member]:
    """A member with authentication enabled and the users root and alice. Alice can read and write the prefix a/."""
    with running(
        request.param, flags=["--bcrypt-cost=4", "--heartbeat-interval=10", "--election-timeout=100"]
    ) as member:
        with BlockingClient(member.endpoint) as client:
            client.user_add("root", "toor")
            client.user_grant_role("root", "root")
            client.role_add("a")
            client.role_grant("a", "readwrite", "a/", prefix=True)
            client.user_add("alice", "secret")
            client.user_grant_role("alice", "a")
            client.auth_enable()
        yield member


def invalidate_tokens(member: Member) -> None:
    """Invalidate all of alice's tokens by setting her password again."""
    with BlockingClient(member.endpoint, user="root", password="toor") as root:
        root.user_change_password("alice", "secret")


async def wait_for_renewal(lease: Lease) -> None:
    """Wait until the member acknowledges a keepalive that is sent after this call."""
    renewed_until_s = clock_s() + lease.ttl_s
    await async_until(lambda: clock_s() + lease.left_s > renewed_until_s)
    assert not lease.lost


def test_calls_and_watches_fail_without_valid_credentials_or_permission(auth_member: Member) -> None:
    async def run() -> None:
        async with Client(auth_member.endpoint, user="alice", password="wrong") as client:
            with pytest.raises(PermissionDeniedError, match="authentication failed"):
                await client.get("a/1")
            with pytest.raises(PermissionDeniedError, match="authentication failed"):
                await client.watch("a/1").next(5)
        async with Client(auth_member.endpoint) as client:
            with pytest.raises(PermissionDeniedError, match="user name is empty"):
                await client.put("a/1", "x")
            with pytest.raises(PermissionDeniedError, match=r"^etcdserver: user name is empty$"):
                await client.watch("a/1").next(5)
        async with Client(auth_member.endpoint, user="alice", password="secret") as client:
            await client.put("a/1", "x")
            with pytest.raises(PermissionDeniedError) as caught:
                await client.put("b/1", "x")
            assert not caught.value.maybe_applied
            with pytest.raises(PermissionDeniedError) as caught:
                await client.watch("b/1").next(5)
            assert caught.value.text == "etcdserver: permission denied"

    asyncio.run(run())


def test_calls_reauthenticate_after_token_is_invalidated(auth_member: Member) -> None:
    async def run() -> None:
        async with Client(auth_member.endpoint, user="alice", password="secret") as client:
            first = await client.put("a/n", "0")
            await asyncio.to_thread(invalidate_tokens, auth_member)
            await asyncio.gather(*[client.put("a/n", str(number)) for number in range(20)])
            found = await client.get("a/n")
            assert found is not None
            assert found.mod_revision == first.header.revision + 20

    asyncio.run(run())


def test_lock_notices_its_loss_after_its_watch_was_refused(
    auth_member: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    refusals = [PermissionDeniedError(7, "etcdserver: permission denied")]
    wait_deleted = recipes.wait_deleted

    async def refuse_once(client: Client, key: bytes, revision: int) -> None:
        if refusals:
            raise refusals.pop()
        await wait_deleted(client, key, revision)

    monkeypatch.setattr(recipes, "wait_deleted", refuse_once)
    with BlockingClient(auth_member.endpoint, user="alice", password="secret") as client:
        lock = client.lock("a/lock", ttl_s=3600)
        lock.acquire()
        until(lambda: not refusals)
        invalidate_tokens(auth_member)
        assert lock.held
        client.delete(lock.key)
        lock.wait_lost(timeout_s=30)


def test_client_authenticates_once_auth_is_enabled(auth_member: Member) -> None:
    async def run() -> None:
        async with (
            Client(auth_member.endpoint, user="root", password="toor") as root,
            Client(auth_member.endpoint, user="alice", password="secret") as alice,
        ):
            await root.auth_disable()
            try:
                # Alice may write any key here, because authentication is still disabled.
                await alice.put("b/1", "x")
            finally:
                await root.auth_enable()
            async with alice.watch("a/", prefix=True):
                pass
            with pytest.raises(PermissionDeniedError):
                await alice.put("b/1", "x")
            await alice.put("a/1", "x")

    asyncio.run(run())


def test_lease_keepalive_reauthenticates_without_other_calls(auth_member: Member) -> None:
    """Lease keepalives must get a new auth token themselves, because a lock holder may make no other calls."""

    async def run() -> None:
        async with (
            Client(auth_member.endpoint, user="alice", password="secret") as client,
            client.lock("a/job", ttl_s=3) as lock,
        ):
            await asyncio.to_thread(invalidate_tokens, auth_member)
            await wait_for_renewal(lock._entry.lease)
            assert lock.held

    asyncio.run(run())


def test_watches_leases_and_snapshots_reauthenticate(
    auth_member: Member, tmp_path_factory: pytest.TempPathFactory
) -> None:
    async def run() -> None:
        proxy = await Proxy(auth_member.client_port).start()
        try:
            async with Client(proxy.endpoint, user="alice", password="secret") as client:
                lease = await client.lease(3)
                async with client.watch("a/w/", prefix=True) as watcher:
                    for number in range(3):
                        await asyncio.to_thread(invalidate_tokens, auth_member)
                        proxy.cut()
                        await wait_for_renewal(lease)
                        await client.put(f"a/w/{number}", "x", lease=lease.id)
                        batch = await watcher.next(10)
                        assert batch is not None
                        assert [event.kv.key for event in batch.events] == [f"a/w/{number}".encode()]
                assert not lease.lost
                await lease.revoke()
            path = tmp_path_factory.mktemp("auth") / "snap.db"
            async with Client(proxy.endpoint, user="root", password="toor") as root:
                await root.get("a")
                with BlockingClient(auth_member.endpoint, user="root", password="toor") as other:
                    await asyncio.to_thread(other.user_change_password, "root", "toor")
                assert await root.snapshot(str(path)) == path.stat().st_size
        finally:
            await proxy.close()

    asyncio.run(run())


@pytest.mark.parametrize("is_wanted", [False, True])
def test_progress_notification_before_a_new_login_reaches_only_a_watcher_that_asks(is_wanted: bool) -> None:
    watcher = Watcher(Mock(), pb.WatchCreateRequest(key=b"k", progress_notify=is_wanted))
    batch = watcher._take(pb.WatchResponse(header={"revision": 7}))
    assert (batch, watcher._next_revision) == (WatchBatch(7, []) if is_wanted else None, 8)


def test_watches_survive_member_restart_that_invalidates_tokens(auth_member: Member) -> None:
    async def run() -> None:
        async with (
            Client(auth_member.endpoint, user="alice", password="secret") as client,
            Client(auth_member.endpoint, user="alice", password="secret") as other,
            client.watch("a/r/1") as first,
            client.watch("a/r/2") as second,
        ):
            await asyncio.to_thread(auth_member.stop)
            await asyncio.to_thread(auth_member.start)
            for number, watcher in enumerate((first, second), 1):
                await other.put(f"a/r/{number}", "x")
                batch = await watcher.next(30)
                assert batch is not None
                assert [event.kv.key for event in batch.events] == [f"a/r/{number}".encode()]

    asyncio.run(run())


FUTURE_INDEX_TOKEN = b"abcdefghijklmnop.99999999"
"""A token from before a snapshot restore. Members block calls until they have applied the index in the token."""


def test_client_replaces_token_issued_before_snapshot_restore(auth_member: Member) -> None:
    async def restore(client: Client, proxy: Proxy) -> None:
        link = await client.channel.link()
        client.channel._token = FUTURE_INDEX_TOKEN
        proxy.cut()
        await link.gone

    async def run() -> None:
        proxy = await Proxy(auth_member.client_port).start()
        try:
            async with Client(proxy.endpoint, user="alice", password="secret", timeout_s=1) as client:
                await client.put("a/old", "0")
                await restore(client, proxy)
                with pytest.raises(DeadlineError):
                    await client.put("a/old", "1")
                await client.put("a/old", "2")
                await restore(client, proxy)
                watchers = [client.watch("a/old") for _ in range(20)]
                async with asyncio.timeout(5):
                    await asyncio.gather(*[watcher.ready() for watcher in watchers])
                streams = [watcher._stream for watcher in watchers]
                # All watch streams have the same request headers, which shows that they share one new auth token.
                assert len({str(stream.headers) for stream in streams if stream is not None}) == 1
        finally:
            await proxy.close()

    asyncio.run(run())


def test_login_continues_after_triggering_call_times_out(auth_member: Member) -> None:
    """The login finishes in the background, so a client gets a token even if logins take longer than its timeout."""

    async def run() -> None:
        proxy = await Proxy(auth_member.client_port).start()
        try:
            async with Client(proxy.endpoint, user="alice", password="secret") as client:
                await client.channel.link()
                proxy.hold_responses(True)
                with pytest.raises(DeadlineError):
                    await client.get("a/old", timeout_s=0.2)
                assert client.channel._token is None
                proxy.hold_responses(False)
                await asyncio.to_thread(until, lambda: client.channel._token)
        finally:
            await proxy.close()

    asyncio.run(run())
