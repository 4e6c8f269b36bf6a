"""The rule that decides whether a process is level over the second half of a run.

It compares the median of the samples in the last quarter of the requests with the median in the third quarter. The
first half is left out, because bounded buffers fill in it. A median ignores short peaks, and does not depend on where
a saw-tooth ends, if a quarter has several of its periods.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from statistics import median

# Anonymous memory may rise by 5 MB in a run of 10 million requests. A backup agent's heap grows in rare steps of up to
# 4.5 MB, when malloc finds no free place for the buffers of a snapshot.
BYTES_PER_REQUEST = 2
DESCRIPTORS = 10  # the pools of peer connections vary; a quarter has about 50 rounds and 900 new connections
THREADS = 1  # some threads start when they are first needed
MIN_SAMPLES = 3  # in each quarter


@dataclass(frozen=True)
class Sample:
    """What one process used after a number of requests."""

    process: str
    requests: int
    seconds: float
    anonymous_bytes: int
    descriptors: int
    threads: int


@dataclass(frozen=True)
class Growth:
    """The medians of one resource of one process."""

    process: str
    resource: str
    third_quarter: float
    last_quarter: float
    allowed: float

    @property
    def rise(self) -> float:
        return self.last_quarter - self.third_quarter

    @property
    def level(self) -> bool:
        return self.rise <= self.allowed


def growths(samples: Sequence[Sample]) -> list[Growth]:
    """Return the growth of each resource of each process. Raises ValueError if there are too few samples."""
    quarter = max(sample.requests for sample in samples) / 4
    limits = {"anonymous_bytes": BYTES_PER_REQUEST * quarter, "descriptors": DESCRIPTORS, "threads": THREADS}
    found = []
    for process in dict.fromkeys(sample.process for sample in samples):
        own = [sample for sample in samples if sample.process == process]
        third = [sample for sample in own if 2 * quarter < sample.requests <= 3 * quarter]
        last = [sample for sample in own if 3 * quarter < sample.requests]
        if min(len(third), len(last)) < MIN_SAMPLES:
            raise ValueError(f"{process} has fewer than {MIN_SAMPLES} samples in a quarter; increase --requests")
        for resource, allowed in limits.items():
            before, after = (median(getattr(sample, resource) for sample in part) for part in (third, last))
            found.append(Growth(process, resource, before, after, allowed))
    return found


def table(rows: Sequence[Growth]) -> str:
    """Return the growths as a Markdown table."""
    lines = [
        "| Process | Resource | Third quarter | Last quarter | Rise | Allowed | Result |",
        "|---|---|--:|--:|--:|--:|---|",
    ]
    for row in rows:
        name, unit = ("anonymous MB", 1e6) if row.resource == "anonymous_bytes" else (row.resource, 1)
        figures = (f"{each / unit:.1f}" for each in (row.third_quarter, row.last_quarter, row.rise, row.allowed))
        lines.append(f"| {row.process} | {name} | {' | '.join(figures)} | {'level' if row.level else 'GROWS'} |")
    return "\n".join(lines)
