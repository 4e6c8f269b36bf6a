"""Adapts the client to its process: `fork`, interpreter shutdown, and the green threads of gevent and eventlet."""

from __future__ import annotations

import asyncio
import atexit
import os
import selectors
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import Executor, Future
from contextlib import suppress
from os import getpid  # by name, so that a test's patch of `os.getpid` does not look like a fork
from typing import Any, Final, Protocol, TypeVar, TypeVarTuple
from weakref import WeakSet, WeakValueDictionary

from quorate import errors
from quorate._clock import monotonic
from quorate.client.errors import EtcdError

T = TypeVar("T")
Arguments = TypeVarTuple("Arguments")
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
        GreenLoop.shared.clear()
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


def in_thread(function: Callable[[*Arguments], T], *args: *Arguments) -> asyncio.Future[T]:
    """Run a blocking function in a daemon thread.

    Unlike asyncio's default executor, this works after the main thread has returned, and never delays the exit.
    """
    result: Future[T] = Future()

    def run() -> None:
        if result.set_running_or_notify_cancel():
            try:
                result.set_result(function(*args))
            except BaseException as error:
                result.set_exception(error)

    try:
        threading.Thread(target=run, name="quorate-client-worker", daemon=True).start()
    except RuntimeError:  # Python 3.12 starts no threads during shutdown
        run()
    return asyncio.wrap_future(result)


def new_loop() -> asyncio.AbstractEventLoop:
    """Return an event loop for a background thread.

    It uses `in_thread` in place of the default executor, and its timers keep running while a test freezes time.
    """
    loop = GreenLoop() if _uses_gevent() or _uses_eventlet() else _native_loop()
    loop.time = monotonic  # type: ignore[method-assign]
    loop.run_in_executor = _run_in_executor  # type: ignore[method-assign, assignment]
    if _is_uwsgi_parent() and not isinstance(loop, GreenLoop):
        _FORK_PAUSE.add(loop)
    return loop


def _native_loop() -> asyncio.AbstractEventLoop:
    # Windows' default loop takes over the signal wakeup socket of the main thread, and does not give it back.
    return asyncio.SelectorEventLoop() if sys.platform == "win32" else asyncio.new_event_loop()


def _is_uwsgi_parent() -> bool:
    """Tell whether this is the process from which uWSGI will fork its workers."""
    worker_id = getattr(sys.modules.get("uwsgi"), "worker_id", None)
    return worker_id is not None and worker_id() == 0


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
            # A fork that runs Python's handlers needs no pause. From Python 3.13 on, a pause in it can deadlock.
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


def _run_in_executor(executor: Executor | None, function: Callable[..., T], *args: object) -> asyncio.Future[T]:
    return in_thread(function, *args) if executor is None else asyncio.wrap_future(executor.submit(function, *args))


def _uses_gevent() -> bool:
    return "gevent.monkey" in sys.modules and sys.modules["gevent.monkey"].is_module_patched("threading")


def _uses_eventlet() -> bool:
    return "eventlet.patcher" in sys.modules and sys.modules["eventlet.patcher"].is_monkey_patched("thread")


def _raise_in_main_greenlet(error: BaseException) -> None:
    if _uses_gevent():
        hub = sys.modules["gevent"].get_hub()
        hub.loop.run_callback(hub.parent.throw, error)
    else:
        hub = sys.modules["eventlet.hubs"].get_hub()
        hub.schedule_call_global(0, hub.greenlet.parent.throw, error)


class GreenLoop(asyncio.SelectorEventLoop):
    """An event loop in a green thread.

    asyncio allows one running loop per native thread, which all green threads share. So this loop counts as the running
    loop only while it runs callbacks, and not while it waits for I/O.
    """

    shared: Final[dict[int, threading.Lock]] = {}  # by native thread; held by the loop that runs callbacks

    def __init__(self) -> None:
        selector = selectors.DefaultSelector()
        self._wait_for_io = selector.select
        selector.select = self._select  # type: ignore[method-assign]
        self._process = getpid()
        self._active = self.shared.setdefault(threading.get_native_id(), threading.Lock())
        super().__init__(selector)

    def run_forever(self) -> None:
        while True:
            self._resume(None)
            try:
                return super().run_forever()
            except (KeyboardInterrupt, SystemExit) as error:  # a signal handler runs in whichever greenlet is active
                _raise_in_main_greenlet(error)
            finally:
                self._suspend()

    def _select(self, timeout: float | None = None) -> Any:
        self._suspend()
        try:
            return self._wait_for_io(timeout)
        finally:
            if self._process != getpid():  # green threads survive a fork, but this one does the parent's work
                threading.Event().wait()
            self._resume(self)

    def _resume(self, running: GreenLoop | None) -> None:
        self._active.acquire()
        self._outer_loop = asyncio._get_running_loop()
        self._outer_hooks = sys.get_asyncgen_hooks()
        asyncio._set_running_loop(running)

    def _suspend(self) -> None:
        asyncio._set_running_loop(self._outer_loop)
        sys.set_asyncgen_hooks(*self._outer_hooks)
        self._active.release()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_OWNER.reset)
