"""Fast substitutes for names from `typing` and `collections`, for the compiled modules that `etcdctl get` loads.

Importing the standard modules would take longer than the command's own work, and mypyc compiles a lazy import as an
ordinary one. Type checkers see the standard names.
"""

__all__ = ["Any", "Callable", "Final", "deque"]

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections import deque
    from collections.abc import Callable
    from typing import Any, Final
else:
    # Use the builtin modules that the standard ones take these names from.
    from _collections import deque
    from _collections_abc import Callable

    Any = Final = None
