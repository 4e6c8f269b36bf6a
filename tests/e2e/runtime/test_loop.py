"""Tests how the event loop orders callbacks, fires timers, runs jobs in the storage thread and handles fatal errors."""

import threading

import pytest

from quorate.interfaces import NullLog
from quorate.runtime.loop import UvLoop
from quorate.sched.limits import ITERATION_NS
from quorate.sched.scheduler import CLIENT


@pytest.fixture
def loop():
    codes = []
    loop = UvLoop(exit_hook=codes.append)
    loop.codes = codes
    yield loop
    loop.close()


def test_callbacks_run_in_order_after_iteration_end_hooks(loop):
    seen = []

    def first():
        seen.append("first")
        loop.soon(lambda: seen.append("next iteration"))

    def main():
        loop.at_iteration_end(lambda: seen.append("end"))
        loop.soon(first)
        loop.soon(lambda: seen.append("second"))
        loop.later(20_000_000, loop.stop)

    loop.soon(main)
    loop.run()
    # The end-of-iteration hook ("end") runs first, because callbacks scheduled with `soon` wait for the next iteration.
    assert seen == ["end", "first", "second", "next iteration"]


def test_hook_for_the_running_iteration_causes_no_further_iteration(loop):
    """Each iteration costs a poll of the sockets, and nearly every request adds such a hook for its response."""
    seen = []

    def respond():
        loop.aio.call_soon(loop.scheduler.charge, CLIENT, 2 * ITERATION_NS)  # a further iteration would reset this
        loop.at_iteration_end(lambda: seen.append("end"))
        loop.later(20_000_000, loop.stop)

    loop.soon(respond)
    loop.run()
    assert seen == ["end"]
    assert loop.scheduler.charge(CLIENT, 0)


def test_hook_that_a_hook_adds_runs_in_the_next_iteration(loop):
    loop.at_iteration_end(lambda: loop.at_iteration_end(loop.stop))
    timed_out = []
    loop.later(60 * 10**9, lambda: (timed_out.append(True), loop.stop()))
    loop.run()
    assert not timed_out


def test_timers_fire_in_time_and_can_be_cancelled(loop):
    seen = []
    loop.later(20_000_000, lambda: seen.append("late"))
    loop.later(1_000_000, lambda: seen.append("early"))
    cancelled = loop.later(5_000_000, lambda: seen.append("never"))
    cancelled.cancel()
    cancelled.cancel()
    loop.later(30_000_000, loop.stop)
    before = loop.monotonic_ns()
    loop.run()
    assert seen == ["early", "late"]
    assert loop.monotonic_ns() - before >= 25_000_000


def test_jobs_run_in_order_in_one_thread_and_complete_on_the_loop(loop):
    done = []
    threads = set()

    def job(number):
        threads.add(threading.get_ident())
        if number == 7:
            raise OSError("no space")
        return number * number

    def finish(result, error):
        done.append((result, str(error) if error else None))
        assert threading.get_ident() == main_thread
        if len(done) == 50:
            loop.stop()

    main_thread = threading.get_ident()
    for number in range(50):
        loop.work(lambda number=number: job(number), finish)
    loop.run()
    assert done == [(None, "no space") if number == 7 else (number * number, None) for number in range(50)]
    assert len(threads) == 1
    assert main_thread not in threads


def test_read_for_apply_does_not_wait_for_other_reads(loop):
    applied, results = threading.Event(), []
    loop.read(lambda: applied.wait(30), lambda result, _error: (results.append(result), loop.stop()))
    loop.read_for_apply(applied.set, lambda *_: None)
    loop.run()
    assert results == [True]


def test_read_uses_the_storage_thread_if_no_thread_can_be_started(loop, monkeypatch):
    def refuse(_thread):
        raise RuntimeError("can't start new thread")

    names = []
    loop.work(int, lambda *_: None)
    monkeypatch.setattr(threading.Thread, "start", refuse)
    loop.read(lambda: threading.current_thread().name, lambda name, _error: (names.append(name), loop.stop()))
    loop.run()
    assert names == ["storage"]


@pytest.mark.parametrize("where", ["soon", "later", "work"])
def test_uncaught_exception_in_callback_stops_member(loop, where):
    def bad(*_):
        loop.aio.call_later(0.01, loop.stop)
        raise ZeroDivisionError("a bug")

    def main():
        if where == "soon":
            loop.soon(bad)
        elif where == "later":
            loop.later(1, bad)
        else:
            loop.work(lambda: None, bad)

    loop.soon(main)
    loop.run()
    # The member exits with code 2, as etcd does after a Go panic.
    assert loop.codes == [2]


def test_fatal_error_exits_even_if_logging_fails():
    class Broken(NullLog):
        def error(self, caller, msg, **fields):
            raise RuntimeError("can't start new thread")

    codes = []
    loop = UvLoop(Broken(), codes.append)
    with pytest.raises(RuntimeError):
        loop.fatal(ZeroDivisionError("a bug"))
    assert codes == [2]
    loop.close()


def test_loop_provides_random_bits_and_wall_clock_time(loop):
    values = {loop.random_bits(64) for _ in range(10)}
    assert len(values) == 10
    assert all(0 <= value < 2**64 for value in values)
    assert loop.time_ns() > 10**18


def test_sync_within_reports_a_fast_job_directly_and_a_stalled_one_later(loop):
    disk, outcomes = threading.Event(), []

    def done(result, error):
        outcomes.append((result, error))
        loop.stop()

    with pytest.raises(ZeroDivisionError):
        loop.sync_within(10**10, lambda: 1 / 0, done)
    assert not loop.sync_within(10**6, lambda: disk.wait(10), done)
    loop.soon(disk.set)
    loop.run()
    assert loop.sync_within(10**10, int, done)
    assert outcomes == [(True, None)]
