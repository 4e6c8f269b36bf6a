"""The scheduler: divides each event-loop iteration among three priorities, under one deadline.

    CONSENSUS    Raft, apply, peer connections, lease timers. Time spent on other priorities never shortens its slices.
    CLIENT       Requests, TLS handshakes, and jobs for clients. Round-robin by client, however many jobs each has.
    BACKGROUND   Database commits, compaction, defragmentation, freeing memory. One step per iteration.
                 Work that can wait also pauses between its steps: see `pacing`.

Long work is a `Job`, or a call given to `submit`, that does about STEP_NS of work per step. Work on the hot path runs
inline instead, and asks `slice_end` when to stop. After the iteration's deadline each slice shrinks to one step, so
nothing starves. While the WAL thread is in fsync, only consensus steps run, because that thread needs the GIL.
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final

from mypy_extensions import mypyc_attr

from quorate.errors import CorruptError, is_fatal
from quorate.sched import limits
from quorate.sched.pacing import Pace, Pacer

CONSENSUS: Final = 0
CLIENT: Final = 1
BACKGROUND: Final = 2

# What a step returns.
DONE: Final = 0  # the job is finished, or its owner will add it again
MORE: Final = 1
BLOCKED: Final = 2  # try again after RETRY_NS; the client's other jobs continue


@mypyc_attr(allow_interpreted_subclasses=True)
class Job:
    """Long work for the client with the address `client`."""

    client: str

    def step(self) -> int:
        """Do a bounded part of the work; return DONE, MORE or BLOCKED."""
        raise NotImplementedError

    def on_exception(self, error: Exception) -> None:
        """Handle an exception from `step`. Errors of the disk or the state do not come here: they stop the member."""
        raise error


class _Call(Job):
    """One step that belongs to no particular client."""

    def __init__(self, call: Callable[[], None]) -> None:
        self.client = ""
        self.call = call

    def step(self) -> int:
        self.call()
        return DONE


class Scheduler:
    """The scheduler of one loop. The arguments are that loop's methods."""

    def __init__(
        self,
        clock: Callable[[], int],
        soon: Callable[[Callable[[], None]], None],
        later: Callable[[int, Callable[[], None]], object],
        fatal: Callable[[BaseException], None],
    ) -> None:
        self.syncing: Callable[[], bool] = bool  # returns whether the WAL thread is in fsync
        self.is_fatal: Callable[[BaseException], bool] = is_fatal
        self.pacer = Pacer()
        self.longest: object = None  # the job's class or the call with the longest step in this iteration
        self._longest_ns = 0
        self._clock = clock
        self._soon = soon
        self._later = later
        self._fatal = fatal
        self._spent_ns = 0  # time spent in this iteration
        self._consensus_ns = 0  # the part of it that consensus took
        self._worked_ns = 0  # when jobs last ran
        self._backlogged = False  # jobs have been ready to run since then
        self._consensus: deque[Callable[[], None]] = deque()
        self._background: deque[Callable[[], None]] = deque()
        self._clients: deque[str] = deque()  # clients with runnable jobs, in round-robin order
        self._jobs: dict[str, deque[Job]] = {}
        self._blocked: dict[str, deque[Job]] = {}
        self._armed = False

    # The deadline

    def next_iteration(self) -> None:
        """Start the time accounting of a new iteration."""
        self._spent_ns = self._consensus_ns = 0
        self.longest = None
        self._longest_ns = 0

    def charge(self, priority: int, took_ns: int) -> bool:
        """Count time spent in this iteration; return whether the deadline has passed for that priority."""
        self._spent_ns += took_ns
        if priority == CONSENSUS:
            self._consensus_ns += took_ns
        return self._left_ns(priority) < 0

    def slice_end(self, priority: int, slice_ns: int) -> int:
        """Return the time at which work that starts now must yield: after `slice_ns`, or at the deadline."""
        return self._clock() + max(min(slice_ns, self._left_ns(priority)), limits.STEP_NS)

    def _left_ns(self, priority: int) -> int:
        return limits.ITERATION_NS - (self._consensus_ns if priority == CONSENSUS else self._spent_ns)

    # Jobs

    def add(self, job: Job) -> None:
        """Queue a job for its client."""
        queue = self._jobs.get(job.client)
        if queue is None:
            queue = deque()
            self._jobs[job.client] = queue
            self._clients.append(job.client)
            self._arm()
        queue.append(job)

    def submit(self, priority: int, call: Callable[[], None]) -> None:
        """Queue one call, a single step of some long work, at a priority."""
        if priority == CLIENT:
            self.add(_Call(call))
        else:
            (self._consensus if priority == CONSENSUS else self._background).append(call)
            self._arm()

    def pace(self, period_ns: int, holds_space: bool, awaited: bool = False) -> Pace:
        """Return the pace of work that begins now."""
        return Pace(self.pacer, self._clock(), period_ns, holds_space, awaited)

    def submit_paced(self, pace: Pace, priority: int, call: Callable[[], None]) -> None:
        """Like `submit`, after the pause that the step before has earned."""
        pause_ns = pace.pause_ns(self._clock())
        if pause_ns:
            self._later(pause_ns, partial(self.submit, priority, call))
        else:
            self.submit(priority, call)

    def busy(self) -> bool:
        """Return whether anything is ready to run."""
        return bool(self._jobs or self._consensus or self._background)

    def queued(self, client: str) -> int:
        """Return the number of a client's jobs that are ready to run."""
        queue = self._jobs.get(client)
        return 0 if queue is None else len(queue)

    def waiting(self) -> int:
        """Return the number of jobs and calls, the blocked ones included."""
        jobs = [*self._jobs.values(), *self._blocked.values()]
        return len(self._consensus) + len(self._background) + sum(map(len, jobs))

    def _arm(self) -> None:
        if not self._armed:
            self._armed = True
            self._soon(self._run)

    def _run(self) -> None:
        try:
            self._run_steps()
        except OSError, CorruptError:
            # The loop survives some of these errors, so the other jobs must keep running.
            self._soon(self._run)
            raise

    def _run_steps(self) -> None:
        if self._consensus:
            self._run_call(self._consensus.popleft())
        if not self.syncing() or self._clock() - self._worked_ns >= limits.FSYNC_YIELD_NS:
            self._run_clients()
            if self._background:
                self._run_call(self._background.popleft())
            self._worked_ns, self._backlogged = self._clock(), bool(self._clients)
        elif not self._consensus:
            self._backlogged = False
            self._later(limits.STEP_NS, self._run)
            return
        self._armed = False
        if self.busy():
            self._arm()

    def _run_call(self, call: Callable[[], None]) -> None:
        started_ns = self._clock()
        call()
        self._note_step(call, self._clock() - started_ns)

    def _note_step(self, work: object, took_ns: int) -> None:
        if took_ns > self._longest_ns:
            self.longest, self._longest_ns = work, took_ns

    def _run_clients(self) -> None:
        now_ns, untimed = self._clock(), 0
        # Jobs get as much time as other work has just had, or watchers could never catch up with sustained writes.
        others_ns = min(now_ns - self._worked_ns, limits.CONSENSUS_SLICE_NS) if self._backlogged else 0
        end_ns = self.slice_end(CLIENT, max(limits.JOB_SLICE_NS, others_ns))
        while self._clients and now_ns < end_ns and untimed < limits.UNTIMED_STEPS:
            client = self._clients.popleft()
            job = self._jobs[client][0]
            self._step(client)
            before_ns, now_ns = now_ns, self._clock()
            self._note_step(job.call if isinstance(job, _Call) else type(job), now_ns - before_ns)
            untimed += now_ns == before_ns

    def _step(self, client: str) -> None:
        queue = self._jobs[client]
        job = queue.popleft()
        try:
            state = job.step()
        except Exception as error:
            self._requeue(client, queue, job, DONE)
            if self.is_fatal(error):
                self._fatal(error)
            else:
                job.on_exception(error)
            return
        self._requeue(client, queue, job, state)

    def _requeue(self, client: str, queue: deque[Job], job: Job, state: int) -> None:
        if state == MORE:
            queue.insert(limits.ACTIVE_JOBS - 1, job)
        elif state == BLOCKED:
            if not self._blocked:
                self._later(limits.RETRY_NS, self._retry)
            self._blocked.setdefault(client, deque()).append(job)
        if queue:
            self._clients.append(client)
        else:
            del self._jobs[client]

    def _retry(self) -> None:
        for blocked in self._blocked.values():
            for _ in range(min(len(blocked), limits.RETRIED_JOBS)):
                self.add(blocked.popleft())
        self._blocked = {client: blocked for client, blocked in self._blocked.items() if blocked}
        if self._blocked:
            self._later(limits.RETRY_NS, self._retry)
