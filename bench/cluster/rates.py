"""The second part: the generator sends the requests of a whole cluster on a fixed schedule."""

import bisect
import itertools
import sys
import time
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

import psutil

from bench.cluster.store import BACKUP_TIMEOUT_S, VERIFIED, Store, Usage
from bench.kubernetes.processes import Generator, pid_of
from bench.kubernetes.results import Sample
from tests.support.oracle import Member

# When each disturbance begins, as a share of the run. In 12 minutes, the compactions are Kubernetes' 5 minutes apart.
VERIFICATION_AT, CACHE_FILL_AT, COMPACTIONS_AT, SNAPSHOT_AT = 1 / 12, 2 / 12, (5 / 12, 10 / 12), 7 / 12
KILL_AT, RESTART_AT = 11 / 12, 11.25 / 12
WHOLE_RUN, BEFORE_KILL, BACKUP = "whole run", "before the kill", "backup snapshot"
QUIET, COMPACTION, VERIFICATION = "quiet", "compaction", "daily verification"
COMPACTED = "finished scheduled compaction"
IN_FLIGHT_S = 1  # a request that began this long before the kill may suffer from it
ELECTION_S = 10  # after the kill; longer than etcd's request timeout
LOOP_WINDOW_S = 10
FACTORS = (2, 3, 4, 5, 6, 8, 10, 12, 16, 24, 32)
BEHIND_MS = 1000  # Kubernetes' objective for the p99 of an API call

Window = tuple[float, float]


def busiest_loop(usage: Sequence[Usage], window_s: float) -> float:
    """Return the largest share of a core that a member's main thread has used in a window of this length."""
    times = [each.time_s for each in usage]
    pairs = [(usage[0], usage[-1])]
    pairs += [(usage[n - 1], end) for end in usage if (n := bisect.bisect(times, end.time_s - window_s))]
    return max(
        (after - before) / (end.time_s - start.time_s)
        for start, end in pairs
        for before, after in zip(start.loops_s, end.loops_s, strict=True)
    )


def between(whole: Window, windows: Iterable[Window]) -> list[Window]:
    """Return the parts of a window that none of the others covers."""
    (start_s, end_s), parts = whole, []
    for begin, end in sorted([*windows, (end_s, end_s)]):
        if start_s < min(begin, end_s):
            parts.append((start_s, min(begin, end_s)))
        start_s = max(start_s, end)
    return parts


class Load:
    """Three API servers, one on each member. generator/cluster.go describes the commands."""

    def __init__(self, store: Store, generator: Generator, recording: Path, pod_rate: int, namespaces: int) -> None:
        self.store, self.generator = store, generator
        endpoints = ",".join(member.endpoint for member in store.members)
        request = {"endpoint": endpoints, "path": str(recording), "rate": pod_rate, "count": namespaces}
        generator.send({"workload": "cluster", **request})

    def do(self, command: str, **arguments: object) -> Sample:
        return self.generator.send({"do": command, **arguments})

    def api_server(self, command: str, member: Member) -> Window:
        start_s = time.time()
        self.do(command, member=self.store.members.index(member))
        return start_s, time.time()

    def compact(self) -> float:
        start_s = time.time()
        self.do("compact")
        return start_s

    def save_snapshot(self) -> Window:
        """Back etcd up as its operators do, on the leader's machine."""
        start_s, leader = time.time(), self.store.leader()
        path = Path(leader.data_dir).with_name("saved.db")
        command = ("snapshot", "save", str(path), f"--command-timeout={BACKUP_TIMEOUT_S}s")
        leader.etcdctl(*command, timeout=BACKUP_TIMEOUT_S).check_returncode()
        path.unlink()
        return start_s, time.time()

    def until_logged(self, starts: Iterable[float], message: str, count: int, limit_s: float) -> list[Window]:
        """Return the times from each start until a message was logged `count` times. They end by `limit_s`."""
        ends = self.store.times_of(message)
        return [
            (start_s, min([limit_s, *[end for end in ends if end > start_s][count - 1 : count]]))
            for start_s in starts
            if start_s < limit_s
        ]

    def costs(self, start: Usage) -> Sample:
        """Stop the load, and return the members' usage since `start`."""
        usage = self.store.since(start)
        self.do("drain")
        seconds = usage[-1].time_s - start.time_s
        figures = {
            "seconds": seconds,
            "cores": (usage[-1].cpu_s - start.cpu_s) / seconds,
            "database_mb": max(each.database_mb for each in usage),
            "anon_mb": max(each.anon_mb for each in usage),
            "anon_with_agent_mb": max(each.anon_with_agent_mb for each in usage),
            **self.do("report", windows=[(start.time_s, usage[-1].time_s)]),
        }
        figures["rate"] = figures["requests"] / seconds
        if self.store.members[0].kind == "quorate":
            figures |= {"loop": busiest_loop(usage, seconds), "loop_peak": busiest_loop(usage, LOOP_WINDOW_S)}
        return figures

    def real_rates(self, seconds: float) -> Iterator[tuple[str, Sample]]:
        """Yield the figures of the whole run, and then of the time of each disturbance."""

        def wait_until(share: float) -> None:
            time.sleep(max(0, start.time_s + share * seconds - time.time()))

        self.do("run", factor=1)
        start = self.store.usage()
        is_quorate = self.store.members[0].kind == "quorate"
        wait_until(VERIFICATION_AT)
        verifications = [time.time()] if is_quorate else []
        if is_quorate:
            sys.remote_exec(pid_of(self.store.leader()), Path(__file__).with_name("verify_now.py"))
        wait_until(CACHE_FILL_AT)
        leader = self.store.leader()
        self.api_server("stop", leader)
        windows = {"cache fill": [self.api_server("start", leader)]}
        wait_until(COMPACTIONS_AT[0])
        compactions = [self.compact()]
        wait_until(SNAPSHOT_AT)
        windows[BACKUP] = [] if is_quorate else [self.save_snapshot()]
        wait_until(COMPACTIONS_AT[1])
        compactions.append(self.compact())
        wait_until(KILL_AT)
        leader = self.store.leader()
        killed_s = self.api_server("stop", leader)[0] - IN_FLIGHT_S
        self.store.kill(leader)
        wait_until(RESTART_AT)
        self.store.restart(leader)
        self.api_server("start", leader)
        wait_until(1)
        yield WHOLE_RUN, self.costs(start)
        backups = [each for each in self.store.times_of("taking a full snapshot") if each > start.time_s]
        windows[BACKUP] += self.until_logged(backups, VERIFIED, 1, killed_s)
        windows[COMPACTION] = self.until_logged(compactions, COMPACTED, len(self.store.members), killed_s)
        windows[VERIFICATION] = self.until_logged(verifications, "verified the database", 1, killed_s)
        windows[QUIET] = between((start.time_s, killed_s), itertools.chain(*windows.values()))
        windows[BEFORE_KILL] = [(start.time_s, killed_s)]
        windows["killed leader"] = [(killed_s, killed_s + ELECTION_S)]
        for name, each in windows.items():
            if each:
                yield name, {"seconds": sum(end - begin for begin, end in each), **self.do("report", windows=each)}

    def multiples(self, seconds: float) -> Iterator[tuple[str, Sample]]:
        """Raise the rates until a request fails, or the p99 of writes or events exceeds BEHIND_MS."""
        for factor in FACTORS:
            self.do("run", factor=factor)
            start = self.store.usage()
            psutil.cpu_percent()
            time.sleep(seconds)
            figures = {"machine": psutil.cpu_percent() / 100, **self.costs(start)}
            is_behind = figures["failed"] or max(figures["write_p99_ms"], figures["event_p99_ms"]) > BEHIND_MS
            yield f"{factor} times{', behind' if is_behind else ''}", figures
            if is_behind:
                return
