"""Runs a command under a system call filter, as systemd does: `python syscall_filter.py ACTION FILTER COMMAND...`.

FILTER is a value of SystemCallFilter=. ACTION says what any other call does: `fail` with EPERM, or `kill` the process.
"""

import ctypes
import errno
import os
import subprocess
import sys

ACTIONS = {"fail": 0x0005_0000 | errno.EPERM, "kill": 0x8000_0000}  # from seccomp.h
ALLOW = 0x7FFF_0000


def calls_of(names):
    calls, groups = set(), set()
    while names:
        calls |= {name for name in names if not name.startswith("@")}
        new = names - calls - groups
        groups |= new
        listing = subprocess.check_output(["systemd-analyze", "syscall-filter", *new], text=True) if new else ""
        names = {word for line in listing.splitlines() for word in line.partition("#")[0].split()}
    return calls


def load(action, calls):
    library = ctypes.CDLL("libseccomp.so.2")
    library.seccomp_init.restype = ctypes.c_void_p
    rules = ctypes.c_void_p(library.seccomp_init(ctypes.c_uint32(action)))
    for call in calls:  # an error means that this architecture has no such call
        library.seccomp_rule_add(rules, ALLOW, library.seccomp_syscall_resolve_name(call.encode()), 0)
    if error := library.seccomp_load(rules):
        sys.exit(f"failed to load the filter: {os.strerror(-error)}")


if __name__ == "__main__":
    load(ACTIONS[sys.argv[1]], calls_of({"@default", *sys.argv[2].split()}))
    os.execvp(sys.argv[3], sys.argv[3:])
