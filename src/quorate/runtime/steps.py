"""Measures how long each callback (a "step") blocks the event loop, for metrics, /debug/vars and a warning."""

import time
from functools import partial
from typing import Final

from quorate.base.gotext import format_duration
from quorate.base.histogram import Histogram
from quorate.interfaces import Log
from quorate.sched.scheduler import Scheduler
from quorate.sched.supervisor import Part

NOTABLE_NS: Final = 1_000_000
LONG_NS: Final = 50_000_000
LONGEST_KEPT: Final = 10

OTHER_WORK: Final = "other work"
WORK: Final = {
    "api": "serving a client request",
    "api.clients": "listing clients",
    "api.insight": "counting space usage",
    "api.lease": "serving leases",
    "api.lock_queue": "serving locks and elections",
    "api.procedures": "serving locks and elections",
    "api.snapshot": "sending a snapshot to a client",
    "api.watch": "sending watch events",
    "auth": "authenticating a client",
    "gateway": "serving a JSON gateway request",
    "http": "serving metrics or health checks",
    "interfaces": "serving a client request",
    "lease": "maintaining leases",
    "mvcc": "maintaining the key index",
    "mvcc.compaction": "compacting history",
    "mvcc.hash": "hashing the keys",
    "mvcc.prefix_usage": "counting space usage",
    "mvcc.watch": "sending watch events",
    "peer": "communicating with other members",
    "peer.snapreceive": "receiving a snapshot from the leader",
    "peer.snapsend": "sending a snapshot to a member",
    "runtime": "managing connections and processes",
    "server": "maintaining the member",
    "server.apply": "applying writes",
    "server.audit": "writing the audit log",
    "server.autopilot": "running autopilot",
    "server.cluster": "maintaining the member list and versions",
    "server.cluster.leasing": "maintaining leases",
    "server.consensus": "replicating and applying writes",
    "server.consensus.received_snapshot": "installing a snapshot from the leader",
    "server.consensus.snapshots": "saving or installing a Raft snapshot",
    "server.core": "running Raft timers and lease expiry",
    "server.kv": "executing a transaction",
    "server.maintenance.auto_compaction": "compacting history",
    "server.maintenance.corruption": "checking for corruption",
    "server.read": "reading and sending a large response",
    "server.shared.lease_lists": "listing leases",
    "storage": "committing the database",
    "storage.bolt.compact": "defragmenting the database",
    "storage.defrag": "defragmenting the database",
    "storage.purge": "deleting old WAL and snapshot files",
    "storage.snapfile": "saving or installing a Raft snapshot",
    "storage.wal": "writing the WAL",
}
"""What the code of a package or module does, in an operator's terms. The longest matching name counts."""


def step_name(step: object) -> str:
    """Return what a callback or a job does, in an operator's terms. A description is returned unchanged."""
    while isinstance(step, partial):
        is_guarded = isinstance(getattr(step.func, "__self__", None), Part)
        step = next(filter(callable, step.args), step.func) if is_guarded else step.func
    if isinstance(step, str):
        return step
    owner = getattr(step, "__self__", step)
    if isinstance(owner, Scheduler) and owner.longest is not None:
        return step_name(owner.longest)
    # mypyc compiles a closure to an instance of a class in the same module.
    module = getattr(owner, "__module__", None) or type(owner).__module__
    name = module.removeprefix("quorate.") if module.startswith("quorate.") else ""
    while name and name not in WORK:
        name = name.rpartition(".")[0]
    return WORK.get(name, OTHER_WORK)


class Steps:
    """The step durations of one loop. Most steps take less than NOTABLE_NS, and are only counted."""

    def __init__(self) -> None:
        self.quick = 0
        self.seconds = Histogram((0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0))
        self.longest: list[tuple[int, str, int]] = []  # duration, name, Unix time (all in ns), the longest first
        self.log: Log | None = None  # set when the member is ready, because slow steps are normal during startup

    def took(self, step: object, duration_ns: int) -> None:
        """Record a step that took longer than NOTABLE_NS. `step` is the callback, or a description."""
        self.seconds.observe(duration_ns / 1e9)
        if self.log is None:
            return
        longest = self.longest
        if len(longest) < LONGEST_KEPT or duration_ns > longest[-1][0]:
            longest.append((duration_ns, step_name(step), time.time_ns()))
            longest.sort(reverse=True)
            del longest[LONGEST_KEPT:]
        if duration_ns > LONG_NS:
            took = format_duration(duration_ns)
            self.log.warn("runtime/steps.py", "event loop blocked", step=step_name(step), took=took)

    def histogram(self) -> Histogram:
        """Return the histogram of all steps. Its sum omits the steps below NOTABLE_NS."""
        seconds = self.seconds
        seconds.counts[0] += self.quick
        self.quick = 0
        return seconds

    def summary(self) -> list[dict[str, object]]:
        """Return the longest steps since the member became ready, formatted for /debug/vars."""
        return [
            {"step": name, "took": format_duration(took_ns), "at": time.strftime("%FT%TZ", time.gmtime(at_ns // 10**9))}
            for took_ns, name, at_ns in self.longest
        ]
