"""The exceptions: subclasses of Etcd3Exception, and `RpcError` for status codes that have no class.

If the program has imported grpcio, an RpcError is also a `grpc.RpcError`, and its `code()` is a `grpc.StatusCode`. So
existing `except` clauses keep working, and other programs do not need grpcio.
"""

import sys
from functools import cache
from typing import Any, Final

_CODES: Final = (
    "OK", "CANCELLED", "UNKNOWN", "INVALID_ARGUMENT", "DEADLINE_EXCEEDED", "NOT_FOUND", "ALREADY_EXISTS",
    "PERMISSION_DENIED", "RESOURCE_EXHAUSTED", "FAILED_PRECONDITION", "ABORTED", "OUT_OF_RANGE", "UNIMPLEMENTED",
    "INTERNAL", "UNAVAILABLE", "DATA_LOSS", "UNAUTHENTICATED",
)  # fmt: skip


class StatusCode:
    """A gRPC status code shaped like `grpc.StatusCode`: it has a `name`, and `value[0]` is the number."""

    def __init__(self, number: int) -> None:
        self.name = _CODES[number]
        self.value = (number, self.name.lower().replace("_", " "))


class RpcError(Exception):
    """A failed call. `maybe_applied` tells whether a write may have been applied despite the error."""

    def __init__(self, code: int, details: str, maybe_applied: bool = False) -> None:
        super().__init__(details)
        self._code = code
        self._details = details
        self.maybe_applied = maybe_applied

    def code(self) -> Any:
        """Return the status code: a `StatusCode`, or grpcio's."""
        found = StatusCode(self._code)
        grpc = sys.modules.get("grpc")
        return found if grpc is None else getattr(grpc.StatusCode, found.name)

    def details(self) -> str:
        return self._details

    def __reduce__(self) -> tuple[Any, ...]:
        build = new_rpc_error if type(self).__module__ == __name__ and type(self) is not RpcError else type(self)
        return build, (self._code, str(self), self.maybe_applied), vars(self)


@cache
def _error_class(grpc: Any) -> type[RpcError]:
    return RpcError if grpc is None else type("RpcError", (RpcError, grpc.RpcError), {})


def new_rpc_error(code: int, details: str, maybe_applied: bool) -> RpcError:
    """Return an RpcError that is also grpcio's, if this process has imported grpcio."""
    return _error_class(sys.modules.get("grpc"))(code, details, maybe_applied)


class Etcd3Exception(Exception):  # noqa: N818
    """The base class of python-etcd3's exceptions."""


class WatchTimedOut(Etcd3Exception):
    """The watch was not created in time, or no event arrived in time."""


class LockTimeoutError(Etcd3Exception, TimeoutError):
    """A `with` block did not get its lock in time. python-etcd3 would run the block without the lock."""


class LockLostError(Etcd3Exception):
    """A `with` block lost its lock before it ended. python-etcd3 would not report that."""


class InternalServerError(Etcd3Exception):
    """The server reported an internal error."""


class ConnectionFailedError(Etcd3Exception):
    """There is no connection, or the server cannot serve now."""

    def __str__(self) -> str:
        return "etcd connection failed"


class ConnectionTimeoutError(Etcd3Exception):
    """The call timed out."""

    def __str__(self) -> str:
        return "etcd connection timeout"


class PreconditionFailedError(Etcd3Exception):
    """The cluster's current state does not allow the request."""


class RevisionCompactedError(Etcd3Exception):
    """A watch needs revisions that have been compacted. `compacted_revision` is the oldest one available."""

    def __init__(self, compacted_revision: int) -> None:
        self.compacted_revision = compacted_revision
        super().__init__()

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.compacted_revision,), vars(self)
