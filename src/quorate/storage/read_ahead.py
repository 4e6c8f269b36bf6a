"""Reads the pages of a scan into the page cache before the scan touches them, so that the event loop does not wait.

The scan's range is divided into windows, which follow the B+tree and not the file. A step of the scan may run once its
window and the next one are cached. After the first miss, the reader thread works several windows ahead.
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final

from quorate.interfaces import Loop
from quorate.sched.thresholds import thresholds
from quorate.storage.bolt.residency import Misses, Residency
from quorate.storage.bolt.tx import ReadTx
from quorate.storage.schema import KEY

_NEEDED_WINDOWS: Final = 2
_AHEAD_WINDOWS: Final = 16
_REQUEST_BYTES: Final = 32 << 10  # at least, because a scan usually needs the following pages too
_QUEUED_CHUNKS: Final = 2
_LEAD_BYTES: Final = 2 << 30
_PRELOAD_FACTOR: Final = 4


class Preload:
    """Reads a file from its start beside a scan of all its data, which is twice as fast as following the tree.

    The free pages are unknown until the scan ends, and may be most of the file. So it reads only a few times as much as
    the scan has found. It also stays at most `lead` bytes ahead, because the file may be larger than the page cache.
    Chunks grow up to `chunk`, because the reader thread waits for the GIL several times for each.
    """

    def __init__(self, loop: Loop, tx: ReadTx, chunk: int = 128 << 20, lead: int = _LEAD_BYTES) -> None:
        self._loop = loop
        self._file = tx.file
        self._size = tx.size
        self._chunk = chunk
        self._lead = lead
        self._offset = 0  # of the next chunk
        self._requested = 0  # chunks
        self._loaded = 0  # set in the reader thread

    def advance(self, scanned: int) -> None:
        """Request the next chunks."""
        end = min(self._size, scanned + self._lead, scanned * _PRELOAD_FACTOR)
        while self._offset < end and self._requested < self._loaded + _QUEUED_CHUNKS:
            length = min(self._chunk, scanned, self._size - self._offset)
            self._loop.read_for_apply(partial(self._load, self._offset, length), lambda _result, _error: None)
            self._offset += length
            self._requested += 1

    def _load(self, offset: int, length: int) -> None:
        self._file.prefetch([(offset, length)])
        self._loaded += 1


class ReadAhead:
    """The read-ahead of one ascending scan of the bucket `key`, up to the key `end` (b"": no end)."""

    def __init__(self, loop: Loop, end: bytes = b"") -> None:
        self._loop = loop
        self._for_apply = False
        self._preload: Preload | None = None
        self._end = end
        self._windows: deque[bytes] = deque()  # the end keys of the cached windows
        self._size = 0  # of all windows so far
        self._wanted = _NEEDED_WINDOWS
        self._complete = False  # the rest of the range is cached
        self._requested: dict[int, int] = {}  # for the next window: see `Misses`
        self._reading: Misses | None = None  # the latest job of the reader thread
        self._then: Callable[[], None] | None = None

    @staticmethod
    def of_load(loop: Loop, tx: ReadTx, memory_bytes: int) -> ReadAhead:
        """Return the read-ahead for loading a whole database, in a member with this memory limit (0: none)."""
        ahead = ReadAhead(loop)
        ahead._for_apply = True
        if not memory_bytes or min(tx.size, _LEAD_BYTES) <= memory_bytes // 2:  # or it would evict its own pages
            ahead._preload = Preload(loop, tx)
        return ahead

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
        """A blocking `ready`, used during startup. Raises CorruptError."""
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
            misses = Misses(tx.pages, Residency(tx.file, reused=False), self._requested, _REQUEST_BYTES)
            end = tree.visit(misses, windows[-1] if windows else start, self._end, window_bytes)
            if misses.extents:
                self._reading, self._wanted = misses, _AHEAD_WINDOWS
                if self._for_apply:
                    self._loop.read_for_apply(misses.load, self._loaded)
                else:
                    self._loop.read(misses.load, self._loaded)
                return
            self._requested = {}
            self._complete = not end
            self._size += misses.size
            windows.append(end)

    def _loaded(self, _result: object, _error: BaseException | None) -> None:
        then, self._then = self._then, None
        if then is not None:
            then()
