"""Automatic compaction: which revision to compact to, and when.

Source: etcd server/etcdserver/api/v3compactor/{periodic,revision}.go.
"""

from functools import partial
from typing import Final

from quorate.base.units import HOUR, SECOND
from quorate.errors import COMPACTED, RpcError
from quorate.proto.rpc_pb2 import CompactionRequest
from quorate.server.consensus.proposer import Proposer
from quorate.server.shared.components import ServerComponents
from quorate.server.shared.config import COMPACTOR_PERIODIC, COMPACTOR_REVISION
from quorate.server.shared.entry import COMPACTION

REVISION_INTERVAL_NS: Final = 300 * SECOND
SAMPLES_PER_INTERVAL: Final = 10


class AutoCompaction:
    """Compacts history in one of two modes. Only the leader compacts, but every member samples revisions.

    Revision mode keeps a number of revisions and compacts every five minutes. Periodic mode keeps the history of the
    last period, and compacts once per period but at least hourly. It samples the revision ten times per compaction, and
    keeps enough samples for the oldest to be a whole period old.
    """

    def __init__(self, components: ServerComponents, proposer: Proposer) -> None:
        self._loop = components.loop
        self._log = components.log
        self._proposer = proposer
        by_revision = components.config.auto_compaction_mode == COMPACTOR_REVISION
        self._mode = COMPACTOR_REVISION if by_revision else COMPACTOR_PERIODIC
        self._retention = components.config.auto_compaction_retention
        self._compact_ns = min(self._retention, HOUR)  # the compaction interval in periodic mode
        self._look_ns = max(1, self._compact_ns // SAMPLES_PER_INTERVAL)
        if by_revision:
            self._look_ns = REVISION_INTERVAL_NS
        self._revs: list[int] = []  # the samples in periodic mode
        self._at_ns = 0
        self._wait_ns = self._retention
        self._last_ns = 0  # the time and revision of the last compaction
        self._last_rev = 0

    def start(self, rev: int) -> None:
        """Begin at the store's current revision."""
        self._revs = [rev]
        self._last_ns = self._loop.monotonic_ns()
        self._at_ns = self._last_ns + self._look_ns

    def tick(self, rev: int, paused: bool) -> None:
        """Compact if it is enabled and due. Called every tick."""
        now_ns = self._loop.monotonic_ns()
        if self._retention <= 0 or now_ns < self._at_ns:
            return
        self._at_ns = now_ns + self._look_ns
        target = rev - self._retention if self._mode == COMPACTOR_REVISION else self._oldest(rev, now_ns)
        if paused or target <= 0 or target == self._last_rev:
            return
        self._log.info(f"v3compactor/{self._mode}.go", f"starting auto {self._mode} compaction", revision=target)
        self._proposer.propose(COMPACTION, CompactionRequest(revision=target), partial(self._compacted, target))

    def _oldest(self, rev: int, now_ns: int) -> int:
        """Sample a revision. Return the oldest sample if a compaction is due, otherwise 0."""
        oldest = self._revs[0]
        self._revs.append(rev)
        if len(self._revs) > self._retention // self._look_ns + 1:
            del self._revs[0]
        if now_ns - self._last_ns < self._wait_ns:
            return 0
        self._wait_ns = self._compact_ns  # only the first compaction waits for a whole period
        return oldest

    def _compacted(self, rev: int, error: RpcError | None) -> None:
        """Record a finished compaction, even if a client compacted first. A failed one is retried later."""
        caller = f"v3compactor/{self._mode}.go"
        if error is None or error is COMPACTED:
            self._last_ns = self._loop.monotonic_ns()
            self._last_rev = rev
            self._log.info(caller, f"completed auto {self._mode} compaction", revision=rev)
        else:
            self._log.warn(caller, f"failed auto {self._mode} compaction", revision=rev, error=error.text)
