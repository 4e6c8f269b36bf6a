"""An audit log that fails, or whose rules change."""

from contextlib import closing
from pathlib import Path

import pytest

from quorate.ops.doctor.checks import audit_log
from quorate.ops.probe.metrics import Metrics
from quorate.runtime.audit.files import AuditFiles
from tests.e2e.backup.harness import succeeds
from tests.support.doctor import NOW, healthy
from tests.support.oracle import quorate_command, run, running
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]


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


def test_member_with_data_refuses_the_audit_log_of_another_member(tmp_path: Path) -> None:
    with running("quorate") as member, closing(AuditFiles(str(tmp_path / "log"), 1 << 30)) as others:
        member.stop()
        others.open()
        flags = [f"--listen-client-urls={member.url}", f"--advertise-client-urls={member.url}"]
        flags += [f"--listen-peer-urls={member.peer_url}", f"--audit-log={others.path}"]
        done = run(*quorate_command(), f"--data-dir={member.data_dir}", *flags)
    assert done.returncode == 1
    assert "another member writes to this file" in done.stderr


@pytest.mark.parametrize(("age_s", "findings"), [(60, 1), (3600, 0)])
def test_doctor_reports_recently_dropped_records(age_s: int, findings: int) -> None:
    state = healthy()
    state.members[0].metrics = Metrics(f"quorate_audit_last_drop_timestamp_seconds {NOW.timestamp() - age_s}\n")
    assert len(list(audit_log(state))) == findings
