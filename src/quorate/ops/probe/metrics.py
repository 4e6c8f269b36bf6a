"""Parse a member's /metrics: the subset of the Prometheus text format that etcd uses."""

import math
import re
import sys
from collections.abc import Mapping
from dataclasses import dataclass

from quorate.base.comparison import UPSTREAM_HASH_BYTES
from quorate.proto import rpc_pb2 as pb

SYNCS = "etcd_disk_wal_fsync_duration_seconds"
AUTH_REVISION = "etcd_debugging_auth_revision"  # 1 until the first user or role is added
APPLIED_INDEX = "etcd_server_proposals_applied_total"
COMPACT_REVISION = "etcd_debugging_mvcc_compact_revision"
FEATURES = "quorate_feature_enabled"
STARTED = "process_start_time_seconds"
HASHED_BYTES = 1 << 30  # doctor does not wait for a Quorate member to hash more bytes in use
_PEERS = "etcd_network_active_peers"
_SAMPLE = re.compile(r"^(\w+)(?:\{(.*)\})? (\S+)", re.M)
_BOUND = re.compile(r'\ble="([^"]+)"')


class Histogram:
    """Cumulative observation counts by upper bound. The last bound is infinity."""

    def __init__(self, buckets: Mapping[float, float]) -> None:
        self._buckets = dict(sorted(buckets.items()))

    @property
    def count(self) -> float:
        return self._buckets.get(math.inf, 0)

    def since(self, older: Histogram) -> Histogram:
        """Return the observations that an older histogram of the same member does not have."""
        if older.count > self.count:  # the member has restarted
            return self
        return Histogram({bound: count - older._buckets.get(bound, 0) for bound, count in self._buckets.items()})

    def quantile(self, share: float) -> float | None:
        """Return the quantile for `share` (0 to 1), or None if there are no observations.

        The estimate is the same as in Prometheus: observations are assumed to be spread evenly within their bucket, and
        not to exceed the last finite bound.
        """
        rank = share * self.count
        low, below = 0.0, 0.0
        for bound, count in self._buckets.items():
            if count >= rank and count > below:
                return low if bound == math.inf else low + (bound - low) * (rank - below) / (count - below)
            low, below = bound, count
        return None


@dataclass(frozen=True, slots=True)
class Volume:
    """The file system of a Quorate member's data or WAL directory, in bytes."""

    name: str  # "data" or "wal"
    size: int
    free: int


class Metrics:
    """The samples of one member at one moment."""

    def __init__(self, text: str) -> None:
        self._samples: dict[str, list[tuple[str, float]]] = {}
        for name, labels, value in _SAMPLE.findall(text):
            self._samples.setdefault(name, []).append((labels, float(value)))

    def value(self, name: str) -> float:
        """Return a metric's sum over all labels, or 0 if it is absent."""
        return sum(value for _, value in self._samples.get(name, []))

    def has(self, name: str) -> bool:
        """Return whether a metric is present."""
        return name in self._samples

    def volumes(self) -> tuple[Volume, ...]:
        """Return the member's volumes. Upstream etcd reports none."""
        sizes = self.parts("quorate_volume_size_bytes", "volume")
        free = self.parts("quorate_volume_free_bytes", "volume")
        return tuple([Volume(name, int(size), int(free.get(name, 0))) for name, size in sizes.items()])

    def quorate_version(self) -> str:
        """Return the member's Quorate version, or "" for upstream etcd."""
        return next(iter(self.parts("quorate_info", "version")), "")

    def is_from(self, member_id: int) -> bool:
        """Return whether the metrics can be from this member. One address may lead to several members."""
        member_ids = self.member_ids()
        return not member_ids or f"{member_id:x}" in member_ids

    def member_ids(self) -> set[str]:
        """Return the hexadecimal ID of the member that reported the metrics; an empty set if they have none."""
        return {*self.parts("etcd_server_id", "server_id")}

    def peers(self) -> set[str]:
        """Return the hexadecimal IDs of the peers that the member is connected to."""
        return {*self.parts(_PEERS, "Remote")}

    def has_met_peers(self) -> bool:
        """Return whether the member has ever been connected to a peer."""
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
    """How many bytes a database's size in use grew, and in how many seconds."""

    size: int
    seconds: float


def quota_of(status: pb.StatusResponse, metrics: Metrics | None) -> int:
    """Return a member's backend quota in bytes, or 0 if it is disabled or unknown."""
    quota = status.dbSizeQuota or (metrics.value("etcd_server_quota_backend_bytes") if metrics is not None else 0)
    return max(int(quota), 0)


def software(version: str, quorate_version: str | None) -> str:
    """Name a server. `quorate_version` is None without its own metrics, which alone tell Quorate from etcd."""
    if quorate_version is None:
        return f"etcd {version} or Quorate"
    return f"Quorate {quorate_version}" if quorate_version else f"etcd {version}"


def hashed_bytes(metrics: Metrics | None) -> int:
    """Return the largest database that doctor hashes on this member."""
    return HASHED_BYTES if metrics is not None and metrics.quorate_version() else UPSTREAM_HASH_BYTES
