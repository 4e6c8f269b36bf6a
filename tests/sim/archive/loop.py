"""An event loop in virtual time, and threads that run only while that loop waits for them."""

import asyncio
import math
import threading
from contextlib import suppress

from tests.sim.archive.ledger import NEVER, SECOND


class VirtualLoop(asyncio.BaseEventLoop):
    """Reads the world's time, and stops where a real loop would sleep. It has no I/O."""

    def __init__(self, world):
        super().__init__()
        self.due_us = 0  # when its next timer expires, as of the last run
        self._world = world
        self._begun_us = world.now_us
        self._selector = self
        self._clock_resolution = 1 / SECOND
        self._bugs = []
        self.set_exception_handler(lambda _, context: self._bugs.append(context))

    def time(self):
        return (self._world.now_us - self._begun_us) / SECOND

    def run_until_idle(self):
        """Run all that is ready. A callback or a task of another loop may call this."""
        outer = asyncio._get_running_loop()
        task = outer and asyncio.tasks._swap_current_task(outer, None)  # a thread has only one current task
        asyncio._set_running_loop(None)
        try:
            self.run_forever()
        finally:
            asyncio._set_running_loop(outer)
            if task:
                asyncio.tasks._swap_current_task(outer, task)
        assert not self._bugs, f"the event loop has caught {self._bugs}"

    def select(self, timeout_s):
        if timeout_s != 0:
            self.due_us = NEVER if timeout_s is None else self._world.now_us + math.ceil(timeout_s * SECOND)
            self.stop()

    def _process_events(self, events):
        pass

    def _write_to_self(self):
        pass


class _Killed(BaseException):
    pass


class Worker(threading.Thread):
    """Runs a blocking function. Either the worker or its loop runs, never both, so a seed is reproducible."""

    def __init__(self, loop, function, delay_s):
        super().__init__(daemon=True)
        self.result = loop.create_future()
        self._loop = loop
        self._function = function
        self._is_killed = False
        self._may_run, self._has_paused = threading.Semaphore(0), threading.Semaphore(0)
        self._timer = loop.call_later(delay_s, self._resume)
        self.start()

    def run(self):
        with suppress(_Killed):
            self._wait_for_turn()
            try:
                finish, outcome = self.result.set_result, self._function()
            except Exception as error:
                finish, outcome = self.result.set_exception, error
            if not self.result.cancelled():
                finish(outcome)
        self._timer = None
        self._has_paused.release()

    def sleep(self, seconds):
        """Let the loop run for a while. Only the worker itself calls this."""
        self._timer = self._loop.call_later(seconds, self._resume)
        self._has_paused.release()
        self._wait_for_turn()

    def kill(self):
        """End the function where it is sleeping."""
        if self._timer:
            self._timer.cancel()
            self._is_killed = True
            self._resume()

    def _wait_for_turn(self):
        self._may_run.acquire()
        if self._is_killed:
            raise _Killed

    def _resume(self):
        self._may_run.release()
        self._has_paused.acquire()
        if not self._timer:
            self.join()
