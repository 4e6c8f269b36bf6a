"""What the test's own process holds: open descriptors and threads."""

from __future__ import annotations

import contextlib
import gc
import os
import threading
from collections import Counter


def resources() -> Counter[str]:
    """Count the open descriptors by what they are, and the threads.

    What is counted later and not before (`later - before`) has been left; earlier tests' remains may end meanwhile.
    """
    gc.collect()
    held = Counter({"thread": threading.active_count()})
    for each in os.listdir("/proc/self/fd"):
        with contextlib.suppress(OSError):  # the one that lists them
            held[os.readlink(f"/proc/self/fd/{each}").partition("[")[0]] += 1
    return held
