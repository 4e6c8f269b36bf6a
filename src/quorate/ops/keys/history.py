"""The revisions of a key that are not compacted, from any etcd, newest first.

A key's earlier value is what a read at the revision before its last change finds, so one short read a revision leads
back to where the key was created. What was before that, no read tells at once: each revision is asked whether the key
was there, many in one transaction. That touches no value. (A watch from back then would do, too, but a real member
reads all that was written since, values included, before it serves the next write.) `History.searched` says how far
back that went.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from quorate.client.aio import Client
from quorate.client.errors import CompactedError, EtcdError
from quorate.errors import TOO_MANY_OPS
from quorate.proto import rpc_pb2 as pb

PUT, DELETE = "put", "delete"

REVISIONS_MAX = 100
BYTES_MAX = 16 << 20
SEARCHED_REVISIONS = 10_000
OPS_MAX = 128  # in a transaction, unless a member is told otherwise
REQUEST_BYTES = 1 << 20  # of names in it; members take 1.5 MiB unless they are told otherwise


@dataclass(frozen=True)
class Revision:
    """What one revision did to a key. A deletion has neither value nor lease, and version 0."""

    kind: str  # PUT or DELETE
    mod_revision: int
    version: int = 0
    create_revision: int = 0
    lease: int = 0
    value: bytes = b""


@dataclass
class History:
    """A key's revisions, newest first."""

    revisions: list[Revision] = field(default_factory=list)
    more: bool = False  # there may be older ones: the limit was reached
    searched: int = 0  # what was deleted before this revision was not looked for; 0: all that is kept was
    revision: int = 0  # the cluster's, when the key was first read


async def history(
    client: Client, key: bytes, *, limit: int = REVISIONS_MAX, bytes_max: int = BYTES_MAX, since: int = 0
) -> History:
    """Return at most `limit` revisions of a key, whose values have about `bytes_max` bytes at most.

    `since`: look for deletions back to this revision; 0 stands for the last SEARCHED_REVISIONS. Raises EtcdError.
    """
    found = History()
    size, revision = 0, 0
    try:
        while len(found.revisions) < limit:
            answer = await client.range(key, revision=revision)
            found.revision = found.revision or answer.header.revision
            if answer.kvs:
                pair = answer.kvs[0]
                size += len(pair.value)
                if found.revisions and size > bytes_max:
                    break
                step = Revision(PUT, pair.mod_revision, pair.version, pair.create_revision, pair.lease, pair.value)
            else:
                since = since or max(found.revision - SEARCHED_REVISIONS, 1)
                deleted = await _last_deletion(client, key, since, revision or found.revision)
                if not deleted:
                    found.searched = since if since > 1 else 0
                    return found
                step = Revision(DELETE, deleted)
            found.revisions.append(step)
            revision = step.mod_revision - 1
            if not revision:
                return found
    except CompactedError:
        return found
    found.more = True
    return found


async def _last_deletion(client: Client, key: bytes, since: int, until: int) -> int:
    """Return the last revision from `since` on that deleted a key, which is not there at `until`; 0 if none did.

    Raises CompactedError when there is none in what is kept.
    """
    last, first = until - 1, max(since - 1, 1)
    size = min(OPS_MAX, max(REQUEST_BYTES // len(key), 1))
    while last >= first:
        asked = range(last, max(last - size, first - 1), -1)
        reads = [pb.RangeRequest(key=key, revision=each, count_only=True) for each in asked]
        try:
            answer = await client.txn([], [pb.RequestOp(request_range=each) for each in reads])
        except EtcdError as error:
            if len(asked) == 1 or not (isinstance(error, CompactedError) or error.text == TOO_MANY_OPS.text):
                raise
            size = len(asked) // 2
            continue
        for revision, told in zip(asked, answer.responses, strict=True):
            if told.response_range.count:
                return revision + 1
        last = asked[-1] - 1
    return 0
