"""Reads the whole database once a day, so that damage in data that nobody reads is found while other copies exist.

Every read verifies its pages, so the pass only reads, and discards the result. Each step resumes at a key in the latest
committed state. The pass therefore pins nothing, and delays no compaction or defragmentation. What it skips has been
written since it began.

A start verifies everything too, so a member that restarts more often needs no pass.
"""

from typing import Final

from quorate.base.units import HOUR, SECOND
from quorate.sched.scheduler import BACKGROUND
from quorate.sched.thresholds import thresholds
from quorate.server.shared.components import ServerComponents
from quorate.storage.read_ahead import ReadAhead
from quorate.storage.schema import KEY

INTERVAL_NS: Final = 24 * HOUR

_CALLER: Final = "server/maintenance/daily_verification.py"


class DailyVerification:
    """One member's passes. Damage is fatal, as in any other read."""

    def __init__(self, components: ServerComponents) -> None:
        self._loop = components.loop
        self._log = components.log
        self._backend = components.backend
        self._state = components.state
        # Members that start together must not read together.
        self._due_ns = self._loop.monotonic_ns() + INTERVAL_NS - components.member_id % (INTERVAL_NS // 2)
        self._began_ns = 0
        self._buckets: list[tuple[bytes, bytes]] = []  # those that remain, each with the end of its keys
        self._position = b""  # in the last of them
        self._ahead = ReadAhead(self._loop)
        self._pace = self._loop.scheduler.pace(INTERVAL_NS, holds_space=False)
        self._mapped = 0  # bytes read since the mapping was last evicted

    def tick(self) -> None:
        """Begin a pass if one is due."""
        if self._buckets or self._loop.monotonic_ns() < self._due_ns or self._state.is_stopping():
            return
        self._began_ns = self._loop.monotonic_ns()
        self._due_ns = self._began_ns + INTERVAL_NS
        self._ahead = ReadAhead(self._loop)
        self._pace = self._loop.scheduler.pace(INTERVAL_NS, holds_space=False)
        for name, tree in self._backend.tx.buckets():
            last = tree.last()
            self._buckets.append((name, b"" if last is None else last[0] + b"\0"))
        self._submit()

    def _submit(self) -> None:
        self._loop.scheduler.submit(BACKGROUND, self._step)

    def _step(self) -> None:
        if self._state.is_stopping() or not self._buckets:  # also if its files are gone: they may be the only copy
            return
        tx = self._backend.tx
        name, end = self._buckets[-1]
        if name == KEY and not self._ahead.ready(tx, self._position, self._submit):
            return
        tree, start = tx.bucket(name), self._position
        self._position = b""
        if tree is not None:
            pairs, self._position = tree.part(start, end, thresholds().db_paced_pairs)
            self._mapped += sum([len(key) + len(value) for key, value in pairs])
        if self._mapped >= thresholds().db_verify_evict_bytes:
            self._mapped = 0
            self._backend.evict_map()
        if not self._position:
            self._buckets.pop()
        if self._buckets:
            self._loop.scheduler.submit_paced(self._pace, BACKGROUND, self._step)
        else:
            took = f"{(self._loop.monotonic_ns() - self._began_ns) / SECOND:.3f}s"
            self._log.info(_CALLER, "verified the database", path=self._backend.path, took=took)
