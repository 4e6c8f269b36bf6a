"""An audit log that fails, or whose rules change."""

from __future__ import annotations

from pathlib import Path

import pytest

from quorate.ops.doctor.checks import audit_log
from quorate.ops.probe.metrics import Metrics
from tests.e2e.backup.harness import succeeds
from tests.e2e.ops.test_doctor import NOW, healthy
from tests.support.oracle import running
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.oracle]


def test_member_retries_opening_its_audit_log_and_blame_remembers_removed_rules(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with running("quorate") as member:
        member.stop()
        member.flags = [f"--audit-log={tmp_path}/file/log", "--audit-log-rules=skip"]
        member.start()
        until(lambda: member.metric("quorate_audit_failing"))
        (tmp_path / "file").unlink()
        until(lambda: not member.metric("quorate_audit_failing"))
        assert member.metric("quorate_audit_last_drop_timestamp_seconds")
        assert "not a directory" in (tmp_path / "file/log").read_text()
        member.stop()
        member.flags.pop()
        member.start()
        assert "earlier --audit-log-rules" in succeeds("blame", "key", f"--endpoints={member.endpoint}")


@pytest.mark.parametrize(("age_s", "findings"), [(60, 1), (3600, 0)])
def test_doctor_reports_recently_dropped_records(age_s: int, findings: int) -> None:
    state = healthy()
    state.members[0].metrics = Metrics(f"quorate_audit_last_drop_timestamp_seconds {NOW.timestamp() - age_s}\n")
    assert len(list(audit_log(state))) == findings
