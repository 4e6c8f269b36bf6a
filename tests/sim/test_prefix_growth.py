"""--limit-prefix-growth in scripted simulations."""

import itertools

import pytest

from quorate.base.units import SECOND
from quorate.client import ops
from quorate.proto import rpc_pb2 as pb
from tests.sim.cluster import VALUE, Cluster
from tests.sim.fault_free import leader_of
from tests.sim.leak import leaked, limit_growth, refused

pytestmark = pytest.mark.tier("ci")

SMALL = VALUE[:3900]
NEW = pb.PutRequest(key=b"/leak/new")


@pytest.fixture(autouse=True)
def settings(monkeypatch: pytest.MonkeyPatch) -> dict[str, bool]:
    return limit_growth(monkeypatch)


def create(key: str, revision: int = 0) -> pb.TxnRequest:
    return pb.TxnRequest(compare=[ops.mod_revision(key, "=", revision)], success=[ops.put(key, "v")])


def test_only_creates_under_the_prefix_are_refused_until_the_clean_up() -> None:
    cluster = leaked()
    nested = pb.RequestOp(request_txn=create("/leak/new"))
    otherwise = pb.TxnRequest(compare=create("/leak/0").compare, failure=[nested])
    for node in cluster.world.nodes.values():
        for request in (NEW, pb.PutRequest(key=b"/leak/new", prev_kv=True), create("/leak/new"), otherwise):
            assert refused(cluster.call(request, node))
        for request in (create("/leak/0"), create("/leak/deleted", 5)):
            assert not cluster.call(request, node).response.succeeded
    for key in ("/leak/0", "/leaks", "/other/new", "/leak/cluster/masterleases/10.0.0.1"):
        assert not refused(cluster.put(key))
    assert "most come from test" in cluster.warnings()["prefix-limited"]
    assert not cluster.call(pb.AlarmRequest()).response.alarms
    cluster.call(pb.DeleteRangeRequest(key=b"/leak/", range_end=b"/leak0"))
    cluster.run(10)
    assert not refused(cluster.call(NEW))
    assert cluster.server.proposer.gate is None


def test_a_lagging_member_refuses_no_update_and_keeps_the_order_of_writes() -> None:
    cluster = leaked()
    lagging, network = cluster.followers[0], cluster.world.network
    network.isolate(lagging.name, [cluster.leader.name])
    cluster.server.config.limit_prefix_growth = False  # the leader now accepts creates, as upstream etcd would
    cluster.server.autopilot.gate.accept([])
    assert not refused(cluster.call(NEW))
    update = cluster.client.call(NEW, lagging, 10 * SECOND)
    cluster.run(0.1)
    network.cut.clear()
    later = cluster.call(pb.DeleteRangeRequest(key=NEW.key), lagging)
    cluster.run(2)
    assert not refused(update)
    assert update.rev < later.rev


def test_a_revocation_does_not_overtake_a_put_that_waits_behind_a_refusal() -> None:
    cluster = leaked()
    follower, network = cluster.followers[0], cluster.world.network
    cluster.call(pb.LeaseGrantRequest(ID=7, TTL=600))
    network.isolate(follower.name, [cluster.leader.name])
    cluster.client.call(NEW, follower, 10 * SECOND)
    cluster.run(0.1)
    put = cluster.client.call(pb.PutRequest(key=b"/other/leased", lease=7), follower, 10 * SECOND)
    cluster.run(0.1)
    network.cut.clear()
    revocation = cluster.call(pb.LeaseRevokeRequest(ID=7), follower)
    cluster.run(2)
    assert not refused(put)
    assert put.rev < revocation.rev


def test_the_limit_survives_a_rolling_restart_and_a_larger_quota_lifts_it() -> None:
    cluster = leaked()
    for node in (*cluster.followers, cluster.leader):
        node.kill()
        cluster.run(3)
        node.start()
        cluster.run(1)
        assert refused(cluster.call(NEW, node))
        assert cluster.call(pb.MoveLeaderRequest(targetID=node.member_id), leader_of(cluster.world)).error is None
        for _ in range(12):
            assert refused(cluster.call(NEW, node))
            cluster.run(0.1)
    cluster.server = cluster.leader.member()[0]
    for node in cluster.world.nodes.values():
        cluster.restart([node], 60)
        cluster.run(3)
    cluster.run(7)
    assert not refused(cluster.call(NEW))


def test_after_all_members_restart_a_leak_that_goes_on_is_limited_again() -> None:
    cluster = leaked(SMALL)
    cluster.restart(list(cluster.world.nodes.values()), 93)
    cluster.run(5.25)  # at one poll per second, the next one would come too late
    assert not refused(cluster.call(NEW))
    numbers = itertools.count()
    while not refused(cluster.call(batch(next(numbers)))):
        cluster.run(0.07)
    assert not refused(cluster.call(create("/other/new")))


def batch(number: int) -> pb.TxnRequest:
    """Return creates of about 0.5% of QUOTA."""
    return pb.TxnRequest(success=[ops.put(f"/leak/{number}-{each}", SMALL) for each in range(5)])


def started_full() -> Cluster:
    """Return a cluster whose members have started with batches 0 to 99, which take 91% of the quota."""
    cluster = Cluster()
    cluster.put("/other/key")
    for number in range(100):
        cluster.call(batch(number))
    cluster.run(0.3)
    cluster.restart(list(cluster.world.nodes.values()), 91)
    cluster.run(3)
    return cluster


def move_leader(cluster: Cluster) -> None:
    leader = leader_of(cluster.world)
    target = next(node for node in cluster.world.nodes.values() if node is not leader)
    assert cluster.call(pb.MoveLeaderRequest(targetID=target.member_id), leader).error is None


def test_new_leaders_go_on_measuring_the_growth() -> None:
    cluster = started_full()
    for number in range(100, 105):
        cluster.call(batch(number))
        move_leader(cluster)
        cluster.run(0.5)
    assert refused(cluster.call(NEW))


def test_replacing_keys_in_a_full_database_causes_no_limit() -> None:
    cluster = started_full()
    for number in range(20):
        assert not refused(cluster.call(batch(100 + number)))
        cluster.run(0.2)
        revision = cluster.call(pb.DeleteRangeRequest(key=b"/leak/%d-" % number, range_end=b"/leak/%d." % number)).rev
        if number % 4 == 3:
            cluster.call(pb.CompactionRequest(revision=revision, physical=True))
        if number == 10:
            move_leader(cluster)


def test_the_limit_expires_under_a_leader_without_the_flag(settings: dict[str, bool]) -> None:
    cluster = leaked()
    settings["limit_prefix_growth"] = False
    plain = cluster.followers[0]
    plain.kill()
    plain.start()
    cluster.run(2)
    assert not refused(cluster.call(create("/leak/bypass"), plain))
    cluster.call(pb.MoveLeaderRequest(targetID=plain.member_id))
    assert refused(cluster.call(NEW))
    cluster.run(31)
    assert not refused(cluster.call(NEW))


def test_without_autopilot_values_that_fill_pages_badly_are_limited_in_time(settings: dict[str, bool]) -> None:
    settings["autopilot"] = False
    assert not leaked(b"v" * 2100).journal.actions


def test_under_a_mere_warning_most_writes_skip_the_gate() -> None:
    cluster = leaked()
    cluster.restart(list(cluster.world.nodes.values()), 84)
    cluster.run(5)
    gated = 0
    for _ in range(100):
        gated += cluster.leader.member()[0].proposer.gate is not None
        assert not refused(cluster.call(NEW))
    assert 0 < gated < 50


def test_history_causes_no_limit(settings: dict[str, bool]) -> None:
    settings["autopilot"] = False
    cluster = Cluster()
    cluster.put("/other/key")
    for number in range(170):
        assert not refused(cluster.put(f"/leak/{number % 120}"))
        cluster.run(0.1)
    cluster.restart(list(cluster.world.nodes.values()), 91)
    cluster.run(5)
    for number in range(10):
        assert not refused(cluster.put(f"/leak/more-{number}"))
        cluster.run(0.2)
    assert not refused(cluster.call(NEW))


def test_updates_at_the_limit_cause_neither_nospace_nor_endless_defragmentation() -> None:
    cluster = leaked()
    for _ in range(80):
        assert not refused(cluster.put("/other/key"))
        cluster.run(0.6)
    assert refused(cluster.call(NEW))
    assert len(cluster.actions("compact")) > 5
    assert len(cluster.actions("defragment")) <= 3
