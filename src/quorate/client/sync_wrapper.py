"""How blocking methods are made of asyncio ones: they have the same parameters, results and words.

class BlockingBarrier(Twin[Barrier]):
    wait = waits(Barrier.wait)
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Coroutine
from contextlib import AbstractAsyncContextManager
from functools import cache, partial
from inspect import get_annotations, isfunction, signature
from types import TracebackType
from typing import Any, Concatenate, Generic, ParamSpec, Self, TypeVar

from quorate.client.runner import Runner

P = ParamSpec("P")
Result = TypeVar("Result")
Shown = TypeVar("Shown")
Run = TypeVar("Run")
Inner = TypeVar("Inner")
Entered = TypeVar("Entered", bound=AbstractAsyncContextManager[object])


class Twin(Generic[Inner]):
    """What callers of the blocking client have in the place of an asyncio object."""

    def __init__(self, runner: Runner, inner: Inner) -> None:
        self._runner = runner
        self._inner = inner

    def __init_subclass__(cls) -> None:
        super().__init_subclass__()
        for name, method in vars(cls).items():
            if isfunction(method):
                method.__module__, method.__qualname__ = cls.__module__, f"{cls.__qualname__}.{name}"


class Block(Twin[Entered]):
    """The same of an object that is for `with`."""

    def __enter__(self) -> Self:
        self._runner.run(self._inner.__aenter__(), exit_block)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._runner.finish(self._inner.__aexit__(kind, error, trace))


async def exit_block(entered: Any) -> None:
    """Undo the beginning of a `with` block that never ran."""
    await entered.__aexit__(None, None, None)


def shown_as(method: Callable[..., object], run: Run, result: object = None) -> Run:
    """Give a function the name, words, parameters and result of `method`, or another result.

    Unlike `functools.wraps` it leaves no way to `method`: frameworks would take the function for a coroutine function.
    Types are given as such, for their names mean nothing where the function stands.
    """
    types = {name: _type(text, method.__module__) for name, text in get_annotations(method).items()}
    if result is not None:
        types["return"] = result
    known = signature(method)
    parameters = [each.replace(annotation=types.get(name, each.empty)) for name, each in known.parameters.items()]
    shown: Any = run
    shown.__name__, shown.__doc__, shown.__annotations__ = method.__name__, method.__doc__, types
    shown.__signature__ = known.replace(parameters=parameters, return_annotation=types["return"])
    return run


@cache
def _type(text: str, module: str) -> object:
    """Return what an annotation means where it stands. Most methods have the same few."""
    return eval(text, vars(sys.modules[module]))


def waits(
    method: Callable[Concatenate[Any, P], Coroutine[Any, Any, Result]],
    undo: Callable[[Any, Result], Coroutine[Any, Any, None]] | None = None,
) -> Callable[Concatenate[Any, P], Result]:
    """Wait for what a coroutine returns. `undo` takes it back when an interrupt comes too late to end the call."""

    def run(self: Twin[Any], /, *args: P.args, **options: P.kwargs) -> Result:
        work = method(self._inner, *args, **options)
        return self._runner.run(work, None if undo is None else partial(undo, self._inner))

    return shown_as(method, run)


def ends(method: Callable[Concatenate[Any, P], Coroutine[Any, Any, Result]]) -> Callable[Concatenate[Any, P], Result]:
    """Wait for a coroutine that ends something, and so goes on behind an interrupt."""

    def run(self: Twin[Any], /, *args: P.args, **options: P.kwargs) -> Result:
        return self._runner.finish(method(self._inner, *args, **options))

    return shown_as(method, run)


def same(method: Callable[Concatenate[Any, P], Result]) -> Callable[Concatenate[Any, P], Result]:
    """Call what waits for nothing."""

    def run(self: Twin[Any], /, *args: P.args, **options: P.kwargs) -> Result:
        return method(self._inner, *args, **options)

    return shown_as(method, run)


def gives(
    twin: Callable[[Runner, Result], Shown], method: Callable[Concatenate[Any, P], Result]
) -> Callable[Concatenate[Any, P], Shown]:
    """Return the twin of what a method returns."""

    def run(self: Twin[Any], /, *args: P.args, **options: P.kwargs) -> Shown:
        return twin(self._runner, method(self._inner, *args, **options))

    return shown_as(method, run, twin)


def reads(known: Any) -> Any:
    """Return the same property."""
    return property(lambda twin: known.fget(twin._inner), doc=known.__doc__)
