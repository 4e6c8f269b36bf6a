"""When a callback blocks the event loop, the member logs which callback it was and how long it ran."""

import time
from functools import partial

from quorate.interfaces import Log
from quorate.runtime.loop import UvLoop
from quorate.runtime.steps import LONG_NS, LONGEST_KEPT, OTHER_WORK, Steps, step_name
from quorate.sched.scheduler import BACKGROUND
from quorate.server.consensus.raft_loop import RaftLoop


class Lines(Log):
    def __init__(self) -> None:
        self.lines: list[dict[str, object]] = []

    def warn(self, caller: str, msg: str, **fields: object) -> None:
        self.lines.append(fields)


def test_slowest_callbacks_are_recorded_and_those_above_threshold_are_logged() -> None:
    steps, log = Steps(), Lines()
    steps.took("at the start", 10 * LONG_NS)
    steps.log = log
    for number in range(1, 2 * LONGEST_KEPT):
        steps.took(f"step {number}", number * LONG_NS // 10)
    assert [each["step"] for each in steps.summary()] == [f"step {number}" for number in range(19, 9, -1)]
    assert log.lines[0] == {"step": "step 11", "took": "55ms"}
    assert len(log.lines) == 9


def test_callback_description_is_derived_from_its_module() -> None:
    def compiled(name: str) -> object:
        return type(name, (), {"__module__": "quorate.mvcc.compaction"})()

    assert step_name(partial(partial(Steps().took, "secret"), 1)) == "managing connections and processes"
    assert step_name(compiled("__mypyc_lambda__3_start_Compaction_obj")) == "compacting history"
    assert step_name(RaftLoop) == "replicating and applying writes"
    assert step_name(time.sleep) == step_name(compiled) == OTHER_WORK


def test_event_loop_logs_blocking_jobs_callbacks_and_timers() -> None:
    loop, log = UvLoop(), Lines()
    loop.steps.log = log

    def block_loop() -> None:
        time.sleep(LONG_NS / 1e9 + 0.001)

    block_loop.__module__ = "quorate.storage.defrag"
    loop.scheduler.submit(BACKGROUND, block_loop)
    for call in (block_loop, lambda: None):
        loop.soon(call)
    loop.later(1_000_000, block_loop)
    loop.later(1_000_000, lambda: loop.later(1_000_000, loop.stop))
    loop.run()
    loop.close()
    assert [line["step"] for line in log.lines].count("defragmenting the database") == 3
    histogram = loop.steps.histogram()
    assert sum(histogram.counts) >= 3
    assert sum(histogram.counts[:5]) >= 1
