"""The client detects lease expiry from the clock, even if the event loop or the keepalive task is not running."""

import asyncio
from collections.abc import Coroutine
from types import SimpleNamespace
from typing import Any, cast

import pytest

from quorate.client import LeaseLostError, lease
from quorate.client.channel import Channel
from quorate.client.lease import Guard, Lease
from quorate.proto import rpc_pb2 as pb
from tests.support.waiting import async_until

TTL_S = 10


class Clock:
    """A fake clock that only the test advances."""

    def __init__(self) -> None:
        self.now_s = 1000.0

    def __call__(self) -> float:
        return self.now_s

    def sleep(self, seconds: float) -> None:
        self.now_s += seconds


class HangingChannel:
    """A fake channel whose streams never open."""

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
    return Lease(cast(Channel, HangingChannel()), 7, TTL_S, clock())


def test_unrenewed_lease_is_lost_as_soon_as_ttl_passes(clock: Clock) -> None:
    async def run() -> None:
        held = granted(clock)
        clock.now_s += TTL_S - 1
        assert not held.lost
        clock.now_s += 1  # time passes while the event loop does not run, as in a paused process
        assert held.lost
        assert held.left_s == 0
        await held.wait_lost(timeout_s=30)
        clock.now_s -= TTL_S
        assert held.lost  # a lost lease stays lost even if the clock goes back
        await held.close()

    asyncio.run(run())


@pytest.mark.parametrize("how", ["closed", "cancelled"])
def test_lease_is_lost_after_ttl_when_keepalive_task_has_stopped(clock: Clock, how: str) -> None:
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


def test_guarded_block_is_cancelled_when_lease_expires(clock: Clock) -> None:
    async def run() -> None:
        held = granted(clock)
        clock.now_s += TTL_S - 0.05
        with pytest.raises(LeaseLostError):
            async with Guard(held):
                await asyncio.sleep(30)
        # The lease counts as lost because its expiry timer fired, even though the fake clock is still 50 ms short of
        # the TTL.
        assert held.lost
        with pytest.raises(LeaseLostError):
            async with Guard(granted(clock)):
                # Let the lease expire inside the block. The block has no await at which it could be cancelled, so the
                # guard raises LeaseLostError when the block exits.
                clock.now_s += TTL_S
        with pytest.raises(ValueError, match="its own"):
            async with Guard(granted(clock)):
                raise ValueError("its own")

    asyncio.run(run())


def test_guarded_block_is_cancelled_when_lease_expires_during_system_suspend(clock: Clock) -> None:
    async def run() -> None:
        held = granted(clock)
        # Simulate a system suspend: the lease's clock jumps ahead by the TTL, but the event loop's clock does not.
        asyncio.get_running_loop().call_soon(clock.sleep, TTL_S)
        work = asyncio.create_task(asyncio.sleep(TTL_S / 2))
        with pytest.raises(LeaseLostError):
            async with Guard(held):
                await work
        assert work.cancelled()  # a block that runs to its end raises the same error

    asyncio.run(run())


def test_further_members_are_tried_in_time_and_a_late_response_counts(
    clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No member responds before four have been tried. Then the first one does."""
    responses: list[asyncio.Queue[bytes]] = []
    tried = asyncio.Event()
    receive = Lease._receive

    class SlowChannel(HangingChannel):
        async def stream(self, *_: object) -> Any:
            responses.append(asyncio.Queue())
            return "link", SimpleNamespace(send=lambda _: None, cancel=lambda: None, next=responses[-1].get)

        def leave(self, _: object) -> None:
            pass

    async def time_out(held: Lease, stream: Any, sent_s: float, limit_s: float) -> bool:
        if limit_s == TTL_S:  # the wait for a late response
            return await receive(held, stream, sent_s, limit_s)
        if len(responses) == 4:
            tried.set()
            await asyncio.Event().wait()
        clock.sleep(limit_s)
        raise TimeoutError

    async def run() -> None:
        held = Lease(cast(Channel, SlowChannel()), 7, TTL_S, clock() - TTL_S / 3)
        async with asyncio.timeout(30):
            await tried.wait()
            left_s = held.left_s
            responses[0].put_nowait(pb.LeaseKeepAliveResponse(ID=7, TTL=TTL_S).SerializeToString())
            await async_until(lambda: held.left_s != left_s)
        assert held.left_s == pytest.approx(left_s + TTL_S / 3)
        await held.close()

    monkeypatch.setattr(Lease, "_receive", time_out)
    monkeypatch.setattr(asyncio, "timeout", lambda _, real=asyncio.timeout: real(30))  # only the fake clock counts
    asyncio.run(run())
