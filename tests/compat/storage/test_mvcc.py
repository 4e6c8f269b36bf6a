"""The same history gives the same ranges, prev_kvs, events and hashes in upstream etcd and in Quorate's store.

Two cases in which etcd 3.5.1 differs from 3.6 are omitted: 3.5.1 deletes the tombstone at the compact revision, and
rejects HashKV at that revision.
"""

import queue
import random
from collections.abc import Iterator
from typing import Any

import pytest

from quorate.mvcc.record import decode_event
from quorate.mvcc.select import Selection
from quorate.proto import kv_pb2, rpc_pb2
from tests.support.oracle import running
from tests.support.rpc import Client
from tests.unit.mvcc.fakes import Member, Sink

pytestmark = pytest.mark.tier("ci")

KEYS = [b"a", b"aa", b"ab", b"b", b"b\xff", b"c", b"cc"]


class Etcd(Client):
    """A client of upstream etcd."""

    def hash_kv(self, rev: int) -> int:
        return int(self.call("Maintenance/HashKV", rpc_pb2.HashKVRequest(revision=rev)).hash)


@pytest.fixture(scope="module")
def etcd() -> Iterator[Etcd]:
    with running("upstream") as member, Etcd(member.endpoint) as client:
        yield client


def encoded(messages: Any) -> list[bytes]:
    return [message.SerializeToString(deterministic=True) for message in messages]


def apply_txn(etcd: Etcd, member: Member, rng: random.Random) -> None:
    """Apply one random transaction to upstream and to Quorate's store, and compare the results."""
    ops: list[Any] = []
    txn = member.store.begin()
    wants: list[list[bytes]] = []
    put: set[bytes] = set()
    for _ in range(rng.choice((1, 1, 1, 2, 4))):
        key = rng.choice(KEYS)
        if rng.random() < 0.7:
            if key in put:
                continue
            put.add(key)
            value = b"v" * rng.randrange(3)
            ops.append(rpc_pb2.RequestOp(request_put=rpc_pb2.PutRequest(key=key, value=value, prev_kv=True)))
            prev = txn.put(key, value, 0, True)
            wants.append([] if prev is None else [prev])
        else:
            end = rng.choice((b"", b"", b"\x00"))
            if end or key in put:
                if put:
                    continue
                put.update(KEYS)
            put.add(key)
            ops.append(
                rpc_pb2.RequestOp(request_delete_range=rpc_pb2.DeleteRangeRequest(key=key, range_end=end, prev_kv=True))
            )
            wants.append(txn.delete_range(key, end, True)[1])
    txn.end()
    response = etcd.call("KV/Txn", rpc_pb2.TxnRequest(success=ops))
    assert response.header.revision == member.store.current_rev
    for op, want in zip(response.responses, wants, strict=True):
        if op.HasField("response_put"):
            got = [op.response_put.prev_kv] if op.response_put.HasField("prev_kv") else []
        else:
            got = list(op.response_delete_range.prev_kvs)
        assert encoded(got) == want


def compare_ranges(etcd: Etcd, member: Member, rng: random.Random, first_rev: int) -> None:
    """Compare the results of random Range requests. If keys can tie in the sort order, compare only the sort field."""
    for _ in range(150):
        key = rng.choice(KEYS)
        end = rng.choice((b"", b"\x00", b"b", b"cc", b"d"))
        rev = rng.choice((0, rng.randrange(first_rev, member.store.current_rev + 1)))
        limit = rng.choice((0, 0, 1, 2, 5))
        order, target = rng.choice(((0, 0), (0, 0), (1, 0), (2, 0), (2, 3), (0, 2)))
        bounds = [rng.choice((0, 0, 0, first_rev + 9)) for _ in range(4)]
        keys_only, count_only = rng.random() < 0.3, rng.random() < 0.2
        request = rpc_pb2.RangeRequest(
            key=key, range_end=end, revision=rev, limit=limit, sort_order=order, sort_target=target,
            keys_only=keys_only, count_only=count_only, min_mod_revision=bounds[0], max_mod_revision=bounds[1],
            min_create_revision=bounds[2], max_create_revision=bounds[3],
        )  # fmt: skip
        response = etcd.call("KV/Range", request)
        selection = Selection(limit, order, target, keys_only, *bounds)
        result = member.store.range(key, end, rev, selection.fetch_limit(), count_only)
        kvs, more = selection.select(result.kvs)
        assert (response.count, response.more, response.header.revision) == (result.count, more, result.rev)
        if target == 0:
            assert encoded(response.kvs) == kvs
        else:
            field = "mod_revision" if target == 3 else "create_revision"
            quorate = [getattr(kv_pb2.KeyValue.FromString(record), field) for record in kvs]
            assert [getattr(kv, field) for kv in response.kvs] == quorate


def test_ranges_events_and_hashes_match_upstream(etcd: Etcd) -> None:
    rng = random.Random(20)
    member = Member()
    for _ in range(300):
        apply_txn(etcd, member, rng)
    compare_ranges(etcd, member, rng, 2)
    compare_watch(etcd, member)
    for rev in (2, 50, 171, member.store.current_rev):
        assert etcd.hash_kv(rev) == hash_of(member, rev)
    compact_rev = next(rev for rev in range(200, 300) if not tombstone_at(member, rev))
    etcd.call("KV/Compact", rpc_pb2.CompactionRequest(revision=compact_rev, physical=True))
    member.store.compact(compact_rev, None)
    member.loop.run()
    for rev in range(compact_rev + 1, member.store.current_rev + 1, 7):
        assert etcd.hash_kv(rev) == hash_of(member, rev)
    compare_ranges(etcd, member, rng, compact_rev)
    for _ in range(50):
        apply_txn(etcd, member, rng)
    assert etcd.hash_kv(0) == hash_of(member, 0)
    reopened = member.restart()
    assert etcd.hash_kv(0) == hash_of(reopened, 0)
    compare_ranges(etcd, reopened, rng, compact_rev)


@pytest.mark.parametrize("put", [KEYS, KEYS[:2], [*KEYS, b"new"]], ids=["all", "some", "one-more"])
def test_hash_matches_upstream_after_a_transaction_deletes_all_keys_and_puts_some(put: list[bytes]) -> None:
    member = Member()
    with running("upstream") as upstream, Etcd(upstream.endpoint) as etcd:
        for key in KEYS:
            etcd.call("KV/Put", rpc_pb2.PutRequest(key=key, value=b"old"))
            member.store.put(key, b"old", 0, False)
        etcd.call("KV/Compact", rpc_pb2.CompactionRequest(revision=member.store.current_rev, physical=True))
        member.store.compact(member.store.current_rev, None)
        ops = [rpc_pb2.RequestOp(request_delete_range=rpc_pb2.DeleteRangeRequest(key=b"\0", range_end=b"\0"))]
        ops += [rpc_pb2.RequestOp(request_put=rpc_pb2.PutRequest(key=key, value=b"new")) for key in put]
        etcd.call("KV/Txn", rpc_pb2.TxnRequest(success=ops))
        txn = member.store.begin()
        txn.delete_range(b"\0", b"\0", False)
        for key in put:
            txn.put(key, b"new", 0, False)
        txn.end()
        assert etcd.hash_kv(0) == hash_of(member, 0) == hash_of(member.restart(), 0)


def tombstone_at(member: Member, rev: int) -> bool:
    return any(
        dead for key in member.store.index.entries for m, _, dead in member.store.index.revisions(key) if m == rev
    )


def hash_of(member: Member, rev: int) -> int:
    results: list[int] = []
    member.store.hash_by_rev(rev, lambda value, *_: results.append(value))
    member.loop.run()
    return results[0]


def compare_watch(etcd: Etcd, member: Member) -> None:
    """Watch the whole history with `prev_kv` in upstream and in Quorate's store, and compare the events."""
    sink = Sink()
    member.hub.open_stream(sink, "client").watch(b"a", b"c", 1, 0, [], True)
    member.loop.run()
    quorate = [event for call in sink.calls for event in call[2]]
    requests: queue.Queue[Any] = queue.Queue()
    create = rpc_pb2.WatchCreateRequest(key=b"a", range_end=b"c", start_revision=1, prev_kv=True)
    requests.put(rpc_pb2.WatchRequest(create_request=create))
    stub = etcd.channel.stream_stream(
        "/etcdserverpb.Watch/Watch", request_serializer=rpc_pb2.WatchRequest.SerializeToString,
        response_deserializer=rpc_pb2.WatchResponse.FromString,
    )  # fmt: skip
    call = stub(iter(requests.get, None), timeout=10)
    upstream: list[bytes] = []
    for response in call:
        upstream += encoded(response.events)
        if len(upstream) >= len(quorate):
            break
    requests.put(None)
    call.cancel()
    assert upstream == quorate
    assert any(decode_event(event)[2] is not None for event in quorate)
