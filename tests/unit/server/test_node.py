"""Tests of requests, leases, alarms, snapshots, startup and shutdown in a simulated single-member cluster."""

import errno
import random
from collections.abc import Callable
from functools import partial

import pytest

from quorate import errors
from quorate.base.start_error import StartError
from quorate.errors import NEVER_PROPOSED, RpcError
from quorate.interfaces import Completion, File, NullLog
from quorate.membership.version import V3_7
from quorate.ops.offline.database import check_database
from quorate.ops.offline.findings import VerifyReport
from quorate.proto.membership_pb2 import ClusterVersionSetRequest
from quorate.proto.rpc_pb2 import (
    AlarmRequest,
    AlarmResponse,
    CompactionRequest,
    CompactionResponse,
    DeleteRangeResponse,
    LeaseCheckpoint,
    LeaseCheckpointRequest,
    LeaseGrantRequest,
    LeaseGrantResponse,
    LeaseRevokeRequest,
    LeaseRevokeResponse,
    PutRequest,
    PutResponse,
    RangeRequest,
    RequestOp,
    TxnRequest,
    TxnResponse,
)
from quorate.raft.types import NO_LIMIT, HardState, Snapshot
from quorate.sched.thresholds import thresholds
from quorate.server.boot.bootstrap import Bootstrap
from quorate.server.consensus.read_index import Read
from quorate.server.shared.config import ServerConfig
from quorate.server.shared.entry import ALARM, CLUSTER_VERSION_SET, COMPACTION, LEASE_CHECKPOINT, PUT
from quorate.server.shared.lease_lists import LeaseView
from quorate.server.shared.state import STOPPED
from quorate.storage import schema, snapfile
from quorate.storage.snapfile import snap_db_name
from quorate.storage.view import ReadView
from quorate.storage.wal import Wal, WalOptions
from quorate.storage.wal_record import WalSnapshot
from tests.support.fakes.disk import SimDisk
from tests.support.fakes.loop import MS, SECOND
from tests.support.node import Answer, Node, log_of


def revoke(node: Node, lease_id: int) -> LeaseRevokeResponse:
    return LeaseRevokeResponse.FromString(node.call(node.server.leasing.revoke, LeaseRevokeRequest(ID=lease_id)))  # type: ignore[arg-type]


def alarm(node: Node, action: int, kind: int, member_id: int = 0) -> list[tuple[int, int]]:
    request = AlarmRequest(action=action, memberID=member_id, alarm=kind)  # type: ignore[arg-type]
    response = AlarmResponse.FromString(node.submit(ALARM, request))
    return [(member.memberID, member.alarm) for member in response.alarms]


def fails(error: RpcError, call: object, *args: object, **fields: object) -> None:
    with pytest.raises(RpcError) as caught:
        call(*args, **fields)  # type: ignore[operator]
    assert caught.value is error


def test_put_range_and_delete_return_expected_values_and_revisions() -> None:
    node = Node().start()
    server = node.server
    response = PutResponse.FromString(node.put(b"k", b"v"))
    assert response.header.cluster_id == server.cluster_id
    assert response.header.member_id == server.member_id
    assert response.header.revision == 2
    assert response.header.raft_term == server.raft.term == 2
    assert PutResponse.FromString(node.put(b"k", b"w", prev_kv=True)).prev_kv.value == b"v"
    found = node.range(b"k")
    assert (found.kvs[0].value, found.kvs[0].version, found.header.revision) == (b"w", 2, 3)
    assert node.range(b"k", revision=2).kvs[0].value == b"v"
    fails(errors.FUTURE_REV, node.range, b"k", revision=9)
    assert DeleteRangeResponse.FromString(node.delete(b"none")).header.revision == 3
    assert DeleteRangeResponse.FromString(node.delete(b"k")).deleted == 1
    assert node.get(b"k") is None


def test_concurrent_puts_are_batched_and_applied_in_order() -> None:
    node = Node().start()
    answers = [Answer() for _ in range(200)]
    turns = node.server.stats.turns_total
    for number, answer in enumerate(answers):
        request = PutRequest(key=b"k%d" % number, value=b"v")
        node.server.proposer.submit(PUT, request, request.SerializeToString(), answer)
    assert not any(answer.done for answer in answers)
    node.loop.run_until(lambda: all(answer.done for answer in answers))
    revisions = [PutResponse.FromString(answer.response or b"").header.revision for answer in answers]
    assert revisions == list(range(2, 202))
    assert node.server.stats.turns_total - turns <= 3


def test_write_is_not_acknowledged_before_the_wal_fsync() -> None:
    config = ServerConfig(sync_inline_ns=0)  # Every fsync runs on the storage thread.
    node = Node(config=config).start()
    answer = Answer()
    request = PutRequest(key=b"k", value=b"v")
    node.server.proposer.submit(PUT, request, request.SerializeToString(), answer)
    node.loop.settle()
    assert not answer.done
    assert node.loop.jobs
    # A read only has to see acknowledged writes, so it does not wait for the fsync of the pending put.
    read = Answer()
    node.server.reads.range(RangeRequest(key=b"k"), read)
    assert read.done
    node.loop.run_until(lambda: answer.done)
    assert node.server.stats.syncs_inline_total == 0
    assert node.get(b"k") == b"v"


def test_linearizable_reads_wait_for_the_first_entry_of_the_term() -> None:
    node = Node()
    early = Answer()
    node.server.reads.range(RangeRequest(key=b"k"), early)
    local = Answer()
    node.server.reads.range(RangeRequest(key=b"k", serializable=True), local)
    assert local.done
    assert not early.done
    node.start()
    assert early.response is not None


def test_read_only_txn_creates_no_raft_entry() -> None:
    node = Node().start()
    node.put(b"a", b"1")
    index = node.server.applier.applied_index
    request = TxnRequest(success=[RequestOp(request_range=RangeRequest(key=b"a"))])
    response = TxnResponse.FromString(node.txn(request))
    assert response.responses[0].response_range.kvs[0].value == b"1"
    assert response.header.revision == 2
    assert node.server.applier.applied_index == index


def test_oversized_requests_and_requests_during_apply_backlog_are_rejected() -> None:
    node = Node(config=ServerConfig(max_request_bytes=1000)).start()
    node.put(b"k", b"x" * 900)
    fails(errors.REQUEST_TOO_LARGE, node.put, b"k", b"x" * 1000)
    node.server.raft.committed_index += 6000
    fails(errors.TOO_MANY_REQUESTS, node.put, b"k", b"x")


def test_queued_proposals_use_bounded_memory_without_a_leader() -> None:
    node = Node()
    node.server.budgets.proposals.limit = 30_000

    def submit_puts() -> list[Answer]:
        answers = [Answer() for _ in range(30)]
        for answer in answers:
            request = PutRequest(key=b"k", value=bytes(1000))
            node.server.proposer.submit(PUT, request, request.SerializeToString(), answer)
        return answers

    for _ in range(2):
        answers = submit_puts()
        assert [answer.error for answer in answers] == [None] * 10 + [errors.TOO_MANY_REQUESTS] * 20
        for _ in range(100):
            node.server.raft.pass_tick()
        assert all(answer.done for answer in answers)
        node.server.budgets.requests.limit = 0  # it has elected itself, so from now on writes could wait there
    answers = submit_puts()
    node.start()
    assert answers[9].response is not None
    assert node.server.raft.proposals.budget.used == 0


def test_member_publishes_its_attributes_and_stores_versions_at_startup() -> None:
    node = Node().start()
    member = node.server.cluster.member_list()[0]
    assert (member.name, member.client_urls) == ("m1", ["http://127.0.0.1:2379"])
    node.loop.advance(5 * SECOND)
    assert node.server.cluster.version == V3_7
    backend = node.server.backend
    assert backend.get(schema.META, schema.STORAGE_VERSION) == b"3.7.0"
    assert backend.get(schema.META, schema.CONF_STATE) == b'{"voters":[%d],"auto_leave":false}' % node.server.member_id
    assert schema.decode_u64(backend.get(schema.META, schema.CONSISTENT_INDEX)) == node.server.applier.applied_index


def test_compaction_removes_old_revisions_and_rejects_invalid_ones() -> None:
    node = Node().start()
    for number in range(10):
        node.put(b"k", b"%d" % number)
    compact = partial(node.server.proposer.submit, COMPACTION)
    response = CompactionResponse.FromString(node.call(compact, CompactionRequest(revision=5)))  # type: ignore[arg-type]
    assert response.header.revision == 11
    fails(errors.COMPACTED, node.range, b"k", revision=4)
    fails(errors.COMPACTED, node.call, compact, CompactionRequest(revision=5))
    fails(errors.COMPACTED, node.call, compact, CompactionRequest(revision=5, physical=True))
    fails(errors.FUTURE_REV, node.call, compact, CompactionRequest(revision=50))
    before = node.loop.now_ns
    node.call(compact, CompactionRequest(revision=8, physical=True))  # type: ignore[arg-type]
    assert node.loop.now_ns > before
    rows = node.server.backend.range(schema.META, b"", b"")
    assert dict(rows)[schema.FINISHED_COMPACT_REV][:8] == (8).to_bytes(8, "big")


@pytest.mark.parametrize("mode", ["periodic", "revision"])
def test_auto_compaction_honours_periodic_and_revision_retention(mode: str) -> None:
    retention = 10 * SECOND if mode == "periodic" else 5
    node = Node(config=ServerConfig(auto_compaction_mode=mode, auto_compaction_retention=retention)).start()
    for number in range(20):
        node.put(b"k", b"%d" % number)
    rev = node.server.store.current_rev
    node.loop.advance(9 * SECOND)
    assert node.server.store.compact_rev == -1
    node.loop.advance(3 * SECOND if mode == "periodic" else 300 * SECOND)
    if mode == "periodic":
        assert 1 <= node.server.store.compact_rev <= rev
        node.loop.advance(20 * SECOND)
        assert node.server.store.compact_rev == rev
    else:
        assert node.server.store.compact_rev == rev - 5


@pytest.mark.parametrize("checked_first", [True, False])
def test_client_gets_no_space_only_after_the_alarm_is_raised(checked_first: bool) -> None:
    node = Node(config=ServerConfig(quota_bytes=1)).start()
    node.loop.advance(SECOND)
    proposer, seen = node.server.proposer, []

    class Call(Completion):
        def fail(self, error: RpcError) -> None:
            seen.append((error, node.server.alarms.no_space))

    if checked_first:
        assert not proposer.has_capacity(100)
        proposer.refuse_no_space(Call())
    else:
        request = PutRequest(key=b"k")
        proposer.submit(PUT, request, request.SerializeToString(), Call())
    node.loop.advance(SECOND)
    assert seen == [(errors.NO_SPACE, True)]


def test_nospace_alarm_rejects_writes_and_returns_if_disarmed_over_quota() -> None:
    node = Node(config=ServerConfig(quota_bytes=1)).start()
    server = node.server
    node.loop.advance(SECOND)
    assert server.proposer.has_capacity(0)
    assert not server.proposer.has_capacity(100)
    node.loop.settle()
    node.loop.advance(SECOND)
    assert server.alarms.list() == [(1, server.member_id)]
    fails(errors.NO_SPACE, node.put, b"k", b"v")
    fails(errors.NO_SPACE, node.grant, 1, 10)
    node.delete(b"k")
    put = TxnRequest(success=[RequestOp(request_put=PutRequest(key=b"a"))])
    nested = TxnRequest(success=[RequestOp(request_txn=put)])
    fails(errors.NO_SPACE, node.txn, put)
    fails(errors.NO_SPACE, node.txn, nested)
    assert alarm(node, 0, 0) == [(server.member_id, 1)]
    assert alarm(node, 2, 1, 0) == []
    assert alarm(node, 2, 1, server.member_id) == [(server.member_id, 1)]
    # After the alarm is disarmed, the next write is applied, but returns NOSPACE and raises the alarm again.
    rev = server.store.current_rev
    fails(errors.NO_SPACE, node.put, b"k", b"v")
    assert server.store.current_rev == rev + 1
    node.loop.advance(SECOND)
    assert alarm(node, 0, 1) == [(server.member_id, 1)]


def test_corrupt_alarm_stops_writes() -> None:
    node = Node().start()
    node.grant(1, 100)
    assert alarm(node, 1, 2, 77) == [(77, 2)]
    fails(errors.CORRUPT, node.put, b"k", b"v")
    fails(errors.CORRUPT, node.delete, b"k")
    fails(errors.CORRUPT, node.grant, 5, 10)
    fails(errors.CORRUPT, revoke, node, 1)
    fails(errors.CORRUPT, node.submit, COMPACTION, CompactionRequest(revision=1))
    assert node.get(b"k") is None
    assert alarm(node, 1, 0) == []
    assert alarm(node, 2, 2, 77) == [(77, 2)]
    node.put(b"k", b"v")


@pytest.mark.parametrize("kind", [3, -1, 2**31 - 1, -(2**31)])
def test_alarm_of_an_undefined_type_is_stored_blocks_nothing_and_can_be_disarmed_after_a_restart(kind: int) -> None:
    node = Node().start()
    assert alarm(node, 1, kind, 77) == [(77, kind)]
    node.put(b"k", b"v")
    node.stop()
    report = VerifyReport(node.disk)
    check_database(report, "d/member/snap/db", "")
    assert report.findings == []
    again = Node(disk=node.disk, loop=node.loop).start()
    assert alarm(again, 0, 0) == alarm(again, 0, kind) == [(77, kind)]
    assert alarm(again, 2, kind, 77) == [(77, kind)]
    assert alarm(again, 0, 0) == []


def test_lease_lives_while_renewed_and_deletes_its_keys_on_expiry() -> None:
    node = Node().start()
    server = node.server
    granted = LeaseGrantResponse.FromString(node.grant(0, 10))
    assert granted.ID > 0
    assert granted.TTL == 10
    assert LeaseGrantResponse.FromString(node.grant(5, 1)).TTL == 2
    fails(errors.LEASE_EXIST, node.grant, 5, 10)
    fails(errors.LEASE_TTL_TOO_LARGE, node.grant, 6, 9_000_000_001)
    node.put(b"b", b"1", lease=5)
    node.put(b"a", b"1", lease=5)
    rev = server.store.current_rev
    renewed: list[tuple[int, RpcError | None]] = []
    for _ in range(5):
        node.loop.advance(SECOND)
        server.leasing.renew(5, lambda ttl, error: renewed.append((ttl, error)))
    assert renewed == [(2, None)] * 5
    assert node.get(b"a") == b"1"
    node.loop.advance(3 * SECOND)
    assert node.get(b"a") is None
    assert not server.lessor.exists(5)
    assert server.store.current_rev == rev + 1
    assert server.stats.lease_expired_total == 1
    lookups: list[tuple[LeaseView | None, RpcError | None]] = []
    server.leasing.time_to_live(granted.ID, False, "", lambda *lookup: lookups.append(lookup))
    server.leasing.time_to_live(5, False, "", lambda *lookup: lookups.append(lookup))
    assert lookups[0][0] is not None
    assert lookups[0][0].remaining_s == 2
    assert lookups[1] == (None, None)
    server.leasing.renew(5, lambda ttl, error: renewed.append((ttl, error)))
    assert renewed[-1] == (0, None)


def test_lease_checkpoints_are_stored_from_version_3_6_on() -> None:
    node = Node().start()
    node.grant(5, 1000)

    def stored() -> int:
        request = LeaseCheckpointRequest(checkpoints=[LeaseCheckpoint(ID=5, remaining_TTL=700)])
        outcomes: list[RpcError | None] = []
        node.server.proposer.propose(LEASE_CHECKPOINT, request, outcomes.append)
        node.loop.run_until(lambda: bool(outcomes))
        record = node.server.backend.get(schema.LEASE, schema.lease_key(5))
        assert record is not None
        return schema.decode_lease(record)[2]

    set_cluster_version(node, "3.5.0")
    assert stored() == 0
    set_cluster_version(node, "3.6.0")
    assert stored() == 700


def test_renewal_clears_a_persisted_lease_checkpoint() -> None:
    """Checkpointing is disabled, but a checkpoint remains from an earlier run or from another leader."""
    node = Node().start()
    node.grant(5, 1000)
    node.server.lessor.checkpoint(5, 3, persist=True)
    renewed: list[object] = []
    node.server.leasing.renew(5, lambda *outcome: renewed.append(outcome))
    node.loop.run_until(lambda: bool(renewed))
    assert renewed == [(1000, None)]
    node.stop()
    again = Node(disk=node.disk, loop=node.loop).start()
    again.loop.advance(10 * SECOND)
    assert again.server.lessor.exists(5)


def test_lease_revocation_deletes_all_keys_in_one_revision() -> None:
    node = Node().start()
    node.grant(5, 100)
    rev = node.server.store.current_rev
    assert revoke(node, 5).header.revision == rev
    fails(errors.LEASE_NOT_FOUND, revoke, node, 5)
    node.grant(5, 100)
    for number in range(5):
        node.put(b"k%d" % number, b"", lease=5)
    rev = node.server.store.current_rev
    assert revoke(node, 5).header.revision == rev + 1
    assert node.range(b"k0", b"k9").count == 0


def test_renewing_an_expired_lease_waits_for_its_revocation() -> None:
    node = Node().start()
    server = node.server
    node.grant(5, 2)
    lease = server.lessor.lookup(5)
    assert lease is not None
    lease.expiry_ns = node.loop.now_ns - 1
    renewed: list[tuple[int, RpcError | None]] = []
    server.leasing.renew(5, lambda ttl, error: renewed.append((ttl, error)))
    assert renewed == []
    node.loop.advance(3 * SECOND)
    assert renewed == [(0, None)]
    assert not server.lessor.exists(5)


def test_mass_lease_expiry_runs_at_most_16_revocations_at_a_time() -> None:
    node = Node().start()
    for lease_id in range(1, 101):
        node.grant(lease_id, 5)
        node.put(b"k%d" % lease_id, b"", lease=lease_id)
    peak = 0

    def watch() -> bool:
        nonlocal peak
        peak = max(peak, node.server.leasing._revoking)
        return not node.server.lessor.leases()

    node.loop.run_until(watch)
    assert peak == 16
    assert node.range(b"k", b"l").count == 0
    assert node.server.stats.lease_expired_total == 100


def test_sole_voter_without_a_snapshot_restarts_without_waiting_for_an_election_timeout() -> None:
    """Its configuration is unknown until the log is replayed, which first waits for an fsync."""
    node = Node().start()
    node.stop()
    started_ns = node.loop.now_ns
    again = Node(disk=node.disk, loop=node.loop, config=ServerConfig(sync_inline_ns=0)).start()
    assert node.loop.now_ns - started_ns < again.config.election_ns // 2


def test_leases_outlive_a_restart() -> None:
    node = Node().start()
    node.grant(5, 10)
    node.put(b"k", b"v", lease=5)
    node.loop.advance(5 * SECOND)
    node.stop()
    again = Node(disk=node.disk, loop=node.loop).start()
    assert set(again.server.lessor.lookup(5).keys) == {b"k"}  # type: ignore[union-attr]
    # The new leader extends the lease to its full TTL plus an election timeout.
    again.loop.advance(10 * SECOND)
    assert again.get(b"k") == b"v"
    again.loop.advance(3 * SECOND)
    assert again.get(b"k") is None


def test_snapshots_compact_the_raft_log_and_restart_uses_the_latest() -> None:
    config = ServerConfig(snapshot_count=100, snapshot_catchup_entries=20)
    node = Node(config=config).start()
    for number in range(350):
        node.put(b"k%d" % (number % 50), b"%d" % number)
        node.loop.advance(MS)
    node.loop.advance(SECOND)
    storage = node.components.raft_storage
    index = storage.snapshot().index
    assert index >= 300
    assert storage.first_index() == index - 20 + 1
    names = [name for name in node.disk.list_dir("d/member/snap") if name.endswith(".snap")]
    assert len(names) == 3
    node.loop.advance(40 * SECOND)
    revision = node.server.store.current_rev
    node.stop()
    again = Node(disk=node.disk, loop=node.loop, config=config)
    assert again.components.raft_storage.snapshot().index == index
    again.start()
    assert again.server.store.current_rev == revision
    assert again.get(b"k7") == b"307"
    assert again.server.cluster.member_list()[0].name == "m1"


def test_raft_log_is_compacted_despite_repeated_failed_snapshot_transfers() -> None:
    node = Node(config=ServerConfig(snapshot_count=10, snapshot_catchup_entries=5)).start()
    storage = node.components.raft_storage
    for attempt in range(4):
        views: list[ReadView] = []
        node.server.snapshots.make(lambda _, view, views=views: views.append(view))
        for number in range(30):
            node.put(b"k", b"%d" % number)
            node.loop.advance(MS)
        views[0].close()
        assert storage.last_index() - storage.first_index() < 20, attempt


def test_the_log_in_memory_is_trimmed_without_a_snapshot_on_disk() -> None:
    config = ServerConfig(snapshot_catchup_entries=20, log_trim_entries=10)
    node = Node(config=config).start()
    storage = node.components.raft_storage
    while storage.last_index() < 100 or storage.snapshot().index != storage.last_index():
        node.put(b"k", b"%d" % storage.last_index())
        assert storage.last_index() - storage.first_index() <= 30
    assert storage.last_index() - storage.first_index() + 1 == 20
    assert not [name for name in node.disk.list_dir("d/member/snap") if name.endswith(".snap")]
    node.server.snapshots.wanted = True
    node.server.snapshots.applied()  # Save a snapshot at the index where the log was just trimmed.
    node.loop.advance(SECOND)
    value = node.get(b"k")
    node.stop()
    again = Node(disk=node.disk, loop=node.loop, config=config)
    assert again.components.raft_storage.snapshot().index == storage.snapshot().index
    assert again.start().get(b"k") == value


def test_large_entries_do_not_pile_up_in_memory() -> None:
    limit = 100_000
    node = Node(config=ServerConfig(snapshot_log_bytes=limit)).start()
    storage = node.components.raft_storage
    peak = 0
    for _ in range(300):
        node.put(b"k", b"x" * 5_000)
        node.loop.advance(MS)
        entries = storage.entries(storage.first_index(), storage.last_index() + 1, NO_LIMIT)
        peak = max(peak, sum(len(entry.data or b"") for entry in entries))
    assert limit < peak < 3 * limit
    assert storage.snapshot().index >= storage.last_index() - limit // 5_000


def test_old_snap_files_are_purged() -> None:
    config = ServerConfig(snapshot_count=10, max_snapshots=2)
    node = Node(config=config).start()
    for number in range(100):
        node.put(b"k", b"%d" % number)
        node.loop.advance(MS)
    node.loop.advance(31 * SECOND)
    names = [name for name in node.disk.list_dir("d/member/snap") if name.endswith(".snap")]
    assert len(names) == 2


def test_member_stops_although_a_purge_is_due_at_every_tick() -> None:
    node = Node(config=ServerConfig(purge_interval_ns=MS)).start()
    node.loop.advance(10 * SECOND)
    node.loop.run_until(lambda: not node.server.snapshots.idle())
    node.stop()
    assert node.server.state.phase == STOPPED


def test_heavy_writes_purge_old_files_before_the_interval() -> None:
    node = Node(config=ServerConfig(snapshot_count=10, max_snapshots=2)).start()
    counts = []
    for puts in (100, 12):
        for _ in range(puts):
            node.put(b"k", b"v")
            node.loop.advance(10 * MS)
        counts.append(sum(name.endswith(".snap") for name in node.disk.list_dir("d/member/snap")))
        node.components.wal.bytes_written += thresholds().wal_purge_bytes
    assert counts[0] > 5
    assert counts[1] <= 3


def test_restart_indexes_long_values_with_any_key_length_and_lease() -> None:
    node, rng = Node().start(), random.Random(1)
    leases = [1, 1 << 62, -5]
    for lease in leases:
        node.grant(lease, 1000)
    for length in [1, *range(370, 420), 9000] * 3:  # a start reads only about 400 bytes of a long record, and its end
        node.put(b"k" * length, rng.randbytes(rng.choice((0, 10, 9000, 20_000))), lease=rng.choice([0, *leases]))
    expected = node.range(b"k", b"l", keys_only=True).kvs
    node.stop()
    assert Node(disk=node.disk).start().range(b"k", b"l", keys_only=True).kvs == expected


def test_a_second_process_waits_for_the_lock_before_it_touches_anything() -> None:
    node = Node().start()
    names = ["db.tmp.7", "tmp0001"]  # Temporary files of a running defragmentation and a snapshot download.
    for name in names:
        node.disk.write(f"d/member/snap/{name}", b"x")
    with pytest.raises(AssertionError, match="deadlock on a file lock"):
        Node(disk=node.disk)
    assert all(node.disk.exists(f"d/member/snap/{name}") for name in names)


class LockedDatabaseDisk(SimDisk):
    """A disk on which another process holds the database lock until `wait` returns."""

    wait: Callable[[], None] | None = None

    def open(self, path: str, create: bool = False, read_only: bool = False, mode: int = 0o600) -> File:
        wait, self.wait = (self.wait, None) if path.endswith("/db") else (None, self.wait)
        if wait is not None:
            wait()
        return super().open(path, create, read_only, mode)


def test_successor_process_reads_the_data_directory_only_after_getting_the_lock(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(Bootstrap, "_wal_options", lambda _: WalOptions(segment_bytes=1 << 12))
    disk = LockedDatabaseDisk()
    config = ServerConfig(snapshot_count=10, snapshot_catchup_entries=5, max_snapshots=1, max_wals=1)
    node = Node(disk=disk, config=config).start()
    for number in range(15):
        node.put(b"k", b"%d" % number)

    def predecessor() -> None:
        for _ in range(40):
            node.put(b"k", b"last")
            node.loop.advance(MS)
        node.loop.advance(31 * SECOND)
        assert len([name for name in disk.list_dir("d/member/wal") if name.endswith(".wal")]) == 1
        node.stop()

    disk.wait = predecessor
    assert Node(disk=disk, config=config).start().get(b"k") == b"last"


def test_unwritable_wal_directory_fails_at_startup() -> None:
    node = Node().start()
    node.put(b"k", b"v")
    node.disk.kill()  # type: ignore[attr-defined]
    node.disk.fail("open", errno.EACCES, path="wal/.touch")  # type: ignore[attr-defined]
    with pytest.raises(StartError, match=r"^cannot write to WAL directory: open d/member/wal/.touch: "):
        Node(disk=node.disk)


def test_startup_purges_old_wal_segments_before_writing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Bootstrap, "_wal_options", lambda _: WalOptions(segment_bytes=1 << 10))
    node = Node(config=ServerConfig(snapshot_count=5)).start()
    for _ in range(20):
        node.put(b"k", bytes(500))
    node.loop.advance(SECOND)
    node.disk.kill()  # type: ignore[attr-defined]
    before = node.disk.list_dir("d/member/wal")
    again = Node(disk=node.disk, config=ServerConfig(max_wals=2))
    after = again.disk.list_dir("d/member/wal")
    assert len(after) < len(before) // 2
    assert set(after) <= set(before)


def test_startup_refuses_the_directory_of_an_interrupted_restore() -> None:
    disk = SimDisk()
    disk.make_dirs("d/member.tmp/snap")
    with pytest.raises(StartError, match="restore into d was interrupted; remove that directory and restore again"):
        Node(disk=disk)


def test_received_databases_that_were_never_installed_are_removed_at_the_start() -> None:
    node = Node().start()
    node.put(b"k", b"v")
    node.stop()
    node.disk.write(f"d/member/snap/{snap_db_name(5)}", b"x" * 100)
    assert Node(disk=node.disk).start().get(b"k") == b"v"
    assert node.disk.list_dir("d/member/snap") == ["db", "founded", "history"]


@pytest.mark.usefixtures("small_wal_segments")
def test_partly_installed_snapshot_is_used_once_its_index_is_committed() -> None:
    node = Node().start()
    node.put(b"k", b"early")
    node.stop()
    snap_dir, wal_dir = node.config.snap_dir, node.config.wal_dir
    early = SimDisk()
    for directory in (snap_dir, wal_dir):
        early.make_dirs(directory)
        for name in node.disk.list_dir(directory):
            early.write(f"{directory}/{name}", node.disk.content(f"{directory}/{name}"))  # type: ignore[attr-defined]
    late = Node(disk=node.disk).start()
    late.put(b"k", b"late")
    entries = log_of(late)
    last, conf_state = entries[-1], late.server.applier.membership.conf_state
    snapshot = Snapshot(late.server.cluster.snapshot_data(), last.index, last.term, conf_state)
    late.stop()

    # The member is killed after writing the leader's snapshot record, but before the hard state that commits it.
    snapfile.save(early, snap_dir, snapshot, NullLog())
    early.write(f"{snap_dir}/{snap_db_name(last.index)}", late.disk.content(f"{snap_dir}/db"))  # type: ignore[attr-defined]
    wal, contents = Wal.open(early, wal_dir, WalSnapshot(), NullLog())
    wal.save_snapshot(WalSnapshot(last.index, last.term, conf_state))
    wal.close()
    Node(disk=early)
    early.kill()
    # The member is killed again after a new leader has sent the entries, but before they are applied.
    wal, _ = Wal.open(early, wal_dir, WalSnapshot(), NullLog())
    new = [entry for entry in entries if entry.index > contents.entries[-1].index]
    wal.save(HardState(last.term, 0, last.index), new)
    wal.close()
    assert Node(disk=early).start().get(b"k") == b"late"


def test_shutdown_finishes_in_flight_writes_and_rejects_new_ones() -> None:
    node = Node(config=ServerConfig(sync_inline_ns=0)).start()
    answer = Answer()
    request = PutRequest(key=b"k", value=b"v")
    node.server.proposer.submit(PUT, request, request.SerializeToString(), answer)
    node.stop()
    assert answer.response is not None
    late = Answer()
    node.server.proposer.submit(PUT, request, b"", late)
    assert late.error is errors.STOPPED
    read = Answer()
    node.server.reads.linearizable(lambda error: None)
    node.server.reads.range(RangeRequest(key=b"k", serializable=True), read)
    again = Node(disk=node.disk).start()
    assert again.get(b"k") == b"v"


def test_failed_wal_fsync_is_fatal() -> None:
    for inline in (0, 10**12):
        node = Node(config=ServerConfig(sync_inline_ns=inline)).start()
        node.disk.fail("sync", errno.EIO, 0, "member/wal")
        answer = Answer()
        request = PutRequest(key=b"k", value=b"v")
        node.server.proposer.submit(PUT, request, request.SerializeToString(), answer)
        node.loop.advance(SECOND)
        assert isinstance(node.loop.fatal_error, OSError)
        assert not answer.done
        assert node.server.state.phase == STOPPED


def test_without_a_leader_requests_time_out() -> None:
    node = Node().start()
    node.server.raft.leader = node.server.node.raft.lead = 0
    node.server.raft.can_read_locally = False
    node.server.raft.sole_voter = False
    answer, read = Answer(), Answer()
    request = PutRequest(key=b"k", value=b"v")
    node.server.proposer.submit(PUT, request, request.SerializeToString(), answer)
    errors_seen: list[RpcError | None] = []
    node.server.reads.linearizable(errors_seen.append)
    called: list[int] = []
    node.server.contact.on_lost = lambda: called.append(1)
    assert read.done is False
    node.loop.advance(6900 * MS)
    assert not answer.done
    assert called
    node.loop.advance(300 * MS)
    assert answer.error is NEVER_PROPOSED
    assert node.server.raft.proposals.queue == []


def set_cluster_version(node: Node, version: str) -> None:
    """Set the cluster version, as if an older member were present. The next version check raises it again."""
    request = ClusterVersionSetRequest(ver=version)
    outcomes: list[RpcError | None] = []
    node.server.proposer.propose(CLUSTER_VERSION_SET, request, outcomes.append)
    node.loop.run_until(lambda: bool(outcomes))
    assert str(node.server.cluster.version) == version
    stored = node.server.backend.get(schema.META, schema.STORAGE_VERSION)
    assert stored == (None if version == "3.5.0" else version.encode())


def test_single_member_handles_move_leader_downgrade_and_membership_requests() -> None:
    node = Node().start()
    outcomes: list[object] = []
    node.server.transfers.move(node.server.member_id, outcomes.append)
    node.server.transfers.move(77, outcomes.append)
    node.server.versions.downgrade(0, "3.6", outcomes.append)
    node.server.versions.downgrade(0, "3.5", outcomes.append)
    node.server.versions.downgrade(0, "x", outcomes.append)
    assert outcomes == [
        None,
        errors.BAD_LEADER_TRANSFEREE,
        None,
        errors.INVALID_DOWNGRADE_TARGET_VERSION,
        errors.WRONG_DOWNGRADE_VERSION_FORMAT,
    ]
    node.server.members.remove(node.server.member_id, outcomes.append)
    assert outcomes[-1] is errors.MEMBER_NOT_ENOUGH_STARTED
    node.server.members.update(node.server.member_id, ["http://127.0.0.1:9999"], outcomes.append)
    node.loop.run_until(lambda: len(outcomes) == 7)
    assert outcomes[-1] is None
    assert node.server.cluster.member_list()[0].peer_urls == ["http://127.0.0.1:9999"]
    node.server.members.promote(77, outcomes.append)
    assert outcomes[-1] is errors.MEMBER_NOT_FOUND
    id_zero_errors: list[object] = []
    node.server.members.remove(0, id_zero_errors.append)
    node.loop.run_until(lambda: len(id_zero_errors) == 1)
    node.server.members.update(0, ["http://127.0.0.1:9998"], id_zero_errors.append)
    node.loop.run_until(lambda: len(id_zero_errors) == 2)
    assert id_zero_errors == [errors.MEMBER_NOT_FOUND] * 2
    assert node.server.cluster.downgrade.enabled is False
    node.server.versions.downgrade(1, "3.6", outcomes.append)
    node.loop.run_until(lambda: len(outcomes) == 9)
    node.server.versions.downgrade(1, "3.6", outcomes.append)
    assert outcomes[-1] is errors.DOWNGRADE_IN_PROCESS
    node.loop.advance(10 * SECOND)
    assert str(node.server.cluster.version) == "3.6.0"
    assert node.server.backend.get(schema.META, schema.STORAGE_VERSION) == b"3.6.0"
    node.server.versions.downgrade(2, "", outcomes.append)
    node.loop.advance(10 * SECOND)
    assert outcomes[-1] is None
    assert node.server.cluster.downgrade.enabled is False
    assert str(node.server.cluster.version) == "3.7.0"


class RaftLogLines(NullLog):
    def __init__(self) -> None:
        self.raft: list[str] = []

    def info(self, caller: str, msg: str, **fields: object) -> None:
        if fields.get("logger") == "raft":
            self.raft.append(msg)


def test_leader_changes_are_logged_in_etcd_wording() -> None:
    log = RaftLogLines()
    node = Node(log=log).start()
    own_id = f"{node.server.member_id:x}"
    assert f"raft.node: {own_id} elected leader {own_id} at term 2" in log.raft
    node.server.raft._note_leader(0)
    node.server.raft._note_leader(7)
    node.server.raft._note_leader(10)
    assert log.raft[-3:] == [
        f"raft.node: {own_id} lost leader {own_id} at term 2",
        f"raft.node: {own_id} elected leader 7 at term 2",
        f"raft.node: {own_id} changed leader from 7 to a at term 2",
    ]


def test_batch_of_slow_reads_yields_to_the_event_loop() -> None:
    node = Node().start()
    node.put(b"k", b"v")
    ran: list[tuple[int, int]] = []
    turns = 0

    def slow(number: int) -> Callable[[RpcError | None], None]:
        def then(error: RpcError | None) -> None:
            assert error is None
            node.loop.now_ns += 10_000_000
            ran.append((turns, number))

        return then

    node.server.reads.run([Read(None, None, slow(number), 0) for number in range(30)])
    assert len(ran) == 7
    while len(ran) < 30:
        turns += 1
        assert turns < 50
        node.loop.step()
    assert [number for _, number in ran] == list(range(30))
    assert max(sum(1 for turn, _ in ran if turn == one) for one in range(turns + 1)) <= 8
    node.stop()


def test_lease_regranted_with_the_id_of_an_expired_lease_is_not_revoked() -> None:
    node = Node().start()
    for lease_id in range(1, 101):
        node.grant(lease_id, 5)
    node.loop.run_until(lambda: bool(node.server.leasing._to_revoke))
    last = node.server.leasing._to_revoke[0]
    revocation, grant = LeaseRevokeRequest(ID=last), LeaseGrantRequest(ID=last, TTL=100)
    answers = [Answer(), Answer()]
    node.server.leasing.revoke(revocation, revocation.SerializeToString(), answers[0])
    node.server.leasing.grant(grant, grant.SerializeToString(), answers[1])
    node.loop.run_until(lambda: len(node.server.lessor.leases()) <= 1)
    assert [answer.error for answer in answers] == [None, None]
    assert [lease.id for lease in node.server.lessor.leases()] == [last]


def test_renewal_overrides_an_in_flight_lease_checkpoint() -> None:
    node = Node(config=ServerConfig(lease_checkpoint=True, lease_checkpoint_persist=True)).start()
    node.grant(5, 1000)
    proposals = node.server.raft.proposals
    node.loop.run_until(lambda: len(proposals) > 0, 400 * SECOND)
    renewed: list[object] = []
    node.server.leasing.renew(5, lambda *outcome: renewed.append(outcome))
    node.loop.run_until(lambda: bool(renewed) and len(proposals) == 0)
    assert renewed == [(1000, None)]
    lease = node.server.lessor.lookup(5)
    assert lease is not None
    assert lease.remaining_ttl_s == 0
