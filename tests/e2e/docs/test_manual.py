"""Run the procedures of the operator's manual on the one-machine cluster, with TLS and authentication enabled."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.e2e.deploy.page import commands
from tests.e2e.docs.lab import CREATE, HEALTH, MEMBERS, START, Lab, healthy_count
from tests.support.oracle import upstream_release
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.long]

ENABLE_AUTH, AUTH_STATUS = commands("Enable authentication")
CHECK_OTHERS, REJOIN, REPLACE = commands("Replace a member", "recover/replace-member.md")
NEW_HISTORY, LIST_ARCHIVE = commands("Resume the backups", "recover/restore.md")
READ = "etcdctl get kept --print-value-only"


def start(lab: Lab) -> None:
    """Start the members, enable authentication, and write a key that every procedure must keep."""
    lab.run(START)
    assert healthy_count(lab.run(HEALTH)) == 3
    assert "Authentication Enabled" in lab.run(ENABLE_AUTH)
    lab.run("etcdctl put kept yes")


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    """A running cluster. Each test leaves it healthy."""
    made = Lab(tmp_path_factory.mktemp("home"))
    try:
        made.run(CREATE)
        start(made)
        yield made
    finally:
        made.close()


@pytest.fixture
def unstarted(tmp_path: Path) -> Iterator[Lab]:
    """A cluster whose members have never run."""
    made = Lab(tmp_path)
    try:
        made.run(CREATE)
        yield made
    finally:
        made.kill_all()


def add_user(lab: Lab) -> None:
    create, issue, check = commands("Add a user", "operate/users.md")
    if not (lab.directory / "pki" / "app").exists():
        lab.run(create)
    lab.run(issue)  # always, because another test may have revoked the previous certificate
    status, output = lab.attempt(check)
    assert status == 1
    assert output.startswith("OK\n")
    assert output.endswith("Error: etcdserver: permission denied\n")


def add_member(lab: Lab, member: str) -> str:
    """Add or replace a member as the manual says, and return the health of all members."""
    assert f"Promoted {member}." in lab.run(REPLACE.replace("member replace", "member replace --yes"), member)
    return lab.run("etcdctl endpoint health --cluster", member)


def test_certificate_user_can_write_only_its_own_prefix(lab: Lab) -> None:
    assert "Authentication Status: true" in lab.run(AUTH_STATUS)
    add_user(lab)
    assert {path.name for path in (lab.directory / "pki/app").iterdir()} == {"ca.pem", "client.pem", "client-key.pem"}


def test_nospace_procedure_makes_the_cluster_writable_again(lab: Lab) -> None:
    (fill,) = commands("Rehearse NOSPACE", "recover/nospace.md")
    assert "mvcc: database space exceeded" in lab.run(fill)
    doctor, maintain, delete = commands("Recover from NOSPACE", "recover/nospace.md")
    assert "--explain no-space" in lab.attempt(doctor)[1]
    lab.run(delete)
    output = lab.run(maintain)
    assert output.count("Defragmented") == 3
    assert "Disarmed NOSPACE" in output
    assert lab.run("etcdctl put filler ok; etcdctl alarm list") == "OK\n"
    revision = json.loads(lab.run("etcdctl del filler -w json"))["header"]["revision"]
    # Free the space again, because later tests share this cluster and its storage quota.
    lab.run(f"etcdctl compact --physical {revision}; etcdctl defrag --cluster")


def test_maintenance_leader_transfer_and_data_comparison_commands_succeed(lab: Lab) -> None:
    lab.doctor(*commands("Routine checks", "operate/operations.md"))
    assert "Nothing to compact" in lab.run(*commands("Maintain the database", "operate/space.md"))
    assert "defragment" in lab.run(*commands("Defragmentation", "operate/space.md")).lower()
    (move,) = commands("Move the leader", "operate/operations.md")
    assert "Leadership transferred" in lab.run(move, "etcd2")
    copy, save, compare, check = commands("Members hold different data", "recover/diverged-data.md")
    lab.run(f"stop_member\n{copy}start_member; wait_member", "etcd3")
    assert list(lab.directory.glob("etcd3/data.copy-*/member/snap/db"))
    lab.run(save)
    assert lab.run(compare) == ""
    lab.doctor(check)


def test_password_jwt_certificate_renewal_and_revocation_procedures_work(lab: Lab) -> None:
    add_user(lab)
    (login,) = commands("Passwords", "operate/users.md")
    assert lab.run(login + "echo $password > password").endswith("OK\n")
    key, install, check = commands("JWT", "operate/users.md")
    lab.run(key)
    lab.run_on_each(install)
    assert lab.run(f"password=$(cat password)\n{check}") == "/app/owner\nalice\n"

    renew, _, expiry = commands("Renew certificates", "operate/certificates.md")
    before = lab.run(expiry)
    lab.run(renew)
    assert lab.run(expiry) != before

    revoke, install, check = commands("Revoke a certificate", "operate/certificates.md")
    lab.run(check)
    lab.run(revoke)
    lab.run_on_each(install)
    assert lab.attempt(check)[0] != 0
    assert lab.run(READ) == "yes\n"


def test_lost_root_password_is_reset_on_a_member_without_client_tls(unstarted: Lab) -> None:
    lab = unstarted
    plain = """unset ETCDCTL_CACERT ETCDCTL_CERT ETCDCTL_KEY
        CLIENT_URL=${CLIENT_URL/https/http}; export ETCDCTL_ENDPOINTS=$CLIENT_URL
        """
    lab.run(
        plain
        + """sed -i -E '/^ETCD_(CERT_FILE|KEY_FILE|TRUSTED_CA_FILE|CLIENT_CERT_AUTH)=/d' "$CONF"
        printf '%s\\n' ETCD_{LISTEN,ADVERTISE}_CLIENT_URLS=$CLIENT_URL ETCD_INITIAL_CLUSTER=etcd1=$PEER_URL >> "$CONF"
        start_member; wait_member
        etcdctl put kept yes; etcdctl user add root:lost; etcdctl user grant-role root root; etcdctl auth enable
        """
    )
    settings = (lab.directory / "etcd1/etcd.conf").read_text()
    output = lab.run(plain + "".join(commands("Reset a lost root password", "recover/root-password.md")))
    (password,) = re.findall(r"the new password is (\w+)", output)
    until(lambda: lab.attempt(f"{plain}{READ} --user=root:{password}") == (0, "yes\n"), 120)
    assert "authentication failed" in lab.attempt(f"{plain}{READ} --user=root:lost")[1]
    assert (lab.directory / "etcd1/etcd.conf").read_text() == settings


def test_emptied_member_rejoins_under_a_new_id(lab: Lab) -> None:
    before = set(lab.run("etcdctl member list").splitlines())
    assert healthy_count(lab.run(REJOIN + HEALTH, "etcd2")) == 3
    (changed,) = set(lab.run("etcdctl member list").splitlines()) - before
    assert ", etcd2, " in changed


def test_replace_add_and_remove_members(lab: Lab) -> None:
    lab.destroy("etcd3")
    assert "--explain members-down" in lab.attempt(CHECK_OTHERS)[1]
    assert healthy_count(add_member(lab, "etcd3")) == 3
    settings = 'ETCD_NAME="etcd2"\nETCD_INITIAL_CLUSTER_STATE="existing"'
    assert "are not for etcd3" in lab.attempt(f"echo '{settings}' | join_member", "etcd3")[1]
    lab.run('join_member </dev/null; member_is_running; test -d "$DATA_DIR/member"', "etcd3")

    lab.run("quorate certs --client-cn=root etcd4; on etcd4; create_member")
    assert healthy_count(add_member(lab, "etcd4")) == 4
    (remove,) = commands("Remove a member", "operate/members.md")
    lab.run(remove.replace("remove", "remove --yes"), on="etcd4")
    assert len(lab.run("etcdctl member list").splitlines()) == 3


def test_cluster_recovers_from_quorum_loss_with_one_surviving_member(lab: Lab) -> None:
    recover, report, choose, rejoin = commands("Recover from the survivors", "recover/recovery.md")
    lab.destroy("etcd1")
    lab.run(report, "etcd2")
    # Without --yes, the recovery command only lists the surviving members and changes nothing.
    assert "Survivors of cluster" in lab.attempt(choose, "etcd3")[1]
    lab.destroy("etcd3")
    lab.run(recover.replace("recover", "recover --yes") + "wait_member", "etcd2")
    assert lab.run("etcdctl member list", "etcd2").count(", started, ") == 1
    assert healthy_count(lab.run(f"{rejoin}etcdctl endpoint health --cluster", "etcd1")) == 2
    assert healthy_count(lab.run(f"{rejoin}etcdctl endpoint health --cluster", "etcd3")) == 3
    assert healthy_count(lab.run(*commands("Restart the members", "operate/operations.md"), on="etcd2")) == 3
    assert lab.run(READ) == "yes\n"


def test_peer_network_procedure_reaches_every_member(lab: Lab) -> None:
    members, connect, update = commands("Test the peer network", "recover/no-leader.md")
    assert lab.run(members).count(" started ") == 3
    assert lab.run(connect).count('"etcdserver"') == 3
    assert "updated in cluster" in lab.run(update)


def test_peer_tls_is_enabled_on_a_running_cluster(unstarted: Lab) -> None:
    lab = unstarted
    lab.run_on_each(
        """sed -i '/^ETCD_PEER_/d' "$CONF"
        printf '%s\\n' ETCD_{LISTEN,INITIAL_ADVERTISE}_PEER_URLS=$PEER_URL ETCD_INITIAL_CLUSTER=$INITIAL_CLUSTER |
            sed s/https:/http:/g >> "$CONF"
        """
    )
    lab.run(START)
    assert lab.run("etcdctl member list").count("http://") == 3
    usage, doctor, add_certificates, switch_url = commands("Turn on TLS between members", "operate/security.md")
    assert "Server Authentication, TLS Web Client Authentication" in lab.run(usage)
    lab.run_on_each(add_certificates)
    lab.run_on_each(switch_url)
    lab.doctor(doctor)
    assert "http://" not in lab.run("etcdctl member list")
    _, connect, _ = commands("Test the peer network", "recover/no-leader.md")
    assert lab.run(connect).count('"etcdserver"') == 3


@contextmanager
def backup_agent(lab: Lab, script: str) -> Iterator[None]:
    """Run commands that end with `quorate backup run` in the background, and wait for the agent's first snapshot."""
    log = lab.directory / "agent.log"
    log.write_text("")
    lab.run(f"{script.strip()} </dev/null >agent.log 2>&1 &\necho $! >agent.pid")
    try:
        until(lambda: "uploaded a full snapshot" in log.read_text(), 60, log.read_text)
        yield
    finally:
        lab.attempt("kill $(cat agent.pid); while grep -qas backup /proc/$(cat agent.pid)/cmdline; do sleep 0.1; done")


def put_and_wait_until_archived(lab: Lab, key: str) -> None:
    revision = json.loads(lab.run(f"etcdctl put {key} yes -w json"))["header"]["revision"]
    # Wait a second before listing the archive, because the backup agent uploads changes once a second.
    listing = f"sleep 1; ARCHIVE=archive\n{LIST_ARCHIVE}"
    until(lambda: re.search(rf"restorable .*\b{revision} ", lab.attempt(listing)[1]), 60, f"{key} was not archived")


def restore_continuous_backup(lab: Lab) -> None:
    stop, restore, start_again, health = commands("Restore a cluster", "recover/restore.md")
    lab.run("etcdctl del archived")
    lab.run_on_each(stop)
    outputs = lab.run_in_parallel(f"ARCHIVE=archive\n{restore}")
    assert len({re.findall(r"for cluster \w+", output)[0] for output in outputs}) == 1
    lab.run_on_each(start_again)
    lab.run_on_each("wait_member")
    assert healthy_count(lab.run(health)) == 3
    assert lab.run("etcdctl get archived --print-value-only") == "yes\n"


def restore_snapshot_after_losing_all_disks(lab: Lab) -> None:
    for step in commands("Take a snapshot", "recover/snapshots.md"):
        lab.run(step)
    lab.run("etcdctl put late yes")
    lab.kill_all()
    for member in MEMBERS:
        lab.destroy(member)
    verify, stop, restore, check = commands("Restore a snapshot", "recover/snapshots.md")
    lab.run(verify)
    lab.run_on_each(stop)
    assert all("restored snapshot" in output for output in lab.run_in_parallel(restore))
    lab.run_on_each("wait_member")
    output = lab.run(check)
    assert healthy_count(output) == 3
    assert "kept" in output.split()
    assert "late" not in output.split()


def test_both_restore_procedures_bring_back_the_keys_and_end_with_backups_running(unstarted: Lab) -> None:
    lab = unstarted
    start(lab)
    with backup_agent(lab, *commands("Run a separate agent", "operate/backup.md")):
        put_and_wait_until_archived(lab, "archived")
    checked = lab.run(*commands("Check the archive", "operate/backup.md"))
    assert "OK: the archive restores" in checked
    assert "nothing to delete" in lab.run(*commands("Choose how long backups are kept", "operate/backup-retention.md"))

    # Configure each member to run its own backup agent after its next restart.
    recipient = re.findall(r"age1\w+", checked)[0]
    lab.run_on_each(f'printf "%s\\n" "ETCD_BACKUP_URL=$PWD/archive" ETCD_BACKUP_RECIPIENT={recipient} >> "$CONF"')
    restore_continuous_backup(lab)
    put_and_wait_until_archived(lab, "after-archive-restore")

    restore_snapshot_after_losing_all_disks(lab)
    with backup_agent(lab, f"ARCHIVE=archive\n{NEW_HISTORY.strip()} --recipient={recipient}"):
        pass
    put_and_wait_until_archived(lab, "after-snapshot-restore")


def start_upstream(lab: Lab, release: str) -> None:
    (link,) = commands("Before you start", "deploy/migrating.md")
    lab.run(f"UPSTREAM={upstream_release(release, 'etcd')}\n{link}")
    start(lab)


def versions(lab: Lab) -> set[str]:
    """Return the minor versions that the members run."""
    return {line.split(", ")[2][:3] for line in lab.run("etcdctl endpoint status").splitlines()}


@pytest.mark.oracle
@pytest.mark.parametrize("release", ["3.7", "3.6", pytest.param("3.5", marks=pytest.mark.slow)])
def test_cluster_migrates_from_etcd_to_quorate_and_rolls_back(unstarted: Lab, release: str) -> None:
    lab = unstarted
    start_upstream(lab, release)
    before, save, replace, check, after = commands("Migrate", "deploy/migrating.md")
    lab.run(before + save)
    assert [healthy_count(output) for output in lab.run_on_each(replace + check)] == [3, 3, 3]
    lab.doctor(after)
    assert versions(lab) == {"3.7"}
    back = "".join(commands("Roll back", "deploy/rollback.md"))
    if release != "3.7":
        lab.run("".join(commands("Roll back to 3.6", "deploy/rollback.md")))
    if release == "3.5":
        via_3_6, downgrade, to_3_5 = commands("Roll back to 3.5", "deploy/rollback.md")
        lab.run_on_each(f"UPSTREAM={upstream_release('3.6', 'etcd')}\n{via_3_6}{back}")
        lab.run(downgrade)
        lab.run_on_each(to_3_5)
    assert [healthy_count(output) for output in lab.run_on_each(back)] == [3, 3, 3]
    if release == "3.7":
        (repair,) = commands("etcd panics after a rollback", "deploy/rollback.md")
        lab.run(repair)
    assert versions(lab) == {release}
    assert lab.run(READ) == "yes\n"


@pytest.mark.oracle
def test_cluster_migrates_from_etcd_3_4_to_quorate(unstarted: Lab) -> None:
    lab = unstarted
    start_upstream(lab, "3.4")
    replace, restart, check = commands("Migrate from 3.4", "deploy/migrating.md")
    lab.run_on_each(replace)
    lab.run_on_each(restart)
    assert healthy_count(lab.run(check)) == 3
    assert versions(lab) == {"3.7"}
    assert lab.run(READ) == "yes\n"
