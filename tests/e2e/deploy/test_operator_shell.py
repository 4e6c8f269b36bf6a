"""The systemd operator shell reads the member's backup settings."""

from __future__ import annotations

from pathlib import Path

from tests.support.oracle import ROOT, run


def test_archive_and_credentials_are_loaded_without_shell_expansion(tmp_path: Path) -> None:
    script = (ROOT / "deploy/systemd/operator.sh").read_text().replace("/etc/etcd", str(tmp_path))
    (tmp_path / "etcd.conf").write_text('ETCD_BACKUP_URL=old\nETCD_BACKUP_URL="s3://b?x=1&y=2"\n#ETCD_BACKUP_URL=no\n')
    (tmp_path / "backup.env").write_text(" AWS_REGION = 'a b' \r\nAWS_SECRET_ACCESS_KEY=a$b&c=")
    done = run("bash", "-euc", f'{script}\necho "$ARCHIVE"; printenv AWS_REGION AWS_SECRET_ACCESS_KEY')
    assert done.stdout.splitlines() == ["s3://b?x=1&y=2", "a b", "a$b&c="], done.stderr
