"""The requests of the queue behind locks and elections. Source: etcd's client/v3/concurrency.

Each waiter creates the key `<name>/<lease ID in hex>`, and the oldest key holds the lock. Go programs and `etcdctl` use
the same keys, so their locks and elections exclude those of this library.
"""

from quorate.client import ops
from quorate.proto import rpc_pb2 as pb


def join_request(key: bytes, value: bytes, lease: int) -> pb.TxnRequest:
    """Build the request that creates a waiter's key. It is idempotent, because no other client uses that key."""
    return pb.TxnRequest(
        compare=[ops.create_revision(key, "=", 0)], success=[ops.put(key, value, lease=lease)], failure=[ops.get(key)]
    )


def joined_at(answer: pb.TxnResponse) -> int:
    """Return the revision that created the key, in this attempt or an earlier one."""
    return answer.header.revision if answer.succeeded else answer.responses[0].response_range.kvs[0].create_revision


def before_request(prefix: bytes, revision: int) -> pb.RangeRequest:
    """Build the request for a waiter's predecessor: the newest key created before `revision`."""
    return ops.range_request(
        prefix, prefix=True, order="descend", sort_by="create", limit=1, max_create_revision=revision - 1
    )
