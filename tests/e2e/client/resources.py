"""Counts the open file descriptors and threads of the test process, to detect leaks."""

import contextlib
import gc
import os
import threading
from collections import Counter


def resources() -> Counter[str]:
    """Count this process's threads and open file descriptors. Descriptors are grouped by the file they refer to.

    To find leaks, subtract the counts before a test from the counts after it. The subtraction drops negative counts, so
    resources that earlier tests release in the meantime do not matter.
    """
    gc.collect()
    held = Counter({"thread": threading.active_count()})
    for each in os.listdir("/proc/self/fd"):
        # The listing includes the descriptor that listdir itself used, which is closed by now and cannot be read.
        with contextlib.suppress(OSError):
            held[os.readlink(f"/proc/self/fd/{each}").partition("[")[0]] += 1
    return held
