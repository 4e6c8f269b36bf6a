"""Reserves loopback ports, so that no two members get the same one, even while they are stopped.

A user's processes share an empty file in the temporary directory. A lock on its byte N reserves port N, and ends with
the process. If that file is unusable, reservations hold only within each process.
"""

import fcntl
import os
import random
import socket
import tempfile
import weakref
from collections.abc import Sequence
from contextlib import suppress
from functools import cache

HOST = "127.0.0.1"
PORTS = range(10_000, 32_000)  # below the kernel's ephemeral ports
ATTEMPTS = 100  # in each range

_random = random.SystemRandom()  # test workers may share a seed
_reserved: dict[int, object] = {}  # needed because a process does not conflict with its own locks


def free_port(count: int = 1, *, owner: object = None, ranges: Sequence[range] = (PORTS,)) -> int:
    """Reserve `count` consecutive unused ports as `reserve` does, and return the first. Raises RuntimeError."""
    for candidates in ranges:
        for _ in range(ATTEMPTS):
            first = _random.randint(candidates.start, candidates.stop - count)
            # Reserve first: probing a port could make its owner's bind fail.
            if all(reserve(port, owner) and is_free(port) for port in range(first, first + count)):
                return first
    tried = " or ".join(f"from {each[0]} to {each[-1]}" for each in ranges)
    raise RuntimeError(f"no loopback port is free {tried}: they are in use or reserved, or {HOST} cannot be bound")


def reserve(port: int, owner: object = None) -> bool:
    """Reserve a port until `owner` is garbage collected or the process exits. Return False if it is reserved."""
    claim = object()
    if _reserved.setdefault(port, claim) is not claim:  # atomic; a mutex could deadlock in a finalizer or after a fork
        return False
    if not _lock(port, fcntl.LOCK_EX | fcntl.LOCK_NB):
        del _reserved[port]
        return False
    if owner is not None:
        weakref.finalize(owner, _release, port)
    return True


def is_free(port: int) -> bool:
    """Tell whether a port can be bound now."""
    with socket.socket() as probe:
        try:
            probe.bind((HOST, port))
        except OSError:
            return False
        # A child that another thread is starting holds this socket until its exec. Let a server bind the port anyway.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        return True


def _release(port: int) -> None:
    _lock(port, fcntl.LOCK_UN)
    del _reserved[port]


def _lock(port: int, operation: int) -> bool:
    """Lock or unlock a port's byte. Return False only if another process holds the lock."""
    with suppress(OSError):
        descriptor = _lock_file()
        try:
            fcntl.lockf(descriptor, operation, 1, port)
        except BlockingIOError, PermissionError:
            return False
    return True


@cache
def _lock_file() -> int:
    path = f"{tempfile.gettempdir()}/quorate-test-ports-{os.getuid()}"
    return os.open(path, os.O_CREAT | os.O_RDWR | os.O_NOFOLLOW, 0o600)
