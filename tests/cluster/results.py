"""The pauses that writers saw, and the table of all measured procedures."""

import enum
import itertools
import json
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import asdict, dataclass

from tests.support.oracle import ROOT

FILE = ROOT / "build/cluster/results.jsonl"


class Outcome(enum.Enum):
    WRITTEN = enum.auto()
    FAILED = enum.auto()
    UNREACHABLE = enum.auto()  # the connection was closed or refused


@dataclass(frozen=True)
class Attempt:
    ended_s: float
    outcome: Outcome
    error: str = ""


@dataclass
class Result:
    requests: int = 0
    failed: int = 0
    pause_s: float = 0
    member_pause_s: float = 0  # through one member while it ran, or through all members together


def longest_pause(attempts: Iterable[Attempt]) -> float:
    """Return the longest time between two acknowledged writes."""
    times = sorted(each.ended_s for each in attempts if each.outcome is Outcome.WRITTEN)
    return max(later - earlier for earlier, later in itertools.pairwise(times))


def longest_pause_while_running(attempts: Iterable[Attempt]) -> float:
    """Return the longest time from an acknowledged write to the next one, or to the end of the server."""
    events = [each for each in attempts if each.outcome is not Outcome.FAILED]
    pairs = itertools.pairwise(events)
    return max(later.ended_s - earlier.ended_s for earlier, later in pairs if earlier.outcome is Outcome.WRITTEN)


def record(procedure: str, kind: str, result: Result) -> None:
    with FILE.open("a") as file:
        print(json.dumps([procedure, kind, asdict(result)]), file=file)


def table() -> str:
    """Return the recorded results in Markdown. The runs of one procedure share a row."""
    rows = defaultdict(lambda: {"quorate": [], "upstream": []})
    for line in FILE.read_text().splitlines():
        procedure, kind, fields = json.loads(line)
        rows[procedure][kind].append(Result(**fields))

    def cells(runs: list[Result]) -> str:
        if not runs:
            return "|"
        failed, requests = sum(run.failed for run in runs), sum(run.requests for run in runs)
        return f"{failed:,} of {requests:,} | {max(run.pause_s for run in runs):.1f} s"

    header = ["| Procedure | Quorate: failed | Longest pause | etcd: failed | Longest pause |", "|---|--:|--:|--:|--:|"]
    return "\n".join(header + [f"| {name} | {' | '.join(map(cells, rows[name].values()))} |" for name in sorted(rows)])
