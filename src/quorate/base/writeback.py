"""Writes a large file to the disk in parts. One long writeback would delay the fsyncs of a WAL on the same disk."""

import ctypes
import errno
import os
from typing import Final

from quorate.base.fsync import UNSUPPORTED, full_sync

_SYNC_FILE_RANGE: Final = getattr(ctypes.CDLL(None, use_errno=True), "sync_file_range", None)
_WAIT_BEFORE_AND_WRITE: Final = 3


def write_behind(fd: int) -> None:
    """Wait for a file's previous writeback, and start the next. Other systems than Linux fsync. Raises OSError."""
    if _SYNC_FILE_RANGE is None:
        full_sync(fd)
    elif _SYNC_FILE_RANGE(fd, ctypes.c_int64(0), ctypes.c_int64(0), _WAIT_BEFORE_AND_WRITE):
        number = ctypes.get_errno()
        if number not in (*UNSUPPORTED, errno.EPERM):  # a later fsync would not report this error again
            raise OSError(number, os.strerror(number))
