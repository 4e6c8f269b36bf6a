"""Reads the records for a RangeRequest in chunks, all at one revision.

In key order, each chunk is returned as soon as it is read, and the scan can return to an earlier `Position`. In any
other order, all records are read first. With a small limit only the best records so far are kept, and if the key index
has the sort field, only those records are read at all.

`mvcc.select` implements the filter and sort rules. `ranges` does the same job in one step, for short reads.
"""

from collections.abc import Iterator
from itertools import islice
from typing import Final

from quorate.mvcc.index_cursor import IndexCursor
from quorate.mvcc.record import without_value
from quorate.mvcc.select import NONE, VALUE, Best, Row
from quorate.mvcc.store import Store
from quorate.proto.rpc_pb2 import RangeRequest
from quorate.sched.thresholds import thresholds
from quorate.server.kv.ranges import selection_of

_ROW_BYTES: Final = 128  # the objects of a row, in addition to their data


class Position:
    """A saved position of a scan in key order."""

    def __init__(self, at: bytes, read: int, given: int) -> None:
        self.at = at
        self.read = read
        self.given = given


class RangeScan:
    """One scan. `more` and `count` are valid once it is `finished`. `rev` is the revision for the response header.

    The constructor and `step` raise COMPACTED and FUTURE_REV. After `pause`, the caller must call `close`.
    """

    def __init__(
        self, store: Store, request: RangeRequest, part_rows: int, now: int = 0, writing: bool = False
    ) -> None:
        """`now` and `writing` are as for `IndexCursor`."""
        selection = selection_of(request)
        store.counts.ranges += 1
        self._cursor = IndexCursor(store, request.key, request.range_end, request.revision, now, writing)
        self.prefetcher = self._cursor.prefetcher
        self.rev = self._cursor.now
        self.more = False
        self.count = -1
        self.finished = False
        self._selection = selection
        self._bare = selection.keys_only and selection.target != VALUE  # values are not needed, even to sort
        self._limit = max(selection.limit, 0)
        self._fetch = selection.fetch_limit()  # 0 = all
        self.part_rows = part_rows
        self._page_bytes = store.options.page_bytes
        few = 0 < selection.limit <= thresholds().range_rows
        self._best = Best(selection) if few and selection.by_index() and not selection.keys_only else None
        self._few = False
        self._read = 0  # records read from the cursor
        self._given = 0
        self._count_only = request.count_only
        self._counting = False  # only the count remains, and it needs a scan of the rest
        self.in_key_order = selection.order == NONE
        self._runs: list[list[Row]] = []  # sorted
        self._passed = 0  # records that were added to the runs
        self._waiting = 0  # bytes of the records in the runs
        self._merged: Iterator[Row] | None = None
        self.held = 0  # the peak of `_waiting` that `grown` has reported

    def begin_short(self) -> None:
        """Read only a few records in the next step."""
        self._few = True

    def pause(self) -> None:
        """Pin the revision, so that the scan can continue later."""
        self._cursor.pause()

    def close(self) -> None:
        self._cursor.close()
        self._runs = []
        self._merged = None

    def read_rev(self) -> int:
        """Return the revision that is read, which may be older than `rev`."""
        return self._cursor.rev

    def work(self) -> int:
        """Return the approximate work of all steps so far, in units of one record read."""
        return self._cursor.work

    def grown(self, overhead: bool) -> int:
        """Return by how many bytes the records waiting to be sorted exceed their previous peak.

        `overhead` adds their objects and sort keys, which matter when a sort may use most of a member's free memory.
        """
        size = self._waiting
        if overhead:
            size += _ROW_BYTES * self._passed + (size if self._selection.target == VALUE else 0)
        more = max(0, size - self.held)
        self.held += more
        return more

    def place(self) -> Position:
        return Position(self._cursor.at, self._read, self._given)

    def go_back(self, place: Position) -> None:
        self._cursor.at = place.at
        self._cursor.finished = False
        self._read = place.read
        self._given = place.given
        self.finished = False

    def step(self) -> list[bytes]:
        """Return the next records of the response. The list may be empty before the scan is finished."""
        if self._counting:
            self._read += self._cursor.skip(self.part_rows)
            if self._cursor.finished:
                self._finish(self._read)
            return []
        if self._count_only:
            self._count()
            return []
        if self._best is not None:
            return self._pick(self._best)
        if self._merged is not None:
            return self._next_merged(self._merged)
        part = min(self.part_rows, thresholds().range_first_rows) if self._few else self.part_rows
        self._few = False
        wanted = min(part, self._fetch - self._read) if self._fetch else part
        records = self._cursor.step(wanted, self._bare, part)
        self._read += len(records)
        over = self._read - self._fetch if self._fetch else 0
        if over > 0:
            records = records[: len(records) - over]
        if not self.in_key_order:
            self._sort(records, over >= 0 and self._fetch > 0)
            return []
        return self._choose(records, over >= 0 and self._fetch > 0)

    # In key order

    def _choose(self, records: list[bytes], enough: bool) -> list[bytes]:
        records = self._selection.filter(records)
        self._given += len(records)
        over = self._given - self._limit if self._limit else 0
        if over > 0:
            records = records[: len(records) - over]
            self.more = True
        if over > 0 or enough or self._cursor.finished:
            self._count()
        return records

    # Sorted

    def _pick(self, best: Best) -> list[bytes]:
        """Select keys from the index, and then read their records."""
        cursor = self._cursor
        if not cursor.finished:
            self._read += cursor.offer(best, self.part_rows)
            return []
        keys = best.keys()
        records = cursor.records(keys[self._given :])
        self._given += len(records)
        if self._given == len(keys):
            self.more = len(keys) < best.passed
            self._finish(self._read)
        return records

    def _sort(self, records: list[bytes], enough: bool) -> None:
        """Add records to the sorted runs. After the last ones, start merging the runs."""
        selection, limit, runs = self._selection, self._limit, self._runs
        if 0 < limit <= thresholds().range_rows:
            best = selection.sort(runs.pop() if runs else [], records)
            if len(best) > limit:
                self.more = True
                del best[limit:]
            self._waiting = sum([len(row[1]) for row in best])
            runs.append(best)
        else:
            run = selection.sort([], records)
            self._passed += len(run)
            self._waiting += sum([len(row[1]) for row in run])
            runs.append(run)
        if enough or self._cursor.finished:
            if 0 < limit < self._passed:
                self.more = True
            self._merged = islice(selection.merge(runs), limit or None)
            self._runs = []

    def _next_merged(self, merged: Iterator[Row]) -> list[bytes]:
        """Return about a page of records, because a client that does not read keeps a whole part in memory."""
        records: list[bytes] = []
        size = 0
        for row in islice(merged, self.part_rows):
            records.append(row[1])
            size += len(row[1])
            if size >= self._page_bytes:
                break
        if len(records) < self.part_rows and size < self._page_bytes:
            self._merged = None
            self._count()
        if self._selection.keys_only and not self._bare:
            return [without_value(record) for record in records]
        return records

    # The count, which ignores filters and the limit

    def _count(self) -> None:
        """Determine the count, without scanning if possible."""
        if self.count >= 0:
            self._finish(self.count)
        elif self._cursor.finished:
            self._finish(self._read)
        else:
            count = self._cursor.count()
            if count >= 0:
                self._finish(count)
            else:
                self._counting = True

    def _finish(self, count: int) -> None:
        self.count = count
        self.finished = True
        self._counting = False
