"""Reserves loopback ports, so that parallel tests never get the same one."""

from __future__ import annotations

import fcntl
import os
import random
import socket
import tempfile
from functools import cache
from pathlib import Path

# The ports below the kernel's ephemeral range. An embedded member in a subprocess picks from them without a
# reservation, so the ports above that range are preferred, if the system has them.
RANGES = [range(10_000, 32_000)]
_EPHEMERAL = Path("/proc/sys/net/ipv4/ip_local_port_range")
if _EPHEMERAL.exists() and int(_EPHEMERAL.read_text().split()[1]) < 61_000:
    RANGES.insert(0, range(61_000, 65_536))
ATTEMPTS = 100  # in each range

_random = random.SystemRandom()
_reserved: set[int] = set()  # a process does not conflict with its own locks


@cache
def _lock_file() -> int:
    """Open the file that all test processes share. A lock on its byte N reserves port N."""
    return os.open(f"{tempfile.gettempdir()}/quorate-test-ports-{os.getuid()}", os.O_CREAT | os.O_RDWR, 0o600)


def _can_bind(port: int) -> bool:
    with socket.socket() as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
        # A child that another thread is starting holds this socket until its exec. Let a server bind the port anyway.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        return True


def free_port(count: int = 1) -> int:
    """Reserve `count` consecutive unused ports until this process exits, and return the first."""
    for candidates in RANGES:
        for _ in range(ATTEMPTS):
            first = _random.randint(candidates.start, candidates.stop - count)
            ports = range(first, first + count)
            if not _reserved.isdisjoint(ports):
                continue
            try:
                fcntl.lockf(_lock_file(), fcntl.LOCK_EX | fcntl.LOCK_NB, count, first)
            except OSError:
                continue
            _reserved.update(ports)
            if all(map(_can_bind, ports)):
                return first
    raise RuntimeError("no loopback port is free")
