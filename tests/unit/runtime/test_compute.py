"""Computations run in parallel, and leave one core of the CPU limit to the event loop."""

import os
import threading
from collections.abc import Callable
from contextlib import closing

import pytest

from quorate.runtime import loop as module
from quorate.runtime.loop import UvLoop


def compute(loop: UvLoop, count: int, job: Callable[[], object]) -> set[str]:
    """Submit a job `count` times at once, and return the names of the threads that ran it."""
    outcomes = []

    def done(name: str | None, error: BaseException | None) -> None:
        outcomes.append(error or name)
        if len(outcomes) == count:
            loop.stop()

    for _ in range(count):
        loop.compute(lambda: (job(), threading.current_thread().name)[1], done)
    loop.aio.run_forever()
    return set(outcomes)


@pytest.mark.parametrize(
    ("cores", "quota", "spare"), [(1, 0.0, 1), (8, 0.0, 7), (8, 0.5, 1), (8, 2.9, 1), (8, 4.0, 3), (4, 16.0, 3)]
)
def test_spare_cores_follow_affinity_and_quota(monkeypatch, cores: int, quota: float, spare: int) -> None:
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: range(cores), raising=False)
    monkeypatch.setattr(module, "cpu_quota", lambda: quota)
    with closing(UvLoop()) as loop:
        assert loop.spare_cores() == spare


def test_computations_run_in_parallel_and_reuse_their_threads() -> None:
    with closing(UvLoop()) as loop:
        for _ in range(2):
            assert compute(loop, 3, threading.Barrier(3, timeout=60).wait) == {"compute", "compute-2", "compute-3"}


def test_computations_share_a_thread_if_no_other_can_start(monkeypatch) -> None:
    def refuse(_: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    with closing(UvLoop()) as loop, monkeypatch.context() as patch:
        compute(loop, 1, int)
        patch.setattr(threading.Thread, "start", refuse)
        assert compute(loop, 3, int) == {"compute"}
