"""Lets glibc keep free heap for a moment, instead of returning it to the kernel after each large response.

Otherwise every page of a list faults its memory in again, which is a quarter of the CPU time with values of 8 to
32 KiB. The free heap is returned once a second, so an idle member does not hold it.

Source: mallopt(3).
"""

import ctypes
from typing import Final

from quorate.base.units import SECOND
from quorate.interfaces import Loop
from quorate.sched.limits import KIB, MIB
from quorate.sched.memory_limit import FREE_HEAP, share

KEPT_BYTES: Final = 64 * MIB  # the most that glibc would choose
TRIM_NS: Final = SECOND

_IDLE_BYTES: Final = 2 * MIB
_TRIMMING_BLOCK_BYTES: Final = 128 * KIB  # glibc looks at the threshold when it frees a block of at least 64 KiB
_M_TRIM_THRESHOLD: Final = -1
_M_MMAP_THRESHOLD: Final = -3


def keep_free_heap(loop: Loop, memory_bytes: int) -> None:
    """Tune the process's allocator for this memory limit (0: none). With another C library, do nothing."""
    kept = share(memory_bytes, FREE_HEAP, KEPT_BYTES)
    mallopt = getattr(ctypes.PyDLL(None), "mallopt", None)
    # Setting one threshold ends glibc's adjustment of both, so keep its ratio between them.
    if mallopt is None or not mallopt(_M_MMAP_THRESHOLD, kept // 2):
        return

    def trim() -> None:
        """Return only the top of the heap. malloc_trim would visit every free block, and so block the loop."""
        mallopt(_M_TRIM_THRESHOLD, _IDLE_BYTES)
        bytes(_TRIMMING_BLOCK_BYTES)
        mallopt(_M_TRIM_THRESHOLD, kept)
        loop.later(TRIM_NS, part.guard(trim))

    part = loop.supervisor.part("diagnostics", resume=trim)
    part.run(trim)
