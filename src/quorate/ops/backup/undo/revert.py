"""The plan of an undo's revert command: it takes back the writes of some revisions, and keeps all others."""

import re
from bisect import bisect_right
from collections.abc import Iterable
from itertools import groupby
from typing import Final

from quorate.client.aio import Client
from quorate.client.errors import CompactedError
from quorate.ops.backup.progress import Progress
from quorate.ops.backup.reading.scope import Scan, Scope
from quorate.ops.backup.scratch import Scratch
from quorate.ops.backup.undo.plan import Plan
from quorate.ops.backup.undo.source import OldKey, Origin
from quorate.ops.keys.writer import Keys
from quorate.proto.kv_pb2 import KeyValue

_SPAN: Final = re.compile(r"([1-9][0-9]{0,17})(?:-([1-9][0-9]{0,17}))?")


def format_revisions(revisions: Iterable[int]) -> str:
    """Return revisions in the form 6-8,10."""
    runs = ([each for _, each in run] for _, run in groupby(enumerate(sorted(revisions)), lambda at: at[1] - at[0]))
    return ",".join(f"{run[0]}-{run[-1]}" if len(run) > 1 else str(run[0]) for run in runs)


def parse_revisions(text: str) -> list[tuple[int, int]]:
    """Return the first and last revision of each span in a text of `format_revisions`. Raises ValueError."""
    spans: list[tuple[int, int]] = []
    for part in text.split(","):
        found = _SPAN.fullmatch(part)
        first, last = (int(found[1]), int(found[2] or found[1])) if found else (0, 0)
        if not (spans[-1][1] if spans else 0) < first <= last:
            raise ValueError("expected ascending revisions, such as 6-8,10")
        spans.append((first, last))
    return spans


class RevertPlan(Plan):
    """Undoes only the keys that were last written in `spans`. Call `read_survivors` before `fill`."""

    def __init__(
        self, scope: Scope, scratch: Scratch, lease_ttl_s: int, includes_leased: bool, spans: list[tuple[int, int]]
    ) -> None:
        super().__init__(scope, scratch, lease_ttl_s, includes_leased)
        self.other_writes = Keys()
        self._spans = spans
        self._survivors: set[bytes] = set()

    async def read_survivors(self, client: Client, origin: Origin, progress: Progress) -> None:
        """Find the keys that existed after the last span, and so were not deleted by the undo. Raises EtcdError."""
        last = self._spans[-1][1]
        try:
            async for page in Scan(client, self.scope, last).pages(f"Reading revision {last}", progress):
                self._survivors.update(pair.key for pair in page)
        except CompactedError:
            origin.warnings.append(f"revision {last} is compacted, so keys that were deleted after it return too")

    def _is_selected(self, revision: int) -> bool:
        after = bisect_right(self._spans, revision, key=lambda span: span[0])
        return after > 0 and revision <= self._spans[after - 1][1]

    async def _compare(self, client: Client, old: OldKey, now: KeyValue | None) -> None:
        if now is None:
            is_undone = old[0] not in self._survivors
        else:
            is_undone = self._is_selected(now.mod_revision) or (now.value, now.lease) == old[1:3]
        if is_undone:
            await super()._compare(client, old, now)
        else:
            self.other_writes.add(old[0])

    def _delete(self, now: KeyValue) -> None:
        if self._is_selected(now.mod_revision):
            super()._delete(now)
        else:
            self.other_writes.add(now.key)
