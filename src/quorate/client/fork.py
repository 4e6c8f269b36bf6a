"""Keeps a child process from using its parent's connections, loops and threads."""

import asyncio
import atexit
import os
import sys
import threading
import time
from contextlib import suppress
from os import getpid  # by name, so that a test's patch of `os.getpid` does not look like a fork
from typing import Any, Final, Protocol
from weakref import WeakSet, WeakValueDictionary

from quorate import errors
from quorate.client.errors import EtcdError

PAUSE_WAIT_S: Final = 1.0  # how long a fork waits for a loop to pause
SETTLE_S: Final = 0.01  # the time that threads then get to block, which releases the GIL


class ForkAware(Protocol):
    """An object with state that a child process must not use."""

    def _after_fork(self) -> None:
        """Forget that state. This runs in every child, so it must not block or start a thread."""


_FORK_AWARE: Final[WeakValueDictionary[int, ForkAware]] = WeakValueDictionary()
# Keeps the parent's loops, tasks and transports alive, because their destructors would act on shared descriptors.
_PARENT_STATE: Final[list[object]] = []


class _Owner:
    """The process to which the state of the registered objects belongs."""

    def __init__(self) -> None:
        self.process = getpid()
        self._resetting = 0  # the last process that has begun a reset
        self._locks: dict[int, threading.RLock] = {}  # by process, because an inherited lock may be held

    def reset_once(self) -> None:
        """Reset, while other threads that have noticed the same fork wait."""
        with self._locks.setdefault(getpid(), threading.RLock()):
            if self._resetting != getpid():
                self.reset()

    def reset(self) -> None:
        """Make all registered objects forget the parent's state."""
        self._resetting = getpid()
        for target in list(_FORK_AWARE.values()):
            _PARENT_STATE.append(dict(vars(target)))
            target._after_fork()
        self.process = getpid()


_OWNER: Final = _Owner()


def notice_fork() -> None:
    """Catch up on a fork that ran no Python handlers, as in uWSGI. Call this before using a ForkAware's state."""
    if _OWNER.process != getpid():
        _OWNER.reset_once()


def reset_after_fork(target: ForkAware) -> None:
    """Call `target._after_fork` in each child process that inherits `target`."""
    notice_fork()  # otherwise an object that a child has created would be reset later
    _FORK_AWARE[id(target)] = target


def inherited_error(kind: str) -> EtcdError:
    """Return the error of a watch or mirror that was open in the parent process."""
    return EtcdError(errors.CANCELED, f"cannot use this {kind} after fork; open a new {kind} in the child process")


def pause_during_uwsgi_forks(loop: asyncio.AbstractEventLoop) -> None:
    """Register a background loop, if this is the process from which uWSGI will fork its workers."""
    worker_id = getattr(sys.modules.get("uwsgi"), "worker_id", None)
    if worker_id is not None and worker_id() == 0:
        _FORK_PAUSE.add(loop)


class _ForkPause:
    """Pauses the background loops while uWSGI forks a worker.

    By default, uWSGI does not reset the GIL in a worker. If a loop's thread holds the GIL or waits for it during the
    fork, the worker hangs before it runs any Python code. Only a fork handler of the C library runs early enough. This
    needs glibc, because other libraries cannot remove a handler, which must not outlive the interpreter.
    """

    def __init__(self) -> None:
        self._loops: WeakSet[asyncio.AbstractEventLoop] = WeakSet()
        self._gates: list[threading.Lock] = []
        self._handlers: list[Any] = []
        self._libc: Any = None

    def add(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loops.add(loop)
        if self._handlers:
            return
        with suppress(ImportError, AttributeError, OSError):
            import ctypes

            self._libc, self._handle = ctypes.CDLL(None), ctypes.c_void_p(id(self))
            self._handlers = [ctypes.CFUNCTYPE(None)(each) for each in (self._pause, self._resume)]
            self._register()
            # A fork that runs Python's handlers needs no pause, and a pause in it can deadlock.
            os.register_at_fork(before=self._unregister, after_in_parent=self._register)
            atexit.register(self._after_fork)
            reset_after_fork(self)

    def _register(self) -> None:
        if self._handlers:
            self._unregister()  # another thread may have forked at the same time
            self._libc["__register_atfork"](*self._handlers, None, self._handle)

    def _unregister(self) -> None:
        self._libc["__cxa_finalize"](self._handle)

    def _after_fork(self) -> None:
        """Remove the handlers, in a worker or at exit."""
        self._unregister()
        self._loops, self._gates, self._handlers = WeakSet(), [], []

    def _pause(self) -> None:
        if _OWNER.process != getpid():
            return
        for loop in list(self._loops):
            paused, gate = threading.Event(), threading.Lock()
            gate.acquire()
            self._gates.append(gate)
            with suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(self._block, paused, gate)
                paused.wait(PAUSE_WAIT_S)
        time.sleep(SETTLE_S)

    @staticmethod
    def _block(paused: threading.Event, gate: threading.Lock) -> None:
        paused.set()
        gate.acquire()

    def _resume(self) -> None:
        while self._gates:
            self._gates.pop().release()


_FORK_PAUSE: Final = _ForkPause()

if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_OWNER.reset)
