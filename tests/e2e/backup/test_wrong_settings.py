"""A wrong backup setting does not stop a member that has data, and is not replaced by a default."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.server.boot.dirs import STAGING
from tests.support.oracle import Member, running
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]


@pytest.fixture(scope="module")
def member() -> Iterator[Member]:
    with running("quorate") as member:
        yield member


def restart(member: Member, *flags: str, **env: str) -> None:
    member.kill()
    member.flags, member.env = list(flags), env
    member.start()


@pytest.mark.parametrize(
    ("flag", "env"),
    [
        ("--backup-keep=7", {}),
        ("--backup-identity=key", {}),
        ("--backup-keep=all:1d", {"ETCD_BACKUP_RECIPIENTS": "age1"}),
    ],
)
def test_agent_fails_visibly_and_uploads_nothing(member: Member, tmp_path: Path, flag: str, env: dict) -> None:
    restart(member, f"--backup-url={tmp_path}/archive", flag, **env)
    until(lambda: member.metric("quorate_backup_errors_total"), why=member.log_tail)
    assert member.metric("quorate_backup_problems")
    assert not (tmp_path / "archive").exists()


@pytest.mark.parametrize(("flags", "env"), [(["--backup-recipient="], {}), ([], {"ETCD_BACKUP_RECIPIENT": ""})])
def test_empty_recipient_creates_no_archive(member: Member, tmp_path: Path, flags: list[str], env: dict) -> None:
    restart(member, f"--backup-url={tmp_path}/archive", *flags, **env)
    member.wait_for_log(f"cannot create the archive {tmp_path}/archive: the recipient is empty")
    until(lambda: member.metric("quorate_backup_errors_total"), why=member.log_tail)
    assert not (tmp_path / "archive").exists()


def test_backups_begin_when_the_work_directory_appears(member: Member, tmp_path: Path) -> None:
    restore = ("--backup-restore-if-empty", "--initial-cluster-state=existing")
    restart(member, f"--backup-url={tmp_path}/archive", f"--backup-work-dir={tmp_path}/work", *restore)
    until(lambda: member.metric("quorate_backup_errors_total"), why=member.log_tail)
    (tmp_path / "work").mkdir()
    until(lambda: member.metric("quorate_backup_last_upload_timestamp_seconds"), 60, member.log_tail)
    assert not member.metric("quorate_backup_problems")
    assert "set this flag to a writable directory that exists" in member.log_tail(1 << 20)
    assert "check that its volume is mounted" in member.log_tail(1 << 20)


def test_member_cleans_up_after_a_restore_without_a_backup_url(member: Member) -> None:
    Path(member.data_dir, STAGING).mkdir()
    restart(member, "--backup-restore-if-empty", ETCD_BACKUP_KEEP="7")
    assert not Path(member.data_dir, STAGING).exists()
    assert member.metric("quorate_backup_problems")
