"""Results that refer to their client, which cannot be pickled or copied."""

import copy
from typing import Any, ClassVar, NoReturn, Self


class _NoClient:
    """Stands for the client in an unpickled result."""

    def __getattr__(self, name: str) -> NoReturn:
        raise AttributeError(f"an unpickled lease or member has no client; call {name} on a client, with its id")


class Bound:
    """A copy shares the client, and a pickle keeps only the data."""

    _client_attribute: ClassVar[str]

    def __getstate__(self) -> dict[str, Any]:
        return {**vars(self), self._client_attribute: _NoClient()}

    def __copy__(self) -> Self:
        result = object.__new__(type(self))
        vars(result).update(vars(self))
        return result

    def __deepcopy__(self, memo: dict[int, Any]) -> Self:
        result = copy.copy(self)
        data = {name: value for name, value in vars(self).items() if name != self._client_attribute}
        vars(result).update(copy.deepcopy(data, memo))
        return result
