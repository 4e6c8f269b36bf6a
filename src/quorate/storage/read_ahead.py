"""Reads the pages of a scan into the page cache before the scan touches them, so that the event loop does not wait.

The scan's range is divided into windows, which follow the B+tree and not the file. A step of the scan may run once its
window and the next one are cached. After the first miss, the reader thread works several windows ahead.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final

from quorate.interfaces import Loop
from quorate.sched.thresholds import thresholds
from quorate.storage.bolt.residency import Misses, Residency
from quorate.storage.bolt.tx import ReadTx
from quorate.storage.schema import KEY

# One round for each level of the tree, and some for the leaves. If pages are evicted as fast as they are read, the scan
# then continues anyway.
ROUNDS_MAX: Final = 8

_NEEDED_WINDOWS: Final = 2
_AHEAD_WINDOWS: Final = 16
_QUEUED_CHUNKS: Final = 2


class Preload:
    """Reads a file from start to end beside a scan that needs all of it, which is twice as fast as following the tree.

    It stays at most `lead` bytes ahead of the scan, because the file may be larger than the page cache. Chunks are
    large because the reader thread waits for the GIL several times for each.
    """

    def __init__(self, loop: Loop, tx: ReadTx, chunk: int = 128 << 20, lead: int = 2 << 30) -> None:
        self._loop = loop
        self._file = tx.file
        self._size = tx.size
        self._chunk = chunk
        self._lead = lead
        self._requested = 0  # bytes
        self._loaded = 0  # set in the reader thread

    def advance(self, scanned: int) -> None:
        """Request the next chunks. Errors are ignored, because the scan reports those of the pages it needs."""
        while self._requested < min(self._size, scanned + self._lead, self._loaded + _QUEUED_CHUNKS * self._chunk):
            self._loop.read(partial(self._load, self._requested), lambda _result, _error: None)
            self._requested += self._chunk

    def _load(self, offset: int) -> None:
        self._file.prefetch([(offset, min(self._chunk, self._size - offset))])
        self._loaded += self._chunk


class ReadAhead:
    """The read-ahead of one ascending scan of the bucket `key`, up to the key `end` (b"": no end)."""

    def __init__(self, loop: Loop, end: bytes = b"", preload: Preload | None = None) -> None:
        self._loop = loop
        self._preload = preload
        self._end = end
        self._windows: deque[bytes] = deque()  # the end keys of the cached windows
        self._size = 0  # of all windows so far
        self._wanted = _NEEDED_WINDOWS
        self._complete = False  # the rest of the range is cached
        self._rounds = 0  # reads for the next window
        self._reading: Misses | None = None  # the latest job of the reader thread
        self._then: Callable[[], None] | None = None

    @staticmethod
    def of_whole_file(loop: Loop, tx: ReadTx) -> ReadAhead:
        """Return the read-ahead of a scan that needs the whole database."""
        return ReadAhead(loop, preload=Preload(loop, tx))

    def ready(self, tx: ReadTx, start: bytes, then: Callable[[], None] | None = None) -> bool:
        """Return whether the step that begins at `start` can run. If not, call `then` when it is time to ask again.

        Raises CorruptError.
        """
        self._advance(tx, start)
        if self._preload is not None and self._reading is not None and not self._complete:
            self._preload.advance(self._size)
        if self._complete or len(self._windows) >= _NEEDED_WINDOWS:
            return True
        self._then = then
        return False

    def wait(self, tx: ReadTx, start: bytes) -> None:
        """A blocking `ready`, used during startup. Raises CorruptError, OSError."""
        while not self.ready(tx, start):
            assert self._reading is not None
            self._reading.load()  # the loop cannot report the thread's progress yet

    def _advance(self, tx: ReadTx, start: bytes) -> None:
        """Add the windows that are cached, and start reading the first one that is not."""
        windows, tree = self._windows, tx.bucket(KEY)
        while windows and windows[0] <= start:
            windows.popleft()
        if tree is None:
            self._complete = True
            return
        if self._reading is not None and not self._reading.loaded:
            return
        wanted = min(self._wanted, len(windows) + _NEEDED_WINDOWS)  # a few at a time, to keep the step short
        window_bytes = 2 * thresholds().db_part_bytes  # what a step reads, from pages that may be half empty
        while not self._complete and len(windows) < wanted:
            misses = Misses(tx.pages, Residency(tx.file, reused=False))
            end = tree.visit(misses, windows[-1] if windows else start, self._end, window_bytes)
            if misses.extents and self._rounds < ROUNDS_MAX:
                self._rounds += 1
                self._reading, self._wanted = misses, _AHEAD_WINDOWS
                self._loop.read(misses.load, self._loaded)
                return
            self._rounds = 0
            self._complete = not end
            self._size += misses.size
            windows.append(end)

    def _loaded(self, _result: object, error: BaseException | None) -> None:
        then, self._then = self._then, None
        if error is not None:
            self._loop.fatal(error)
        elif then is not None:
            then()
