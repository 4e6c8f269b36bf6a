"""What takes the space below a prefix, asked once for all browsers, beside everything else."""

from __future__ import annotations

import asyncio
import time
from typing import Any
from weakref import ref

from quorate.client import Client, EtcdError
from quorate.console.urls import quote_key
from quorate.ops.keys.space import Level, Usage, measure

DEPTH = 3
SHARE_MIN = 0.002  # of all bytes; smaller levels are not shown apart
KEPT = 8  # reports
FRESH = 30  # a report holds for so many seconds, and for so many times what it took


class Report:
    """One answer, in the making or whole."""

    def __init__(self, client: Client, prefix: bytes) -> None:
        self.usage = Usage(prefix)
        self.problem: EtcdError | None = None
        self._begun_s = self._ended_s = time.time()
        self._task = asyncio.get_running_loop().create_task(self._read(client))

    @property
    def done(self) -> bool:
        """Whether all was read, or an error ended it."""
        return self._task.done()

    @property
    def stale(self) -> bool:
        """Whether it is time for another one."""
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
        """Return what is known by now, for JSON."""
        top = self.usage.top
        return {
            "done": self.done,
            "at": self._begun_s,
            "total": self.usage.expected,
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


class Reports:
    """The reports that browsers look at; the oldest give way."""

    def __init__(self) -> None:
        self._reports: dict[tuple[ref[Client], bytes], Report] = {}

    def get(self, client: Client, prefix: bytes, again: bool) -> Report:
        """Return the report on a prefix, which begins when it is first asked for, or `again`."""
        name = (ref(client), prefix)
        found = self._reports.get(name)
        if found is None or (found.done and (again or found.stale)):
            self._reports.pop(name, None)
            found = self._reports[name] = Report(client, prefix)
        while len(self._reports) > KEPT:
            self._reports.pop(next(iter(self._reports))).stop()
        return found

    def close(self) -> None:
        for report in self._reports.values():
            report.stop()
