"""The conditions, and the checks that a condition has taken effect."""

from dataclasses import dataclass
from typing import Literal

from bench.kubernetes.results import Sample

MIB = 1 << 20
PAUSE_MS = 2500


class UnavailableError(Exception):
    """A condition cannot be set up on this machine."""


@dataclass(frozen=True)
class Condition:
    """What all three members suffer, unless a field says otherwise. Zero means no delay or no limit."""

    title: str
    pods: int = 10_000  # each takes about 4 kB of the database
    fsync_ms: int = 0
    pause: Literal["", "leader", "all"] = ""
    memory_mib: int = 0
    cpus: float = 0
    round_trip_ms: int = 0
    snapshot: bool = False  # one follower starts with the load, and is too far behind for the Raft log

    def missing_effect(self, sample: Sample, database_bytes: int) -> str:
        """Return why the sample shows that the condition did not take effect, or "" if it did."""
        least_write_ms = max(self.fsync_ms, self.round_trip_ms)
        if sample.get("fastest_write_ms", least_write_ms) < least_write_ms:
            return f"a write took less than {least_write_ms} ms"
        if self.pause and not sample["fsyncs_over_1s"]:
            return "no WAL fsync was paused"
        if self.memory_mib and database_bytes <= self.memory_mib * MIB:
            return "the database fits the memory limit"
        if self.memory_mib and not sample["read_mb"]:
            return "the members read nothing from the disk"
        if (self.memory_mib or self.cpus) and not sample["limit_hits"]:
            return "no member reached the limit of its cgroup"
        if self.snapshot and not sample["snapshots"] and not sample["behind"]:
            return "the follower caught up without a snapshot"
        return ""


CONDITIONS = {
    "healthy": Condition("Healthy"),
    "fsync-10ms": Condition("Fsyncs take 10 ms", fsync_ms=10),
    "fsync-200ms": Condition("Fsyncs take 200 ms", fsync_ms=200),
    "pause-leader": Condition("The leader's disk pauses for 2.5 s", pause="leader"),
    "pause-all": Condition("All disks pause for 2.5 s", pause="all"),
    "memory-256m": Condition("256 MiB of memory, 400 MB of data", pods=100_000, memory_mib=256),
    "memory-1g": Condition("1 GiB of memory, 1.2 GB of data", pods=300_000, memory_mib=1024),
    "cpu-quarter": Condition("A quarter of a CPU", cpus=0.25),
    "latency-50ms": Condition("50 ms round trip between members", round_trip_ms=50),
    "snapshot": Condition("A follower needs a snapshot of 400 MB", pods=100_000, snapshot=True),
    "snapshot-256m": Condition("That snapshot with 256 MiB of memory", pods=100_000, memory_mib=256, snapshot=True),
}


def select(names: list[str]) -> list[str]:
    """Return the conditions with these names or groups, such as `fsync`. No name selects all."""

    def matches(name: str, condition: str) -> bool:
        return condition == name if name in CONDITIONS else name in condition.split("-")

    for name in names:
        if not any(matches(name, condition) for condition in CONDITIONS):
            raise ValueError(f"unknown condition {name!r}; choose from {', '.join(CONDITIONS)}")
    return [condition for condition in CONDITIONS if not names or any(matches(name, condition) for name in names)]
