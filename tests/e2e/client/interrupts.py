"""Helpers that interrupt the code under test at an exact point, so that a test can try every possible point.

`SignalInjector` simulates a signal in blocking code. `canceled_at` cancels a coroutine at a chosen await.
"""

import asyncio
import dis
import gc
import sys
import types
from collections.abc import Callable, Coroutine, Generator
from types import FrameType
from typing import Any

# CPython runs signal handlers after these bytecode instructions, and on function entry.
CHECKED = ("CALL", "JUMP_BACKWARD")
# No interrupt is injected inside these modules, because Python ignores exceptions that are raised in their callbacks.
SWALLOWING = ("weakref", "importlib")


class SignalInjector:
    """Counts the points at which a signal handler could run in this thread, and runs `handler` at point `at`.

    The return from a Python function is not counted, because CPython does not check for signals there.
    """

    def __init__(self, at: int, handler: Callable[[], object]) -> None:
        self._left = at
        self._handler = handler
        # The stack frame whose last bytecode instruction was one after which CPython checks for signals.
        self._checked: FrameType | None = None
        self.fired = False

    def __enter__(self) -> SignalInjector:
        gc.disable()  # it would run finalizers of unrelated objects, where Python ignores an exception
        sys.settrace(self._trace)
        return self

    def __exit__(self, *_: object) -> None:
        sys.settrace(None)
        gc.enable()

    def _trace(self, frame: FrameType, event: str, _: object) -> Callable[..., Any] | None:
        code = frame.f_code
        if (
            self.fired
            or code is SignalInjector.__exit__.__code__
            or any(each in code.co_filename for each in SWALLOWING)
        ):
            return None
        frame.f_trace_opcodes = True
        checks_signals = event == "call" or (event == "opcode" and frame is self._checked)
        self._checked = None
        if event == "opcode":
            name = dis.opname[frame.f_code.co_code[frame.f_lasti]]
            if name.startswith(CHECKED) and "NO_INTERRUPT" not in name:
                self._checked = frame
        if checks_signals:
            self._left -= 1
            if self._left < 0:
                self.fired = True
                sys.settrace(None)
                self._handler()
                return None
        return self._trace


def interrupt() -> None:
    """Raise KeyboardInterrupt, as Ctrl-C does."""
    raise KeyboardInterrupt


@types.coroutine
def canceled_at(work: Coroutine[Any, Any, None], at: int, late: bool) -> Generator[Any, Any, bool]:
    """Run the coroutine `work` in the current task, and cancel it while it is suspended at await number `at`.

    If `late` is true, the cancellation arrives just after that await has finished.

    Return whether the coroutine reached that await.
    """
    task = asyncio.current_task()
    assert task is not None
    error: BaseException | None = None
    waits = 0
    while True:
        try:
            awaited = work.send(None) if error is None else work.throw(error)
        except StopIteration:
            return waits > at
        if waits == at and not late:
            asyncio.get_running_loop().call_soon(task.cancel)
        error = None
        try:
            yield awaited
        except BaseException as raised:
            error = raised
        if waits == at and late and error is None:
            error = asyncio.CancelledError()
        waits += 1
