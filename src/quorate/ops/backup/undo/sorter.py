"""A merge sort in a temporary file, so that memory does not grow with the number of keys."""

import heapq
import marshal
from collections.abc import Iterator
from typing import Any, Final

from quorate.ops.backup.scratch import Scratch

RUN_BYTES: Final = 32 << 20  # sorted in memory
CHUNK_BYTES: Final = 64 << 10  # of each run, in memory while the runs are merged
ROW_BYTES: Final = 250  # the memory that a row needs apart from its content


class Sorter[Row: tuple[Any, ...]]:
    """Collects plain tuples, and iterates over them in ascending order. Methods raise ArchiveError."""

    def __init__(self, scratch: Scratch) -> None:
        self._scratch = scratch
        self._file = scratch.buffer()
        self._runs: list[list[tuple[int, int]]] = []  # the offset and length of each chunk
        self._rows: list[Row] = []
        self._size = 0

    def add(self, row: Row, size: int) -> None:
        """Add a row with `size` bytes of content. All rows must be added before the first iteration."""
        self._rows.append(row)
        self._size += size + ROW_BYTES
        if self._size >= RUN_BYTES:
            try:
                self._spill()
            except OSError as error:
                raise self._scratch.failure(error) from None

    def __iter__(self) -> Iterator[Row]:
        self._rows.sort()
        return iter(heapq.merge(self._rows, *map(self._read, self._runs)))

    def close(self) -> None:
        """Delete the rows."""
        self._rows = []
        self._file.close()

    def _spill(self) -> None:
        self._scratch.require(self._size)
        rows, places = sorted(self._rows), []
        count = max(len(rows) * CHUNK_BYTES // self._size, 1)
        for at in range(0, len(rows), count):
            places += [(self._file.tell(), self._file.write(chunk)) for chunk in _chunks(rows[at : at + count])]
        self._file.flush()
        self._runs.append(places)
        self._rows, self._size = [], 0

    def _read(self, places: list[tuple[int, int]]) -> Iterator[Row]:
        for offset, length in places:
            self._file.seek(offset)
            yield from marshal.loads(self._file.read(length))


def _chunks[Row: tuple[Any, ...]](rows: list[Row]) -> list[bytes]:
    """Marshal rows, in several parts if they are much larger than the average."""
    chunk, half = marshal.dumps(rows), len(rows) // 2
    return [*_chunks(rows[:half]), *_chunks(rows[half:])] if half and len(chunk) > 4 * CHUNK_BYTES else [chunk]
