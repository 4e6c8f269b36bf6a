"""A read-only mapping that may be longer than its file, so that the file can grow without being mapped again.

Python's `mmap` refuses such a length, so this module calls the C library. Mapping a growing file again made every page
fault again, and unmapping 1.5 GB of resident pages blocked the event loop for 100 ms.
"""

import _thread
import ctypes
import mmap
import os
import resource
import weakref
from functools import cache
from typing import Final

RESERVED_BYTES: Final = 16 << 30  # of address space: etcd reserves 10 GiB. A larger file gets twice its size
STEP_BYTES: Final = 32 << 20  # released per call, because other threads cannot change their mappings meanwhile

_LIBC: Final = ctypes.CDLL(None, use_errno=True)
_LIBC.mmap.restype = ctypes.c_void_p
_LIBC.mmap.argtypes = (ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int, ctypes.c_int, ctypes.c_int, ctypes.c_long)
_LIBC.madvise.argtypes = (ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int)
_LIBC.munmap.argtypes = (ctypes.c_void_p, ctypes.c_size_t)
_MINCORE: Final = ctypes.PyDLL(None, use_errno=True).mincore  # keeps the GIL, because it does not block
_MINCORE.argtypes = (ctypes.c_void_p, ctypes.c_size_t, ctypes.c_char_p)
_FAILED: Final = ctypes.c_void_p(-1).value


@cache
def mincore_error() -> str:
    """Return why this process cannot find out which pages are cached, such as a system call filter, or ""."""
    result = ctypes.create_string_buffer(1)
    page = ctypes.addressof(result) // mmap.PAGESIZE * mmap.PAGESIZE
    return os.strerror(ctypes.get_errno()) if _MINCORE(page, 1, result) else ""


class _Region:
    """A range of addresses, of which only the first `used` bytes can be resident."""

    def __init__(self, fd: int, length: int) -> None:
        self.address: int = _LIBC.mmap(None, length, mmap.PROT_READ, mmap.MAP_SHARED, fd, 0)
        if self.address == _FAILED:
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
        self.length = length
        self.used = 0

    def evict(self) -> None:
        for offset in range(0, self.used, STEP_BYTES):
            _LIBC.madvise(self.address + offset, min(STEP_BYTES, self.used - offset), mmap.MADV_DONTNEED)

    def unmap(self) -> None:
        self.evict()
        _LIBC.munmap(self.address, self.length)

    def unmap_soon(self) -> None:
        """Unmap a large region in a new thread. `threading` takes locks, which a finalizer must not do."""
        if self.used > STEP_BYTES:
            try:
                _thread.start_new_thread(self.unmap, ())
            except RuntimeError:
                pass  # no thread can be started
            else:
                return
        self.unmap()


class Mapping:
    """A mapping of at least `size` bytes of a file. It lasts until this object and all of its views are dropped."""

    def __init__(self, fd: int, size: int, may_grow: bool) -> None:
        """Reserve addresses for growth if `may_grow`, unless the address space is limited. Raises OSError."""
        limited = resource.getrlimit(resource.RLIMIT_AS)[0] != resource.RLIM_INFINITY
        try:
            self._region = _Region(fd, max(RESERVED_BYTES, 2 * size) if may_grow and not limited else size)
        except OSError:
            self._region = _Region(fd, size)
        self.length = self._region.length
        self.random = False  # the kernel's read-ahead is off
        array = (ctypes.c_ubyte * self.length).from_address(self._region.address)
        weakref.finalize(array, self._region.unmap_soon).atexit = False
        self._view = memoryview(array).cast("B").toreadonly()

    def view(self, size: int) -> memoryview:
        """Return the first `size` bytes, which must be within the file and within `length`."""
        self._region.used = max(self._region.used, size)
        return self._view[:size]

    def advise_random(self, above_bytes: int) -> None:
        """Turn off the kernel's read-ahead for page faults if a view is larger than this, and scans can prefetch."""
        if not self.random and self._region.used > above_bytes and not mincore_error():
            self.random = True
            _LIBC.madvise(self._region.address, self.length, mmap.MADV_RANDOM)

    def cached(self, offset: int, length: int) -> bytes:
        """Return the result of mincore(2) for a part of the largest view; empty if it fails."""
        start = offset - offset % mmap.PAGESIZE
        length = min(offset + length, self._region.used) - start
        if length <= 0:
            return b""
        pages = ctypes.create_string_buffer(-(-length // mmap.PAGESIZE))
        return b"" if _MINCORE(self._region.address + start, length, pages) else pages.raw

    def evict(self) -> None:
        """Remove the pages from the resident memory of the process. They stay readable, and in the page cache."""
        self._region.evict()
