"""Applying the same Raft entries gives the same state on every member, even if a restart replays some entries."""

import pytest

from quorate.auth.store import NOBODY
from quorate.errors import CorruptError
from quorate.proto.auth_pb2 import UserAddOptions
from quorate.proto.etcdserver_pb2 import Request
from quorate.proto.raft_internal_pb2 import InternalRaftRequest, RequestHeader
from quorate.proto.rpc_pb2 import (
    AuthEnableRequest,
    AuthRoleAddRequest,
    AuthUserAddRequest,
    AuthUserGrantRoleRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
)
from quorate.raft.types import Entry
from quorate.server.apply.applier import Applier
from quorate.server.shared.entry import CLUSTER_VERSION_SET, PUT, TXN, RequestIds, entry_data
from quorate.storage import schema
from tests.support.fakes.loop import SECOND, member_loop
from tests.support.node import Answer, Node
from tests.unit.server.log_lines import Lines
from tests.unit.server.workloads import REQUESTS, deep_txn

pytestmark = pytest.mark.usefixtures("small_wal_segments")


def entries_of_a_run() -> tuple[list[Entry], Node]:
    node = Node().start()
    for kind, request in REQUESTS:
        answer = Answer()
        node.server.proposer.submit(kind, request, request.SerializeToString(), answer)  # type: ignore[attr-defined]
        node.loop.run_until(lambda answer=answer: answer.done)
    node.loop.advance(SECOND)
    storage = node.components.raft_storage
    return storage.entries(storage.first_index(), storage.last_index() + 1, 1 << 60), node


ENTRIES, ORIGINAL = entries_of_a_run()


def hash_of(node: Node) -> tuple[int, int, int]:
    found: list[tuple[int, int, int]] = []
    node.server.store.hash_by_rev(0, lambda *result: found.append(result))
    node.loop.run_until(lambda: bool(found))
    return found[0]


def buckets(node: Node) -> dict[bytes, list[tuple[bytes, bytes]]]:
    """Return the database contents that must be identical on all members."""
    backend = node.server.backend
    out = {name: backend.range(name, b"", b"") for name in schema.BUCKETS}
    volatile = (*schema.VOLATILE_META, schema.FINISHED_COMPACT_REV)
    out[schema.META] = [(key, data) for key, data in out[schema.META] if key not in volatile]
    return out


def test_members_that_apply_the_same_entries_have_identical_databases() -> None:
    hashes = set()
    contents = []
    for seed in (1, 2):
        node = Node(loop=member_loop(seed))
        node.server.applier.apply(ENTRIES)
        node.loop.advance(2 * SECOND)
        hashes.add(hash_of(node))
        contents.append(buckets(node))
    assert hashes == {hash_of(ORIGINAL)}
    assert contents[0] == contents[1] == buckets(ORIGINAL)


@pytest.mark.parametrize("seen", [1, 4, 10, 30, len(ENTRIES)])
def test_replay_skips_entries_up_to_the_consistent_index(seen: int) -> None:
    node = Node()
    node.server.applier.apply(ENTRIES[:seen])
    node.server.backend.commit()
    node.loop.advance(2 * SECOND)
    node.disk.sync_dir("d/member/snap")
    node.server.applier.apply(ENTRIES[seen : seen + 5])
    # Power fails before the next database commit. After the restart, the whole Raft log is replayed.
    node.disk.crash()
    again = Node(disk=node.disk)
    applier = again.server.applier
    assert applier.consistent_index == seen
    applier.apply(ENTRIES)
    again.loop.advance(2 * SECOND)
    assert hash_of(again) == hash_of(ORIGINAL)
    assert buckets(again) == buckets(ORIGINAL)
    members = again.server.cluster.member_list()
    assert [member.name for member in members] == ["m1"]


def normal(index: int, data: bytes) -> Entry:
    return Entry(0, 1, index, data)


def test_raft_entries_from_older_etcd_versions_are_applied() -> None:
    node = Node()
    applier = node.server.applier
    applier.apply(ENTRIES[:1])
    path = f"/0/members/{node.server.member_id:x}/attributes"
    val = '{"name":"old","clientURLs":["http://127.0.0.1:1"]}'
    version = Request(ID=1, Method="PUT", Path="/0/version", Val="3.5.0").SerializeToString()
    applier.apply(
        [
            normal(2, Request(ID=1, Method="PUT", Path=path, Val=val).SerializeToString()),
            normal(3, version),
            normal(4, Request(ID=1, Method="SYNC", Time=5).SerializeToString()),
            normal(5, b""),
            normal(6, InternalRaftRequest(ID=9, put=PutRequest(key=b"k", value=b"v")).SerializeToString()),
        ]
    )
    member = node.server.cluster.member_list()[0]
    assert (member.name, member.client_urls) == ("old", ["http://127.0.0.1:1"])
    assert str(node.server.cluster.version) == "3.5.0"
    assert node.server.store.current_rev == 2
    assert applier.consistent_index == 6


def test_txn_proposed_by_another_member_is_validated_like_a_local_one() -> None:
    # A member does not execute the range reads in a txn that another member proposed. It must still fail the txn if one
    # of those reads is invalid, as the proposing member does (etcd issue 18667).
    node = Node()
    applier = node.server.applier
    applier.apply(ENTRIES[:1])
    put = RequestOp(request_put=PutRequest(key=b"k"))
    future = RequestOp(request_range=RangeRequest(key=b"k", revision=100))
    bad = InternalRaftRequest(ID=3, txn=TxnRequest(success=[put, future]))
    applier.apply([normal(2, bad.SerializeToString())])
    assert node.server.store.current_rev == 1
    good = InternalRaftRequest(ID=4, txn=TxnRequest(success=[put, RequestOp(request_range=RangeRequest(key=b"k"))]))
    applier.apply([normal(3, good.SerializeToString())])
    assert node.server.store.current_rev == 2


def finish(applier: Applier) -> None:
    while applier.unfinished():
        applier.resume()


@pytest.mark.tier("ci")
def test_a_transaction_is_executed_however_deep_it_nests() -> None:
    lines = Lines()
    node = Node(log=lines)
    applier = node.server.applier
    applier.apply(ENTRIES[:1])
    levels = 4_999  # The deepest nesting that etcd 3.7 accepts, given a large enough --max-txn-ops.
    suffix = RequestIds(1, SECOND).next_suffix()
    applier.apply([normal(2, entry_data(TXN, deep_txn(levels), suffix))])
    finish(applier)
    assert node.server.store.current_rev == 2
    refused = deep_txn(levels, PutRequest(key=b"none", ignore_value=True))
    applier.apply([normal(3, entry_data(TXN, refused, suffix))])
    finish(applier)
    assert node.server.store.current_rev == 2
    logged = [fields for _, text, fields in lines.lines if text == "failed to apply request"]
    assert [fields["request"].endswith("compare:<...>") for fields in logged] == [True]
    for request in (
        InternalRaftRequest(ID=4, auth_role_add=AuthRoleAddRequest(name="root")),
        InternalRaftRequest(
            ID=5, auth_user_add=AuthUserAddRequest(name="root", options=UserAddOptions(no_password=True))
        ),
        InternalRaftRequest(ID=6, auth_user_grant_role=AuthUserGrantRoleRequest(user="root", role="root")),
        InternalRaftRequest(ID=7, auth_enable=AuthEnableRequest()),
    ):
        applier.apply([normal(request.ID, request.SerializeToString())])
    caller = RequestHeader(username="root", auth_revision=node.server.auth.revision)
    header = InternalRaftRequest(header=caller).SerializeToString()
    applier.apply([normal(8, entry_data(TXN, deep_txn(levels), header + suffix))])
    finish(applier)
    assert node.server.store.current_rev == 3


def attributes(val: str) -> bytes:
    """Return the v2 request with which etcd 3.4 and older publish a member's attributes."""
    path = f"/0/members/{ORIGINAL.server.member_id:x}/attributes"
    return Request(ID=1, Method="PUT", Path=path, Val=val).SerializeToString()


def test_invalid_raft_entry_stops_the_member() -> None:
    for data in (
        entry_data(CLUSTER_VERSION_SET, b"\x0a\x01x", b""),
        entry_data(500, b"", b""),
        b"\xff\xff",
        Request(ID=1, Method="PUT", Path="/0/members/zz/attributes", Val="{}").SerializeToString(),
        attributes("[]"),
        attributes('{"name":5}'),
        attributes('{"clientURLs":"http://127.0.0.1:1"}'),
        attributes('{"clientURLs":[1]}'),
        attributes("[" * 100_000),
    ):
        node = Node()
        node.server.applier.apply(ENTRIES[:1])
        with pytest.raises(CorruptError):
            node.server.applier.apply([normal(2, data)])
    with pytest.raises(CorruptError, match="follows"):
        Node().server.applier.apply(ENTRIES[1:])


def test_entry_with_colliding_request_id_does_not_complete_a_local_proposal() -> None:
    node = Node()
    answer = Answer()
    request = PutRequest(key=b"k", value=b"local")
    proposals = node.server.raft.proposals
    proposals.add(PUT, request, request.SerializeToString(), answer, 1 << 20, NOBODY, 0)
    local_entry = proposals.queue[0]
    forged = entry_data(
        PUT, PutRequest(key=b"k", value=b"remote").SerializeToString(), local_entry[-proposals._suffix_bytes :]
    )
    applier = node.server.applier
    applier.apply([ENTRIES[0], normal(2, forged)])
    applier.answer()
    assert not answer.done
    applier.apply([normal(3, local_entry)])
    applier.answer()
    assert answer.response is not None
