"""Tests doctor's `continuous-backup` check, which reads the members' metrics or the backup archive."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from quorate.base.backup_status import AgentStatus
from quorate.ops.backup.records import horizon_name
from quorate.ops.backup.store import open_store
from quorate.ops.doctor.backup import list_archive
from quorate.ops.doctor.checks import run_checks
from quorate.ops.probe.metrics import Metrics
from quorate.ops.probe.state import ClusterState
from tests.e2e.ops.archives import DAY, GOOD, HOUR, QUORATE, FakeHistory, T, agent, reporting
from tests.support.oracle import Member, run


def problems(state: ClusterState) -> list[str]:
    found = run_checks(state)
    assert {(each.check, each.severity) for each in found} <= {("continuous-backup", "warning")}
    return [each.text for each in found]


def archived(folder: Path, **options: Any) -> list[str]:
    state = reporting(**options)
    state.archive = replace(list_archive(open_store(str(folder))), listed_s=T)
    return problems(state)


def test_no_warning_without_continuous_backup() -> None:
    assert problems(reporting(uptime_s=DAY)) == []


def test_working_backup_also_satisfies_the_snapshot_check() -> None:
    assert [each.check for each in run_checks(reporting())] == ["backups"]
    assert problems(reporting(GOOD)) == []


@pytest.mark.parametrize(
    ("status", "expected"),
    [
        (replace(GOOD, upload_s=T - 600), "the last backup upload was 10 minutes ago"),
        (replace(GOOD, upload_s=T - 3 * DAY, verification_s=T - 3 * DAY), "the last backup upload was 3 days ago"),
        (replace(GOOD, problems=1), "reports failing snapshots"),
        (replace(GOOD, problems=1, disagreements=1), "have had different data"),
        (replace(GOOD, problems=1, shared=True), "archive is shared"),
        (AgentStatus(), "no backup agent has started uploading"),
        (AgentStatus(active=True), "no snapshot yet"),
        (replace(GOOD, verification_failed=True), "test restore of the backup failed"),
        (replace(GOOD, verification_s=T - 7 * HOUR), "has succeeded for 7 hours"),
        (replace(GOOD, verification_s=0), "has succeeded for 24 hours"),
    ],
)
def test_backup_fault_shown_in_metrics_produces_one_finding(status: AgentStatus, expected: str) -> None:
    (text,) = problems(reporting(status, replace(status, active=False)))
    assert expected in text


def test_failure_of_all_backup_agents_is_reported_without_a_grace_period() -> None:
    (text,) = problems(reporting(AgentStatus(errors=2), uptime_s=10))
    assert "every backup agent fails" in text
    assert problems(reporting(replace(GOOD, active=False, errors=2, upload_s=T - 3), uptime_s=DAY)) == []


def test_stale_metrics_of_a_dead_backup_agent_are_ignored() -> None:
    dead = replace(GOOD, upload_s=T - DAY, verification_failed=True)
    assert problems(reporting(dead, GOOD, AgentStatus())) == []


def test_newly_started_backup_agent_gets_a_grace_period() -> None:
    assert problems(reporting(AgentStatus(), uptime_s=10)) == []
    assert problems(reporting(replace(GOOD, upload_s=T - DAY), uptime_s=10)) == []
    assert problems(reporting(AgentStatus(active=True), uptime_s=600)) == []
    assert problems(reporting(replace(GOOD, window_start_s=T - 60, verification_s=0))) == []


def test_upload_age_is_measured_on_the_members_clock(tmp_path: Path) -> None:
    assert problems(reporting(replace(GOOD, upload_s=T - HOUR), clock_s=-HOUR)) == []
    assert "60 minutes ago" in problems(reporting(GOOD, clock_s=HOUR))[0]
    FakeHistory(tmp_path, 7, T).window(DAY, HOUR).finish()
    assert archived(tmp_path, clock_s=-HOUR) == []
    assert "60 minutes ago" in archived(tmp_path)[0]


def test_retention_gaps_and_superseded_backups_cause_no_warning(tmp_path: Path) -> None:
    FakeHistory(tmp_path, 7, T).window(400 * DAY, 390 * DAY).finish(verify_error="old")
    FakeHistory(tmp_path, 7, T, 2).retained_year().finish()
    FakeHistory(tmp_path, 8, T, 3).finish()
    assert archived(tmp_path) == []


@pytest.mark.parametrize(("reason", "cause"), [("gap", "compacted them"), ("age", "objects are missing")])
def test_missing_objects_stay_reported_and_a_compaction_gap_only_for_a_day(
    tmp_path: Path, reason: str, cause: str
) -> None:
    history = FakeHistory(tmp_path, 7, T).window(5 * DAY, 4 * DAY).window(3 * DAY, 60, reason).finish()
    assert len(archived(tmp_path)) == (reason != "gap")
    history.window(30, 1, reason).finish()
    (text,) = archived(tmp_path)
    assert text.startswith("the backup has a gap; revisions 401 to 499 cannot be restored")
    assert cause in text


def test_upload_time_in_the_future_does_not_hide_a_dead_agent() -> None:
    (text,) = problems(reporting(replace(GOOD, upload_s=T + 3 * DAY, verification_s=T + 3 * DAY)))
    assert "3 days in the future" in text


def test_snapshot_that_never_completes_is_reported_without_an_error(tmp_path: Path) -> None:
    history = FakeHistory(tmp_path, 7, T).window(DAY, 1)
    history.finish(snapshot_due_us=history.head.time_us - 3 * HOUR * 10**6)
    assert archived(tmp_path) == ["the backup agent has not completed a snapshot that was due 3 hours ago"]


def test_archive_without_a_snapshot_is_reported_after_a_grace_period(tmp_path: Path) -> None:
    FakeHistory(tmp_path, 7, T).finish(None)
    assert archived(tmp_path, uptime_s=600) == []
    assert "no snapshot yet" in archived(tmp_path)[0]


def test_corrupt_record_and_failed_verification_are_reported(tmp_path: Path) -> None:
    history = FakeHistory(tmp_path, 7, T).window(DAY, 1).finish(verify_error="hash mismatch")
    history.write(horizon_name(history.name), b"{")
    corrupt, failed = archived(tmp_path)
    assert "retention.json is corrupt" in corrupt
    assert failed.endswith("failed: hash mismatch")


def test_missing_archive_and_archive_of_another_cluster_are_reported(tmp_path: Path) -> None:
    assert archived(tmp_path / "absent", uptime_s=DAY)[0].endswith("absent: no such directory")
    FakeHistory(tmp_path, 0xAB, T).window(DAY, 1).finish()
    assert archived(tmp_path, uptime_s=DAY)[0].endswith("no backup of this cluster (7), only of ab")


@pytest.mark.process
@pytest.mark.tier("ci")
def test_command_reads_the_archive_of_an_agent(member: Member, tmp_path: Path) -> None:
    def findings(url: Path) -> list[str]:
        done = run(*QUORATE, f"--endpoints={member.endpoint}", "doctor", f"--backup-url={url}", "-w", "json")
        return [each["text"] for each in json.loads(done.stdout)["findings"] if each["check"] == "continuous-backup"]

    with agent(member.endpoint, tmp_path):
        assert findings(tmp_path) == []
    assert findings(tmp_path / "typo")[0].startswith("cannot read the backup archive")


@pytest.mark.process
@pytest.mark.parametrize("command", ["doctor", "console"])
def test_invalid_url_is_a_usage_error(command: str) -> None:
    done = run(*QUORATE, "--endpoints=127.0.0.1:1", command, "--backup-url=ftp://x")
    assert done.returncode == 128
    assert "invalid --backup-url: unsupported URL scheme 'ftp'" in done.stderr


def test_members_that_cannot_back_up_are_reported_while_another_uploads() -> None:
    state = reporting(GOOD, AgentStatus(problems=1))
    state.members[2].metrics = Metrics("quorate_backup_problems 1\n")
    failing, without_url = problems(state)
    assert "cannot start" in failing
    assert "no --backup-url" in without_url
