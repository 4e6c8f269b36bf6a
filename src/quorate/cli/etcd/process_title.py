"""Makes the process look like etcd's to `pidof`, kube-bench and k0s, which test the first word of its command line.

The library setproctitle does not fit: it joins the arguments into one word, and k0s compares that word with a path.
"""

import os
import sys
from contextlib import suppress
from typing import Final

_ARG_START: Final = 45  # among the fields that follow the process name in /proc/PID/stat; arg_end is the next


def drop_interpreter() -> None:
    """Change the command line `python SCRIPT ARGS` to `SCRIPT ARGS`, if Linux's /proc allows it.

    Any other form, such as `python -m` or `quorate server`, stays as it is. The kernel keeps the command line's length,
    so the rest is filled with zero bytes. The environment, which follows in memory, is not touched.
    """
    with suppress(OSError, ValueError), open("/proc/self/stat", "rb") as stat, open("/proc/self/mem", "r+b", 0) as mem:
        start, end = map(int, stat.read().rpartition(b")")[2].split()[_ARG_START : _ARG_START + 2])
        words = os.fsencode("\0".join([*sys.argv, ""]))
        present = os.pread(mem.fileno(), end - start, start)
        is_pythons = present == os.fsencode("\0".join([*sys.orig_argv, ""]))  # and not that of valgrind, for example
        if is_pythons and present.endswith(b"\0" + words):
            os.pwrite(mem.fileno(), words.ljust(len(present), b"\0"), start)
            # If the interpreter's path is long or has a space, pip's script runs it through sh, which loses the name.
            with open("/proc/self/comm", "wb") as name:
                name.write(os.fsencode(os.path.basename(sys.argv[0])))
