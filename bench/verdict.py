"""Decides from the rounds of a row whether a new build is within a limit. bench/README.md has the error rates."""

import math
from collections.abc import Sequence
from functools import cache
from statistics import median
from typing import NamedTuple

CONFIDENCE = 0.95
ROUNDS_MAX = 30


class Verdict(NamedTuple):
    """Whether a row is within the limit. The confidence interval of a doubtful row contains the limit."""

    passed: bool
    doubtful: bool


@cache
def _rank(count: int) -> int:
    rank = 0
    while sum(math.comb(count, below) for below in range(rank + 1)) / 2**count <= (1 - CONFIDENCE) / 2:
        rank += 1
    return rank


def median_interval(ratios: Sequence[float]) -> tuple[float, float]:
    """Return the sign test's confidence interval of the median. With fewer than six ratios, it is unbounded.

    Each ratio is below the true median with a probability of a half, whatever the distribution of the noise. So the
    interval's ends are the ratios of a certain rank, and the size of an outlier does not matter.
    """
    rank, ranked = _rank(len(ratios)), [0.0, *sorted(ratios), math.inf]
    return ranked[rank], ranked[-1 - rank]


def decide(ratios: Sequence[float], limit: float, rounds_max: int = ROUNDS_MAX) -> Verdict | None:
    """Return the verdict, or None if the row needs another round. After the last round, the median decides.

    A ratio is one round's new figure divided by its old one. The limit is the largest ratio that passes.
    """
    low, high = median_interval(ratios)
    doubtful = low <= limit <= high
    if doubtful and len(ratios) < rounds_max:
        return None
    return Verdict(median(ratios) <= limit, doubtful)
