"""Users: logging in, tokens that stop being good, and what is refused; calls, watches and leases alike."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import pytest

from quorate.client import BlockingClient, Client, DeadlineError, PermissionDeniedError
from tests.e2e.client.proxy import Proxy
from tests.support.oracle import Member, running

pytestmark = [pytest.mark.oracle, pytest.mark.process]


@pytest.fixture(scope="module", params=["upstream", "quorate"])
def guarded(request: pytest.FixtureRequest) -> Iterator[Member]:
    """A member that knows root and alice; alice may do everything below a/."""
    with running(request.param, flags=["--bcrypt-cost=4"]) as member:
        with BlockingClient(member.endpoint) as client:
            client.user_add("root", "toor")
            client.user_grant_role("root", "root")
            client.role_add("a")
            client.role_grant("a", "readwrite", "a/", prefix=True)
            client.user_add("alice", "secret")
            client.user_grant_role("alice", "a")
            client.auth_enable()
        yield member


def void_tokens(member: Member) -> None:
    """A new password, even the same one, makes all of a user's tokens bad."""
    with BlockingClient(member.endpoint, user="root", password="toor") as root:
        root.user_change_password("alice", "secret")


def test_what_is_refused(guarded: Member) -> None:
    async def run() -> None:
        async with Client(guarded.endpoint, user="alice", password="wrong") as client:
            with pytest.raises(PermissionDeniedError, match="authentication failed"):
                await client.get("a/1")
            with pytest.raises(PermissionDeniedError, match="authentication failed"):
                await client.watch("a/1").next(5)
        async with Client(guarded.endpoint) as client:
            with pytest.raises(PermissionDeniedError, match="user name is empty"):
                await client.put("a/1", "x")
            with pytest.raises(PermissionDeniedError, match=r"^etcdserver: user name is empty$"):
                await client.watch("a/1").next(5)
        async with Client(guarded.endpoint, user="alice", password="secret") as client:
            await client.put("a/1", "x")
            with pytest.raises(PermissionDeniedError) as caught:
                await client.put("b/1", "x")
            assert not caught.value.maybe_applied
            with pytest.raises(PermissionDeniedError) as caught:
                await client.watch("b/1").next(5)
            assert caught.value.text == "etcdserver: permission denied"

    asyncio.run(run())


def test_calls_log_in_again(guarded: Member) -> None:
    async def run() -> None:
        async with Client(guarded.endpoint, user="alice", password="secret") as client:
            first = await client.put("a/n", "0")
            await asyncio.to_thread(void_tokens, guarded)
            await asyncio.gather(*[client.put("a/n", str(number)) for number in range(20)])
            found = await client.get("a/n")
            assert found is not None
            assert found.mod_revision == first.header.revision + 20

    asyncio.run(run())


def test_users_before_and_after_auth_is_switched_on(guarded: Member) -> None:
    async def run() -> None:
        async with (
            Client(guarded.endpoint, user="root", password="toor") as root,
            Client(guarded.endpoint, user="alice", password="secret") as alice,
        ):
            await root.auth_disable()
            try:
                await alice.put("b/1", "x")  # anybody may do anything
            finally:
                await root.auth_enable()
            async with alice.watch("a/", prefix=True):
                pass
            with pytest.raises(PermissionDeniedError):
                await alice.put("b/1", "x")
            await alice.put("a/1", "x")

    asyncio.run(run())


def test_a_lease_alone_logs_in_again(guarded: Member) -> None:
    """A program that only holds a lock makes no other call that would do it."""

    async def run() -> None:
        async with (
            Client(guarded.endpoint, user="alice", password="secret") as client,
            client.lock("a/job", ttl_s=3) as lock,
        ):
            await asyncio.to_thread(void_tokens, guarded)
            await asyncio.sleep(5)
            assert lock.held

    asyncio.run(run())


def test_watches_leases_and_snapshots_log_in_again(guarded: Member, tmp_path_factory: pytest.TempPathFactory) -> None:
    async def run() -> None:
        proxy = await Proxy(guarded.client_port).start()
        try:
            async with Client(proxy.endpoint, user="alice", password="secret") as client:
                lease = await client.lease(3)
                async with client.watch("a/w/", prefix=True) as watcher:
                    for number in range(3):
                        await asyncio.to_thread(void_tokens, guarded)
                        proxy.cut()
                        await asyncio.sleep(1)
                        await client.put(f"a/w/{number}", "x", lease=lease.id)
                        batch = await watcher.next(10)
                        assert batch is not None
                        assert [event.kv.key for event in batch.events] == [f"a/w/{number}".encode()]
                await asyncio.sleep(1.5)
                assert not lease.lost
                await lease.revoke()
            path = tmp_path_factory.mktemp("auth") / "snap.db"
            async with Client(proxy.endpoint, user="root", password="toor") as root:
                await root.get("a")
                with BlockingClient(guarded.endpoint, user="root", password="toor") as other:
                    await asyncio.to_thread(other.user_change_password, "root", "toor")
                assert await root.snapshot(str(path)) == path.stat().st_size
        finally:
            await proxy.close()

    asyncio.run(run())


def test_watches_outlive_a_member_that_forgets_its_tokens(guarded: Member) -> None:
    async def run() -> None:
        async with (
            Client(guarded.endpoint, user="alice", password="secret") as client,
            Client(guarded.endpoint, user="alice", password="secret") as other,
            client.watch("a/r/1") as first,
            client.watch("a/r/2") as second,
        ):
            await asyncio.to_thread(guarded.stop)
            await asyncio.to_thread(guarded.start)
            for number, watcher in enumerate((first, second), 1):
                await other.put(f"a/r/{number}", "x")
                batch = await watcher.next(30)
                assert batch is not None
                assert [event.kv.key for event in batch.events] == [f"a/r/{number}".encode()]

    asyncio.run(run())


TO_COME = b"abcdefghijklmnop.99999999"
"""The token of a cluster before its restore: real etcd keeps calls waiting until its log has so many entries."""


def test_who_was_logged_in_before_a_restore_logs_in_again(guarded: Member) -> None:
    async def restore(client: Client, proxy: Proxy) -> None:
        link = await client.channel.link()
        client.channel._token = TO_COME
        proxy.cut()
        await link.gone

    async def run() -> None:
        proxy = await Proxy(guarded.client_port).start()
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
                assert len({str(stream.headers) for stream in streams if stream is not None}) == 1  # by one login
        finally:
            await proxy.close()

    asyncio.run(run())


def test_a_login_goes_on_when_the_call_is_given_up(guarded: Member) -> None:
    """So whoever has less patience than a login takes gets in, too."""

    async def run() -> None:
        proxy = await Proxy(guarded.client_port).start()
        try:
            async with Client(proxy.endpoint, user="alice", password="secret") as client:
                await client.channel.link()
                proxy.swallow_answers(True)
                with pytest.raises(DeadlineError):
                    await client.get("a/old", timeout_s=0.2)
                assert client.channel._token is None
                proxy.swallow_answers(False)
                await asyncio.sleep(1)
                assert client.channel._token
        finally:
            await proxy.close()

    asyncio.run(run())
