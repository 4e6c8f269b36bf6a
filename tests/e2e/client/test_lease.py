"""Whether a lease still stands is judged by the clock, whatever has become of the loop or the task that renews it."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any, cast

import pytest

from quorate.client import LeaseLostError, lease
from quorate.client.channel import Channel
from quorate.client.lease import Guard, Lease

TTL_S = 10


class Clock:
    """Stands still until it is told."""

    def __init__(self) -> None:
        self.now_s = 1000.0

    def __call__(self) -> float:
        return self.now_s

    def sleep(self, seconds: float) -> None:
        self.now_s += seconds


class Silent:
    """A channel to nobody."""

    def __init__(self) -> None:
        self.on_close: set[object] = set()

    def start_task(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        return asyncio.get_running_loop().create_task(work)

    async def stream(self, *_: object) -> None:
        await asyncio.get_running_loop().create_future()


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    clock = Clock()
    monkeypatch.setattr(lease, "clock_s", clock)
    return clock


def granted(clock: Clock) -> Lease:
    return Lease(cast(Channel, Silent()), 7, TTL_S, clock())


def test_a_lease_that_nobody_could_renew_is_lost_at_once(clock: Clock) -> None:
    async def run() -> None:
        held = granted(clock)
        clock.now_s += TTL_S - 1
        assert not held.lost
        clock.now_s += 1  # the loop had no turn: it was blocked, or the process stopped
        assert held.lost
        assert held.left_s == 0
        await held.wait_lost(timeout_s=30)
        clock.now_s -= TTL_S
        assert held.lost  # for good
        await held.close()

    asyncio.run(run())


@pytest.mark.parametrize("how", ["closed", "cancelled"])
def test_a_lease_without_its_task_is_lost_in_time(clock: Clock, how: str) -> None:
    async def run() -> None:
        held = granted(clock)
        if how == "closed":
            await held.close()
        else:
            for task in asyncio.all_tasks() - {asyncio.current_task()}:
                task.cancel()
        assert not held.lost
        clock.now_s += TTL_S
        assert held.lost
        await held.wait_lost(timeout_s=30)

    asyncio.run(run())


def test_what_a_lease_guards_is_cancelled_with_it(clock: Clock) -> None:
    async def run() -> None:
        held = granted(clock)
        clock.now_s += TTL_S - 0.05
        with pytest.raises(LeaseLostError):
            async with Guard(held):
                await asyncio.sleep(30)
        assert held.lost  # although our clock stands still
        with pytest.raises(LeaseLostError):
            async with Guard(granted(clock)):
                clock.now_s += TTL_S  # a body that never awaits comes to its end
        with pytest.raises(ValueError, match="its own"):
            async with Guard(granted(clock)):
                raise ValueError("its own")

    asyncio.run(run())


def test_what_a_lease_guards_is_cancelled_when_the_machine_has_slept(clock: Clock) -> None:
    async def run() -> None:
        held = granted(clock)
        asyncio.get_running_loop().call_soon(clock.sleep, TTL_S)  # of which the event loop's clock knows nothing
        with pytest.raises(LeaseLostError):
            async with Guard(held):
                await asyncio.sleep(TTL_S / 2)

    asyncio.run(run())
