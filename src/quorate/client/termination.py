"""Handles SIGTERM while a `with` block holds or waits for a lock or leadership: the block unwinds and releases it.

The process then dies of the signal, as it would have without this handler. A second signal kills it immediately. This
applies only to blocks in the main thread, and only if the program has no SIGTERM handler of its own.
A forked child does not inherit the handler.
"""

import os
import signal
import threading
from collections.abc import Callable
from os import getpid
from types import FrameType
from typing import Final

Stop = Callable[[], object]


class Termination:
    """The active blocks, each with a callback that stops it."""

    def __init__(self) -> None:
        self._stops: list[Stop] = []
        self._signaled = False
        self._process = getpid()
        self._forking: set[int] = set()  # the threads that have blocked SIGTERM for a fork

    def enter(self, stop: Stop) -> None:
        """Register `stop`, to be called in the main thread on SIGTERM."""
        if threading.current_thread() is not threading.main_thread():
            return
        self._notice_fork()
        if not self._stops:
            if signal.getsignal(signal.SIGTERM) is not signal.SIG_DFL:
                return
            signal.signal(signal.SIGTERM, self._handle)
        self._stops.append(stop)

    def leave(self, stop: Stop) -> None:
        """Unregister a block. If it was the last one and SIGTERM has arrived, raise the signal again."""
        if threading.current_thread() is not threading.main_thread() or self._notice_fork() or stop not in self._stops:
            return
        self._stops.remove(stop)
        if self._stops:
            return
        if signal.getsignal(signal.SIGTERM) == self._handle:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
        if self._signaled:
            signal.raise_signal(signal.SIGTERM)

    def before_fork(self) -> None:
        """Block SIGTERM, because a child would lose a signal that arrives before it has removed the handler."""
        if self._stops and signal.SIGTERM not in signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM}):
            self._forking.add(threading.get_ident())

    def unblock(self) -> None:
        """Undo `before_fork`."""
        if threading.get_ident() in self._forking:
            self._forking.remove(threading.get_ident())
            signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGTERM})

    def reset_in_child(self) -> None:
        """Forget the parent's blocks, and restore the default action of SIGTERM."""
        self._stops, self._signaled, self._process = [], False, getpid()
        if signal.getsignal(signal.SIGTERM) == self._handle:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
        self.unblock()

    def _notice_fork(self) -> bool:
        """Reset after a fork that ran no Python handlers, and tell whether there was one. For the main thread only."""
        forked = self._process != getpid()
        if forked:
            self.reset_in_child()
        return forked

    def _handle(self, _: int, __: FrameType | None) -> None:
        if self._notice_fork():
            signal.raise_signal(signal.SIGTERM)
        self._signaled = True
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        for stop in list(self._stops):
            stop()


def unwind() -> None:
    """Stop a block that does not run on an event loop."""
    raise SystemExit(128 + signal.SIGTERM)


TERMINATION: Final = Termination()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=TERMINATION.before_fork, after_in_parent=TERMINATION.unblock, after_in_child=TERMINATION.reset_in_child
    )
