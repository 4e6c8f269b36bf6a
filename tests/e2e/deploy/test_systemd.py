"""Run the systemd procedures of the operator's manual on three machines with a real systemd.

The installation of Quorate itself is covered by tests/e2e/packaging. scp is replaced by a local copy.
"""

import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.e2e.deploy.files import DEPLOY
from tests.e2e.deploy.machines import Machine, Site, unsupported_reason
from tests.e2e.deploy.page import commands, healthy
from tests.e2e.docs.samples import assert_sample
from tests.support.internal_errors import check_output
from tests.support.oracle import ROOT, upstream_release
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

HOSTS = {f"etcd{number}": f"192.0.2.{number}" for number in (1, 2, 3)}
CLIENT_URLS = [f"https://{name}:2379" for name in HOSTS]
PAGE = "deploy/deploying.md"
PREPARE, INSTALL, CHECK_HEALTH = commands("systemd")
(RESTART,) = commands("Restart the members", "operate/operations.md")
LOAD_OPERATOR_SHELL = ". /etc/etcd/operator.sh\n"


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """Three machines with a member each, installed as docs/deploy/deploying.md says; each test leaves them healthy."""
    if reason := unsupported_reason():
        pytest.skip(reason)
    created = Site(tmp_path_factory.mktemp("site"), HOSTS)
    try:
        created.machines["etcd1"].run(f"ln -s {ROOT}/deploy deploy")
        assert_sample(created.machines["etcd1"].run(PREPARE), "systemd", PAGE)
        for machine in created.machines.values():
            machine.run(INSTALL)
        health = [machine.run(CHECK_HEALTH) for machine in created.machines.values()]
        assert healthy(health[-1]) == CLIENT_URLS
        assert_sample(health[0], "systemd", PAGE, 1)
        for index, step in enumerate(commands("Enable authentication")):
            assert_sample(run_as_operator(created.machines["etcd1"], step), "Enable authentication", PAGE, index)
        yield created
    finally:
        with closing(created):
            for machine in created.machines.values():
                check_output(f"member {machine.name}", machine.run("journalctl --all --output=cat --unit=etcd"))


def certificate(site: Site) -> str:
    """Return the fingerprint of the certificate that etcd2 presents to clients."""
    words = "openssl s_client -connect etcd2:2379 </dev/null 2>/dev/null | openssl x509 -noout -fingerprint"
    return site.machines["etcd1"].run(words)


def run_as_operator(machine: Machine, script: str) -> str:
    """Run commands in the manual's operator shell, and retry them if they fail with `unhealthy cluster`."""
    deadline = time.monotonic() + 60
    while True:
        try:
            return machine.run(LOAD_OPERATOR_SHELL + script)
        except AssertionError as error:
            if "unhealthy cluster" not in str(error) or time.monotonic() > deadline:
                raise
        time.sleep(1)


def test_cluster_is_healthy_after_rolling_restart_and_certificate_renewal(site: Site) -> None:
    first, *_ = machines = list(site.machines.values())
    show_owners = "systemctl show etcd --property=User; stat --format='%U %a' /var/lib/etcd /etc/etcd/ssl/peer-key.pem"
    assert first.run(show_owners).split() == ["User=etcd", "etcd", "700", "root", "640"]

    for machine in machines:
        run_as_operator(machine, RESTART)
    assert healthy(machines[2].run(CHECK_HEALTH)) == CLIENT_URLS

    _, renew, _ = commands("Renew certificates", "operate/certificates.md")
    old_fingerprint = certificate(site)
    assert "etcd2, renewed" in first.run(PREPARE)
    for machine in machines:
        run_as_operator(machine, renew)
    assert certificate(site) != old_fingerprint
    assert healthy(machines[0].run(CHECK_HEALTH)) == CLIENT_URLS


def add_member(machine: Machine) -> str:
    """Add the member on this machine to the cluster as the manual describes, and return the health of all members."""
    *_, step = commands("Replace a member", "recover/replace-member.md")
    run_as_operator(machine, step.replace("member replace", "member replace --yes"))
    return run_as_operator(machine, "etcdctl endpoint health --cluster")


def test_replace_a_member_and_recover_from_quorum_loss(site: Site) -> None:
    (verify,) = commands("Verify a data directory", "recover/damaged-files.md")
    verify_snapshot, stop, restore, check = commands("Restore a snapshot", "recover/snapshots.md")
    first, second, third = site.machines.values()
    run_as_operator(first, "etcdctl put saved 1")
    run_as_operator(first, "".join(commands("Take a snapshot", "recover/snapshots.md")))

    run_as_operator(third, verify)
    (remove,) = commands("Remove a member", "operate/members.md")
    run_as_operator(third, remove.replace("etcd4", '--yes "$NAME"'))
    assert healthy(add_member(third)) == CLIENT_URLS

    for machine in (second, third):
        machine.run("systemctl stop etcd; rm -r /var/lib/etcd/member")
    run_as_operator(first, 'stop_member; quorate recover --data-dir="$DATA_DIR" --yes; start_member; wait_member')
    assert len(run_as_operator(first, "etcdctl member list").splitlines()) == 1
    for machine in (second, third):
        add_member(machine)
    run_as_operator(first, RESTART)
    assert healthy(run_as_operator(first, "etcdctl endpoint health --cluster")) == CLIENT_URLS

    run_as_operator(first, "etcdctl put late 1")
    for machine in (second, third):
        shutil.copy(first.home / "backup.db", machine.home)
    for step in (verify_snapshot + stop, restore):
        for machine in site.machines.values():
            run_as_operator(machine, step)
    assert healthy(run_as_operator(second, check)) == CLIENT_URLS
    assert run_as_operator(third, "etcdctl get --prefix '' --keys-only").split() == ["saved"]


def test_roll_back_to_etcd_and_migrate_again(site: Site) -> None:
    """The members initially run Quorate, so the test first rolls back to upstream etcd and then migrates to Quorate."""
    etcd = upstream_release("3.6", "etcd")
    replace, check, _ = commands("Migrate", "deploy/migrating.md")
    back = "".join(commands("Roll back", "deploy/rollback.md"))
    machines = list(site.machines.values())
    run_as_operator(machines[0], "".join(commands("Roll back to 3.6", "deploy/rollback.md")))
    for machine in machines:
        shutil.copy(etcd, machine.home)
        machine.run("install etcd /usr/local/bin/etcd.old")
        assert healthy(run_as_operator(machine, back)) == CLIENT_URLS
    versions = "etcdctl endpoint status --cluster | cut -d, -f3"
    assert run_as_operator(machines[0], versions).split() == ["3.6.17"] * 3
    for machine in machines:
        assert healthy(run_as_operator(machine, replace + check)) == CLIENT_URLS
    assert run_as_operator(machines[0], versions).split() == ["3.7.4"] * 3


def test_unit_file_passes_systemd_analyze_verify(site: Site) -> None:
    machine = site.machines["etcd1"]
    assert machine.run(f"systemd-analyze verify {DEPLOY}/systemd/etcd.service 2>&1") == ""


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="systemd is not installed")
@pytest.mark.parametrize("name", ["etcd", "quorate-backup"])
def test_unit_has_an_exposure_of_at_most_3(name: str) -> None:
    unit = DEPLOY / "systemd" / f"{name}.service"
    subprocess.run(["systemd-analyze", "security", "--offline=true", "--threshold=30", unit], check=True)


def test_wal_directory_backups_audit_log_and_console_work_in_the_sandbox(site: Site) -> None:
    machine = site.machines["etcd1"]
    configure = """
        stop_member
        install -d -o etcd /mnt/wal /mnt/backups
        mv "$DATA_DIR"/member/wal /mnt/wal/etcd
        printf '%s\\n' ETCD_WAL_DIR=/mnt/wal/etcd ETCD_BACKUP_URL=/mnt/backups/etcd \\
            ETCD_LISTEN_CONSOLE_URL=http://127.0.0.1:2382 >> "$CONF"
    """
    restore = """
        stop_member
        mv /mnt/wal/etcd "$DATA_DIR"/member/wal
        sed -i -E '/^ETCD_(WAL_DIR|BACKUP_URL|LISTEN_CONSOLE_URL|AUDIT_LOG)=/d' "$CONF"
        start_member; wait_member
    """
    try:
        run_as_operator(machine, configure + commands("Turn it on", "operate/audit.md")[0])
        machine.run("systemctl start etcd")  # returns when the member has notified systemd
        assert "Seccomp:\t2" in machine.run("cat /proc/$(systemctl show etcd --property=MainPID --value)/status")
        assert machine.run("systemctl show etcd --property=OOMPolicy --value") == "continue\n"
        assert "root" in run_as_operator(machine, "etcdctl put sandboxed 1; quorate blame sandboxed")
        for check in ("quorate restore /mnt/backups/etcd --output sandboxed.db", "curl -s http://127.0.0.1:2382/"):
            script = f"if {check}; then echo succeeded; fi"
            until(lambda script=script: "succeeded" in run_as_operator(machine, script), 90)
    finally:
        run_as_operator(machine, restore)
        run_as_operator(machine, "etcdctl del sandboxed")  # another test checks all keys of the shared cluster
