"""Data for the Space page: background scans of the usage under a prefix, shared by sessions with the same client."""

import asyncio
import time
from typing import Any
from weakref import ref

from quorate.base import child_bugs
from quorate.client import Client, EtcdError
from quorate.console.urls import quote_key
from quorate.ops.keys.space import Level, Usage, measure

DEPTH = 3
SHARE_MIN = 0.002  # fraction of all bytes below which a level is not listed separately
KEPT = 8  # scans cached
FRESH = 30  # a scan is cached for this multiple of its duration, and at least this many seconds


class SpaceScan:
    """One scan, running or complete."""

    def __init__(self, client: Client, prefix: bytes) -> None:
        self.usage = Usage(prefix)
        self.problem: EtcdError | None = None
        self._begun_s = self._ended_s = time.time()
        self._task = asyncio.get_running_loop().create_task(self._read(client))
        self._task.add_done_callback(child_bugs.check_task)

    @property
    def done(self) -> bool:
        """Whether the scan has completed or failed."""
        return self._task.done()

    @property
    def stale(self) -> bool:
        """Whether the result is old enough to be replaced."""
        took_s = self._ended_s - self._begun_s
        return time.time() > self._ended_s + FRESH * max(took_s, 1)

    def stop(self) -> None:
        self._task.cancel()

    async def _read(self, client: Client) -> None:
        try:
            await measure(client, self.usage, DEPTH, gentle=True)
        except EtcdError as error:
            self.problem = error
        self._ended_s = time.time()

    def as_json(self) -> dict[str, Any]:
        """Return the results so far, for JSON."""
        top = self.usage.top
        return {
            "done": self.done,
            "at": self._begun_s,
            "total": self.usage.expected,
            "rewritten": (found := self.usage.most_rewritten()) and {"key": quote_key(found[0]), "version": found[1]},
            "largest_keys": [{"key": quote_key(key), "size": size} for key, size in self.usage.largest_keys()],
            "most_history": [
                {"key": quote_key(key), "size": size, "revisions": count}
                for key, size, count in self.usage.most_history()
            ],
            "searched": self.usage.searched,
            "to_search": self.usage.keys_to_search(),
            **self._as_json(top, self.usage.parted(), top.whole * SHARE_MIN, DEPTH),
        }

    def _as_json(self, level: Level, below: list[Level], least: float, depth: int) -> dict[str, Any]:
        shown = [each for each in below if each.whole >= least] if depth else []
        return {
            "name": quote_key(level.name),
            "keys": level.keys,
            "size": level.size,
            "history": level.history if self.usage.has_history else None,
            "largest": level.largest,
            "below": [self._as_json(each, each.sorted(), least, depth - 1) for each in shown],
        }


class SpaceScans:
    """A cache of scans that evicts the oldest."""

    def __init__(self) -> None:
        self._scans: dict[tuple[ref[Client], bytes], SpaceScan] = {}

    def get(self, client: Client, prefix: bytes, again: bool) -> SpaceScan:
        """Return the scan of a prefix. Start a new scan if there is none, it is stale, or `again` is set."""
        name = (ref(client), prefix)
        found = self._scans.get(name)
        if found is None or (found.done and (again or found.stale)):
            self._scans.pop(name, None)
            found = self._scans[name] = SpaceScan(client, prefix)
        while len(self._scans) > KEPT:
            self._scans.pop(next(iter(self._scans))).stop()
        return found

    def close(self) -> None:
        for scan in self._scans.values():
            scan.stop()
