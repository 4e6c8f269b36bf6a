"""The scheduler's priorities, time slices and deadline, and the memory budgets."""

import pytest

from quorate.errors import storage_error
from quorate.sched import limits
from quorate.sched.budget import Allocation, Budgets
from quorate.sched.scheduler import BACKGROUND, BLOCKED, CLIENT, CONSENSUS, MORE, Job, Scheduler
from tests.support.fakes.loop import FakeLoop

MS = 1_000_000


class Endless(Job):
    """A job that never finishes. It records each of its steps, and each step takes one millisecond."""

    def __init__(self, client, loop, steps, state=MORE):
        self.client = client
        self.state = state
        self._loop = loop
        self._steps = steps

    def step(self):
        self._loop.now_ns += MS
        self._steps.append(self)
        return self.state


def repeat(loop, priority, steps):
    """Submit a call that records its priority and submits itself again."""

    def call():
        loop.now_ns += 2 * MS
        steps.append(priority)
        loop.scheduler.submit(priority, call)

    loop.scheduler.submit(priority, call)


def test_each_iteration_runs_consensus_then_clients_then_background():
    loop, steps = FakeLoop(), []
    jobs = [Endless(str(number), loop, steps) for number in range(50)]
    for job in jobs:
        loop.scheduler.add(job)
    repeat(loop, BACKGROUND, steps)
    repeat(loop, CONSENSUS, steps)
    for first in range(0, 50, 2):
        loop.turn()
        assert steps == [CONSENSUS, *jobs[first : first + 2], BACKGROUND]
        steps.clear()


def test_clients_get_equal_time_regardless_of_their_number_of_jobs():
    loop, steps = FakeLoop(), []
    for client in ["many"] * 100 + ["one"]:
        loop.scheduler.add(Endless(client, loop, steps))
    for _ in range(20):
        loop.turn()
    assert [job.client for job in steps] == ["many", "one"] * 20
    assert len(set(steps)) == limits.ACTIVE_JOBS + 1


@pytest.mark.parametrize(("others_ms", "jobs_ms"), [(0, 2), (5, 5), (50, 8)])
def test_job_time_slice_grows_with_the_time_spent_on_other_work(others_ms, jobs_ms):
    loop, steps = FakeLoop(), []
    loop.scheduler.add(Endless("c", loop, steps))
    loop.turn()
    steps.clear()
    loop.now_ns += others_ms * MS
    loop.turn()
    assert len(steps) == jobs_ms


def test_a_blocked_job_is_retried_and_does_not_stop_the_other_jobs_of_its_client():
    loop, steps = FakeLoop(), []
    blocked, running = Endless("c", loop, steps, BLOCKED), Endless("c", loop, steps)
    loop.scheduler.add(blocked)
    loop.scheduler.add(running)
    for _ in range(3):
        loop.turn()
    assert steps == [blocked] + [running] * 5
    running.state = BLOCKED
    for _ in range(3):
        loop.turn()
    assert steps[-2:] == [blocked, running]


def test_time_slices_shrink_after_the_iteration_deadline_except_for_consensus():
    loop = FakeLoop()
    scheduler = loop.scheduler
    assert not scheduler.charge(CLIENT, limits.ITERATION_NS - 3 * MS)
    assert scheduler.slice_end(CLIENT, 5 * MS) - loop.now_ns == 3 * MS
    assert scheduler.charge(CLIENT, 10 * MS)
    assert scheduler.slice_end(CLIENT, 5 * MS) - loop.now_ns == limits.STEP_NS
    assert not scheduler.charge(CONSENSUS, MS)
    assert scheduler.slice_end(CONSENSUS, 5 * MS) - loop.now_ns == 5 * MS
    scheduler.next_iteration()
    assert scheduler.slice_end(CLIENT, 5 * MS) - loop.now_ns == 5 * MS


def test_jobs_yield_to_an_fsync_for_a_bounded_time():
    loop, steps = FakeLoop(), []
    loop.scheduler.add(Endless("c", loop, steps))
    loop.turn()
    loop.scheduler.syncing = lambda: True
    started_ns, before = loop.now_ns, len(steps)
    while len(steps) == before:
        loop.turn()
    assert loop.now_ns - started_ns == limits.FSYNC_YIELD_NS + limits.JOB_SLICE_NS


@pytest.mark.parametrize("from_storage", [False, True])
def test_os_error_in_a_job_stops_the_member_only_if_it_is_from_storage(from_storage):
    error = storage_error(OSError("no space")) if from_storage else PermissionError("/proc/self/stat")
    due, fatal, reported = [], [], []

    class Failing(Job):
        def __init__(self):
            self.client = "client"

        def step(self):
            raise error

        def on_exception(self, raised):
            reported.append(raised)

    Scheduler(lambda: 0, due.append, lambda *_: None, fatal.append).add(Failing())
    due.pop()()
    assert (fatal, reported) == (([error], []) if from_storage else ([], [error]))


def test_memory_budget_limits_total_and_per_client_usage():
    budget = Budgets(responses_bytes=100).responses
    assert [budget.take(client, 40, 60) for client in "aabc"] == [True, False, True, False]
    budget.release("a", 40)
    assert (budget.used, budget.clients) == (40, {"b": 40})
    assert 'memory budget "responses" (100 bytes)' in budget.reject("a").text
    assert budget.rejections == 1


@pytest.mark.parametrize("responses", [0, limits.RESPONSES_BYTES, 16 << 30])
def test_one_setting_bounds_the_sum_of_all_budgets(responses):
    assert Budgets(0, responses).responses.limit == responses
    assert sum(budget.limit for budget in Budgets().all) == 4 << 30
    assert (1 << 30) - 10 < sum(budget.limit for budget in Budgets(1 << 30, responses).all) <= 1 << 30


def test_shared_allocation_is_charged_once_until_its_last_user_releases_it():
    budget, allocation, released = Budgets().unsent, Allocation(10), []
    allocation.on_release = lambda: released.append(budget.used)
    allocation.keep(budget)
    allocation.keep(budget)
    allocation.grow(5)
    allocation.let_go()
    assert (budget.used, released) == (15, [])
    allocation.let_go()
    assert released == [0]
