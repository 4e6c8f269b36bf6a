"""Threads and event loops that work during interpreter shutdown, and with the green threads of gevent and eventlet."""

import asyncio
import selectors
import sys
import threading
from collections.abc import Callable
from concurrent.futures import Executor, Future
from os import getpid  # by name, so that a test's patch of `os.getpid` does not look like a fork
from typing import Any, Final

from quorate._clock import monotonic
from quorate.client.fork import pause_during_uwsgi_forks


def in_thread[*Arguments, T](function: Callable[[*Arguments], T], *args: *Arguments) -> asyncio.Future[T]:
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
    except RuntimeError:  # the process has reached its limit of threads
        run()
    return asyncio.wrap_future(result)


def new_loop() -> asyncio.AbstractEventLoop:
    """Return an event loop for a background thread.

    It uses `in_thread` in place of the default executor, and its timers keep running while a test freezes time.
    """
    loop = GreenLoop() if _uses_gevent() or _uses_eventlet() else _native_loop()
    loop.time = monotonic  # type: ignore[method-assign]
    loop.run_in_executor = _run_in_executor  # type: ignore[method-assign, assignment]
    if not isinstance(loop, GreenLoop):
        pause_during_uwsgi_forks(loop)
    return loop


def _native_loop() -> asyncio.AbstractEventLoop:
    # Windows' default loop takes over the signal wakeup socket of the main thread, and does not give it back.
    return asyncio.SelectorEventLoop() if sys.platform == "win32" else asyncio.new_event_loop()


def _run_in_executor[T](executor: Executor | None, function: Callable[..., T], *args: object) -> asyncio.Future[T]:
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

    # By process and native thread; held by the loop that runs callbacks.
    shared: Final[dict[tuple[int, int], threading.Lock]] = {}

    def __init__(self) -> None:
        selector = selectors.DefaultSelector()
        self._wait_for_io = selector.select
        selector.select = self._select  # type: ignore[method-assign]
        self._process = getpid()
        self._active = self.shared.setdefault((self._process, threading.get_native_id()), threading.Lock())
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
