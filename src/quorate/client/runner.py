"""A private event loop in a daemon thread, on which the blocking client runs the asyncio client.

The thread owns all state. When the Runner is stopped or garbage-collected, the thread closes the client, cancels the
remaining tasks and closes the loop. No call is left waiting: those still in flight raise ClosedError.

After a fork, the first call in the child starts a new loop and thread.
"""

from __future__ import annotations

import asyncio
import sys
import threading
import weakref
from collections.abc import Callable, Coroutine
from contextlib import suppress
from contextvars import copy_context
from typing import Any, Final, Generic, TypeVar

from quorate.client.caller import WAITING
from quorate.client.errors import ClosedError
from quorate.client.policy import GRACE_S
from quorate.client.process import new_loop, reset_after_fork

T = TypeVar("T")
Undo = Callable[[T], Coroutine[Any, Any, None]]
INTERRUPT_S: Final = 3 * GRACE_S  # how long an interrupted call may clean up


class Runner:
    """Runs coroutines for callers in other threads."""

    def __init__(self, close: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """`close` releases the resources that the coroutines share."""
        self._close = close
        self._closing = threading.RLock()  # reentrant, because a signal handler may close the client during a call
        self._closed = False
        self._thread: threading.Thread | None = None
        self.on_restart: list[Callable[[], object]] = []
        """Functions that run once, each in a thread of its own, at the first call after a fork."""
        self._start()
        reset_after_fork(self)

    def _start(self) -> None:
        self._loop = loop = new_loop()
        self._finalizer = weakref.finalize(self, _stop, loop)
        self._finalizer.atexit = False
        self._thread = threading.Thread(target=_serve, args=(loop, self._close), name="quorate-client", daemon=True)
        try:
            self._thread.start()
        except RuntimeError:
            self._thread = None
            loop.close()
            raise
        while self.on_restart:
            threading.Thread(target=self.on_restart.pop(), name="quorate-callback", daemon=True).start()

    def _after_fork(self) -> None:
        self._finalizer.detach()
        self._closing = threading.RLock()
        self._thread = None

    def run(self, work: Coroutine[Any, Any, T], undo: Undo[T] | None = None) -> T:
        """Run a coroutine and return its result. An interrupt (KeyboardInterrupt) cancels it and waits for its cleanup.

        If the coroutine had already completed, `undo` reverts its effect.
        """
        return self._run(_Call(work), lambda call: call.cancel(undo))

    def finish(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine that releases something. An interrupt does not cancel it."""
        return self._run(_Call(work), _Call.complete)

    def _run(self, call: _Call[T], interrupted: Callable[[_Call[T]], Coroutine[Any, Any, None]]) -> T:
        try:
            self._queue(call)
            return call.wait()
        except BaseException as error:
            if error is not call.error and not self._closed:  # a signal handler raised it
                with suppress(Exception):
                    cleaning = _Call(interrupted(call))
                    self._queue(cleaning)
                    cleaning.wait(INTERRUPT_S)
            raise

    def _queue(self, call: _Call[Any]) -> None:
        """Schedule a call on the loop's thread, or fail it if that is impossible."""
        if self._thread is threading.current_thread():
            call.refuse(RuntimeError("cannot call a BlockingClient from its own callback: it would deadlock"))
        else:
            with self._closing:
                if not self._closed:
                    if self._thread is None:
                        self._start()
                    self._loop.call_soon_threadsafe(call.begin)
                if self._closed and not call.has_begun:  # a signal handler may have just closed it
                    call.refuse(ClosedError())

    def stop(self) -> None:
        """Stop the loop and the thread. A second call does nothing."""
        if sys.is_finalizing():
            return
        with self._closing:
            if not self._closed:
                self._closed = True
                if self._finalizer.detach():  # calling a finalizer does nothing during `atexit`
                    _stop(self._loop)
        if self._thread is not None and self._thread is not threading.current_thread():
            self._thread.join()


class _Call(Generic[T]):
    """A coroutine and its result. The caller waits on a plain lock.

    A Future acquires its lock in Python code. An interrupt at that point would leave it locked and block the loop.
    """

    def __init__(self, work: Coroutine[Any, Any, T]) -> None:
        if sys.is_finalizing():  # daemon threads no longer run, so a call from a destructor would wait forever
            work.close()
            raise ClosedError
        self.error: BaseException | None = None
        self._work = work
        self._context = copy_context()
        self._context.run(WAITING.set, threading.current_thread())
        self._task: asyncio.Task[T] | None = None
        self._running = threading.Lock()
        self._running.acquire()

    @property
    def has_begun(self) -> bool:
        return self._task is not None

    def wait(self, timeout_s: float = -1) -> T:
        """Wait for the coroutine's result. Raises TimeoutError."""
        if not self._running.acquire(timeout=timeout_s):
            raise TimeoutError
        if self.error is not None:
            raise self.error
        assert self._task is not None
        return self._task.result()

    def refuse(self, error: Exception) -> None:
        self._work.close()
        self.error = error
        self._running.release()

    # For the loop's thread:

    def begin(self) -> None:
        self._task = asyncio.get_running_loop().create_task(self._work, context=self._context)
        self._task.add_done_callback(self._end)

    def _end(self, task: asyncio.Task[T]) -> None:
        self.error = ClosedError(maybe_applied=True) if task.cancelled() else task.exception()
        self._running.release()

    async def cancel(self, undo: Undo[T] | None) -> None:
        """Cancel the coroutine. If it completed anyway, undo its effect."""
        if self._task is None:  # the interrupt came before it started
            self._work.close()
            return
        self._task.cancel()
        await asyncio.wait({self._task})
        if undo is not None and not self._task.cancelled() and self._task.exception() is None:
            await undo(self._task.result())

    async def complete(self) -> None:
        """Let the coroutine run to completion."""
        if self._task is None:
            self.begin()
        assert self._task is not None
        await asyncio.wait({self._task})


def _stop(loop: asyncio.AbstractEventLoop) -> None:
    with suppress(RuntimeError):  # it is closed
        loop.call_soon_threadsafe(loop.stop)


def _serve(loop: asyncio.AbstractEventLoop, close: Callable[[], Coroutine[Any, Any, None]]) -> None:
    try:
        loop.run_forever()
        loop.run_until_complete(_end_all(close))
    finally:
        loop.close()


async def _end_all(close: Callable[[], Coroutine[Any, Any, None]]) -> None:
    await close()
    # Give calls time to fail with their own, more specific errors.
    if others := asyncio.all_tasks() - {asyncio.current_task()}:
        await asyncio.wait(others, timeout=GRACE_S)
    while others := asyncio.all_tasks() - {asyncio.current_task()}:
        for task in others:
            task.cancel()
        await asyncio.wait(others)
