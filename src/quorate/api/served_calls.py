"""Which calls a member serves in each state (`server.shared.state`). It refuses the others, so that clients fail over.

In the states that `_SERVED` does not list, the calls reach their services. A stopping member refuses them there if they
need Raft, because a call can make several requests.
"""

from collections.abc import Callable
from typing import Final

from google.protobuf.message import DecodeError

from quorate import errors
from quorate.errors import RpcError
from quorate.proto import rpc_pb2 as pb
from quorate.server.kv.txn import is_serializable
from quorate.server.shared.state import (
    DIVERGED,
    ENABLING_AUTH,
    NO_QUORUM,
    NOT_COMPARED,
    OTHER_HISTORY,
    PAUSED,
    ServingState,
)
from quorate.wire.rpc import ServerCall

_READS: Final[dict[bytes, Callable[[bytes], bool]]] = {
    b"/etcdserverpb.KV/Range": lambda raw: pb.RangeRequest.FromString(raw).serializable,
    b"/etcdserverpb.KV/RangeStream": lambda raw: pb.RangeRequest.FromString(raw).serializable,
    b"/etcdserverpb.KV/Txn": lambda raw: is_serializable(pb.TxnRequest.FromString(raw)),
    b"/etcdserverpb.Cluster/MemberList": lambda raw: not pb.MemberListRequest.FromString(raw).linearizable,
}
"""By path: whether a request is serializable. NO_QUORUM serves those too."""

_STATUS: Final = b"/etcdserverpb.Maintenance/Status"
_QUORATE: Final = b"/quorate."  # Quorate's own services only report local state

_SERVED: Final[dict[int, list[bytes]]] = {
    ENABLING_AUTH: [_STATUS, _QUORATE],
    NO_QUORUM: [_STATUS, _QUORATE],
    OTHER_HISTORY: [],
    DIVERGED: [b"/etcdserverpb.Maintenance/", b"/etcdserverpb.Auth/", b"/etcdserverpb.Cluster/", _QUORATE],
    NOT_COMPARED: [_STATUS],
    PAUSED: [
        _STATUS, _QUORATE, b"/etcdserverpb.Maintenance/Snapshot", b"/etcdserverpb.Auth/Authenticate",
        b"/etcdserverpb.Cluster/MemberList", b"/etcdserverpb.Cluster/MemberRemove",
    ],
}  # fmt: skip
"""By state: the prefixes of the paths that are served."""


def is_served(value: int, path: bytes, raw: bytes | None) -> bool:
    """Return whether a state allows a call. `raw` is its request, or None if that has not arrived yet."""
    if value not in _SERVED or any(path.startswith(prefix) for prefix in _SERVED[value]):
        return True
    try:
        return value == NO_QUORUM and path in _READS and (raw is None or _READS[path](raw))
    except DecodeError:
        return False


def state_error(state: ServingState, path: bytes, raw: bytes | None) -> RpcError | None:
    """Return the error that refuses a call, or None. A fault does not lift the restrictions of the phase."""
    if state.error is not None and not is_served(state.value, path, raw):
        return state.error
    # Not etcd's plain "no leader", after which the Go client ends its watches.
    return None if is_served(ENABLING_AUTH if state.only_status else state.phase, path, raw) else errors.NOT_READY


def refuse_while_waiting(state: ServingState, call: ServerCall) -> None:
    """Refuse a call to a member that has no services yet."""
    error = state.waiting_error()
    call.fail(error if call.path == _STATUS else failover_error(call, error))


def failover_error(call: ServerCall, error: RpcError) -> RpcError:
    """Return `error`, or for etcd's Go client the only error after which it tries another endpoint."""
    return error if call.metadata(b"client-api-version") is None else errors.NOT_READY_GO
