"""Derives blocking methods from asyncio methods, with the same parameters, results and docstrings.

For example:

    class BlockingBarrier(SyncWrapper[Barrier]):
        wait = blocking(Barrier.wait)
"""

import sys
from collections.abc import Callable, Coroutine
from contextlib import AbstractAsyncContextManager
from functools import partial
from inspect import get_annotations, isfunction, signature
from types import TracebackType
from typing import Any, Concatenate, Self

from quorate.client.runner import NO_LIMIT, Runner

DefaultTimeout = Callable[[Any], float]


def no_limit(_: object) -> float:
    """The default timeout of a method that waits indefinitely unless it is given `timeout_s`."""
    return NO_LIMIT


class SyncWrapper[Inner]:
    """Base of the blocking classes: an asyncio object, and the runner whose loop it belongs to."""

    def __init__(self, runner: Runner, inner: Inner) -> None:
        self._runner = runner
        self._inner = inner

    def __init_subclass__(cls) -> None:
        super().__init_subclass__()
        for name, method in vars(cls).items():
            if isfunction(method):
                method.__module__, method.__qualname__ = cls.__module__, f"{cls.__qualname__}.{name}"


class SyncContext[Entered: AbstractAsyncContextManager[object]](SyncWrapper[Entered]):
    """A SyncWrapper around an asynchronous context manager."""

    _enter_timeout: DefaultTimeout = staticmethod(no_limit)

    def __enter__(self) -> Self:
        self._runner.run(self._inner.__aenter__(), exit_block, self._enter_timeout(self._inner))
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if not sys.is_finalizing():  # a suspended generator is closed after the runner's thread has ended
            self._runner.finish(self._inner.__aexit__(kind, error, trace))


async def exit_block(entered: Any) -> None:
    """Undo the entry of a `with` block whose body never ran."""
    await entered.__aexit__(None, None, None)


def copy_signature[Run](method: Callable[..., object], run: Run, result: object = None) -> Run:
    """Give `run` the name, docstring and signature of `method`, with `result` as the return type if it is given.

    Unlike `functools.wraps`, this sets no `__wrapped__`, because frameworks would follow it and take `run` for a
    coroutine function.
    """
    known, types = signature(method), get_annotations(method)
    if result is not None:
        types["return"] = result
    target: Any = run
    target.__name__, target.__doc__, target.__annotations__ = method.__name__, method.__doc__, types
    target.__signature__ = known.replace(return_annotation=types["return"])
    return run


def blocking[**P, Result](
    method: Callable[Concatenate[Any, P], Coroutine[Any, Any, Result]],
    undo: Callable[[Any, Result], Coroutine[Any, Any, None]] | None = None,
    default: DefaultTimeout | None = None,
) -> Callable[Concatenate[Any, P], Result]:
    """Wrap a coroutine method. If an interrupt comes too late to cancel the call, `undo` reverts its effect.

    If `timeout_s=None` does not stand for the client's timeout, `default` returns the timeout of the asyncio object.
    """
    parameters = signature(method).parameters
    declared = parameters["timeout_s"].default if "timeout_s" in parameters else None
    position = list(parameters).index("timeout_s") - 1 if "timeout_s" in parameters else sys.maxsize

    def run(self: SyncWrapper[Any], /, *args: P.args, **options: P.kwargs) -> Result:
        work = method(self._inner, *args, **options)
        timeout_s: Any = args[position] if len(args) > position else options.get("timeout_s", declared)
        if timeout_s is None and default is not None:
            timeout_s = default(self._inner)
        return self._runner.run(work, None if undo is None else partial(undo, self._inner), timeout_s)

    return copy_signature(method, run)


def shielded[**P, Result](
    method: Callable[Concatenate[Any, P], Coroutine[Any, Any, Result]],
) -> Callable[Concatenate[Any, P], Result]:
    """Wrap a coroutine method that releases something, so that an interrupt does not cancel it."""

    def run(self: SyncWrapper[Any], /, *args: P.args, **options: P.kwargs) -> Result:
        timeout_s: Any = options.get("timeout_s")
        return self._runner.finish(method(self._inner, *args, **options), timeout_s)

    return copy_signature(method, run)


def direct[**P, Result](method: Callable[Concatenate[Any, P], Result]) -> Callable[Concatenate[Any, P], Result]:
    """Wrap a plain method, which runs in the caller's thread."""

    def run(self: SyncWrapper[Any], /, *args: P.args, **options: P.kwargs) -> Result:
        return method(self._inner, *args, **options)

    return copy_signature(method, run)


def wrapped[Result, Wrapper, **P](
    wrapper: Callable[[Runner, Result], Wrapper],
    method: Callable[Concatenate[Any, P], Result],
    start: Callable[[Wrapper], None] | None = None,
) -> Callable[Concatenate[Any, P], Wrapper]:
    """Wrap a plain method whose result needs a SyncWrapper of its own. `start` is called with that wrapper."""

    def run(self: SyncWrapper[Any], /, *args: P.args, **options: P.kwargs) -> Wrapper:
        result = wrapper(self._runner, method(self._inner, *args, **options))
        if start is not None:
            start(result)
        return result

    return copy_signature(method, run, wrapper)


def forwarded(known: Any) -> Any:
    """Wrap a property."""
    return property(lambda wrapper: known.fget(wrapper._inner), doc=known.__doc__)
