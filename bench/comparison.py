"""Collects the rounds in which two builds are compared, and prints each row as soon as it has a verdict."""

from __future__ import annotations

import sys
from collections import defaultdict
from statistics import median

from bench.verdict import CONFIDENCE, Verdict, decide

COLUMNS = "{:21}{:>13}{:>13}{:>8}{:>16}{:>8}  {}"
HEADER = COLUMNS.format("", "old", "new", "ratio", f"{CONFIDENCE:.0%} interval", "rounds", "verdict")


def order(round_number: int) -> tuple[str, str]:
    """Return the builds in the order of a round. The build that goes first alternates."""
    return ("new", "old") if round_number % 2 else ("old", "new")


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
            medians = (f"{median(figures):,.0f}" for figures in zip(*rounds, strict=True))
            interval = f"{verdict.low:.3f}-{verdict.high:.3f}" if verdict.low else "-"
            text = ("passed" if verdict.passed else "FAILED") + (" (doubtful)" if verdict.doubtful else "")
            print(COLUMNS.format(name, *medians, f"{verdict.ratio:.3f}", interval, len(rounds), text), flush=True)

    def conclude(self, failure: str) -> bool:
        """Name the doubtful rows and the failed ones, and return whether all have passed."""
        if doubtful := [name for name, verdict in self._verdicts.items() if verdict.doubtful]:
            print(f"decided by the median, because the interval contains the limit: {', '.join(doubtful)}", flush=True)
        if failed := [name for name, verdict in self._verdicts.items() if not verdict.passed]:
            print(f"{failure}: {', '.join(failed)}", file=sys.stderr)
        return not failed
