"""Simulates macOS on Linux by removing the Python features that macOS lacks.

Tests install this file as sitecustomize.py, so that Python runs it at startup.
"""

import _signal
import _socket
import errno
import fcntl
import mmap
import os
import posix
import resource
import signal
import socket
import sys
import time

LINUX_ONLY = {
    (os, posix): (
        "fdatasync posix_fallocate posix_fadvise POSIX_FADV_ O_DIRECT$ O_NOATIME O_PATH O_TMPFILE O_LARGEFILE RWF_ "
        "sched_getaffinity sched_setaffinity memfd_create MFD_ eventfd EFD_ pipe2 splice copy_file_range getrandom "
        "pidfd_open unshare setns getxattr setxattr listxattr removexattr getresuid setresuid timerfd_"
    ),
    (socket, _socket): (
        "SOCK_CLOEXEC SOCK_NONBLOCK TCP_KEEPIDLE TCP_USER_TIMEOUT TCP_QUICKACK TCP_CORK TCP_DEFER_ACCEPT TCP_INFO "
        "SO_PEERCRED SO_BINDTODEVICE SO_MARK SO_PRIORITY MSG_MORE AF_NETLINK AF_PACKET"
    ),
    (signal, _signal): "SIGPWR SIGPOLL SIGSTKFLT SIGRTM sigtimedwait sigwaitinfo pidfd_send_signal",
    (fcntl,): "F_OFD_ F_SETLEASE F_GETLEASE F_SETPIPE_SZ F_GETPIPE_SZ F_ADD_SEALS",
    (mmap,): "MAP_POPULATE MADV_HUGEPAGE MADV_DONTDUMP MADV_DONTFORK",
    (resource,): "prlimit RUSAGE_THREAD",
    (time,): "CLOCK_BOOTTIME CLOCK_TAI",
}
"""Prefixes of the attribute names to remove, by module. A trailing $ requires an exact match."""

for modules, prefixes in LINUX_ONLY.items():
    for module in modules:
        for name in dir(module):
            if f"{name}$".startswith(tuple(prefixes.split())):
                delattr(module, name)
        if hasattr(module, "__all__"):
            module.__all__ = [name for name in module.__all__ if hasattr(module, name)]

os.process_cpu_count = os.cpu_count  # as on every system without sched_getaffinity

# Define the macOS-only constant. Linux rejects this fcntl command, just as some macOS file systems do.
fcntl.F_FULLFSYNC = 51


def hide_proc(event: str, args: tuple[object, ...]) -> None:
    if event in ("open", "os.listdir", "os.scandir") and str(args[0]).startswith(("/proc/", "/sys/")):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), args[0])


sys.addaudithook(hide_proc)
