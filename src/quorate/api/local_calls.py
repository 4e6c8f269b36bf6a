"""The calls that a member can answer from its own data, when it has no quorum or has stopped serving."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from google.protobuf.message import DecodeError

from quorate.proto import rpc_pb2 as pb
from quorate.server.kv.txn import is_serializable
from quorate.server.shared.refusals import DIVERGED, FILES_GONE, NOT_COMPARED

STATUS: Final = b"/etcdserverpb.Maintenance/Status"

READS: Final[dict[bytes, Callable[[bytes], bool]]] = {
    b"/etcdserverpb.KV/Range": lambda raw: pb.RangeRequest.FromString(raw).serializable,
    b"/etcdserverpb.KV/RangeStream": lambda raw: pb.RangeRequest.FromString(raw).serializable,
    b"/etcdserverpb.KV/Txn": lambda raw: is_serializable(pb.TxnRequest.FromString(raw)),
    b"/etcdserverpb.Cluster/MemberList": lambda raw: not pb.MemberListRequest.FromString(raw).linearizable,
}
"""By path: whether a request is serializable."""

_ADMINISTRATION: Final = (
    b"/etcdserverpb.Maintenance/",
    b"/etcdserverpb.Auth/",
    b"/etcdserverpb.Cluster/",
    b"/quorate.",
)


def is_serializable_read(path: bytes, raw: bytes) -> bool:
    """Return whether a request is a read that needs no quorum."""
    try:
        return path in READS and READS[path](raw)
    except DecodeError:
        return False


def is_still_served(cause: int, path: bytes, raw: bytes) -> bool:
    """Return whether a member serves a call despite a cause from `server.shared.refusals`."""
    if cause == DIVERGED:
        return path.startswith(_ADMINISTRATION) or is_serializable_read(path, raw)
    return cause == FILES_GONE or (cause == NOT_COMPARED and path == STATUS)
