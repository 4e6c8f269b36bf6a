"""Histograms for metrics, and etcd's bucket bounds. The `http` package reads them at scrape time."""

from typing import Final


def exponential(start: float, factor: float, count: int) -> tuple[float, ...]:
    """Return `count` bucket bounds, each `factor` times the one before (prometheus: ExponentialBuckets)."""
    bounds = []
    for _ in range(count):
        bounds.append(start)
        start *= factor
    return tuple(bounds)


# The bucket bounds of etcd's metrics.
DISK_SECONDS: Final = exponential(0.001, 2, 14)
DEFRAG_SECONDS: Final = exponential(0.1, 2, 13)
SNAPSHOT_SECONDS: Final = exponential(0.01, 2, 17)
HASH_SECONDS: Final = exponential(0.01, 2, 15)
APPLY_SECONDS: Final = exponential(0.0001, 2, 20)
RPC_SECONDS: Final = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)


class Histogram:
    """Counts observations by upper bound. `counts` has one more element than `bounds`, for the +Inf bucket."""

    def __init__(self, bounds: tuple[float, ...]) -> None:
        self.bounds = bounds
        self.counts = [0] * (len(bounds) + 1)
        self.sum = 0.0

    def observe(self, value: float, times: int = 1) -> None:
        """Record a value `times` times. Values are in seconds unless the metric has another unit."""
        index = 0
        for bound in self.bounds:  # most values are in the first buckets, and `bisect` would box the value
            if value <= bound:
                break
            index += 1
        self.counts[index] = self.counts[index] + times  # mypyc compiles += on an item to a generic call
        self.sum += value * times
