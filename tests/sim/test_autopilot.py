"""Autopilot in scripted simulations that run the production member code in virtual time."""

import random

import pytest

from quorate.base.units import MILLISECOND, SECOND
from quorate.errors import NO_SPACE
from quorate.proto import rpc_pb2 as pb
from quorate.proto.autopilot_peer_pb2 import Poll
from quorate.server.autopilot import policy
from quorate.server.autopilot.poll import Round
from tests.sim.cluster import QUOTA, VALUE, Cluster, slow_down_copies


@pytest.mark.tier("ci")
def test_fragmented_members_are_defragmented_once_and_the_leader_last() -> None:
    cluster = Cluster()
    cluster.fragment()
    cluster.run(20)
    ids = [*sorted(node.member_id for node in cluster.followers), cluster.leader.member_id]
    assert cluster.actions("defragment") == [(each, "done") for each in ids]
    assert all(node.member()[0].backend.size() < 100_000 for node in cluster.world.nodes.values())
    assert cluster.journal.counts["defragment", "fragmented"] == 3
    assert len(cluster.world.observer.leaders) == 1


@pytest.mark.tier("ci")
def test_defragmentation_waits_for_a_member_that_is_down() -> None:
    cluster = Cluster()
    cluster.followers[0].kill()
    cluster.fragment()
    cluster.run(10)
    assert cluster.actions("defragment") == []
    assert f"waits for member {cluster.followers[0].name}" in cluster.warnings()["unhealthy"]
    cluster.followers[0].start()
    cluster.run(10)
    assert len(cluster.actions("defragment")) == 3
    assert cluster.warnings() == {}


@pytest.mark.tier("ci")
def test_autopilot_defragmentation_waits_for_a_manual_defragmentation() -> None:
    cluster = Cluster()
    backend = cluster.followers[0].member()[0].backend
    # Suspend this member's database commits, so that its manual defragmentation cannot finish.
    cluster.followers[0].loop.call(backend.suspend)
    cluster.put("key")
    manual = cluster.client.call(pb.DefragmentRequest(), cluster.followers[0], 60 * SECOND)
    for _ in range(40):
        cluster.put("key")
    assert backend.defragmenting
    # Patch the policy to report every member as fragmented. Real fragmentation needs a compaction, and that compaction
    # would give autopilot a second reason to wait.
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("quorate.server.autopilot.policy.defrag_reason", lambda *_: "fragmented")
        cluster.run(5)
        assert cluster.actions("defragment") == []
        cluster.followers[0].loop.call(backend.resume)
        cluster.run(3)
    assert manual.done
    assert cluster.actions("defragment")


@pytest.mark.tier("ci")
def test_new_leader_waits_for_the_defragmentation_that_its_predecessor_started() -> None:
    cluster = Cluster()
    first, second = sorted(cluster.followers, key=lambda node: node.member_id)
    backend = first.member()[0].backend
    cluster.fragment()
    while not backend.defragmenting:
        cluster.run(0.0001)
    first.loop.call(backend.suspend)
    assert cluster.call(pb.MoveLeaderRequest(targetID=second.member_id)).error is None
    cluster.run(5)
    successor = second.member()[0].autopilot.journal
    assert backend.defragmenting
    assert cluster.actions("defragment") == [(first.member_id, "unknown")]
    assert not successor.actions
    first.loop.call(backend.resume)
    cluster.run(5)
    assert [each.member_id for each in successor.actions] == [cluster.leader.member_id, second.member_id]


@pytest.mark.tier("ci")
def test_members_without_autopilot_or_disk_space_are_not_defragmented() -> None:
    cluster = Cluster()
    plain, full = cluster.followers
    plain.member()[0].config.autopilot = False
    full.disk.free_space = lambda _: 1000
    cluster.fragment()
    cluster.run(10)
    assert cluster.actions("defragment") == [(cluster.leader.member_id, "done")]
    assert "quorate maintain" in cluster.warnings()["not-enabled"]
    assert f"cannot defragment member {full.name}" in cluster.warnings()["disk-space"]
    assert sum("not-enabled" in line for line in cluster.world.lines) == 1


@pytest.mark.tier("ci")
def test_failed_defragmentations_are_retried_less_and_less_often() -> None:
    cluster = Cluster()
    broken = cluster.followers[0]
    broken.disk.free_space = lambda path: 0 if ".tmp." in path else 1 << 40
    cluster.fragment()
    cluster.run(30)  # Autopilot makes three attempts in 30 s: after about 0, 5 and 15 s. The fourth would come at 35 s.
    assert cluster.actions("defragment").count((broken.member_id, "failed")) == 3
    assert (cluster.leader.member_id, "done") in cluster.actions("defragment")


def test_defragmentation_starts_only_for_latest_request_from_current_leader() -> None:
    cluster = Cluster()
    server = cluster.followers[0].member()[0]
    agent = server.autopilot.agent

    def poll(**fields: int):
        own = {"cluster_id": server.cluster_id, "member_id": server.member_id, "term": server.raft.term}
        return agent.receive(Poll(**{**own, **fields}))

    outdated, latest = poll().ticket, poll().ticket
    for wrong in ({"term": server.raft.term - 1}, {"term": server.raft.term + 1}, {"member_id": 1}, {"cluster_id": 1}):
        assert poll(ticket=latest, **wrong) is None
    assert not poll(ticket=outdated).defragmenting
    # Each poll issues a new ticket, so the poll above has made the ticket in `latest` outdated too.
    assert not poll(ticket=latest).defragmenting
    assert poll(ticket=poll().ticket).defragmenting


@pytest.mark.tier("ci")
def test_autopilot_compacts_before_the_quota_is_hit_and_keeps_recent_history() -> None:
    cluster = Cluster(2 * QUOTA)
    cluster.followers[0].member()[0].quota.limit_bytes = QUOTA
    store, kept = cluster.server.store, []
    for number in range(400):  # In total, these puts write about twice the quota of the member with the smallest quota.
        assert cluster.put(f"/app/events/{number % 10}").error is None
        if store.compact_rev > 0:
            kept.append(store.current_rev - store.compact_rev)
    assert cluster.actions("compact")
    assert min(kept) * len(VALUE) > QUOTA // 4


@pytest.mark.tier("release")
@pytest.mark.parametrize(
    "seconds",
    [pytest.param(0, marks=pytest.mark.tier("release")), pytest.param(30, marks=pytest.mark.tier("release")), 120],
)
def test_slow_defragmentation_does_not_cause_nospace(monkeypatch, seconds):
    slow_down_copies(monkeypatch, seconds)
    cluster = Cluster(4 * QUOTA)
    for number in range(1100):
        assert cluster.put(f"/app/{number % 10}").error is None
        cluster.run(0.2)
    assert cluster.actions("compact")
    assert cluster.actions("defragment")


@pytest.mark.tier("ci")
@pytest.mark.parametrize("alarm", [False, True])
def test_defragmentation_yields_to_a_compaction_unless_nospace_is_raised(monkeypatch, alarm):
    slow_down_copies(monkeypatch, 60)
    cluster = Cluster()
    cluster.fragment()
    cluster.run(3)
    ((member_id, _),) = cluster.actions("defragment")
    (server,) = (node.member()[0] for node in cluster.followers if node.member_id == member_id)
    backend = server.backend
    server.config.max_request_bytes = QUOTA // 100  # If the largest request does not fit, another copy follows.
    monkeypatch.setattr(policy, "may_compact", lambda *_: False)
    while backend.size() < QUOTA * 0.96:
        revision = cluster.put("key").rev
        cluster.run(0.1)
    assert backend.defragmenting
    if alarm:
        cluster.alarm(member_id)
    cluster.call(pb.CompactionRequest(revision=revision))
    cluster.run(60)
    assert cluster.actions("defragment")[0] == (member_id, "done" if alarm else "failed")


@pytest.mark.tier("ci")
def test_stopped_defragmentation_is_retried_without_a_backoff(monkeypatch):
    slow_down_copies(monkeypatch, 60)
    monkeypatch.setattr(policy, "defrag_must_yield", lambda *_: True)
    cluster = Cluster()
    cluster.fragment()
    cluster.run(30)  # A backoff allows three attempts in this time.
    assert cluster.actions("defragment").count((cluster.leader.member_id, "failed")) > 3


@pytest.mark.tier("ci")
def test_quota_warning_names_the_prefix_and_live_keys_are_kept() -> None:
    cluster = Cluster()
    count = 0
    # Refill the database until the NOSPACE alarm stays active. At first, autopilot may disarm the alarm because a
    # defragmentation frees enough space.
    while not cluster.server.alarms.no_space:
        while cluster.put(f"/app/\n/{count}").error is not NO_SPACE:
            count += 1
        cluster.run(10)
    assert 'went to "/app/\\n/"' in cluster.warnings()["quota"]
    assert "live keys fill" in cluster.warnings()["live-data"]
    cluster.world.lines.clear()
    cluster.run(10)
    # An empty server log shows that autopilot took no further action and did not repeat its warnings.
    assert list(cluster.world.lines) == []
    assert cluster.actions("compact") == []
    assert cluster.call(pb.RangeRequest(key=b"/", range_end=b"0", count_only=True)).response.count >= count
    cluster.call(pb.DeleteRangeRequest(key=b"/", range_end=b"0"))
    cluster.run(0.4)
    # Autopilot does not compact yet, because the keys were deleted too recently.
    assert cluster.actions("compact") == []
    cluster.run(5)
    assert cluster.put("after").error is None
    assert cluster.warnings() == {}


@pytest.mark.tier("ci")
def test_under_nospace_history_is_compacted_once_a_defragmentation_was_not_enough() -> None:
    cluster = Cluster(QUOTA // 2)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("quorate.server.autopilot.poll.Poller.begin", lambda *_: None)
        # `fragment` ends with a compaction that frees many pages. The puts below fill those pages again.
        cluster.fragment()
        while cluster.put("key").error is None:
            pass
        cluster.run(1)
        for node in cluster.world.nodes.values():
            node.member()[0].quota.limit_bytes = node.member()[0].backend.size_of_data()
    cluster.run(8)
    actions = [each.action for each in cluster.journal.actions]
    assert actions[:6] == ["defragment", "compact", *["defragment"] * 3, "disarm"]
    assert cluster.put("key").error is None


@pytest.mark.tier("ci")
def test_near_the_quota_a_compaction_keeps_pace_with_the_writes() -> None:
    cluster = Cluster()
    cluster.server.store.compactor._batch_limit, cluster.server.store.compactor._sleep_ns = 1, 100 * MILLISECOND
    # The compactor is set to one record per 100 ms. Unless it speeds up, these puts exceed the quota.
    for _ in range(250):
        assert cluster.put("key").error is None
    assert cluster.actions("compact")


def test_autopilot_disarms_nospace_but_not_corrupt_alarms() -> None:
    cluster = Cluster()
    cluster.alarm(cluster.leader.member_id)
    cluster.alarm(7, "CORRUPT")
    cluster.alarm(7)
    cluster.run(3)
    assert cluster.server.alarms.list() == [(pb.CORRUPT, 7)]


def test_alarm_of_a_removed_member_is_gone_when_the_removal_returns() -> None:
    cluster = Cluster()
    full, other = cluster.followers
    full.kill()
    cluster.alarm(full.member_id)
    cluster.run(3)
    assert cluster.put("key").error is NO_SPACE
    assert cluster.call(pb.MemberRemoveRequest(ID=full.member_id), other).error is None
    assert not other.member()[0].alarms.no_space


def test_stale_nospace_alarm_is_disarmed_before_restarted_member_is_ready() -> None:
    cluster = Cluster()
    cluster.server.autopilot.enabled = False
    cluster.alarm(7)
    cluster.run(1)
    node = cluster.followers[0]
    node.kill()
    node.start()
    while node.server is None or not node.server.members.published:
        cluster.run(0.001)
    assert not node.server.alarms.no_space


@pytest.mark.tier("ci")
@pytest.mark.parametrize("marked", [True, False])
def test_learner_is_auto_promoted_only_if_requested_and_started(marked: bool) -> None:
    cluster = Cluster()
    node = cluster.world.new_node()
    node.joining = True
    request = pb.MemberAddRequest(peerURLs=[node.url], isLearner=True)
    added = cluster.call(request, headers={b"quorate-promote": b"auto"} if marked else None).response.member.ID
    cluster.run(3)
    assert cluster.actions("promote") == []
    node.start()
    cluster.run(5)
    assert cluster.server.cluster.member(added).name == node.name
    assert cluster.server.cluster.member(added).is_learner is not marked


@pytest.mark.tier("ci")
@pytest.mark.parametrize("seed", range(8))
def test_history_stays_after_restarts_if_a_defragmentation_is_enough(seed: int) -> None:
    rng = random.Random(seed)
    cluster = Cluster(100 * QUOTA, seed)
    revision = cluster.age()
    nodes = list(cluster.world.nodes.values())
    if seed % 2:
        cluster.server.autopilot.enabled = False
        cluster.alarm(cluster.leader.member_id)
    cluster.restart(nodes, rng.randrange(91, 105))
    for node in rng.choices(nodes, k=rng.randrange(3)):
        cluster.run(rng.uniform(0, 2))
        node.kill()
        cluster.run(rng.uniform(0, 6))
        node.start()
    cluster.run(15)
    for server, _ in [node.member() for node in nodes]:
        assert server.store.compact_rev == revision
        assert server.backend.size() < 0.9 * server.quota.limit_bytes
    assert cluster.put("key").error is None


@pytest.mark.tier("ci")
@pytest.mark.parametrize("alarm", [False, True])
def test_compaction_replaces_a_blocked_defragmentation_only_to_prevent_nospace(
    monkeypatch: pytest.MonkeyPatch, alarm: bool
) -> None:
    monkeypatch.setattr("quorate.server.autopilot.policy.BLOCKED_S", 5)
    cluster = Cluster(100 * QUOTA)
    cluster.age()
    cluster.run(20)  # The measured growth decays.
    cluster.followers[0].kill()
    if alarm:
        cluster.alarm(cluster.leader.member_id)
    cluster.server.quota.limit_bytes = cluster.server.backend.size_of_data() * 100 // 96
    cluster.run(4)
    assert not cluster.journal.actions
    cluster.run(4)
    assert bool(cluster.actions("compact")) is not alarm


@pytest.mark.tier("ci")
def test_voter_that_restarts_with_a_small_quota_causes_no_compaction() -> None:
    cluster = Cluster(100 * QUOTA)
    cluster.age()
    cluster.restart(cluster.followers[:1], 200)
    cluster.run(10)
    assert cluster.actions("compact") == []
    assert "looks like a mistake" in cluster.warnings()["small-quota"]


@pytest.mark.tier("ci")
@pytest.mark.parametrize("percent", [130, 200])
def test_learner_with_a_small_quota_causes_no_compaction_and_is_promoted_once_corrected(percent: int) -> None:
    cluster = Cluster(100 * QUOTA)
    cluster.age()
    node = cluster.world.new_node()
    node.joining = True
    cluster.call(pb.MemberAddRequest(peerURLs=[node.url], isLearner=True), headers={b"quorate-promote": b"auto"})
    cluster.restart([node], percent)
    cluster.run(10)
    assert cluster.actions("compact") == cluster.actions("promote") == []
    assert node.name in cluster.warnings()["small-quota"]
    node.member()[0].quota.limit_bytes = 100 * QUOTA
    cluster.run(3)
    assert cluster.actions("promote") == [(node.member_id, "done")]
    assert cluster.warnings() == {}


@pytest.mark.tier("ci")
def test_periodic_compactions_cause_another_defragmentation_only_if_the_space_stays_free(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("quorate.server.autopilot.policy.LASTING_S", 10)
    cluster = Cluster(2 * QUOTA)
    for _ in range(4):
        revision = max(cluster.put("key").rev for _ in range(30))
        cluster.run(2)
        cluster.call(pb.CompactionRequest(revision=revision))
        cluster.run(4)
    assert len(cluster.actions("defragment")) == 3
    cluster.run(10)
    assert len(cluster.actions("defragment")) == 6


@pytest.mark.tier("ci")
def test_small_quota_causes_no_compaction_if_the_other_quotas_are_unknown() -> None:
    cluster = Cluster(100 * QUOTA)
    cluster.age()
    report = cluster.server.autopilot.agent.report()
    report.quota = report.in_use // 2
    current = Round(1, 0, [], {report.member_id: report}, upstream=[node.member_id for node in cluster.followers])
    assert cluster.server.autopilot.actions.space.check_quotas(current) == [report.member_id]


@pytest.mark.tier("ci")
def test_writes_that_have_stopped_cause_no_early_compaction() -> None:
    cluster = Cluster(100 * QUOTA)
    for _ in range(60):
        cluster.put("key")
    cluster.run(1.5)
    cluster.server.quota.limit_bytes = cluster.server.backend.size_of_data() * 100 // 75
    cluster.run(5)
    assert cluster.actions("compact") == []
