"""A defragmentation causes no NOSPACE, and delays only the writes for which the data leaves no room."""

import pytest

from quorate.base.units import SECOND
from quorate.client import ops
from quorate.errors import NO_SPACE, STOPPED, TIMEOUT, TOO_MANY_REQUESTS
from quorate.proto import rpc_pb2 as pb
from quorate.server.autopilot import policy
from quorate.server.core import Server
from quorate.sim.clients import Client
from tests.sim.cluster import VALUE, Cluster, slow_down_copies

pytestmark = pytest.mark.tier("ci")

QUOTA = 1_000_000
LARGE = pb.PutRequest(key=b"large", value=b"v" * 300_000)


def copying(monkeypatch, seconds):
    """Return a cluster whose leader is defragmenting a database with 80% of its quota in history."""
    slow_down_copies(monkeypatch, seconds)
    cluster = Cluster(autopilot=False)
    cluster.server.quota.limit_bytes = QUOTA
    cluster.server.config.max_request_bytes = QUOTA // 3
    while cluster.server.backend.size_of_data() < 0.8 * QUOTA:
        cluster.put("key")
    send(cluster, pb.DefragmentRequest())
    return cluster


def send(cluster, request, seconds=60, client=None):
    op = (client or cluster.client).call(request, cluster.leader, seconds * SECOND)
    cluster.run(0.1)
    return op


def compact(cluster):
    assert cluster.call(pb.CompactionRequest(revision=cluster.server.store.current_rev)).error is None


def assert_has_room(cluster):
    assert not cluster.server.quota.defragmentations
    assert not cluster.server.proposer.delayed.active
    assert cluster.server.budgets.proposals.used == 0
    assert cluster.call(LARGE).error is None


def test_pages_that_the_copy_pins_do_not_count_toward_the_quota(monkeypatch):
    cluster = copying(monkeypatch, 3)
    compact(cluster)
    cluster.run(0.3)
    assert all(cluster.put("key").error is None for _ in range(20))
    assert cluster.server.backend.size() > QUOTA
    cluster.run(7)
    assert_has_room(cluster)


@pytest.mark.parametrize("compacts", [True, False])
def test_writes_through_other_members_raise_nospace_only_if_the_new_file_is_full(monkeypatch, compacts):
    cluster = copying(monkeypatch, 2)
    put = pb.PutRequest(key=b"key", value=VALUE, prev_kv=True)
    for request in (LARGE, LARGE, put, pb.TxnRequest(success=[ops.put("a", "v")]), pb.LeaseGrantRequest(TTL=60)):
        assert cluster.call(request, cluster.followers[0]).error is None
        cluster.run(0.2)
    assert not cluster.server.alarms.no_space
    if compacts:
        compact(cluster)
    cluster.run(5)
    cluster.call(LARGE, cluster.followers[0])
    cluster.run(0.1)
    assert cluster.server.alarms.no_space is not compacts


def test_defragmentation_outlasts_a_compaction_that_began_during_its_copy(monkeypatch):
    cluster = copying(monkeypatch, 1)
    cluster.server.store.compactor._batch_limit, cluster.server.store.compactor._sleep_ns = 1, SECOND // 8
    compact(cluster)
    cluster.run(8)
    assert cluster.server.backend.size() < QUOTA / 10


@pytest.mark.parametrize(
    "write",
    [
        LARGE,
        pb.PutRequest(key=LARGE.key, value=LARGE.value, prev_kv=True),
        pb.TxnRequest(success=[pb.RequestOp(request_put=LARGE), ops.put("a", "v")]),
    ],
    ids=["scanned", "put", "txn"],
)
def test_delayed_write_holds_back_only_its_own_connection(monkeypatch, write):
    cluster = copying(monkeypatch, 2)
    first, second = send(cluster, write), send(cluster, pb.DeleteRangeRequest(key=LARGE.key))
    assert send(cluster, pb.PutRequest(key=b"small"), client=Client(cluster.world, "other", None)).response
    assert (first.done, second.done) == (False, False)
    compact(cluster)
    cluster.run(0.5)
    assert first.error is None
    assert second.response.deleted == 1
    cluster.run(5)
    assert_has_room(cluster)


def test_delayed_write_gets_nospace_if_the_database_is_really_full(monkeypatch):
    cluster = copying(monkeypatch, 1)
    write, delete = send(cluster, LARGE), send(cluster, pb.DeleteRangeRequest(key=b"key"))
    assert not write.done
    cluster.run(1.5)
    assert write.error is NO_SPACE
    assert delete.response.deleted == 1
    assert cluster.server.alarms.no_space


def test_no_write_is_delayed_under_nospace(monkeypatch):
    cluster = copying(monkeypatch, 60)
    write = send(cluster, LARGE)
    cluster.call(pb.AlarmRequest(action="ACTIVATE", memberID=7, alarm="NOSPACE"), cluster.followers[0])
    assert send(cluster, LARGE).error is write.error is NO_SPACE


@pytest.mark.parametrize("seconds", [1, 60])
def test_delayed_write_is_dropped_when_its_call_ends_or_times_out(monkeypatch, seconds):
    cluster = copying(monkeypatch, 60)
    write, later = send(cluster, LARGE, seconds), send(cluster, pb.PutRequest(key=b"small"))
    cluster.run(min(seconds, cluster.server.config.request_timeout_ns / SECOND))
    assert write.done
    assert (write.error is TIMEOUT) == (seconds == 60)
    assert later.response
    compact(cluster)
    cluster.run(1)
    assert cluster.call(pb.RangeRequest(key=LARGE.key)).response.count == 0


def test_delayed_writes_leave_half_of_the_budget_to_other_requests(monkeypatch):
    cluster = copying(monkeypatch, 60)
    budget = cluster.server.budgets.proposals
    budget.limit, budget.pool = 5 * len(LARGE.value), None
    assert [send(cluster, LARGE).error for _ in range(3)] == [None, None, TOO_MANY_REQUESTS]
    assert 2 * len(LARGE.value) < budget.used <= budget.limit / 2
    compact(cluster)


def test_delayed_write_fails_when_the_member_stops(monkeypatch):
    cluster = copying(monkeypatch, 60)
    write = send(cluster, LARGE)
    cluster.leader.loop.call(cluster.server.stop)  # as after the time that a stopping member gives its clients
    cluster.run(3)
    assert write.error is STOPPED


def test_defragmentation_at_start_causes_no_nospace(monkeypatch):
    slow_down_copies(monkeypatch, 2)
    cluster = Cluster(autopilot=False)
    cluster.fragment()
    cluster.run(1)
    load = Server.load
    monkeypatch.setattr(Server, "load", lambda server: (server.backend.defragment(lambda _: None), load(server)))
    cluster.followers[0].kill()
    cluster.followers[0].start()
    cluster.run(1)
    server = cluster.followers[0].member()[0]
    server.quota.limit_bytes = server.backend.size() // 2
    assert cluster.call(pb.PutRequest(key=b"key"), cluster.followers[0]).error is None


def test_automatic_defragmentation_that_cannot_yield_in_time_fails_no_write(monkeypatch):
    slow_down_copies(monkeypatch, 5)
    monkeypatch.setattr(policy, "defrag_must_yield", lambda *_: False)
    cluster = Cluster(100 * QUOTA)
    for _ in range(40):
        cluster.put("key")
    monkeypatch.setattr(policy, "defrag_reason", lambda *_: policy.FRAGMENTED)
    cluster.run(2)
    (node,) = (each for each in cluster.followers if each.member()[0].backend.defragmenting)
    server = node.member()[0]
    compact(cluster)
    cluster.run(0.3)
    server.quota.limit_bytes = QUOTA
    while server.backend.size() < 1.1 * QUOTA:
        assert cluster.call(pb.PutRequest(key=b"key", value=VALUE), node).error is None
        cluster.run(0.05)
    cluster.run(10)
    assert cluster.actions("defragment")[0] == (node.member_id, "done")
    assert cluster.put("key").error is None
    assert not server.alarms.no_space
