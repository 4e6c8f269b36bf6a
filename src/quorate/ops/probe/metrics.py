"""What a member's /metrics says: Prometheus' text format, read as far as etcd uses it."""

from __future__ import annotations

import math
import re
import sys
from collections.abc import Mapping
from dataclasses import dataclass

from quorate.proto import rpc_pb2 as pb

SYNCS = "etcd_disk_wal_fsync_duration_seconds"
# Databases in use above that are not hashed: it would keep our members busy for seconds, and real ones from writing.
HASHED_BYTES, HASHED_REAL_BYTES = 1 << 30, 100_000_000
_PEERS = "etcd_network_active_peers"
_SAMPLE = re.compile(r"^(\w+)(?:\{(.*)\})? (\S+)", re.M)
_BOUND = re.compile(r'\ble="([^"]+)"')


class Histogram:
    """How many observations there were up to each bound, the last of which is infinity."""

    def __init__(self, buckets: Mapping[float, float]) -> None:
        self._buckets = dict(sorted(buckets.items()))

    @property
    def count(self) -> float:
        return self._buckets.get(math.inf, 0)

    def since(self, older: Histogram) -> Histogram:
        """Return the observations that an older histogram of the same member does not have."""
        if older.count > self.count:  # the member has started anew
            return self
        return Histogram({bound: count - older._buckets.get(bound, 0) for bound, count in self._buckets.items()})

    def quantile(self, share: float) -> float | None:
        """Return what a share (0 to 1) of the observations do not exceed; None without observations.

        It is an estimate, as Prometheus makes it: they are taken to be spread evenly within their bucket, and to stay
        below the last finite bound.
        """
        rank = share * self.count
        low, below = 0.0, 0.0
        for bound, count in self._buckets.items():
            if count >= rank and count > below:
                return low if bound == math.inf else low + (bound - low) * (rank - below) / (count - below)
            low, below = bound, count
        return None


class Metrics:
    """The samples of one member at one moment."""

    def __init__(self, text: str) -> None:
        self._samples: dict[str, list[tuple[str, float]]] = {}
        for name, labels, value in _SAMPLE.findall(text):
            self._samples.setdefault(name, []).append((labels, float(value)))

    def value(self, name: str) -> float:
        """Return the sum over a metric's labels; 0 where there is none."""
        return sum(value for _, value in self._samples.get(name, []))

    def told_by(self, member_id: int) -> bool:
        """Tell whether they are a certain member's: behind one address there may be several."""
        tellers = self.tellers()
        return not tellers or f"{member_id:x}" in tellers

    def tellers(self) -> set[str]:
        """Return whose they are, by its id in hexadecimal; nothing where that is not told."""
        return {*self.parts("etcd_server_id", "server_id")}

    def peers(self) -> set[str]:
        """Return the members that the one that tells this is connected with, by their ids in hexadecimal."""
        return {*self.parts(_PEERS, "Remote")}

    def has_met_peers(self) -> bool:
        """Tell whether that one has ever been connected with another."""
        return _PEERS in self._samples

    def parts(self, name: str, label: str) -> dict[str, float]:
        """Return a metric's sum for each value of a label."""
        pattern = re.compile(rf'\b{label}="([^"]*)"')
        found: dict[str, float] = {}
        for labels, value in self._samples.get(name, []):
            match = pattern.search(labels)
            if match and value:
                part = sys.intern(match[1])
                found[part] = found.get(part, 0) + value
        return found

    def histogram(self, name: str, label: str = "") -> Histogram:
        """Return a histogram, the sum over its labels, or over those with `label` (`name="value"`)."""
        buckets: dict[float, float] = {}
        for labels, count in self._samples.get(f"{name}_bucket", []):
            bound = _BOUND.search(labels)
            if bound and label in labels:
                buckets[float(bound[1])] = buckets.get(float(bound[1]), 0) + count
        return Histogram(buckets)


@dataclass(frozen=True)
class Growth:
    """By how much the used part of a member's database has grown between two looks, and in which time."""

    size: int
    seconds: float


def quota_of(status: pb.StatusResponse, metrics: Metrics | None) -> int:
    """Return how large a member's database may become; 0 when nothing limits it, or nobody says."""
    told = status.dbSizeQuota or (metrics.value("etcd_server_quota_backend_bytes") if metrics is not None else 0)
    return max(int(told), 0)


def hashed_bytes(metrics: Metrics | None) -> int:
    """Return up to which size a member's database is hashed without a request for it."""
    is_ours = metrics is not None and metrics.value("quorate_info") > 0
    return HASHED_BYTES if is_ours else HASHED_REAL_BYTES
