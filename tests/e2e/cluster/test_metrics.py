"""Tests that a cluster exports the metrics used by the dashboard and alerts, and that their values react to events.

The tests of changing values also run against upstream etcd, to confirm the expectations.
"""

import json
import re
import signal
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from quorate.base.backup_status import IDENTITY_WITHOUT_RECIPIENT, METRICS
from quorate.runtime.audit.sink import FAMILIES as AUDIT_FAMILIES
from tests.compat.http.promql import missing, selectors
from tests.compat.http.scrape import Family, scrape, value
from tests.support.cluster import Cluster, cluster, metric_sum
from tests.support.metrics import DECLARED, family_of, read_by_tools
from tests.support.oracle import ROOT, Member
from tests.support.tiers import BOTH_KINDS
from tests.support.waiting import pause, until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

# MIXIN lists the series used by etcd's own dashboard and alerts (contrib/mixin in etcd 3.6). ERRORS matches the gRPC
# status codes that they count as failures.
ERRORS = "Unknown|FailedPrecondition|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"
MIXIN = [
    "etcd_server_has_leader",
    'grpc_server_started_total{grpc_type="unary"}',
    f'grpc_server_handled_total{{grpc_type="unary",grpc_code=~"{ERRORS}"}}',
    'grpc_server_started_total{grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream"}',
    'grpc_server_handled_total{grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream"}',
    'grpc_server_started_total{grpc_service="etcdserverpb.Lease",grpc_type="bidi_stream"}',
    'grpc_server_handled_total{grpc_service="etcdserverpb.Lease",grpc_type="bidi_stream"}',
    "sum by (grpc_method, grpc_code) (grpc_server_handled_total)",
    'sum by (grpc_method, le) (grpc_server_handling_seconds_bucket{grpc_method!="Defragment",grpc_type="unary"})',
    "sum by (instance, le) (etcd_disk_wal_fsync_duration_seconds_bucket)",
    "sum by (instance, le) (etcd_disk_backend_commit_duration_seconds_bucket)",
    "sum by (instance, le) (etcd_network_peer_round_trip_time_seconds_bucket)",
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    "etcd_server_quota_backend_bytes",
    "process_resident_memory_bytes",
    "etcd_network_client_grpc_received_bytes_total",
    "etcd_network_client_grpc_sent_bytes_total",
    "etcd_network_peer_received_bytes_total",
    "etcd_network_peer_sent_bytes_total",
    "count by (To) (etcd_network_peer_sent_failures_total)",
    "etcd_server_leader_changes_seen_total",
    "etcd_server_proposals_failed_total",
    "etcd_server_proposals_pending",
    "etcd_server_proposals_committed_total",
    "etcd_server_proposals_applied_total",
]

# A member exports these metrics only after its first alarm, or its first failure to receive from a peer.
CREATED_ON_DEMAND = ("etcd_debugging_server_alarms", "etcd_network_peer_received_failures_total")
# A member exports these only with --backup-url, --audit-log or TLS.
OPTIONAL = {
    *(name for _, name, _, _ in METRICS),
    *AUDIT_FAMILIES,
    *(f"quorate_certificate_not_{end}_timestamp_seconds" for end in ("before", "after")),
}
# Prefixes of those that appear after an automatic restore, during a leak, or once a limit has acted.
AFTER_EVENTS = ("quorate_auto_restore_", "quorate_prefix_growth_bytes", "quorate_limit_actions_total")
NO_METRICS = ("etcd_version", "quorate_version", "quorate_console_")  # fields of JSON output, and a cookie


def dashboard() -> list[str]:
    """Return every PromQL expression of Quorate's Grafana dashboard."""
    board = json.loads(Path(ROOT, "deploy/grafana/etcd.json").read_text())
    return [target["expr"] for panel in board["panels"] for target in panel.get("targets", [])]


def alerts() -> list[str]:
    """Return every PromQL expression of Quorate's alert rules."""
    rules = yaml.safe_load(Path(ROOT, "deploy/prometheus/etcd-alerts.yaml").read_text())
    return [rule["expr"] for group in rules["groups"] for rule in group["rules"]]


def merged(members: list[Member]) -> dict[str, Family]:
    """Scrape all members, and merge their samples as Prometheus would."""
    found: dict[str, Family] = {}
    for member in members:
        for name, family in scrape(member.url).items():
            found.setdefault(name, family).samples.update(family.samples)
    return found


@pytest.fixture(scope="module")
def quorate() -> Iterator[Cluster]:
    """A three-member cluster that has served some puts."""
    with cluster(["quorate"] * 3, flags=["--metrics=extensive"]) as running:
        running.puts(running.leader(), [f"k{number}" for number in range(20)])
        yield running


def test_dashboard_and_alerts_query_only_metrics_that_members_export(quorate: Cluster) -> None:
    scraped = merged(quorate.running())
    # These series exist only during a leak, in which tests/e2e/deploy/test_alerts.py checks them.
    expressions = [each for each in dashboard() + alerts() if "quorate_prefix_growth_bytes" not in each]
    assert len(expressions) > 40
    for expression in expressions:
        absent = set(missing(expression, scraped)) - {"alarm_type"}  # a label; a metric is `name[matchers]`
        assert {one.partition("[")[0] for one in absent} <= {*CREATED_ON_DEMAND, *OPTIONAL}, expression


def exported(running: Cluster) -> set[str]:
    """Return the metrics that a cluster exports, and those that it would with other settings or after an event."""
    after_events = (name for name in DECLARED if name.startswith(AFTER_EVENTS))
    return {*merged(running.running()), *OPTIONAL, IDENTITY_WITHOUT_RECIPIENT, *after_events}


def test_declared_quorate_metrics_are_exported(quorate: Cluster) -> None:
    unwritten = {name for name in DECLARED if name.startswith("quorate_")} - exported(quorate)
    assert not unwritten, f"write the values of {unwritten} in http/collect.py"


def test_tools_read_only_metrics_that_members_export(quorate: Cluster) -> None:
    read, known = read_by_tools(), {*exported(quorate), *NO_METRICS}
    assert len(read) > 40
    unknown = {name: path for name, path in read.items() if family_of(name) not in known}
    assert not unknown, f"no member exports {unknown}; correct the name, or write the value in http/collect.py"


def test_series_used_by_upstream_dashboard_and_alerts_exist(quorate: Cluster) -> None:
    scraped = merged(quorate.running())
    assert {expression: absent for expression in MIXIN if (absent := missing(expression, scraped))} == {}


def test_peer_metrics_and_metrics_added_in_etcd_3_6_exist(quorate: Cluster) -> None:
    newer = {
        "etcd_disk_wal_write_duration_seconds", "etcd_network_known_peers", "etcd_server_feature_enabled",
        "etcd_server_range_duration_seconds", "go_gc_gogc_percent", "go_gc_gomemlimit_bytes",
        "go_sched_gomaxprocs_threads",
    }  # fmt: skip
    names = ("active_peers", "peer_received_bytes_total", "peer_sent_bytes_total", "peer_round_trip_time_seconds")
    peers = {f"etcd_network_{name}" for name in names}
    assert newer | peers <= set(merged(quorate.running()))


@pytest.mark.parametrize("broken", ["sum(a", "a)", "a{b}", '{b="c"}', "rate(a[5m]) ? 1", "sum by a (b)"])
def test_promql_parser_rejects_invalid_expressions(broken: str) -> None:
    with pytest.raises((ValueError, KeyError)):
        selectors(broken)


def shape_of(family: Family) -> set[tuple[str, tuple[tuple[str, str], ...]]]:
    """Return the series of a metric family, with their label names and bucket bounds."""
    return {
        (series, tuple((key, text if key == "le" else "") for key, text in labels)) for series, labels in family.samples
    }


def test_network_and_snapshot_metrics_match_upstream_in_mixed_cluster() -> None:
    with cluster(["upstream", "quorate", "upstream"], flags=["--snapshot-count=20", "--metrics=extensive"]) as mixed:
        for _ in range(2):  # a member that lags would take one snapshot for both rounds
            before = {member: scrape(member.url) for member in mixed.running()[:2]}
            mixed.puts(mixed.leader(), [f"k{number}" for number in range(25)])
            for member, old in before.items():
                wait_for_increase(member, old, "etcd_debugging_snap_save_total_duration_seconds_count", 1)
        upstream, quorate = (scrape(member.url) for member in mixed.running()[:2])
    names = [name for name in upstream if name.startswith(("etcd_network_", "etcd_snap", "etcd_debugging_snap"))]
    assert len(names) >= 10
    for name in names:
        assert (quorate[name].kind, quorate[name].help) == (upstream[name].kind, upstream[name].help), name
        shapes = [shape_of(one[name]) for one in (upstream, quorate)]
        assert shapes[1] >= shapes[0], name
    peers = [
        {dict(labels)["Remote"] for _, labels in one["etcd_network_active_peers"].samples}
        for one in (upstream, quorate)
    ]
    assert len(peers[0] & peers[1]) == 1
    for one in (upstream, quorate):
        assert value(one, "etcd_debugging_snap_save_total_duration_seconds_count") >= 2
        assert value(one, "etcd_snap_fsync_duration_seconds_count") >= 2


@pytest.mark.tier("release")
@pytest.mark.parametrize("kind", BOTH_KINDS)
def test_metrics_reflect_writes_late_heartbeats_quorum_loss_and_leader_loss(kind: str) -> None:
    with cluster([kind] * 3) as made:
        leader = made.leader()
        before = {member.name: scrape(member.url) for member in made.running()}
        made.puts(leader, [f"k{number}" for number in range(25)])
        for member in made.running():
            old = before[member.name]
            for name in ("proposals_committed_total", "proposals_applied_total"):
                wait_for_increase(member, old, f"etcd_server_{name}", 25)
            wait_for_increase(member, old, "etcd_server_apply_duration_seconds_count", 25)
            wait_for_increase(member, old, "etcd_disk_wal_fsync_duration_seconds_count", 1)
            wait_for_increase(member, old, "etcd_disk_backend_commit_duration_seconds_count", 1)
            wait_for_increase(member, old, "etcd_network_peer_received_bytes_total", 25)

        check_late_heartbeats(made, leader)
        check_quorum_loss(made)
        check_leader_loss(made)


def wait_for_increase(member: Member, before: dict[str, Family], name: str, by: float, **labels: str) -> None:
    """Wait until a metric has increased by at least `by` since the scrape `before`."""

    def increased() -> bool:
        return metric_sum(member, name, **labels) >= value(before, name, **labels) + by

    until(increased, why=f"{name} of {member.kind} {member.name} has not grown by {by}")


def check_late_heartbeats(made: Cluster, leader: Member) -> None:
    """Pause the leader for half an election timeout, and check that it counts a late heartbeat."""
    before = scrape(leader.url)

    def pause_is_counted() -> bool:
        assert leader.process is not None
        leader.process.send_signal(signal.SIGSTOP)
        time.sleep(0.5)
        leader.process.send_signal(signal.SIGCONT)
        name = "etcd_server_heartbeat_send_failures_total"
        return metric_sum(leader, name) > value(before, name)

    until(pause_is_counted, why="no late heartbeat was counted")
    made.leader()


def check_quorum_loss(made: Cluster) -> None:
    """Pause all followers, and check that the leader counts a proposal as pending and then as failed."""
    leader = made.leader()
    before = scrape(leader.url)
    followers = [member for member in made.running() if member is not leader]
    for member in followers:
        assert member.process is not None
        pause(member.process.pid)
    calls = [("put", "lost", "x"), ("get", "lost")]
    callers = [threading.Thread(target=leader.etcdctl, args=(*call, "--command-timeout=12s")) for call in calls]
    for caller in callers:
        caller.start()
    try:
        until(lambda: metric_sum(leader, "etcd_server_proposals_pending") >= 1, why="no proposal is pending")
        until(lambda: metric_sum(leader, "etcd_server_has_leader") == 0, why="the lone leader has not stepped down")
        assert metric_sum(leader, "etcd_server_is_leader") == 0
        wait_for_increase(leader, before, "etcd_server_proposals_failed_total", 1)
        wait_for_increase(leader, before, "etcd_server_slow_read_indexes_total", 1)
    finally:
        for member in followers:
            assert member.process is not None
            member.process.send_signal(signal.SIGCONT)
        for caller in callers:
            caller.join()
    made.leader()
    until(lambda: metric_sum(leader, "etcd_server_has_leader") == 1, why="no leader was elected")
    until(lambda: metric_sum(leader, "etcd_server_proposals_pending") == 0, why="a proposal is still pending")


def check_leader_loss(made: Cluster) -> None:
    """Kill the leader, and check the followers' leader and peer metrics."""
    leader = made.leader()
    name = made.id_of(leader)
    others = [member for member in made.running() if member is not leader]
    before = {member.name: scrape(member.url) for member in others}
    for member in others:
        assert value(before[member.name], "etcd_network_active_peers", Remote=name) == 1
    leader.kill()
    for member in others:
        old = before[member.name]
        wait_for_increase(member, old, "etcd_server_leader_changes_seen_total", 1)
        until(lambda member=member: metric_sum(member, "etcd_server_has_leader") == 1, why="no new leader")
        wait_for_increase(member, old, "etcd_network_disconnected_peers_total", 1, Remote=name)
        wait_for_increase(member, old, "etcd_network_peer_sent_failures_total", 1, To=name)
        assert metric_sum(member, "etcd_network_active_peers", Remote=name) == 0
    assert sum(metric_sum(member, "etcd_server_is_leader") for member in others) == 1


@pytest.mark.parametrize("kind", BOTH_KINDS)
def test_slow_applies_are_counted_and_logged_without_values(kind: str) -> None:
    with cluster([kind], flags=["--warning-apply-duration=1ns"]) as one:
        member = one.members[0]
        before = scrape(member.url)
        one.puts(member, ["a", "b"], value="secret")
        wait_for_increase(member, before, "etcd_server_slow_apply_total", 2)
        line = next(
            found
            for text in member.log().splitlines()
            if text.startswith("{") and (found := json.loads(text))["msg"] == "apply request took too long"
            if 'key:"b"' in found["request"]
        )
        assert line["level"] == "warn"
        assert set(line) == {
            "level", "ts", "caller", "msg", "took", "expected-duration", "prefix", "request", "response",
        }  # fmt: skip
        assert line["expected-duration"] == "1ns"
        assert re.fullmatch(r'header:<ID:\d+ ?> put:<key:"b" value_size:6 >', line["request"])
        assert line["response"].startswith("size:")
        assert "secret" not in member.log()
