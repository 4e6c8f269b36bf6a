"""The server's counters and histograms, which `http.collect` exports. Names follow etcd's metrics without the prefix.

The numbers of committed, applied and pending proposals are read from the server directly. The WAL measures the duration
of fsyncs.
"""

from typing import Final

from quorate.base.histogram import APPLY_SECONDS, DISK_SECONDS, Histogram

READONLY_TXN: Final = 0
"""The kind for read-only transactions, in addition to the kinds in `shared.entry`."""


class ServerStats:
    """Counters and gauges of one member."""

    def __init__(self) -> None:
        self.leader_changes_seen_total = 0
        self.proposals_failed_total = 0
        self.proposals_repeated_total = 0
        self.slow_apply_total = 0
        self.read_indexes_failed_total = 0
        self.slow_read_indexes_total = 0
        self.lease_expired_total = 0
        self.learner_promote_successes = 0
        self.heartbeat_send_failures_total = 0
        self.twins = 0
        self.turns_total = 0
        self.entries_total = 0
        self.syncs_inline_total = 0
        self.syncs_worker_total = 0
        self.learner_promote_failures: dict[str, int] = {}  # by the error's text
        self.applies: dict[int, Histogram] = {}
        """How long entries took to be applied, by 2 * kind of request + whether it succeeded (see `applied`)."""

        self.requests: dict[int, Histogram] = {}
        """The latency of requests from arrival to response, with the same keys."""

        self.range_seconds = Histogram(APPLY_SECONDS)
        self.failed_range_seconds = Histogram(APPLY_SECONDS)
        self.watch_control_seconds = Histogram(DISK_SECONDS)
        self.watch_progress_seconds = Histogram(DISK_SECONDS)

    def applied(self, kind: int, success: bool, took_ns: int) -> None:
        key = kind * 2 + success
        histogram = self.applies.get(key)
        if histogram is None:
            histogram = self.applies[key] = Histogram(APPLY_SECONDS)
        histogram.observe(took_ns / 1e9)

    def answered(self, kind: int, success: bool, took_ns: int) -> None:
        """Record the latency of a request that has succeeded or failed."""
        key = kind * 2 + success
        histogram = self.requests.get(key)
        if histogram is None:
            histogram = self.requests[key] = Histogram(DISK_SECONDS)
        histogram.observe(took_ns / 1e9)
