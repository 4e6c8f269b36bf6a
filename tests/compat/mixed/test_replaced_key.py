"""A transaction deletes a key with an open-ended range and puts it again, and a compaction follows at that revision.

Upstream's compaction keeps the tombstone instead of the put (`doCompact` in mvcc/key_index.go). Quorate keeps the key.
"""

from contextlib import suppress

import grpc
import pytest

from quorate.proto import rpc_pb2 as pb
from tests.compat.mixed.requests import put_op
from tests.support.cluster import CommandError, cluster
from tests.support.doctor import doctor
from tests.support.oracle import Member, running
from tests.support.rpc import Client

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]

GET = pb.RangeRequest(key=b"k")
DELETE = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=b"k", range_end=b"\0"))
REPLACE = pb.TxnRequest(success=[DELETE, put_op(b"k", b"new")])


def replace_and_compact(member: Member, later_writes: int = 0) -> None:
    with Client(member.endpoint) as client:
        client.call("KV/Put", pb.PutRequest(key=b"k", value=b"old"), 60)
        revision = client.call("KV/Txn", REPLACE, 60).header.revision
        for _ in range(later_writes):
            revision = client.call("KV/Put", pb.PutRequest(key=b"a"), 60).header.revision
        client.call("KV/Compact", pb.CompactionRequest(revision=revision, physical=True), 60)


def values(member: Member) -> list[bytes]:
    with Client(member.endpoint) as client:
        return [kv.value for kv in client.call("KV/Range", GET, 60, wait_for_ready=True).kvs]


@pytest.mark.parametrize(("kind", "later_writes"), [("quorate", 0), ("quorate", 1), ("upstream", 1)])
def test_replaced_key_survives_compaction_and_restart(kind: str, later_writes: int) -> None:
    with running(kind) as member:
        replace_and_compact(member, later_writes)
        assert values(member) == [b"new"]
        member.stop()
        assert values(member.start()) == [b"new"]


def test_upstream_exits_when_the_key_is_read_and_restarts_without_it() -> None:
    with running("upstream") as member:
        replace_and_compact(member)
        with pytest.raises(grpc.RpcError):
            values(member)
        assert member.process.wait(60) == 1
        assert "range failed to find revision pair" in member.log_tail(20_000)
        assert values(member.start()) == []


def test_mixed_cluster_differs_until_the_key_is_put_again_and_compacted() -> None:
    with cluster(["quorate", "upstream"]) as both:
        quorate, upstream = both.members

        def compact(revision: int) -> None:
            """Compact, and wait until upstream has deleted the old records."""
            with suppress(CommandError):  # a retry after a timeout is refused
                both.call(upstream, "KV/Compact", pb.CompactionRequest(revision=revision, physical=True))
            both.wait_healthy()

        both.call(quorate, "KV/Put", pb.PutRequest(key=b"k", value=b"old"))
        compact(both.call(quorate, "KV/Txn", REPLACE).header.revision)
        assert len(set(both.hashes().values())) == 2
        assert "members have diverged" in doctor(quorate).stdout
        (kept,) = both.call(quorate, "KV/Range", GET).kvs
        assert kept.value == b"new"

        compact(both.call(quorate, "KV/Put", pb.PutRequest(key=b"k", value=kept.value)).header.revision)
        both.agree()
        assert both.call(upstream, "KV/Range", GET).kvs == both.call(quorate, "KV/Range", GET).kvs
