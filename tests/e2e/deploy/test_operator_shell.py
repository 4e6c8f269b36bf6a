"""The systemd operator shell reads the member's backup settings."""

from pathlib import Path

import pytest

from tests.support.oracle import ROOT, run


def test_archive_and_credentials_are_loaded_without_shell_expansion(tmp_path: Path) -> None:
    script = (ROOT / "deploy/systemd/operator.sh").read_text().replace("/etc/etcd", str(tmp_path))
    (tmp_path / "etcd.conf").write_text('ETCD_BACKUP_URL=old\nETCD_BACKUP_URL="s3://b?x=1&y=2"\n#ETCD_BACKUP_URL=no\n')
    (tmp_path / "backup.env").write_text(" AWS_REGION = 'a b' \r\nAWS_SECRET_ACCESS_KEY=a$b&c=")
    done = run("bash", "-euc", f'{script}\necho "$ARCHIVE"; printenv AWS_REGION AWS_SECRET_ACCESS_KEY')
    assert done.stdout.splitlines() == ["s3://b?x=1&y=2", "a b", "a$b&c="], done.stderr


# The values are those that systemd 252 reads, except after a comment's backslash, where they are those of 254.
@pytest.mark.parametrize(
    ("text", "settings", "warning"),
    [
        ("# c\rA=1\r; c\rB = 2 \r", ["A=1", "B=2"], ""),
        ("A=1\\\n2\nB='x\n # y'\nC=", ["A=12", "B=x\n # y", "C="], ""),
        ('A="x\\"\\n\\\n" \'y\'\nB=a#"b";c', ['A=x"\\ny', 'B=a#"b";c'], ""),
        ("\r\n\rA=secret # c\r\n", ["A=secret # c"], "3: A includes the comment"),
        ('A="secret" # c', ["A=secret# c"], "1: A includes the comment"),
        ('A="secret\nB=2\n', ["A=secret\nB=2\n"], "1: A has no closing quote"),
        ('A="secret\nB="2"', ['A=secret\nB=2"'], "1: A includes text after its closing quote"),
        ("A=secret\\x", ["A=secretx"], "1: A loses a backslash"),
        ("A=${secret}", ["A=${secret}"], "1: A has a $"),
        ("A=secret/$HOSTNAME", ["A=secret/$HOSTNAME"], "1: A has a $"),
        ("A=~/secret", ["A=~/secret"], "1: A has a ~"),
        ("A=secret B=2", ["A=secret B=2"], "1: A seems to include another setting"),
        ("A=secret\\\nAWS_B=2", ["A=secretAWS_B=2"], "1: A seems to include another setting"),
        ('A=secret"\n', ['A=secret"'], "1: A ends with a quote"),
        ("A=secret\xa0", ["A=secret\xa0"], "1: A is not ASCII"),
        ("export A=secret\nB=2", ["B=2"], "1: ignored"),
        ("\ufeffA=secret", [], "1: ignored"),
        ("A: secret", [], "1: ignored"),
        ("A\0=\0", [], "1: the file is ignored"),
        ("# c\\\nA=1", ["A=1"], "1: remove the final backslash"),
    ],
)
def test_file_is_read_as_by_systemd_and_doubtful_lines_are_named(
    text: str, settings: list[str], warning: str, tmp_path: Path
) -> None:
    script = (ROOT / "deploy/systemd/operator.sh").read_text().replace("/etc/etcd", str(tmp_path))
    (tmp_path / "etcd.conf").write_text((ROOT / "deploy/systemd/etcd.conf").read_text())
    (tmp_path / "file").write_bytes(text.encode())
    done = run("bash", "-euc", f"{script}\nread_environment_file file", cwd=tmp_path)
    assert (done.returncode, done.stdout.split("\0")[:-1]) == (0, settings)
    assert done.stderr.startswith(f"warning: file:{warning}") if warning else not done.stderr
    assert "secret" not in done.stderr
