"""Fast substitutes for names from `typing`, `collections` and `importlib`, for the modules that `etcdctl get` loads.

Importing the standard modules would take longer than the command's own work. Type checkers see the standard names.
"""

__all__ = [
    "TYPE_CHECKING", "Any", "Callable", "Final", "Iterable", "Iterator", "Mapping", "NoReturn", "Sequence",
    "SimpleNamespace", "TextIO", "TypeVar", "deque", "import_module",
]  # fmt: skip

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections import deque
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
    from importlib import import_module
    from types import SimpleNamespace
    from typing import Any, Final, NoReturn, TextIO, TypeVar
else:
    # Use the builtin modules that the standard ones take these names from.
    import sys
    from _collections import deque
    from _collections_abc import Callable, Iterable, Iterator, Mapping, Sequence

    SimpleNamespace = type(sys.implementation)
    Any = Final = NoReturn = TextIO = None

    def TypeVar(_name):  # noqa: N802
        """Return None. Type variables appear only in annotations, which are not evaluated."""

    def import_module(name):
        """Return a module by its full name."""
        __import__(name)
        return sys.modules[name]
