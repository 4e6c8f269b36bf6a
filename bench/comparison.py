"""Collects the rounds in which two builds are compared, and prints each row as soon as it has a verdict."""

import sys
from collections import defaultdict
from statistics import median

from bench.verdict import CONFIDENCE, Verdict, decide, median_interval

COLUMNS = "{:21}{:>13}{:>13}{:>8}{:>16}{:>8}"
FIGURES_HEADER = COLUMNS.format("", "old", "new", "ratio", f"{CONFIDENCE:.0%} interval", "rounds")
HEADER = f"{FIGURES_HEADER}  verdict"


def order(round_number: int) -> tuple[str, str]:
    """Return the builds in the order of a round. The build that goes first alternates."""
    return ("new", "old") if round_number % 2 else ("old", "new")


def figures(name: str, rounds: list[tuple[float, float]]) -> str:
    """Format a row, given the old and the new figure of each round."""
    ratios = [new / old for old, new in rounds]
    medians = (f"{median(column):,.0f}" for column in zip(*rounds, strict=True))
    low, high = median_interval(ratios)
    return COLUMNS.format(name, *medians, f"{median(ratios):.3f}", f"{low:.3f}-{high:.3f}" if low else "-", len(rounds))


class Comparison:
    """The rounds and verdicts of all rows, by name."""

    def __init__(self, limit: float, rounds_max: int) -> None:
        self._limit = limit
        self._rounds_max = rounds_max
        self._rounds: dict[str, list[tuple[float, float]]] = defaultdict(list)
        self._verdicts: dict[str, Verdict] = {}

    def needs_round(self, name: str) -> bool:
        """Return whether a row has no verdict yet."""
        return name not in self._verdicts

    def add(self, name: str, old: float, new: float) -> None:
        """Record a round of a row that needs one."""
        rounds = self._rounds[name]
        rounds.append((old, new))
        if verdict := decide([after / before for before, after in rounds], self._limit, self._rounds_max):
            self._verdicts[name] = verdict
            text = ("passed" if verdict.passed else "FAILED") + (" (doubtful)" if verdict.doubtful else "")
            print(f"{figures(name, rounds)}  {text}", flush=True)

    def conclude(self, failure: str) -> bool:
        """Name the doubtful rows and the failed ones, and return whether all have passed."""
        if doubtful := [name for name, verdict in self._verdicts.items() if verdict.doubtful]:
            print(f"decided by the median, because the interval contains the limit: {', '.join(doubtful)}", flush=True)
        if failed := [name for name, verdict in self._verdicts.items() if not verdict.passed]:
            print(f"{failure}: {', '.join(failed)}", file=sys.stderr)
        return not failed
