"""Locks and elections under faults: there is one holder at a time, and no waiter's key is leaked."""

import asyncio
import signal
import threading
import time
from collections.abc import Awaitable, Callable

import pytest

from quorate.client import BlockingClient, Client, Election, EtcdError, LeaseLostError, Lock, lease, ops
from quorate.client.blocking import BlockingElection, BlockingLock
from quorate.client.policy import clock_s
from quorate.client.recipes import Mutex
from quorate.compat import etcd3
from quorate.proto.rpc_pb2 import Compare
from tests.support.oracle import Member
from tests.support.tcp_proxy import Proxy
from tests.support.waiting import async_until

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]
LIMIT_S = 30


def run(member: Member, body: Callable[[Client], Awaitable[None]]) -> None:
    async def main() -> None:
        async with Client(member.endpoint) as client:
            await client.delete("", from_key=True)
            await asyncio.wait_for(body(client), LIMIT_S)

    asyncio.run(main())


async def wait_for_queue(client: Client, name: str, length: int) -> list[int]:
    """Wait until `length` clients hold or wait for the lock. Return their lease IDs, starting with the holder's."""
    found = []

    async def has_length() -> bool:
        found[:] = (await client.range(f"{name}/", prefix=True, order="ascend", sort_by="create")).kvs
        return len(found) == length

    await async_until(has_length)
    return [kv.lease for kv in found]


async def wait_for_no_leases(client: Client) -> None:
    """Wait until all leases are revoked. On a slow machine, revocation can finish after `release` returns."""

    async def has_none() -> bool:
        return not await client.leases()

    await async_until(has_none)


def test_waiter_with_revoked_lease_does_not_acquire_lock(member: Member) -> None:
    async def body(client: Client) -> None:
        first, second, third = [client.lock("revoked") for _ in range(3)]
        await first.acquire()
        waiting = asyncio.create_task(second.acquire())
        await client.lease_revoke((await wait_for_queue(client, "revoked", 2))[1])
        last = asyncio.create_task(third.acquire())
        await wait_for_queue(client, "revoked", 2)
        await first.release()
        with pytest.raises(LeaseLostError):
            await waiting
        await last
        assert (second.held, second.lost, third.held) == (False, True, True)
        await third.release()

    run(member, body)


def test_lock_holder_is_cancelled_when_its_lease_is_revoked(member: Member) -> None:
    async def body(client: Client) -> None:
        async def work(mutex: Lock | Election) -> None:
            async with mutex:
                await client.lease_revoke((await wait_for_queue(client, "stopped", 1))[0])
                await asyncio.sleep(LIMIT_S)

        for mutex in (client.lock("stopped"), client.lead("stopped", "me")):
            with pytest.raises(LeaseLostError):
                await work(mutex)
            assert not mutex.held

        lock = client.lock("stopped")
        await lock.acquire()
        await client.compact((await client.put("elsewhere", "x")).header.revision)
        await client.delete(lock.key)
        await lock.wait_lost(timeout_s=LIMIT_S)
        # After a lock was lost, acquire() works again without a call to release() first.
        await lock.acquire(10)
        assert lock.held
        await lock.release()

    run(member, body)


def test_tasks_sharing_one_lock_object_exclude_each_other(member: Member) -> None:
    async def body(client: Client) -> None:
        lock = client.lock("shared", ttl_s=3)
        inside: list[int] = []

        async def work(number: int) -> None:
            async with lock:
                assert inside == []
                inside.append(number)
                await asyncio.sleep(0.01)
                if number % 2:
                    # Release the lock early. Leaving the `async with` block afterwards must not release the lock a
                    # second time, because another task may hold it by then.
                    await lock.release()
                inside.remove(number)

        await asyncio.gather(*[work(number) for number in range(6)])
        await wait_for_no_leases(client)
        async with lock:
            with pytest.raises(RuntimeError, match="this task"):
                await lock.acquire()
            assert lock.held

        election = client.election("shared", ttl_s=3)
        await election.campaign("one")
        with pytest.raises(TimeoutError):
            await asyncio.create_task(election.campaign("two", 0.1))
        assert (await election.leader()).value == b"one"
        await election.resign()
        await wait_for_no_leases(client)

    run(member, body)


def test_reacquiring_expired_lock_first_cancels_previous_holder(
    member: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def body(client: Client) -> None:
        lock = client.lock("lost", ttl_s=60)
        inside = asyncio.Event()

        async def work() -> None:
            async with lock:
                inside.set()
                await asyncio.sleep(LIMIT_S)

        working = asyncio.create_task(work())
        await inside.wait()
        monkeypatch.setattr(lease, "clock_s", lambda: clock_s() + 60)
        # The holder's lease has now expired, but the timer that would cancel the holder has not fired yet.
        await lock.acquire(LIMIT_S / 2)
        assert working.done()
        with pytest.raises(LeaseLostError):
            await working
        await lock.release()

    run(member, body)


def test_holder_is_cancelled_when_another_task_releases_its_lock(member: Member) -> None:
    async def body(client: Client) -> None:
        lock = client.lock("given back")
        inside = asyncio.Event()

        async def work() -> None:
            async with lock:
                inside.set()
                await asyncio.sleep(1)

        working = asyncio.create_task(work())
        await inside.wait()
        # Release the lock from a task that does not hold it. A former holder could do this by mistake.
        await lock.release()
        with pytest.raises(LeaseLostError):
            await working
        async with lock:
            assert lock.held

    run(member, body)


def test_thread_cannot_release_lock_held_by_another_thread(member: Member) -> None:
    """Neither a thread that has lost the lock nor a thread that failed to acquire it can release the lock."""
    with BlockingClient(member.endpoint) as client:
        lock = client.lock("threads", timeout_s=LIMIT_S)
        seen: list[object] = []

        def work() -> None:
            with pytest.raises(TimeoutError):
                lock.acquire(0.1)
            with pytest.raises(RuntimeError, match="another thread"):
                lock.release()
            tried.set()
            with lock:
                seen.append(lock.revision)
                taken.set()
                assert released.wait(LIMIT_S)
                seen.append(lock.held)

        tried, taken, released = threading.Event(), threading.Event(), threading.Event()
        lock.acquire()
        client.lease_revoke(client.range("threads/", prefix=True).kvs[0].lease)
        lock.wait_lost(timeout_s=LIMIT_S)
        thread = threading.Thread(target=work)
        thread.start()
        assert tried.wait(LIMIT_S)
        assert not lock.held
        lock.release()
        assert taken.wait(LIMIT_S)
        with pytest.raises(RuntimeError, match="another thread"):
            lock.release()
        released.set()
        thread.join(LIMIT_S)
        assert seen == [lock.revision, True]

        thread = threading.Thread(target=lock.acquire)
        thread.start()
        thread.join(LIMIT_S)
        assert lock.held
        # This thread may release the lock, because the thread that acquired the lock has exited.
        lock.release()
        assert not lock.held


def test_resign_from_another_task_aborts_pending_campaign(member: Member) -> None:
    async def body(client: Client) -> None:
        async with client.lead("given up"):
            second = client.election("given up")
            waiting = asyncio.create_task(second.campaign("two"))
            await wait_for_queue(client, "given up", 2)
            await second.resign()
            with pytest.raises(TimeoutError):
                await waiting
            waiting = asyncio.create_task(second.campaign("not yet begun"))
            await asyncio.sleep(0)
            await second.resign()
            with pytest.raises(TimeoutError):
                await waiting
        await second.campaign("again", 10)
        await second.resign()
        await wait_for_no_leases(client)

    run(member, body)


def test_holder_does_not_resume_after_pause_longer_than_ttl(member: Member) -> None:
    """The test blocks the event loop for longer than the lock's TTL, to simulate a process paused by SIGSTOP."""

    async def body(client: Client) -> None:
        late: list[float] = []

        async def work() -> None:
            async with client.lock("asleep", ttl_s=2):
                started_s = time.monotonic()
                # Use call_soon, so that the event loop is blocked only after this task has gone to sleep. If the task
                # were runnable during the pause, it would resume before the lease's expiry timer could cancel it.
                asyncio.get_running_loop().call_soon(time.sleep, 2.2)
                while not late:
                    await asyncio.sleep(1)
                    late.extend([time.monotonic() - started_s] if time.monotonic() - started_s > 2 else [])

        with pytest.raises(LeaseLostError):
            await work()
        assert late == []

    run(member, body)


@pytest.mark.parametrize("how", ["timeout", "cancel"])
def test_lock_wait_ends_before_its_cleanup_on_timeout_or_cancel_when_server_hangs(member: Member, how: str) -> None:
    async def body(client: Client) -> None:
        proxy = await Proxy(member.client_port).start()
        async with client.lock("silent"), Client(proxy.endpoint) as other:
            lock = other.lock("silent", ttl_s=2 * LIMIT_S)  # the revocation is retried for as long as the TTL
            waiting = asyncio.create_task(lock.acquire(LIMIT_S if how == "timeout" else None))
            await wait_for_queue(client, "silent", 2)
            proxy.hold_responses(True)
            if how == "cancel":
                waiting.cancel()
            else:
                lock._wait_timeout.reschedule(0)  # a short timeout could expire before the lock is in the queue
            for _ in range(40):  # 4 s of the loop's timers; a pause of the process uses up only one of them
                await asyncio.wait({waiting}, timeout=0.1)
            assert waiting.done(), "the wait must end while the hung server still owes the revocation"
            with pytest.raises(TimeoutError if how == "timeout" else asyncio.CancelledError):
                await waiting
            proxy.hold_responses(False)
            await wait_for_queue(client, "silent", 1)
        await proxy.close()

    run(member, body)


def test_lock_and_barrier_waiters_survive_compaction_and_disconnects(member: Member) -> None:
    async def body(client: Client) -> None:
        proxy = await Proxy(member.client_port).start()
        first = client.lock("compacted")
        await first.acquire()
        async with Client(proxy.endpoint) as other:
            second = other.lock("compacted")
            waiting = asyncio.create_task(second.acquire())
            passing = asyncio.create_task(other.barrier(first.key).wait())
            await wait_for_queue(client, "compacted", 2)
            for _ in range(3):
                written = await client.put("elsewhere", "x")
                await client.compact(written.header.revision)
                seen = proxy.connections
                proxy.cut()
                await async_until(lambda seen=seen: proxy.connections > seen)
            assert not waiting.done()
            await first.release()
            await waiting
            await passing
            await second.release()
        await proxy.close()

    run(member, body)


def test_lock_is_acquired_when_lease_grant_response_is_lost(member: Member) -> None:
    """The client requests a second lease for the lock, and revokes the lease whose grant response was lost."""

    async def body(client: Client) -> None:
        proxy = await Proxy(member.client_port).start()
        async with Client(proxy.endpoint) as other:
            await other.get("k")
            proxy.hold_responses(True)
            lock = other.lock("granted")
            waiting = asyncio.create_task(lock.acquire())
            await async_until(client.leases)
            proxy.cut()
            proxy.hold_responses(False)
            await waiting
            assert lock.held
            await lock.release()
            await wait_for_no_leases(client)
        await proxy.close()

    run(member, body)


def test_cancelled_lease_grant_with_explicit_id_leaves_no_lease(member: Member) -> None:
    async def body(client: Client) -> None:
        granting = asyncio.create_task(client.lease(60, lease_id=7))
        await asyncio.sleep(0)
        granting.cancel()
        await asyncio.wait({granting})
        await async_until(lambda: not client.channel._cleanups)
        assert await client.leases() == []

    run(member, body)


def test_exception_in_lock_block_propagates_when_server_hangs(member: Member) -> None:
    async def body(client: Client) -> None:
        proxy = await Proxy(member.client_port).start()

        async def fail(other: Client) -> None:
            async with other.lock("error"):
                proxy.hold_responses(True)
                raise ValueError("its own")

        async with Client(proxy.endpoint) as other:
            with pytest.raises(ValueError, match="its own"):
                await fail(other)
            proxy.hold_responses(False)
        await proxy.close()

    run(member, body)


def test_closing_client_releases_its_locks(member: Member) -> None:
    async def body(client: Client) -> None:
        other = Client(member.endpoint)
        held, waited = other.lock("closed"), other.lock("closed")
        await held.acquire()
        waiting = asyncio.create_task(waited.acquire())
        await wait_for_queue(client, "closed", 2)
        await other.close()
        with pytest.raises(EtcdError):
            await waiting
        await wait_for_queue(client, "closed", 0)
        await wait_for_no_leases(client)

    run(member, body)


@pytest.mark.parametrize("how", ["lease revoked", "key deleted"])
def test_blocking_lock_and_election_notice_their_loss(member: Member, how: str) -> None:
    with BlockingClient(member.endpoint) as client:

        def lose(mutex: BlockingLock | BlockingElection) -> None:
            with mutex:
                if how == "key deleted":
                    client.delete(mutex.key)
                else:
                    client.lease_revoke(client.range(mutex.key).kvs[0].lease)
                mutex.wait_lost(timeout_s=LIMIT_S)
                assert not mutex.held

        for mutex in (client.lock("lost", ttl_s=3600), client.lead("lost", "me", ttl_s=3600)):
            with pytest.raises(LeaseLostError):
                lose(mutex)


def fence(mutex: Mutex | BlockingLock | BlockingElection) -> Compare:
    return ops.create_revision(mutex.key, "=", mutex.revision)


@pytest.mark.parametrize("how", ["lease revoked", "key deleted", "resigned"])
def test_fenced_write_of_a_former_leader_fails_its_comparison(member: Member, how: str) -> None:
    with etcd3.client("127.0.0.1", member.client_port) as old:
        client = old.channel
        leader = client.election("fenced")
        leader.campaign("me")
        number = client.range(leader.key).kvs[0].lease

        def results() -> list[bool]:
            fences = [fence(leader), ops.version(leader.key, ">", 0), ops.lease(leader.key, "=", number)]
            passed = [client.txn([each], [ops.put("work", "v")]).succeeded for each in fences]
            return [*passed, old.transaction([old.transactions.create(leader.key) == leader.revision])[0]]

        assert results() == [True] * 4
        if how == "resigned":
            leader.resign(timeout_s=LIMIT_S)
        elif how == "key deleted":
            client.delete(leader.key)
        else:
            client.lease_revoke(number)
        leader.wait_lost(timeout_s=LIMIT_S)
        assert (leader.key, results()) == (b"", [False] * 4)
        leader.resign()


def test_only_the_current_holder_passes_its_fence(member: Member) -> None:
    async def body(client: Client) -> None:
        async def passes(compare: Compare) -> bool:
            return (await client.txn([compare], [ops.put("work", "v")])).succeeded

        first, second = client.lock("fenced"), client.lock("fenced")
        await first.acquire()
        earlier, token = fence(first), first.revision
        waiting = asyncio.create_task(second.acquire())
        await wait_for_queue(client, "fenced", 2)
        with pytest.raises(LeaseLostError):
            fence(second)
        await first.release()
        await waiting

        waiting = asyncio.create_task(first.acquire())
        for _ in range(20):  # while its lease is granted, while it joins the queue, and while it waits
            assert not await passes(fence(first))
        await wait_for_queue(client, "fenced", 2)
        assert (await passes(fence(first)), first.revision) == (False, token)
        await second.release()
        await waiting
        assert [await passes(each) for each in (earlier, fence(second), fence(first))] == [False, False, True]

    run(member, body)


def test_lease_is_revoked_only_once(member: Member) -> None:
    """A second revocation would end another lease that has been granted with the same ID."""
    with BlockingClient(member.endpoint) as other:
        with BlockingClient(member.endpoint) as client, client.lock("once") as lock, client.lease(60) as held:
            numbers = [client.range(lock.key).kvs[0].lease, held.id]
            lock.release(timeout_s=LIMIT_S)
            held.revoke()
            for number in numbers:
                other.lease_grant(60, lease_id=number)
        for number in numbers:
            assert other.lease_time_to_live(number).TTL > 0
            other.lease_revoke(number)


def test_ctrl_c_removes_waiter_from_lock_queue(member: Member) -> None:
    """Ctrl-C ends a program while its blocking client waits for a lock."""

    def wait() -> None:
        with BlockingClient(member.endpoint) as other:
            other.lock("interrupted").acquire()

    with BlockingClient(member.endpoint) as client, client.lock("interrupted"):

        def interrupt() -> None:
            while client.range("interrupted/", prefix=True).count < 2:
                time.sleep(0.01)
            signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)

        thread = threading.Thread(target=interrupt)
        thread.start()
        with pytest.raises(KeyboardInterrupt):
            wait()
        assert client.range("interrupted/", prefix=True).count == 1
        thread.join()


def test_new_lock_and_election_are_not_held() -> None:
    async def body() -> None:
        client = Client("127.0.0.1:1")
        mutexes: list[Mutex] = [client.lock("none"), client.election("none")]
        assert [(mutex.held, mutex.lost, mutex.key) for mutex in mutexes] == [(False, True, b"")] * 2
        await client.lock("none").release()
        await client.close()

    asyncio.run(body())
