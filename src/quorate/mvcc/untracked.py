"""Hides containers from Python's cyclic garbage collector.

A collection visits every element of the lists and sets that it examines, and it cannot be interrupted. Containers of
keys cannot be part of a reference cycle, so the collector need not know them. Reference counting still frees them.
"""

import ctypes
import gc
from typing import Final

_UNTRACK: Final = ctypes.PYFUNCTYPE(None, ctypes.py_object)(("PyObject_GC_UnTrack", ctypes.pythonapi))


def untracked[T](container: T) -> T:
    """Hide a built-in container from the collector, and return it. Its elements must never refer back to it."""
    if gc.is_tracked(container):
        _UNTRACK(container)
    return container
