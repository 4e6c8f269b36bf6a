"""Checks the arguments of a public function against its annotations, before the function runs.

Protobuf reads `None` as an empty field, and Python reads any text as true. Without a check, an unset variable or a
misplaced argument can select every key. No library does this, because `quorate-client` must stay small and quick.

The annotations mean what they do to a type checker, with these exceptions:
- Anything with `__index__`, such as a mock, is converted to an `int`. 0, 1 and empty text are converted to a `bool`.
- A `bool` and NaN are no `float`, because `acquire(True)` would mean a timeout of 1 s.
- Text is no `Iterable`, although Python can iterate over it.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import cache, wraps
from inspect import Parameter, iscoroutinefunction, isfunction, signature
from numbers import Real
from operator import index
from types import NoneType, UnionType
from typing import Any, Final, Literal, TypeVar, Union, get_args, get_origin, get_type_hints

_WORDS: Final = {NoneType: "None", float: "a number", int: "an integer", bool: "True, False", Callable: "a function"}


def checked[Checked: Callable[..., Any]](target: Checked) -> Checked:
    """Make a function, or each public method of a class, raise TypeError or ValueError for an invalid argument."""
    if isinstance(target, type):
        for name, method in list(vars(target).items()):
            if isfunction(method) and not name.startswith("_"):
                setattr(target, name, checked(method))
        return target
    check = _checker(target)

    def call(*args: Any, **options: Any) -> Any:
        return target(*check(args, options), **options)

    async def call_async(*args: Any, **options: Any) -> Any:
        return await target(*check(args, options), **options)

    return wraps(target)(call_async if iscoroutinefunction(target) else call)  # type: ignore[return-value]


def _checker(function: Callable[..., Any]) -> Callable[[tuple[Any, ...], dict[str, Any]], tuple[Any, ...]]:
    """Return a function that checks a call's arguments, and returns the positional ones. It may update the others."""
    names = function.__code__.co_varnames[: function.__code__.co_argcount]

    @cache  # at the first call, because an annotation may name a class that is defined later
    def rules() -> tuple[dict[str, Any], dict[str, frozenset[type]]]:
        parameters = signature(function).parameters
        hints = {
            name: hint
            for name, hint in get_type_hints(function).items()
            if name in parameters and parameters[name].kind is not Parameter.VAR_KEYWORD
        }
        return hints, {name: _always_valid(hint) for name, hint in hints.items()}

    def check(args: tuple[Any, ...], options: dict[str, Any]) -> tuple[Any, ...]:
        hints, valid = rules()
        for name, value in zip(names, args, strict=False):
            if name in valid and type(value) not in valid[name]:
                at = names.index(name)
                args = (*args[:at], check_argument(name, value, hints[name]), *args[at + 1 :])
        for name, value in options.items():
            if name in valid and type(value) not in valid[name]:
                options[name] = check_argument(name, value, hints[name])
        return args

    return check


def check_argument(name: str, value: Any, hint: Any) -> Any:
    """Return the value as the type `hint`, or raise. An iterator that was read is returned as a list."""
    for choice in _choices(hint):
        if not _is(value, choice):
            continue
        if choice in (bool, int):
            return bool(value) if choice is bool else index(value)
        if get_origin(choice) is Iterable:
            value = list(value) if isinstance(value, Iterator) else value
            for item in value:
                check_argument(f"each item of {name}", item, get_args(choice)[0])
        return value
    words = ", ".join(_describe(choice) for choice in _choices(hint))
    expected = f"{name} must be {' or '.join(words.rsplit(', ', 1))}"
    if (get_origin(hint) is Literal and isinstance(value, str)) or (float in _choices(hint) and type(value) is float):
        raise ValueError(f"{expected}, not {value!r}")
    raise TypeError(f"{expected}, not {'None' if value is None else type(value).__name__}")  # a value may be a secret


@cache
def _choices(hint: Any) -> tuple[Any, ...]:
    return get_args(hint) if get_origin(hint) in (Union, UnionType) else (hint,)


def _always_valid(hint: Any) -> frozenset[type]:
    """Return the types whose instances need no closer look."""
    return frozenset(int if each is float else each for each in _choices(hint) if isinstance(each, type))


def _is(value: Any, hint: Any) -> bool:
    kind = get_origin(hint) or hint
    if kind is Literal:
        return isinstance(value, str) and value in get_args(hint)
    if kind is bool:  # also NumPy's
        return not value if isinstance(value, str | bytes) else hasattr(value, "__int__") and value in (0, 1)
    if kind is int:
        return hasattr(type(value), "__index__")
    if kind is float:
        return isinstance(value, Real) and not isinstance(value, bool) and value == value
    if kind is Iterable:
        return isinstance(value, Iterable) and not isinstance(value, str | bytes)
    return kind is Any or isinstance(kind, TypeVar) or isinstance(value, kind)


def _describe(hint: Any) -> str:
    kind = get_origin(hint) or hint
    if kind is Literal:
        return ", ".join(repr(each) for each in get_args(hint))
    if kind is Iterable:
        return f"a list of {get_args(hint)[0].__name__}"
    return _WORDS.get(kind) or getattr(kind, "DESCRIPTION", kind.__name__)
