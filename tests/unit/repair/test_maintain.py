"""Tests of the requests that `quorate maintain` sends, and of the conditions that make it stop."""

import asyncio
from typing import Any

import pytest

from quorate import errors
from quorate.ops.probe.metrics import Metrics
from quorate.ops.repair.maintain import PROBLEM, RECENT_S, Event, Options, Round
from quorate.ops.repair.view import RepairError
from tests.unit.repair.fake import FIRST_ID, FakeSession, make_node

NO_COMPACTION = Options(compacts=False)


def maintain(session: FakeSession, options: Options = NO_COMPACTION) -> str:
    """Run `quorate maintain` once, and return the problems that it reports."""
    events: list[Event] = []
    asyncio.run(Round(session, options, events.append).run())
    return " ".join([each.message for each in events if each.outcome == PROBLEM])


def compacted(session: FakeSession) -> int:
    return max([getattr(each, "revision", 0) for each in session.requests], default=0)


@pytest.mark.parametrize(
    ("options", "revision"),
    [
        (Options(), 40_000),
        (Options(keep_revisions=0), 50_000),
        (Options(keep_revisions=60_000), 0),
        (Options(keep_s=3600), 30_000),
        (Options(keep_s=3600, keep_revisions=45_000), 5_000),
        (NO_COMPACTION, 0),
    ],
)
def test_retention_options_determine_the_compaction_revision(options: Options, revision: int) -> None:
    session = FakeSession("up")
    session.old_revision = 30_000
    assert not maintain(session, options)
    assert compacted(session) == revision


@pytest.mark.parametrize(("options", "age_s"), [(Options(keep_revisions=0), RECENT_S), (Options(keep_s=30), 30)])
def test_recent_revisions_are_never_compacted(options: Options, age_s: float) -> None:
    session, times = FakeSession("up"), []
    session.on_sleep = lambda: setattr(session.statuses()[0].header, "revision", 90_000)
    session.on_call = lambda *_: times.append(session.time_s)
    maintain(session, options)
    assert compacted(session) == 50_000
    assert times[0] >= age_s


def test_time_based_retention_compacts_nothing_without_revision_timestamps() -> None:
    session = FakeSession("up")
    assert "use --keep-revisions" in maintain(session, Options(keep_s=3600))
    assert not session.calls


def full(states: str) -> FakeSession:
    session = FakeSession(states)
    session.set_sizes(1000, 1000)
    session.alarms = [(FIRST_ID + 1, "NOSPACE"), (99, "NOSPACE")]
    return session


def test_maintain_compacts_until_the_database_fits_the_quota_then_disarms_nospace_alarms() -> None:
    session = full("up up up")
    session.on_call = lambda name, request: (
        name == "Compact" and request.revision > 47_000 and session.set_sizes(1000, 500)
    )
    assert not maintain(session, Options())
    assert (compacted(session), session.alarms) == (47_500, [])


@pytest.mark.parametrize(
    ("options", "revision", "problem"),
    [(Options(), 50_000, "Live keys fill"), (Options(keep_revisions=100), 49_900, "Keys and their history fill")],
)
def test_nospace_alarm_stays_if_not_enough_space_can_be_freed(options: Options, revision: int, problem: str) -> None:
    session = full("up")
    assert problem in maintain(session, options)
    assert (compacted(session), len(session.alarms)) == (revision, 2)


def test_nothing_is_defragmented_or_disarmed_while_a_member_is_down() -> None:
    session = full("up up down")
    session.set_sizes(900, 100)
    problems = maintain(session)
    assert "not all members are healthy: m3" in problems
    assert "The size of m3 is unknown" in problems
    assert not session.calls


def test_member_that_is_down_is_named_even_if_there_is_nothing_to_do() -> None:
    events: list[Event] = []
    asyncio.run(Round(FakeSession("up up down"), NO_COMPACTION, events.append).run())
    assert [(each.outcome, each.member) for each in events if each.action == "check"] == [("warning", "m3")]


def test_live_keys_that_nearly_fill_the_quota_are_a_warning() -> None:
    session = full("up")
    session.set_sizes(1000, 900)
    events: list[Event] = []
    asyncio.run(Round(session, Options(), events.append).run())
    assert [each.outcome for each in events if "Live keys nearly fill" in each.message] == ["warning"]
    assert not session.alarms


def test_dry_run_sends_nothing() -> None:
    session = full("up up up")
    maintain(session, Options(dry_run=True))
    assert not session.calls


def test_corrupt_or_diverged_cluster_is_left_alone() -> None:
    corrupt, diverged = full("up up up"), full("up up up")
    corrupt.alarms.append((0, "CORRUPT"))
    for number, status in enumerate(diverged.statuses()):
        status.header.member_id, status.header.revision = number, 50_000 + number
    for session in (corrupt, diverged):
        with pytest.raises(RepairError, match="--explain corrupt"):
            maintain(session, Options())
        assert not session.calls


@pytest.mark.parametrize(
    ("size", "in_use", "count"), [(200, 100, 1), (200, 120, 0), (40, 1, 0), (850, 790, 1), (850, 820, 0)]
)
def test_member_is_defragmented_only_if_enough_space_would_be_freed(size: int, in_use: int, count: int) -> None:
    session = FakeSession("up")
    session.set_sizes(size, in_use)
    maintain(session)
    assert len(session.calls) == count


@pytest.mark.parametrize(("metrics", "handover"), [('quorate_info{version="1"} 1', []), ("", [("MoveLeader", "m1")])])
def test_leader_is_defragmented_last_and_transfers_leadership_if_it_would_block(
    metrics: str, handover: list[tuple[str, str]]
) -> None:
    session = FakeSession("up up up learner")
    session.set_sizes(500, 100)
    session.state.nodes[0].metrics = Metrics(metrics)
    maintain(session)
    assert session.calls == [("Defragment", "m2"), ("Defragment", "m3"), *handover, ("Defragment", "m1")]


def test_maintenance_stops_if_a_member_stays_down_after_defragmentation() -> None:
    session = FakeSession("up up up")
    session.set_sizes(500, 100)

    def fail(*_: Any) -> None:
        session.state.nodes[1] = make_node(2, "down")

    session.on_call = fail
    assert "not all members are healthy: m2" in maintain(session)
    assert session.calls == [("Defragment", "m2")]


def test_maintenance_stops_after_a_failed_defragmentation() -> None:
    session = FakeSession("up up up")
    session.set_sizes(500, 100)
    session.refusals["Defragment"] = [errors.TIMEOUT]
    with pytest.raises(RepairError, match="failed to defragment m2"):
        maintain(session)
    assert not session.calls


def test_maintain_waits_for_a_defragmentation_started_by_another_command() -> None:
    session = FakeSession("up up up")
    session.set_sizes(500, 100)
    session.state.nodes[2].metrics = Metrics("etcd_disk_defrag_inflight 1")
    assert "m3 is being defragmented" in maintain(session)
    assert not session.calls


def test_fragmented_learner_is_referred_to_autopilot() -> None:
    session = FakeSession("up learner")
    status = session.state.nodes[1].status
    status.dbSize = status.dbSizeQuota
    assert "Only autopilot defragments a running learner" in maintain(session)


SNAPSHOT = 'grpc_server_started_total{grpc_method="Snapshot"} 1'


@pytest.mark.parametrize(
    "metrics", [SNAPSHOT, "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds_count {time_s}"]
)
def test_maintain_waits_for_the_pages_that_a_snapshot_or_a_compaction_frees(metrics: str) -> None:
    def work() -> None:
        is_running = session.time_s < 100
        session.state.nodes[0].metrics = Metrics(metrics.replace("{time_s}", str(session.time_s)) * is_running)
        if not session.calls:
            session.set_sizes(500, 500 if is_running else 10)

    session = FakeSession("up")
    session.on_sleep = work
    work()
    assert not maintain(session)
    assert session.calls == [("Defragment", "m1")]


@pytest.mark.parametrize(("is_full", "seconds"), [(True, 0.5), (False, NO_COMPACTION.timeout_s)])
def test_endless_snapshot_delays_maintain_for_a_while_and_not_near_the_quota(is_full: bool, seconds: float) -> None:
    session = full("up") if is_full else FakeSession("up")
    session.state.nodes[0].metrics = Metrics(SNAPSHOT)
    maintain(session)
    assert session.time_s == seconds
