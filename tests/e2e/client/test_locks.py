"""Locks and elections when things go wrong: one holder at a time, and nothing left in the queue."""

from __future__ import annotations

import asyncio
import signal
import threading
import time
from collections.abc import Awaitable, Callable

import pytest

from quorate.client import BlockingClient, Client, Election, EtcdError, LeaseLostError, Lock, lease
from quorate.client.policy import clock_s
from quorate.client.recipes import Mutex
from tests.e2e.client.proxy import Proxy
from tests.support.oracle import Member

pytestmark = [pytest.mark.oracle, pytest.mark.process]
LIMIT_S = 30


def run(member: Member, body: Callable[[Client], Awaitable[None]]) -> None:
    async def main() -> None:
        async with Client(member.endpoint) as client:
            await client.delete("", prefix=True)
            await asyncio.wait_for(body(client), LIMIT_S)

    asyncio.run(main())


async def queue(client: Client, name: str, length: int) -> list[int]:
    """Wait until so many stand in line; return their leases, the holder's first."""
    while True:
        found = await client.range(f"{name}/", prefix=True, order="ascend", sort_by="create")
        if len(found.kvs) == length:
            return [kv.lease for kv in found.kvs]
        await asyncio.sleep(0.01)


async def no_leases(client: Client) -> None:
    """Wait until all are revoked: on a slow machine that goes on behind the release."""
    while await client.leases():
        await asyncio.sleep(0.01)


def test_a_waiter_whose_lease_is_revoked_does_not_hold(member: Member) -> None:
    async def body(client: Client) -> None:
        first, second, third = [client.lock("revoked") for _ in range(3)]
        await first.acquire()
        waiting = asyncio.create_task(second.acquire())
        await client.lease_revoke((await queue(client, "revoked", 2))[1])
        last = asyncio.create_task(third.acquire())
        await queue(client, "revoked", 2)
        await first.release()
        with pytest.raises(LeaseLostError):
            await waiting
        await last
        assert (second.held, second.lost, third.held) == (False, True, True)
        await third.release()

    run(member, body)


def test_a_holder_whose_lease_is_revoked_is_stopped(member: Member) -> None:
    async def body(client: Client) -> None:
        async def work(turn: Lock | Election) -> None:
            async with turn:
                await client.lease_revoke((await queue(client, "stopped", 1))[0])
                await asyncio.sleep(LIMIT_S)

        for turn in (client.lock("stopped"), client.lead("stopped", "me")):
            with pytest.raises(LeaseLostError):
                await work(turn)
            assert not turn.held

        lock = client.lock("stopped")
        await lock.acquire()
        await client.compact((await client.put("elsewhere", "x")).header.revision)
        await client.delete(lock.key)
        await lock.wait_lost(timeout_s=LIMIT_S)
        await lock.acquire(10)  # what was lost needs no release
        assert lock.held
        await lock.release()

    run(member, body)


def test_one_object_is_one_place(member: Member) -> None:
    async def body(client: Client) -> None:
        lock = client.lock("shared", ttl_s=3)
        inside: list[int] = []

        async def work(number: int) -> None:
            async with lock:
                assert inside == []
                inside.append(number)
                await asyncio.sleep(0.01)
                if number % 2:
                    await lock.release()  # early, and the end of the block does no harm to the next one
                inside.remove(number)

        await asyncio.gather(*[work(number) for number in range(6)])
        await no_leases(client)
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
        await no_leases(client)

    run(member, body)


def test_who_waits_for_a_lost_lock_does_not_let_its_block_go_on(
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
        await lock.acquire(LIMIT_S / 2)  # before the event loop could end the block
        assert working.done()
        with pytest.raises(LeaseLostError):
            await working
        await lock.release()

    run(member, body)


def test_a_block_ends_when_another_task_gives_its_lock_back(member: Member) -> None:
    async def body(client: Client) -> None:
        lock = client.lock("given back")
        inside = asyncio.Event()

        async def work() -> None:
            async with lock:
                inside.set()
                await asyncio.sleep(1)

        working = asyncio.create_task(work())
        await inside.wait()
        await lock.release()  # as who had it before, and has not seen that it was lost
        with pytest.raises(LeaseLostError):
            await working
        async with lock:
            assert lock.held

    run(member, body)


def test_threads_that_share_a_lock(member: Member) -> None:
    """One that has lost it, or did not get it, cannot give back what another one has."""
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
        lock.release()  # what an ended thread has left
        assert not lock.held


def test_an_election_is_given_up_by_another_task(member: Member) -> None:
    async def body(client: Client) -> None:
        async with client.lead("given up"):
            second = client.election("given up")
            waiting = asyncio.create_task(second.campaign("two"))
            await queue(client, "given up", 2)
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
        await no_leases(client)

    run(member, body)


def test_a_block_that_wakes_without_its_lock_does_nothing_more(member: Member) -> None:
    """As after SIGSTOP: everything that the event loop had to do is due at once."""

    async def body(client: Client) -> None:
        late: list[float] = []

        async def work() -> None:
            async with client.lock("asleep", ttl_s=2):
                begun_s = time.monotonic()
                # Nothing of the block is due when the loop stands still: what is, takes its step before any limit.
                asyncio.get_running_loop().call_soon(time.sleep, 3)
                while not late:
                    await asyncio.sleep(1)
                    late.extend([time.monotonic() - begun_s] if time.monotonic() - begun_s > 2 else [])

        with pytest.raises(LeaseLostError):
            await work()
        assert late == []

    run(member, body)


@pytest.mark.parametrize("how", ["timeout", "cancel"])
def test_giving_up_is_quick_when_the_server_is_silent(member: Member, how: str) -> None:
    async def body(client: Client) -> None:
        proxy = await Proxy(member.client_port).start()
        async with client.lock("silent"), Client(proxy.endpoint) as other:
            waiting = asyncio.create_task(other.lock("silent").acquire(1.0 if how == "timeout" else None))
            await queue(client, "silent", 2)
            proxy.swallow_answers(True)
            begun_s = time.monotonic()
            if how == "cancel":
                waiting.cancel()
            with pytest.raises(TimeoutError if how == "timeout" else asyncio.CancelledError):
                await waiting
            assert time.monotonic() - begun_s < 4.5  # less than a call's own limit, and there were many
            proxy.swallow_answers(False)
            await queue(client, "silent", 1)
        await proxy.close()

    run(member, body)


def test_waiting_survives_compaction_and_cuts(member: Member) -> None:
    async def body(client: Client) -> None:
        proxy = await Proxy(member.client_port).start()
        first = client.lock("compacted")
        await first.acquire()
        async with Client(proxy.endpoint) as other:
            second = other.lock("compacted")
            waiting = asyncio.create_task(second.acquire())
            passing = asyncio.create_task(other.barrier(first.key).wait())
            await queue(client, "compacted", 2)
            for _ in range(3):
                written = await client.put("elsewhere", "x")
                await client.compact(written.header.revision)
                seen = proxy.connections
                proxy.cut()
                while proxy.connections == seen:
                    await asyncio.sleep(0.01)
            assert not waiting.done()
            await first.release()
            await waiting
            await passing
            await second.release()
        await proxy.close()

    run(member, body)


def test_a_cut_while_the_lease_is_granted(member: Member) -> None:
    """The answer is lost; the wait goes on with another lease, and the first one is taken back."""

    async def body(client: Client) -> None:
        proxy = await Proxy(member.client_port).start()
        async with Client(proxy.endpoint) as other:
            await other.get("k")
            proxy.swallow_answers(True)
            lock = other.lock("granted")
            waiting = asyncio.create_task(lock.acquire())
            while not await client.leases():
                await asyncio.sleep(0.01)
            proxy.cut()
            proxy.swallow_answers(False)
            await waiting
            assert lock.held
            await lock.release()
            await no_leases(client)
        await proxy.close()

    run(member, body)


def test_a_lease_by_number_that_was_given_up_is_not_renewed(member: Member) -> None:
    async def body(client: Client) -> None:
        granting = asyncio.create_task(client.lease(60, lease_id=7))
        await asyncio.sleep(0)
        granting.cancel()
        await asyncio.wait({granting})
        while client.channel._cleanups:
            await asyncio.sleep(0.01)
        assert await client.leases() == []

    run(member, body)


def test_a_body_keeps_its_own_error_when_the_server_is_away(member: Member) -> None:
    async def body(client: Client) -> None:
        proxy = await Proxy(member.client_port).start()

        async def fail(other: Client) -> None:
            async with other.lock("error"):
                proxy.swallow_answers(True)
                raise ValueError("its own")

        async with Client(proxy.endpoint) as other:
            with pytest.raises(ValueError, match="its own"):
                await fail(other)
            proxy.swallow_answers(False)
        await proxy.close()

    run(member, body)


def test_closing_the_client_gives_locks_back(member: Member) -> None:
    async def body(client: Client) -> None:
        other = Client(member.endpoint)
        held, waited = other.lock("closed"), other.lock("closed")
        await held.acquire()
        waiting = asyncio.create_task(waited.acquire())
        await queue(client, "closed", 2)
        await other.close()
        with pytest.raises(EtcdError):
            await waiting
        await queue(client, "closed", 0)
        await no_leases(client)

    run(member, body)


def test_an_interrupted_wait_leaves_the_queue(member: Member) -> None:
    """Ctrl-C while a blocking client waits for a lock, at which the program ends."""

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


def test_a_turn_that_nobody_took_is_not_held() -> None:
    async def body() -> None:
        client = Client("127.0.0.1:1")
        turns: list[Mutex] = [client.lock("none"), client.election("none")]
        assert [(turn.held, turn.lost, turn.key) for turn in turns] == [(False, True, b"")] * 2
        await client.lock("none").release()
        await client.close()

    asyncio.run(body())
