"""Imperfect watch clients receive the same events from Quorate as from upstream etcd.

A seed determines the writes and the clients. The clients read slowly, pause, send gets on the watch's connection,
and resume at `header.revision + 1` after they drop their stream or cancel their watch. The servers may group
revisions into responses differently, so only the flattened events are compared. `make differential` runs more seeds,
and QUORATE_SEED is the first one.
"""

import os
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass

import pytest

from quorate.proto import rpc_pb2 as pb
from tests.compat.differential.watch_clients import (
    ALL_WATCHERS,
    DEFAULT_MESSAGE_LIMIT,
    STREAM_TIMEOUT_S,
    Connection,
    Received,
    delete,
    put,
    unrelated_puts,
)
from tests.compat.members import running_single

pytestmark = [pytest.mark.process, pytest.mark.tier("release")]

SEED_COUNT = max(2, int(os.environ.get("QUORATE_DIFFERENTIAL_EXAMPLES", "0")) // 50)
FIRST_SEED = int(os.environ.get("QUORATE_SEED", "1"))
SEEDS = range(FIRST_SEED, FIRST_SEED + SEED_COUNT)

# The range of revisions that the test writes. It is kept short, because upstream's watch responses have exact header
# revisions only if the watcher is at most 1,000 revisions behind.
FIRST_REVISION, LAST_REVISION = 2, 300
BUSY, QUIET = b"app/busy/", b"app/quiet/"
HABITS = ("slow", "pause", "get", "drop", "cancel", "progress")
MAX_RESUMES = 8


@dataclass(frozen=True)
class Plan:
    """What one client watches, and how it behaves."""

    seed: int
    habits: tuple[str, ...]
    prefix: bytes
    joins_after: int  # the store's revision when the client creates its watch
    start_revision: int  # 0 means that the watch receives only new events
    prev_kv: bool
    fragment: bool
    filters: tuple[int, ...]

    @property
    def uses_default_limit(self) -> bool:
        """Return whether this client can keep gRPC's default limit on the size of received messages.

        That is safe only if upstream fragments large responses. Upstream does so only if the watch sets `fragment`, and
        stops doing so after a cancel request.
        """
        return self.fragment and "cancel" not in self.habits


def random_writes(rng: random.Random) -> list[list[pb.RequestOp]]:
    """Return one random transaction for each revision. The last transaction produces an event for every watcher."""

    def random_put(prefix: bytes, number: int) -> pb.RequestOp:
        return put(b"%skey/%d" % (prefix, number), rng.randbytes(rng.choice([0, 20, 2_000, 100_000, 300_000])))

    writes = [[put(prefix + b"first") for prefix in (BUSY, QUIET)]]
    for _ in range(FIRST_REVISION + 1, LAST_REVISION):
        (kind,) = rng.choices(["put", "quiet", "txn", "delete", "unrelated"], [45, 5, 10, 5, 35])
        if kind == "put":
            writes.append([random_put(BUSY, rng.randrange(12))])
        elif kind == "quiet":
            writes.append([random_put(QUIET, rng.randrange(2))])
        elif kind == "txn":
            writes.append([random_put(BUSY, number) for number in rng.sample(range(12), 4)])
        elif kind == "delete":
            # Add a put to the delete, so that the transaction creates a revision even if no key is deleted.
            writes.append([delete(rng.choice([BUSY, QUIET]) + b"key/"), put(b"unwatched/delete")])
        else:
            writes.append(unrelated_puts())
    return [*writes, [op for prefix in (BUSY, QUIET) for op in (delete(prefix + b"first"), put(prefix + b"last"))]]


def random_plans(rng: random.Random) -> list[Plan]:
    """Return two client plans for each behavior in HABITS.

    One client watches only new events, and the other starts at a past revision. Most clients also get a second, random
    behavior.
    """
    plans = []
    for habit in HABITS:
        for live in (True, False):
            habits = {habit, rng.choice(HABITS)}
            if habits == {"cancel", "progress"}:
                # Do not combine "cancel" with "progress". After a client has replaced its watch, it cannot tell whether
                # a progress response refers to the old watch or the new one.
                habits = {habit}
            joins_after = rng.randrange(FIRST_REVISION, 100) if live else rng.randrange(100, LAST_REVISION)
            plan = Plan(
                seed=rng.getrandbits(32),
                habits=tuple(sorted(habits)),
                prefix=rng.choice([BUSY, QUIET, b"app/"]),
                joins_after=joins_after,
                start_revision=0 if live else rng.randrange(1, joins_after),
                prev_kv=rng.random() < 0.5,
                fragment=rng.random() < 0.5,
                filters=rng.choice([(), (), (), (pb.WatchCreateRequest.NOPUT,), (pb.WatchCreateRequest.NODELETE,)]),
            )
            plans.append(plan)
    return plans


class Watcher:
    """A client that follows a plan. The constructor creates the watch, and `run` reads it."""

    def __init__(self, plan: Plan, connection: Connection) -> None:
        self.plan = plan
        self.connection = connection
        self.requests_progress = "progress" in plan.habits
        self.received = Received()
        self.next_revision = plan.start_revision or plan.joins_after + 1
        self.watch_id = 1
        self.stream = connection.watch(plan.prefix, **self._options(plan.start_revision))

    def _options(self, start_revision: int) -> dict[str, object]:
        return {
            "watch_id": self.watch_id,
            "start_revision": start_revision,
            "prev_kv": self.plan.prev_kv,
            "fragment": self.plan.fragment,
            "filters": self.plan.filters,
            "progress_notify": "progress" in self.plan.habits,
        }

    def run(self, writes_done: threading.Event) -> Received:
        """Read responses until a header reports LAST_REVISION. A real client would then consider itself up to date."""
        rng, habits = random.Random(self.plan.seed), self.plan.habits
        responses_before_pause = rng.randrange(4)
        resume_methods = [
            method for habit, method in (("drop", self._drop), ("cancel", self._cancel)) if habit in habits
        ]
        while self.next_revision <= LAST_REVISION:
            if "pause" in habits and len(self.received.headers) >= responses_before_pause:
                assert writes_done.wait(STREAM_TIMEOUT_S)
            if "slow" in habits:
                time.sleep(rng.uniform(0, 0.02))
            if "get" in habits:
                self.connection.get(QUIET + b"first")
            response = self.stream.read()
            assert response.watch_id in (self.watch_id, ALL_WATCHERS)
            self.received.add(response)
            if not response.fragment:
                self.next_revision = response.header.revision + 1
            if self.requests_progress and response.events:
                self.stream.request_progress()
            if resume_methods and self.watch_id <= MAX_RESUMES and rng.random() < 0.3:
                self.received.fragments.clear()
                self.watch_id += 1
                rng.choice(resume_methods)()
        return self.received

    def _drop(self) -> None:
        """Drop the stream, and resume on a new stream."""
        self.stream.drop()
        self.stream = self.connection.watch(self.plan.prefix, **self._options(self.next_revision))

    def _cancel(self) -> None:
        """Cancel the watch, and resume with a new watch on the same stream."""
        self.stream.cancel(self.watch_id - 1)
        self.stream.create(self.plan.prefix, **self._options(self.next_revision))
        while not (response := self.stream.read()).canceled:
            assert response.watch_id == self.watch_id - 1
        assert response.watch_id == self.watch_id - 1
        response = self.stream.read()
        assert (response.watch_id, response.created, response.canceled) == (self.watch_id, True, False)


def run_workload(kind: str, writes: list[list[pb.RequestOp]], plans: list[Plan]) -> dict[Plan, Received]:
    flags = ["--watch-progress-notify-interval=100ms"]
    writes_done = threading.Event()
    with running_single(kind, flags=flags) as member, ThreadPoolExecutor(len(plans)) as pool, ExitStack() as stack:
        stack.callback(writes_done.set)
        writer = stack.enter_context(Connection(member.endpoint))
        results = {}
        for revision, operations in enumerate(writes, FIRST_REVISION):
            assert writer.write(operations) == revision
            for plan in plans:
                if plan.joins_after == revision:
                    limit = DEFAULT_MESSAGE_LIMIT if kind == "quorate" and plan.uses_default_limit else -1
                    watcher = Watcher(plan, stack.enter_context(Connection(member.endpoint, limit)))
                    results[plan] = pool.submit(watcher.run, writes_done)
        writes_done.set()
        return {plan: result.result() for plan, result in results.items()}


@pytest.mark.parametrize("seed", SEEDS)
def test_slow_and_reconnecting_watchers_receive_same_events_as_from_upstream(seed: int) -> None:
    rng = random.Random(seed)
    writes, plans = random_writes(rng), random_plans(rng)
    upstream = run_workload("upstream", writes, plans)
    quorate = run_workload("quorate", writes, plans)
    for plan in plans:
        assert upstream[plan].last_revision == LAST_REVISION, plan
        quorate[plan].check(upstream[plan].events, plan)
