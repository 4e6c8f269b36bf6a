"""The Raft entries of etcd's v2 API, which etcd up to 3.5 writes.

Two of them have the effect of a v3 request: one publishes a member's attributes, and one sets the cluster version. The
others come from clients, and change only the v2 store, which Quorate does not keep.

Source: etcd server/etcdserver/apply_v2.go.
"""

from typing import Final

from quorate.errors import CorruptError
from quorate.interfaces import Disk
from quorate.membership.member import parse_hex_id, parse_member_json
from quorate.proto import membership_pb2
from quorate.proto.etcdserver_pb2 import Request

V2_KEYS_RECEIVED: Final = "v2-keys-received"
"""An empty file in `member`: Quorate has run on this directory with v2 keys. See `boot.v2_keys`."""

_ATTRIBUTES_PREFIX: Final = "/0/members/"
_ATTRIBUTES_SUFFIX: Final = "/attributes"
_VERSION_PATH: Final = "/0/version"


def as_v3(request: object, index: int) -> object:
    """Return the v3 request that has the same effect as a v2 request, or else `request`. Raises CorruptError."""
    if not isinstance(request, Request) or request.Method != "PUT":
        return request
    path = request.Path
    if path == _VERSION_PATH:
        return membership_pb2.ClusterVersionSetRequest(ver=request.Val)
    if not path.startswith(_ATTRIBUTES_PREFIX) or not path.endswith(_ATTRIBUTES_SUFFIX):
        return request
    try:
        member_id = parse_hex_id(path[len(_ATTRIBUTES_PREFIX) : -len(_ATTRIBUTES_SUFFIX)])
        stored = parse_member_json(request.Val)[0]
        attributes = membership_pb2.Attributes(name=stored.name, client_urls=stored.client_urls)
    except (ValueError, RecursionError) as error:
        raise CorruptError("raft log", -1, f"entry {index}: member attributes: {error}") from error
    return membership_pb2.ClusterMemberAttrSetRequest(member_ID=member_id, member_attributes=attributes)


def writes_v2_key(request: object) -> bool:
    """Return whether a request stores a client's key, user or role through the v2 API."""
    return isinstance(request, Request) and request.Method in ("PUT", "POST") and not request.Path.startswith("/0/")


def note_v2_keys(disk: Disk, member_dir: str) -> None:
    """Create the file V2_KEYS_RECEIVED durably. Blocks, and raises OSError."""
    disk.open(f"{member_dir}/{V2_KEYS_RECEIVED}", create=True).close()
    disk.sync_dir(member_dir)
