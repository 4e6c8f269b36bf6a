"""Names for the modules that `etcdctl get` loads: `typing` and `collections` take longer to load than all it does."""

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
    # Where the well-known modules have them from.
    import sys
    from _collections import deque
    from _collections_abc import Callable, Iterable, Iterator, Mapping, Sequence

    SimpleNamespace = type(sys.implementation)
    Any = Final = NoReturn = TextIO = None

    def TypeVar(_name):  # noqa: N802
        """Return what no annotation is asked for at run time."""

    def import_module(name):
        """Return a module by its full name."""
        __import__(name)
        return sys.modules[name]
