"""The systemd operator shell takes the member's backup settings from systemd. `make guests` has a real one."""

from tests.support.oracle import ROOT, run

SCRIPT = ROOT / "deploy/systemd/operator.sh"


def test_only_the_archive_and_its_credentials_are_loaded_without_shell_expansion():
    systemd = r"""printf '%s\0' 'ETCD_BACKUP_URL=s3://b?x=1&y=2' 'AWS_SECRET_ACCESS_KEY=a$b c=' ETCD_NAME=m"""
    show = 'echo "$ARCHIVE"; printenv AWS_SECRET_ACCESS_KEY; echo "${ETCD_NAME-unset}"'
    done = run("bash", "-euc", f"systemd-run() {{ {systemd}; }}; . '{SCRIPT}'; {show}")
    assert (done.stdout.splitlines(), done.stderr) == (["s3://b?x=1&y=2", "a$b c=", "unset"], "")


def test_shell_loads_with_a_warning_if_systemd_does_not_run():
    done = run("bash", "-euc", f"systemd-run() {{ return 1; }}; . '{SCRIPT}'; type -t join_member")
    assert (done.stdout, "set ARCHIVE yourself" in done.stderr) == ("function\n", True)
