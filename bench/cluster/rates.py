"""The second part: the generator sends the requests of a whole cluster on a fixed schedule."""

import bisect
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import psutil

from bench.cluster.store import VERIFIED, Store, Usage
from bench.kubernetes.processes import Generator
from bench.kubernetes.results import Sample
from tests.support.oracle import Member
from tests.support.waiting import until

# When each disturbance begins, as a share of the run. In 12 minutes, the compactions are Kubernetes' 5 minutes apart.
CACHE_FILL_AT, COMPACTIONS_AT, KILL_AT, RESTART_AT = 2 / 12, (5 / 12, 10 / 12), 11 / 12, 11.25 / 12
WHOLE_RUN, BEFORE_KILL, BACKUP = "whole run", "before the kill", "backup snapshot"
COMPACTED = "finished scheduled compaction"
COMPACTION_TIMEOUT_S = 300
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

    def compact(self) -> Window:
        """Compact, and return the time until the last member has finished."""
        start_s = time.time()
        self.do("compact")

        def ends() -> list[float]:
            time.sleep(1)  # the logs are long
            found = [each for each in self.store.times_of(COMPACTED) if each > start_s]
            return found if len(found) >= len(self.store.members) else []

        return start_s, max(until(ends, COMPACTION_TIMEOUT_S, "a compaction did not finish"))

    def costs(self, start: Usage) -> Sample:
        """Stop the load, and return the members' usage since `start`."""
        usage = self.store.since(start)
        self.do("drain")
        seconds = usage[-1].time_s - start.time_s
        figures = {
            "seconds": seconds,
            "cores": (usage[-1].cpu_s - start.cpu_s) / seconds,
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
        wait_until(CACHE_FILL_AT)
        leader = self.store.leader()
        self.api_server("stop", leader)
        windows = {"cache fill": [self.api_server("start", leader)], "compaction": []}
        for share in COMPACTIONS_AT:
            wait_until(share)
            windows["compaction"].append(self.compact())
        wait_until(KILL_AT)
        leader = self.store.leader()
        killed_s = self.api_server("stop", leader)[0] - IN_FLIGHT_S
        self.store.kill(leader)
        windows["killed leader"] = [(killed_s, killed_s + ELECTION_S)]
        wait_until(RESTART_AT)
        self.store.restart(leader)
        self.api_server("start", leader)
        wait_until(1)
        yield WHOLE_RUN, self.costs(start)
        windows[BEFORE_KILL] = [(start.time_s, killed_s)]
        windows[BACKUP] = self.backup_windows(start.time_s)
        for name, each in windows.items():
            if each:
                yield name, {"seconds": sum(end - begin for begin, end in each), **self.do("report", windows=each)}

    def backup_windows(self, since_s: float) -> list[Window]:
        """Return the times from each backup snapshot until its verification."""
        ends, found = self.store.times_of(VERIFIED), []
        for begin in self.store.times_of("taking a full snapshot"):
            found += [(begin, end) for end in ends if since_s < begin < end][:1]
        return found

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
