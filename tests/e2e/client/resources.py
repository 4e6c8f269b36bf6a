"""Counts the open file descriptors and threads of the test process, to detect leaks."""

from __future__ import annotations

import contextlib
import gc
import os
import threading
from collections import Counter


def resources() -> Counter[str]:
    """Count the threads, and the open file descriptors by target.

    To find leaks, use `after - before`. It ignores resources of earlier tests that were released in between.
    """
    gc.collect()
    held = Counter({"thread": threading.active_count()})
    for each in os.listdir("/proc/self/fd"):
        with contextlib.suppress(OSError):  # listdir's own descriptor is already closed
            held[os.readlink(f"/proc/self/fd/{each}").partition("[")[0]] += 1
    return held
