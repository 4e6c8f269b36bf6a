"""An interrupt or a cancellation at any point leaks no lease, key, task or thread."""

import asyncio
import threading
from collections.abc import Callable, Coroutine, Iterator
from contextlib import suppress
from functools import partial
from itertools import count
from typing import Any
from unittest.mock import Mock

import pytest

from quorate.client import BlockingClient, Client, ClosedError, EtcdError, link
from quorate.client.runner import STEP_S
from tests.e2e.client.interrupts import SignalInjector, canceled_at, interrupt
from tests.support.oracle import Member
from tests.support.waiting import until

pytestmark = [
    pytest.mark.tier("ci"),
    pytest.mark.process,
    # An interrupt can arrive between creating a coroutine and awaiting it. Python's warning about that is harmless.
    pytest.mark.filterwarnings("ignore:coroutine .* was never awaited"),
]
TTL_S = 600  # long enough that a leaked lease does not expire before the check
LIMIT_S = 20
Work = Callable[[Client], Coroutine[Any, Any, None]]


def assert_no_keys_or_leases(client: BlockingClient) -> None:
    assert client.range("", prefix=True, keys_only=True).count == 0
    # Poll, because the client may still be revoking a lease in the background.
    until(lambda: not client.leases(), LIMIT_S)


def clear(member: Member) -> None:
    """Delete all keys and revoke all leases."""
    with BlockingClient(member.endpoint) as client:
        client.delete("", from_key=True)
        for lease in client.leases():
            with suppress(EtcdError):  # the lease may have expired in the meantime
                client.lease_revoke(lease)


@pytest.fixture
def empty_member(member: Member) -> Iterator[Member]:
    """The shared member, with all keys and leases removed before and after the test."""
    clear(member)
    yield member
    clear(member)


@pytest.fixture
def client(empty_member: Member) -> Iterator[BlockingClient]:
    with BlockingClient(empty_member.endpoint) as client:
        yield client


def each_signal_check(handler: Callable[[], object]) -> Iterator[SignalInjector]:
    """Yield injectors that run `handler` at CPython's first check for signals, then at the second check, and so on.

    Stop when an injector did not fire, because the code under test has then been interrupted at every possible point.
    """
    for at in count():
        injector = SignalInjector(at, handler)
        yield injector
        if not injector.fired:
            assert at > 20
            return


ACQUISITIONS: dict[str, Callable[[BlockingClient], object]] = {
    "acquire": lambda client: client.lock("interrupted", ttl_s=TTL_S).acquire(),
    "with lock": lambda client: client.lock("interrupted", ttl_s=TTL_S).__enter__(),
    "campaign": lambda client: client.election("interrupted", ttl_s=TTL_S).campaign("me"),
    "with lead": lambda client: client.lead("interrupted", "me", ttl_s=TTL_S).__enter__(),
    # Unlike the lease of a lock or an election, a plain lease is not revoked when the client closes.
    "lease": lambda client: client.lease(TTL_S),
}


@pytest.mark.parametrize("what", ACQUISITIONS)
def test_interrupt_while_acquiring_lock_leadership_or_lease_leaks_no_key_or_lease(
    client: BlockingClient, what: str
) -> None:
    for injector in each_signal_check(interrupt):
        with suppress(KeyboardInterrupt), injector:
            ACQUISITIONS[what](client)
        if injector.fired:
            assert_no_keys_or_leases(client)


def test_interrupt_while_a_slow_call_is_supervised_leaves_the_client_usable(client: BlockingClient) -> None:
    for injector in each_signal_check(interrupt):
        with suppress(KeyboardInterrupt), injector:
            client._runner._supervise(lambda _: True, None)
    with pytest.raises(TimeoutError, match="still waiting"):
        client.watch("silent").next(timeout_s=2 * STEP_S)


@pytest.mark.parametrize("block", [False, True])
def test_interrupted_lock_release_can_be_retried(client: BlockingClient, block: bool) -> None:
    for injector in each_signal_check(interrupt):
        lock = client.lock("interrupted", ttl_s=TTL_S)
        if block:
            lock.__enter__()
        else:
            lock.acquire()
        with suppress(KeyboardInterrupt), injector:
            if block:
                lock.__exit__(None, None, None)
            else:
                lock.release()
        lock.release()
        assert_no_keys_or_leases(client)


def test_client_can_be_closed_from_signal_handler(empty_member: Member) -> None:
    threads = {*threading.enumerate()}
    for at in count():
        client = BlockingClient(empty_member.endpoint)
        client.get("k")
        injector = SignalInjector(at, client.close)
        with suppress(EtcdError, RuntimeError), injector:
            client.lock("interrupted", ttl_s=TTL_S).acquire()
        client.close()
        assert threads.issuperset(threading.enumerate())
        if not injector.fired:
            break
    with BlockingClient(empty_member.endpoint) as client:
        assert_no_keys_or_leases(client)


async def held(client: Client) -> None:
    async with client.lock("step", ttl_s=TTL_S):
        await client.put("under the lock", "x")


async def waited(client: Client) -> None:
    """Wait for a lock whose holder releases it shortly afterwards."""
    first = client.lock("step", ttl_s=TTL_S)
    await first.acquire()
    releasing = asyncio.get_running_loop().call_later(0.005, lambda: asyncio.ensure_future(first.release()))
    try:
        async with client.lock("step", ttl_s=TTL_S):
            pass
    finally:
        releasing.cancel()
        await first.release()


async def led(client: Client) -> None:
    async with client.lead("step", "me", ttl_s=TTL_S) as election:
        await election.proclaim("still me")


async def leased(client: Client) -> None:
    async with await client.lease(TTL_S) as lease:
        await client.put("leased", "x", lease=lease.id)


async def watched(client: Client) -> None:
    async with client.watch("step", prefix=True) as watcher:
        await client.put("step", "x")
        await watcher.next()


async def mirrored(client: Client) -> None:
    async with client.mirror("step") as live:
        written = await client.put("step", "x")
        await live.wait_for(written.header.revision)


@pytest.mark.parametrize("late", [False, True])
@pytest.mark.parametrize("work", [held, waited, led, leased, watched, mirrored], ids=lambda work: work.__name__)
def test_cancellation_at_any_await_leaks_no_task_lease_or_key(empty_member: Member, work: Work, late: bool) -> None:
    async def main() -> None:
        async with Client(empty_member.endpoint) as client:
            for at in count():
                before = asyncio.all_tasks()
                try:
                    if not await canceled_at(work(client), at, late):
                        break
                except asyncio.CancelledError:
                    pass
                async with asyncio.timeout(LIMIT_S):
                    while asyncio.all_tasks() != before or await client.leases():
                        await asyncio.sleep(0)
                found = await client.range("", prefix=True, keys_only=True)
                assert {kv.key for kv in found.kvs} <= {b"step", b"under the lock"}
            assert at > 1

    asyncio.run(main())


@pytest.mark.parametrize("late", [False, True])
def test_cancelled_connect_aborts_connections_it_opened(late: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """The client dials two addresses, and only the second connects. A cancellation must close that connection."""
    monkeypatch.setattr(link, "STAGGER_S", 0.001)
    made: list[Mock] = []

    async def connect(pause_s: float) -> Any:
        await asyncio.sleep(pause_s)
        made.append(Mock())
        return made[-1]

    async def work() -> None:
        winner, _ = await link.race([partial(connect, LIMIT_S), partial(connect, 0.001)], lambda each: each.abort())
        assert winner is not None
        winner.abort()

    async def main() -> None:
        for at in count():
            with suppress(asyncio.CancelledError):
                if not await canceled_at(work(), at, late):
                    break
            assert all(each.abort.called for each in made)
        assert at > 2
        assert made

    asyncio.run(main())


def test_mirror_is_closed_even_if_task_is_cancelled_while_leaving_with_block(empty_member: Member) -> None:
    async def main() -> None:
        async with Client(empty_member.endpoint) as client:
            live = client.mirror("ended")
            await live.__aenter__()
            with pytest.raises(asyncio.CancelledError):
                await canceled_at(live.__aexit__(), 0, late=False)
            with pytest.raises(ClosedError):
                live.get("ended")

    asyncio.run(main())


def test_interrupted_watch_read_loses_no_events(client: BlockingClient) -> None:
    with client.watch("watched") as watcher:
        for injector in each_signal_check(interrupt):
            client.put("watched", "x")
            with suppress(KeyboardInterrupt), injector:
                watcher.next(LIMIT_S)
            if injector.fired:
                assert watcher.next(LIMIT_S) is not None
