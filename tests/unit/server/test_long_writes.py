"""Writes to many keys run in time slices, so that other work continues, but produce a single revision."""

import random

import pytest

from quorate.errors import LEASE_NOT_FOUND, RESOURCE_EXHAUSTED, RpcError
from quorate.membership.member import Member
from quorate.proto.kv_pb2 import Event
from quorate.proto.rpc_pb2 import (
    Compare,
    DeleteRangeRequest,
    DeleteRangeResponse,
    LeaseRevokeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
    TxnResponse,
)
from quorate.server.shared.config import ServerConfig
from quorate.server.shared.entry import DELETE_RANGE, LEASE_REVOKE, PUT, TXN
from tests.support.fakes.loop import MS, SECOND
from tests.support.node import Answer, Node
from tests.support.tiers import quick_first
from tests.unit.mvcc.fakes import Sink
from tests.unit.server.readers import Reader

KEYS = 100


def filled(part: int = 7, lease: int = 0, fast_keep_alive: bool = True) -> Node:
    node = Node(config=ServerConfig(write_part_keys=part, fast_lease_keep_alive=fast_keep_alive)).start()
    if lease:
        node.grant(lease, 100_000)
    for number in range(KEYS):
        node.put(b"k%03d" % number, b"v%d" % number, lease=lease)
    return node


def begin(node: Node, request: DeleteRangeRequest | TxnRequest | LeaseRevokeRequest) -> Answer:
    """Submit a large write, and run the loop until it is partly applied."""
    server, answer = node.server, Answer()
    kind = {DeleteRangeRequest: DELETE_RANGE, TxnRequest: TXN, LeaseRevokeRequest: LEASE_REVOKE}[type(request)]
    server.proposer.submit(kind, request, request.SerializeToString(), answer)
    node.loop.run_until(server.applier.unfinished)
    for _ in range(5):
        node.loop.step()
    assert server.applier.unfinished()
    return answer


def all_pairs(node: Node) -> list[tuple[bytes, bytes]]:
    return [(kv.key, kv.value) for kv in node.range(b"k", b"l", serializable=True).kvs]


WRITES = [
    DeleteRangeRequest(key=b"k", range_end=b"l"),
    TxnRequest(
        success=[
            RequestOp(request_put=PutRequest(key=b"k000", value=b"first")),
            RequestOp(request_delete_range=DeleteRangeRequest(key=b"k", range_end=b"l")),
        ]
    ),
    LeaseRevokeRequest(ID=7),
]


@pytest.mark.parametrize("request_", WRITES, ids=lambda request: type(request).__name__)
def test_readers_see_the_previous_revision_until_a_long_write_finishes(request_: DeleteRangeRequest) -> None:
    node = filled(lease=7)
    before, rev = all_pairs(node), node.server.store.current_rev
    answer = begin(node, request_)
    assert all_pairs(node) == before
    assert node.range(b"k", b"l", serializable=True, count_only=True).count == KEYS
    assert node.range(b"k000", serializable=True).kvs[0].value == b"v0"
    assert node.range(b"k", b"l", serializable=True, limit=3).count == KEYS
    assert node.server.store.current_rev == rev
    assert not answer.done
    node.loop.run_until(lambda: answer.done)
    assert answer.error is None
    assert all_pairs(node) == []
    assert node.server.store.current_rev == rev + 1
    assert [(kv.key, kv.value) for kv in node.range(b"k", b"l", revision=rev).kvs] == before


def test_later_writes_and_linearizable_reads_wait_for_a_long_write() -> None:
    node = filled()
    deleted = begin(node, DeleteRangeRequest(key=b"k", range_end=b"l", prev_kv=True))
    put, read = Answer(), Answer()
    request = PutRequest(key=b"k050", value=b"again")
    node.server.proposer.submit(PUT, request, request.SerializeToString(), put)
    node.server.reads.range(RangeRequest(key=b"k", range_end=b"l"), read)
    node.loop.run_until(lambda: put.done and read.done)
    assert deleted.response is not None
    response = DeleteRangeResponse.FromString(deleted.response)
    assert response.deleted == len(response.prev_kvs) == KEYS
    assert [kv.key for kv in response.prev_kvs] == [b"k%03d" % number for number in range(KEYS)]
    assert all_pairs(node) == [(b"k050", b"again")]


def test_partly_applied_write_is_never_committed_to_the_database() -> None:
    node = filled()
    node.loop.advance(SECOND)
    before, commits = all_pairs(node), node.server.backend.commits
    index = node.server.applier.consistent_index
    begin(node, DeleteRangeRequest(key=b"k", range_end=b"l"))
    node.server.backend.commit()
    for _ in range(3):
        node.loop.step()
    assert node.server.applier.unfinished()
    assert node.server.backend.commits == commits
    node.disk.crash()  # type: ignore[attr-defined]
    again = Node(node.disk, ServerConfig(write_part_keys=7))
    assert again.server.applier.consistent_index == index
    assert all_pairs(again) == before
    again.start()
    again.loop.run_until(lambda: not again.server.applier.unfinished())
    assert all_pairs(again) == []


def test_database_commits_between_two_long_writes() -> None:
    node = filled()
    answers = [begin(node, DeleteRangeRequest(key=b"k", range_end=b"k05"))]
    for request in (DeleteRangeRequest(key=b"k05", range_end=b"l"), DeleteRangeRequest(key=b"a", range_end=b"b")):
        answers.append(Answer())
        node.server.proposer.submit(DELETE_RANGE, request, request.SerializeToString(), answers[-1])
    server, seen = node.server, list[int]()
    hook, index = server.backend.before_commit, server.applier.consistent_index
    assert hook is not None
    server.backend.before_commit = lambda: (seen.append(server.applier.consistent_index), hook())  # type: ignore[assignment]
    server.backend.commit()
    node.loop.run_until(lambda: answers[-1].done)
    assert seen == [index + 1]


def test_second_membership_change_is_not_lost_during_a_long_write() -> None:
    node = filled()
    outcomes: list[object] = []

    def added(member: Member | None, error: RpcError | None) -> None:
        assert member is not None
        outcomes.append(error)
        node.loop.later(0, lambda: node.server.members.update(member.id, ["http://x:9"], outcomes.append))

    node.server.members.add(["http://x:7"], True, added)
    begin(node, DeleteRangeRequest(key=b"k", range_end=b"l"))
    node.loop.run_until(lambda: len(outcomes) == 2)
    assert outcomes == [None, None]


@pytest.mark.parametrize("prev_kv", [False, True])
@pytest.mark.parametrize("early", [False, True])
def test_watchers_receive_all_events_of_a_long_write_in_one_response(early: bool, prev_kv: bool) -> None:
    node = filled()
    sink = Sink()

    def watch() -> None:
        stream = node.server.watch_hub.open_stream(sink, "client")
        stream.watch(b"k", b"l", 0, 1, (), prev_kv)

    if early:
        watch()
    answer = begin(node, DeleteRangeRequest(key=b"k", range_end=b"l"))
    if not early:
        watch()
    past = Sink()
    node.server.watch_hub.open_stream(past, "client").watch(b"k", b"l", 2, 1, (), False)
    node.loop.advance(MS)
    node.loop.run_until(lambda: answer.done)
    node.loop.advance(SECOND)
    assert len(sink.calls) == 1
    events = [Event.FromString(event) for event in sink.calls[0][2]]
    assert [event.kv.key for event in events] == [b"k%03d" % number for number in range(KEYS)]
    assert {event.type for event in events} == {Event.EventType.DELETE}
    assert [event.prev_kv.value for event in events] == [b"v%d" % n if prev_kv else b"" for n in range(KEYS)]
    assert sum(len(call[2]) for call in past.calls) == 2 * KEYS


def test_only_a_lease_whose_revocation_is_unapplied_waits_for_its_renewal() -> None:
    node = filled(part=1)
    server, renewals = node.server, {}
    for lease_id in (7, 8):
        node.grant(lease_id, 100)

    def renew() -> None:
        for lease_id in (7, 8):
            server.leasing.renew(lease_id, lambda ttl, _error, lease_id=lease_id: renewals.update({lease_id: ttl}))

    begin(node, DeleteRangeRequest(key=b"k", range_end=b"l"))
    committed = server.raft.committed_index
    renew()
    assert renewals == {7: 100, 8: 100}
    renewals.clear()
    request = LeaseRevokeRequest(ID=7)
    server.leasing.revoke(request, request.SerializeToString(), Answer())
    node.loop.run_until(lambda: server.raft.committed_index > committed)
    assert server.applier.applied_index < committed
    renew()
    assert renewals == {8: 100}
    node.loop.run_until(lambda: 7 in renewals)
    assert renewals[7] == 0

    node.grant(7, 50)  # the earlier revocation does not delay a new lease with the same ID
    for number in range(KEYS):
        node.put(b"k%03d" % number, b"")
    begin(node, DeleteRangeRequest(key=b"k", range_end=b"l"))
    renew()
    assert renewals[7] == 50


@pytest.mark.parametrize("fast_keep_alive", [False, True])
def test_renewal_during_lease_revocation_returns_ttl_0_after_the_revocation(fast_keep_alive: bool) -> None:
    node = filled(lease=7, fast_keep_alive=fast_keep_alive)
    answer = begin(node, LeaseRevokeRequest(ID=7))
    renewals: list[tuple[int, RpcError | None]] = []
    node.server.leasing.renew(7, lambda ttl, error: renewals.append((ttl, error)))
    node.loop.run_until(lambda: bool(renewals))
    assert answer.done
    assert renewals == [(0, None)]
    with pytest.raises(RpcError) as refused:
        node.call(node.server.leasing.revoke, LeaseRevokeRequest(ID=7))
    assert refused.value is LEASE_NOT_FOUND


@pytest.mark.parametrize("seed", quick_first(range(10)))
def test_write_results_do_not_depend_on_the_chunk_size(seed: int) -> None:
    """Two members apply the same transactions and compactions, one in small chunks and the other in one step."""
    rng = random.Random(seed)
    small, whole = filled(rng.choice([1, 3, 10])), filled(1 << 30)
    for _ in range(30):
        keys = sorted(b"k%03d" % rng.randrange(KEYS) for _ in range(4))
        ops = [
            RequestOp(request_delete_range=DeleteRangeRequest(key=keys[0], range_end=keys[2], prev_kv=True)),
            RequestOp(request_put=PutRequest(key=keys[1], value=b"%d" % rng.random())),
            RequestOp(request_range=RangeRequest(key=keys[0], range_end=keys[3])),
            RequestOp(request_delete_range=DeleteRangeRequest(key=keys[1], range_end=keys[3])),
        ]
        request = TxnRequest(success=rng.sample(ops, rng.randint(1, 4)))
        answers = []
        for node in (small, whole):
            answer = Answer()
            node.server.proposer.submit(TXN, request, request.SerializeToString(), answer)
            answers.append(answer)
        if rng.random() < 0.3:
            rev = whole.server.store.current_rev
            for node in (small, whole):
                if rev > node.server.store.compact_rev:
                    node.server.store.compact(rev, None)
        for node, answer in zip((small, whole), answers, strict=True):
            node.loop.run_until(lambda answer=answer: answer.done)  # type: ignore[misc]
        assert answers[0].response is not None
        assert answers[1].response is not None
        assert TxnResponse.FromString(answers[0].response) == TxnResponse.FromString(answers[1].response)
    hashes: list[tuple[int, int, int]] = []
    for node in (small, whole):
        node.server.store.hash_by_rev(0, lambda *found: hashes.append(found))
        node.loop.advance(SECOND)
    assert hashes[0] == hashes[1]


def compare_all_values(
    value: bytes, result: Compare.CompareResult.ValueType = Compare.CompareResult.NOT_EQUAL
) -> Compare:
    return Compare(key=b"k", range_end=b"l", target=Compare.CompareTarget.VALUE, result=result, value=value)


@pytest.mark.parametrize(("value", "succeeds"), [(b"none", True), (b"v97", False)])
def test_compare_over_many_keys_runs_in_chunks_without_blocking_database_commits(value: bytes, succeeds: bool) -> None:
    node = filled()
    request = TxnRequest(
        compare=[compare_all_values(value), compare_all_values(b"other")],
        success=[RequestOp(request_put=PutRequest(key=b"k000", value=b"all"))],
        failure=[RequestOp(request_put=PutRequest(key=b"k000", value=b"some"))],
    )
    commits = node.server.backend.commits
    answer = begin(node, request)
    assert all_pairs(node)[0] == (b"k000", b"v0")
    node.server.backend.commit()
    node.loop.run_until(lambda: answer.done)
    assert answer.response is not None
    assert TxnResponse.FromString(answer.response).succeeded == succeeds
    assert node.get(b"k000") == (b"all" if succeeds else b"some")
    node.loop.advance(SECOND)
    assert node.server.backend.commits > commits


def test_txn_that_fails_after_a_long_compare_changes_nothing() -> None:
    node = filled()
    rev = node.server.store.current_rev
    put = PutRequest(key=b"k000", value=b"x", lease=99)
    answer = begin(node, TxnRequest(compare=[compare_all_values(b"none")], success=[RequestOp(request_put=put)]))
    node.loop.run_until(lambda: answer.done)
    assert answer.error is LEASE_NOT_FOUND
    assert node.server.store.current_rev == rev
    node.put(b"k001", b"after it")
    assert all_pairs(node)[:2] == [(b"k000", b"v0"), (b"k001", b"after it")]


def test_read_only_txn_sees_one_revision_in_its_compares_and_ranges() -> None:
    node = filled()
    node.config.range_part_rows = node.server.reads.part_rows = 3
    request = TxnRequest(
        compare=[
            compare_all_values(b"new"),
            compare_all_values(b"newer"),
            compare_all_values(b"v5", Compare.CompareResult.NOT_EQUAL),
        ],
        success=[RequestOp(request_range=RangeRequest(key=b"k000"))],
        failure=[RequestOp(request_range=RangeRequest(key=b"k", range_end=b"l"))],
    )
    before, rev = all_pairs(node), node.server.store.current_rev
    answer = Answer()
    node.server.reads.txn(request, answer)
    for number in range(KEYS):
        assert number > 4 or not answer.done
        node.put(b"k%03d" % (KEYS - 1 - number), b"new")
        if number == 2:
            node.server.store.compact(node.server.store.current_rev, None)
    node.loop.run_until(lambda: answer.done)
    assert answer.response is not None
    response = TxnResponse.FromString(answer.response)
    assert not response.succeeded
    assert response.header.revision == rev
    found = response.responses[0].response_range
    assert [(kv.key, kv.value) for kv in found.kvs] == before
    node.loop.advance(SECOND)
    assert len(node.server.store.pins) == 0


def test_large_write_response_is_sent_in_chunks() -> None:
    node = filled()
    for number in range(KEYS):
        node.put(b"k%03d" % number, b"%03d" % number * 10_000)
    delete = DeleteRangeRequest(key=b"k", range_end=b"l", prev_kv=True)
    ops = [RequestOp(request_range=RangeRequest(key=b"k", range_end=b"l")), RequestOp(request_delete_range=delete)]
    request = TxnRequest(success=ops)
    reader, whole = Reader(), Answer()
    node.server.proposer.submit(TXN, request, request.SerializeToString(), reader)
    node.server.proposer.submit(TXN, request, request.SerializeToString(), whole)
    while not reader.ended:
        node.loop.advance(MS)
        assert reader.waiting < 2 << 20
        reader.read()
    assert reader.length == len(reader.received) > 6_000_000
    response = TxnResponse.FromString(reader.received)
    assert response.succeeded
    listed, deleted = response.responses[0].response_range.kvs, response.responses[1].response_delete_range.prev_kvs
    assert list(listed) == list(deleted)
    assert [kv.value[:3] for kv in deleted] == [b"%03d" % number for number in range(KEYS)]
    assert whole.response is not None
    assert TxnResponse.FromString(whole.response).responses[1].response_delete_range.deleted == 0
    node.loop.advance(SECOND)
    assert node.server.reads.responses.memory.used == 0


def test_write_is_applied_even_if_its_response_exceeds_the_memory_budget() -> None:
    node = Node(config=ServerConfig(max_response_memory_bytes=2 << 20)).start()
    node.put(b"k", b"v" * 300_000)
    reads = [RequestOp(request_range=RangeRequest(key=b"k", range_end=b"l"))] * 100
    request = TxnRequest(success=[RequestOp(request_put=PutRequest(key=b"x", value=b"y")), *reads])
    answer = Answer()
    node.server.proposer.submit(TXN, request, request.SerializeToString(), answer)
    node.loop.run_until(lambda: answer.done)
    assert answer.error is not None
    assert answer.error.code == RESOURCE_EXHAUSTED
    assert "the write was applied" in answer.error.text
    assert node.get(b"x") == b"y"


# `part` is the number of keys written per time slice. With 1, a txn needs several slices; with 2,000, only one.
@pytest.mark.tier("ci")
@pytest.mark.parametrize("part", [1, 2_000])
def test_apply_is_throttled_when_database_commits_are_slow(part: int) -> None:
    node = Node(config=ServerConfig(write_part_keys=part)).start()
    node.loop.work_ns = 200 * MS

    def sync(job, done):
        node.loop.later(MS, lambda: done(job(), None))

    node.loop.sync = sync  # WAL fsyncs take only 1 ms, so only the database commits are slow.
    backend, answers, peak = node.server.backend, [Answer() for _ in range(60)], 0
    for number, answer in enumerate(answers):
        puts = [PutRequest(key=b"%d/%d" % (number, place), value=bytes(1 << 19)) for place in range(2)]
        request = TxnRequest(success=[RequestOp(request_put=put) for put in puts])
        node.server.proposer.submit(TXN, request, request.SerializeToString(), answer)
    while not all(answer.done for answer in answers):
        assert node.loop.step()
        waiting = sum(len(value or b"") for batch in backend.uncommitted() for value in batch.revisions.values())
        peak = max(peak, waiting >> 20)
    assert 16 <= peak <= 2 * 17
    assert all(answer.error is None for answer in answers)


def count_slices(node: Node, answer: Answer) -> int:
    """Finish a partly applied write, and return the number of loop steps that it needed."""
    parts = 0
    while not answer.done:
        parts += node.server.applier.unfinished()
        node.loop.step()
    assert answer.error is None
    return parts


def test_counting_keys_at_an_old_revision_in_a_txn_is_time_sliced() -> None:
    node = filled()
    old = RangeRequest(key=b"k", range_end=b"l", revision=3, limit=1)
    put = RequestOp(request_put=PutRequest(key=b"k000"))
    answer = begin(node, TxnRequest(success=[put, *[RequestOp(request_range=old)] * 20]))
    assert count_slices(node, answer) > 14
    assert answer.response is not None
    ranges = TxnResponse.FromString(answer.response).responses[1:]
    assert [op.response_range.count for op in ranges] == [2] * 20


LARGE_VALUES = [b"%02d" % number * 50_000 for number in range(20)]
REWRITES = [RequestOp(request_put=PutRequest(key=b"l%02d" % number, ignore_value=True)) for number in range(20)]
COMPARES = [Compare(key=b"l%02d" % number, target=Compare.VERSION, version=1) for number in range(20)]
KEYS_ONLY = [RequestOp(request_range=RangeRequest(key=b"l%02d" % number, keys_only=True)) for number in range(20)]


@pytest.mark.parametrize(
    "request_",
    [
        TxnRequest(success=REWRITES),
        TxnRequest(compare=COMPARES, success=REWRITES[:1]),
        TxnRequest(success=REWRITES[:1] + KEYS_ONLY),
        TxnRequest(
            success=[RequestOp(request_delete_range=DeleteRangeRequest(key=b"l", range_end=b"m", prev_kv=True))]
        ),
    ],
    ids=["puts", "compares", "ranges", "deletion"],
)
def test_txn_on_few_but_large_values_is_time_sliced(request_: TxnRequest) -> None:
    node = Node().start()
    node.grant(7, 100_000)
    for number, value in enumerate(LARGE_VALUES):
        node.put(b"l%02d" % number, value, lease=7)
    sink = Sink()
    node.server.watch_hub.open_stream(sink, "client").watch(b"l", b"m", 0, 1, (), True)
    node.server.applier.machine.part_keys = 30
    assert count_slices(node, begin(node, request_)) >= 3


@pytest.mark.parametrize("request_", [DeleteRangeRequest(key=b"l", range_end=b"m"), LeaseRevokeRequest(ID=7)])
def test_delete_of_large_watched_values_is_time_sliced_and_delivers_prev_kv(request_: DeleteRangeRequest) -> None:
    node = Node().start()
    node.grant(7, 100_000)
    for number, value in enumerate(LARGE_VALUES):
        node.put(b"l%02d" % number, value, lease=7)
    sink = Sink()
    node.server.watch_hub.open_stream(sink, "client").watch(b"l", b"m", 0, 1, (), True)
    node.server.applier.machine.part_keys = 1
    assert count_slices(node, begin(node, request_)) >= 3
    node.loop.advance(SECOND)
    assert [Event.FromString(event).prev_kv.value for event in sink.calls[0][2]] == LARGE_VALUES
    assert node.range(b"l", b"m").count == 0
