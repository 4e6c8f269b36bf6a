"""A pytest plugin that hides from a Linux process what Python lacks on Windows."""

import os
import signal
import socket
import sys
import time
from functools import partial

MISSING = {
    os: "fork register_at_fork set_blocking posix_fadvise fdatasync getuid O_DIRECTORY",
    signal: "pthread_sigmask SIGHUP SIGKILL",
    socket: "AF_UNIX",
    time: "clock_gettime CLOCK_BOOTTIME CLOCK_MONOTONIC",
}

socket.socketpair = partial(socket.socketpair, socket.AF_UNIX)
for module, names in MISSING.items():
    for name in names.split():
        delattr(module, name)
sys.modules.update(dict.fromkeys(["fcntl", "resource", "uvloop"]))
