"""The request and response of GET /members/hashkv: a member's hash of its history up to a revision.

    {"header":{"revision":7},"hash":2886734853,"compact_revision":3,"hash_revision":5}

`header.revision` is the member's current revision at the time of the request. Fields that are zero may be absent.

Source: etcd server/etcdserver/corrupt.go (HashKVHandler, HashByRev).
"""

import json
from dataclasses import dataclass
from typing import Final

HASH_KV_PATH: Final = "/members/hashkv"
DIVERGED_HEADER: Final = "x-quorate-diverged"  # in the response of a member that is known to differ from a quorum

# The errors that callers distinguish. `PeerHash.error` may also hold any other text.
COMPACTED_TEXT: Final = "etcdserver: mvcc: required revision has been compacted"
FUTURE_REV_TEXT: Final = "etcdserver: mvcc: required revision is a future revision"
OTHER_CLUSTER: Final = "rafthttp: cluster ID mismatch"


@dataclass
class PeerHash:
    """A member's response. The numbers are valid only if `error` is empty."""

    member_id: int
    error: str
    rev: int = 0
    hash: int = 0
    compact_rev: int = 0


def hash_request(rev: int) -> bytes:
    """Return the body of the request."""
    return b'{"revision":%d}' % rev


def read_hash(member_id: int, status: int, body: bytes) -> PeerHash:
    """Parse a response."""
    text = body.decode("utf-8", "replace").strip()
    if status == 400 and "required revision has been compacted" in text:
        return PeerHash(member_id, COMPACTED_TEXT)
    if status == 400 and "required revision is a future revision" in text:
        return PeerHash(member_id, FUTURE_REV_TEXT)
    if status == 412 and "cluster ID mismatch" in text:
        return PeerHash(member_id, OTHER_CLUSTER)
    if status != 200:
        return PeerHash(member_id, f"unknown error: {text}")
    try:
        fields = json.loads(body)
        rev, found = fields["header"].get("revision", 0), fields.get("hash", 0)
        compact_rev = fields.get("compact_revision", 0)
    except ValueError, KeyError, TypeError, AttributeError, RecursionError:
        return PeerHash(member_id, "malformed response")
    if not (isinstance(rev, int) and isinstance(found, int) and isinstance(compact_rev, int)):
        return PeerHash(member_id, "malformed response")
    return PeerHash(member_id, "", rev, found, compact_rev)
