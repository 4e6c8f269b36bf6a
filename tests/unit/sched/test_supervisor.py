"""The restarts of an optional part."""

import random

import pytest

from quorate.errors import CorruptError
from quorate.sched.supervisor import STABLE_NS
from tests.support.fakes.loop import SECOND, FakeLoop


def bug():
    raise ZeroDivisionError


def make(name="metrics", reset=None):
    loop, events = FakeLoop(on_fatal="continue"), []
    loop.bugs = []
    loop.supervisor.allow_failures(["metrics"])
    part = loop.supervisor.part(name, reset or (lambda: events.append("reset")), lambda: events.append("resume"))
    return loop, part, events


def test_backoff_doubles_up_to_five_minutes_and_begins_again_after_a_stable_run():
    loop, part, _ = make()

    def backoff_s():
        began_ns = loop.now_ns
        part.run(bug)
        loop.wait()
        assert part.running
        return (loop.now_ns - began_ns) / SECOND

    assert [backoff_s() for _ in range(11)] == [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300]
    loop.advance(STABLE_NS)
    assert backoff_s() == 1
    assert loop.supervisor.counts["metrics"] == len(loop.bugs) == 12


def test_reset_waits_for_the_outermost_call_whose_result_is_dropped():
    loop, part, events = make()

    def outer():
        part.run(bug)
        events.append("returns")
        return 1

    assert part.run(outer) is None
    loop.wait()
    assert events == ["returns", "reset", "resume"]


def test_part_stays_down_until_its_reset_succeeds():
    broken = [True]
    loop, part, events = make(reset=lambda: broken and bug())
    part.run(bug)
    loop.advance(60 * SECOND)
    assert (part.running, events) == (False, [])
    broken.clear()
    loop.wait()
    assert (part.running, events) == (True, ["resume"])


@pytest.mark.parametrize(("name", "error"), [("auth", KeyError()), ("metrics", CorruptError("db", 0, "bad page"))])
def test_member_stops_for_corruption_and_for_a_part_that_is_not_optional(name, error):
    loop, part, events = make(name)
    part.fail(error)
    assert (loop.fatal_error, loop.timers, events) == (error, [], [])


@pytest.mark.parametrize("seed", range(5))
def test_callback_runs_only_if_no_bug_has_come_between(seed):
    (loop, part, _), rng, pending = make(), random.Random(seed), []
    for _ in range(500):
        ran = []
        pending.append((part.guard(ran.append), ran, part.running and (len(loop.bugs),)))
        if rng.random() < 0.1:
            part.run(bug)
        loop.advance(rng.choice((0, 1, 400)) * SECOND)
        if len(pending) > 3:
            callback, ran, bugs = pending.pop(rng.randrange(4))
            callback(1)
            assert bool(ran) == (bugs == (len(loop.bugs),))
