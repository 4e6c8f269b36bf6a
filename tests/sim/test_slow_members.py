"""Slow members stop when asked to, and keep responding while they catch up."""

import pytest

from quorate.base.units import MILLISECOND, SECOND
from quorate.sim.plan import WRITE_PART_KEYS
from tests.sim.writes import WriteCounter, put, three_members

pytestmark = pytest.mark.tier("ci")


def test_follower_shuts_down_under_continuous_write_load() -> None:
    world, leader, follower = three_members(
        sync_ns=MILLISECOND // 10, sync_inline_ns=MILLISECOND, snapshot_count=10_000
    )
    clock, answers, stopped = world.clock, WriteCounter(), list[bool]()
    # Each fsync takes longer than the 2 ms between puts, so the follower always has an fsync in flight.
    follower.disk.sync_ns = 5 * MILLISECOND
    for number in range(2_000):
        put(leader, answers)
        clock.run_until(clock.now_ns + 2 * MILLISECOND)
        if number == 500:
            follower.loop.call(lambda: follower.server.stop(lambda: stopped.append(True)))
        if stopped:
            break
    assert stopped
    assert answers.done > 500


def test_restarted_follower_applies_its_backlog_in_small_batches() -> None:
    world, leader, lagging = three_members(snapshot_count=100_000, catchup_entries=100_000)
    clock, answers, applied = world.clock, WriteCounter(), list[int]()
    lagging.kill()
    for _ in range(20 * WRITE_PART_KEYS):
        put(leader, answers)
    clock.run_until(clock.now_ns + 5 * SECOND)
    assert answers.done == 20 * WRITE_PART_KEYS
    lagging.start()
    before, end_ns = lagging.server.applier.applied_index, clock.now_ns + 5 * SECOND
    while clock.now_ns < end_ns:
        clock.step()
        applied.append(lagging.server.applier.applied_index - before)
        before += applied[-1]
    assert lagging.server.applier.applied_index == leader.server.applier.applied_index
    assert 0 < max(applied) <= 2 * WRITE_PART_KEYS
