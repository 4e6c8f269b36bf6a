"""Fast substitutes for names from `typing`, `collections` and `types`, for the modules that `etcdctl get` loads.

Importing the standard modules would take longer than the command's own work. A lazy import does not help a name that
the command uses, nor a module that mypyc compiles. Type checkers see the standard names.
"""

__all__ = ["Any", "Callable", "Final", "SimpleNamespace", "deque"]

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections import deque
    from collections.abc import Callable
    from types import SimpleNamespace
    from typing import Any, Final
else:
    # Use the builtin modules that the standard ones take these names from.
    import sys
    from _collections import deque
    from _collections_abc import Callable

    SimpleNamespace = type(sys.implementation)
    Any = Final = None
