"""Run the procedures of the operator's manual on the one-machine cluster, with TLS and authentication enabled."""

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.e2e.deploy.page import commands
from tests.e2e.docs.lab import (
    AUTH_STATUS,
    CREATE,
    HEALTH,
    LIST_ARCHIVE,
    MEMBERS,
    NEW_HISTORY,
    READ,
    START,
    Lab,
    documented_paths,
    healthy_count,
    put_and_wait_until_archived,
    start,
)
from tests.e2e.docs.samples import assert_sample, wait_for_sample
from tests.support.tamper import change_stored_value
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

# Sections of the manual, as a heading and a page.
NOSPACE = "Recover from NOSPACE", "recover/nospace.md"
DIVERGED = "Members hold different data", "recover/diverged-data.md"
REPLACEMENT = "Replace a member", "recover/replace-member.md"
SURVIVORS = "Recover from the survivors", "recover/recovery.md"
PEER_NETWORK = "Test the peer network", "recover/no-leader.md"
RESTORE_ARCHIVE = "Restore a cluster", "recover/restore.md"

ROOT_PASSWORD = "recover/root-password.md"
CHECK_OTHERS, REJOIN, REPLACE = commands(*REPLACEMENT)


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


def add_user(lab: Lab) -> None:
    create, issue, check = commands("Add a user", "operate/users.md")
    if not (lab.directory / "pki" / "app").exists():
        assert_sample(lab.run(create), "Add a user", "operate/users.md")
    lab.run(issue)  # always, because another test may have revoked the previous certificate
    status, output = lab.attempt(check)
    assert status == 1
    assert output.startswith("OK\n")
    assert output.endswith("Error: etcdserver: permission denied\n")
    assert_sample(output, "Add a user", "operate/users.md", 1)


def test_certificate_user_can_write_only_its_own_prefix(lab: Lab) -> None:
    assert "Authentication Status: true" in lab.run(AUTH_STATUS)
    add_user(lab)
    assert {path.name for path in (lab.directory / "pki/app").iterdir()} == {"ca.pem", "client.pem", "client-key.pem"}


def test_nospace_procedure_makes_the_cluster_writable_again(lab: Lab) -> None:
    (fill,) = commands("Rehearse NOSPACE", "recover/nospace.md")
    assert "mvcc: database space exceeded" in lab.run(fill)
    doctor, maintain, delete = commands(*NOSPACE)
    assert_sample(lab.attempt(doctor)[1], *NOSPACE)
    assert_sample(lab.run(delete), *NOSPACE, 2)
    output = lab.run(maintain)
    assert output.count("Defragmented") == 3
    assert_sample(output, *NOSPACE, 1)
    assert lab.run("etcdctl put filler ok; etcdctl alarm list") == "OK\n"
    lab.run("etcdctl del filler")
    # Free the space again, because later tests share this cluster and its storage quota.
    assert_sample(lab.run("quorate maintain --keep-revisions=0"), "Maintain the database", "operate/space.md")


def test_maintenance_and_leader_transfer_commands_succeed(lab: Lab) -> None:
    lab.doctor(*commands("Routine checks", "operate/operations.md"))
    assert "defragment" in lab.run(*commands("Defragmentation", "operate/space.md")).lower()
    maintain = ("Maintain the database", "operate/space.md")
    assert_sample(lab.run(*commands(*maintain)), *maintain, 1)
    (move,) = commands("Move the leader", "operate/operations.md")
    assert_sample(lab.run(move, "etcd2"), "Move the leader", "operate/operations.md")


def test_damaged_value_is_found_by_comparison_and_repaired_by_a_restore(lab: Lab) -> None:
    copy, save, compare, check = commands(*DIVERGED)
    lab.run("etcdctl put /address db.example.org:5432; wait_member", "etcd3")
    verify = "Verify a data directory", "recover/damaged-files.md"
    assert_sample(documented_paths(lab.run(*commands(*verify), on="etcd3")), *verify)
    change_stored_value(str(lab.directory / "etcd3/data"), b"/address", b"db.exbmple.org:5432")
    lab.run(f"{copy}start_member", "etcd3")
    assert list(lab.directory.glob("etcd3/data.copy-*/member/snap/db"))
    until(lambda: "error: corrupt" in lab.attempt("quorate doctor")[1], 120)
    assert_sample(lab.run(save), *DIVERGED)
    assert_sample(lab.run(f"set +e\n{compare}"), *DIVERGED, 1)
    lab.run("cp member1.db backup.db")
    restore_snapshot(lab)
    lab.doctor(check)
    assert "db.example.org" in lab.run("ETCDCTL_ENDPOINTS=$CLIENT_URL etcdctl get /address", "etcd3")


def test_undo_brings_back_keys_from_the_cluster_and_from_an_encrypted_archive(lab: Lab) -> None:
    live = "Undo a mistake: bring back deleted or changed keys", "recover/undo.md"
    archived = "Undo from a backup", "recover/undo.md"
    history, by_revision = commands(*live)
    (by_key,) = commands("Bring back deleted keys", "recover/undo.md")
    mistake = "etcdctl del --prefix /config/; etcdctl put /config/new 3"

    def undo(script: str, *kept: str) -> str:
        output = lab.run(script.replace("--revision 4", f"--revision {good}").replace("undo", "undo --yes"))
        assert lab.run("etcdctl get --prefix /config/").split() == ["/config/cache", "1", "/config/db", "2", *kept]
        return output

    with backup_agent(lab, commands("Back up continuously", "start/existing-etcd.md")[0]):
        lab.run("etcdctl put /config/cache 1")
        good = json.loads(lab.run("etcdctl put /config/db 2 -w json"))["header"]["revision"]
        lab.run(mistake)
        put_and_wait_until_archived(lab, "after-mistake")
    wait_for_sample(lab, history, *live)
    assert_sample(undo(by_revision), *live, 1)
    lab.run(mistake)
    undo(by_key, "/config/new", "3")
    lab.run(f"{mistake}; etcdctl compact {good + 2}")
    from_archive = "".join(commands(*archived))
    assert_sample(undo(f"ARCHIVE=archive\n{from_archive}"), *archived)


def test_root_without_a_password_is_recognized_and_gets_a_new_certificate(lab: Lab) -> None:
    check, issue = ("Reset a lost root password", ROOT_PASSWORD), ("Issue a certificate for root", ROOT_PASSWORD)
    assert_sample(lab.attempt(*commands(*check))[1], *check)
    assert_sample(lab.run(*commands(*issue)), *issue)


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
    assert_sample(lab.run(renew), "Renew certificates", "operate/certificates.md")
    assert lab.run(expiry) != before

    assert_sample(
        lab.run(*commands("List certificates", "operate/certificates.md")),
        "List certificates",
        "operate/certificates.md",
    )
    for step in commands("Replace a CA", "operate/certificates.md"):
        lab.run(step)
        assert lab.run(READ) == "yes\n"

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
    output = lab.run(plain + "".join(commands("Use a temporary CA", ROOT_PASSWORD)))
    assert_sample(output, "Use a temporary CA", ROOT_PASSWORD)
    (password,) = re.findall(r"the new password is (\w+)", output)
    until(lambda: lab.attempt(f"{plain}{READ} --user=root:{password}") == (0, "yes\n"), 120)
    assert "authentication failed" in lab.attempt(f"{plain}{READ} --user=root:lost")[1]
    assert (lab.directory / "etcd1/etcd.conf").read_text() == settings


def test_emptied_member_rejoins_under_a_new_id(lab: Lab) -> None:
    before = set(lab.run("etcdctl member list").splitlines())
    assert_sample(lab.run(REJOIN, "etcd2"), *REPLACEMENT, 1)
    assert healthy_count(lab.run(HEALTH)) == 3
    (changed,) = set(lab.run("etcdctl member list").splitlines()) - before
    assert ", etcd2, " in changed


def test_replace_add_and_remove_members(lab: Lab) -> None:
    lab.destroy("etcd3")
    findings = re.sub(r", \d+ warnings?", "", lab.attempt(CHECK_OTHERS)[1])  # a busy test machine can cause warnings
    assert_sample(findings, *REPLACEMENT)
    assert_sample(findings, "Check a cluster with quorate doctor", "operate/diagnostics.md")
    assert_sample(lab.run(REPLACE.replace("replace", "replace --yes"), "etcd3"), *REPLACEMENT, 2)
    assert healthy_count(lab.run(HEALTH)) == 3
    settings = 'ETCD_NAME="etcd2"\nETCD_INITIAL_CLUSTER_STATE="existing"'
    assert "are not for etcd3" in lab.attempt(f"echo '{settings}' | join_member", "etcd3")[1]
    lab.run('join_member </dev/null; member_is_running; test -d "$DATA_DIR/member"', "etcd3")

    prepare, join = commands("Add a member", "operate/members.md")
    assert_sample(lab.run(f"{prepare}INITIAL_CLUSTER+=,etcd4=$PEER_URL\n{join}"), "Add a member", "operate/members.md")
    assert healthy_count(lab.run("etcdctl endpoint health --cluster")) == 4
    (remove,) = commands("Remove a member", "operate/members.md")
    assert_sample(lab.run(remove.replace("remove", "remove --yes")), "Remove a member", "operate/members.md")
    assert len(lab.run("etcdctl member list").splitlines()) == 3


def test_cluster_recovers_from_quorum_loss_with_one_surviving_member(lab: Lab) -> None:
    recover, report, choose, rejoin = commands(*SURVIVORS)
    lab.destroy("etcd1")
    assert_sample(lab.run(report, "etcd2"), *SURVIVORS, 1)
    # Without --yes, the recovery command only lists the surviving members and changes nothing.
    assert "Survivors of cluster" in lab.attempt(choose, "etcd3")[1]
    lab.destroy("etcd3")
    output = lab.run(recover.replace("recover", "recover --yes") + "wait_member", "etcd2")
    assert_sample(documented_paths(output), *SURVIVORS)
    assert lab.run("etcdctl member list", "etcd2").count(", started, ") == 1
    assert_sample(lab.run(rejoin), *SURVIVORS, 2)
    assert healthy_count(lab.run("etcdctl endpoint health --cluster")) == 2
    assert healthy_count(lab.run(f"{rejoin}etcdctl endpoint health --cluster", "etcd3")) == 3
    assert healthy_count(lab.run(*commands("Restart the members", "operate/operations.md"), on="etcd2")) == 3
    assert lab.run(READ) == "yes\n"


def test_peer_network_procedure_reaches_every_member(lab: Lab) -> None:
    members, versions, _ = outputs = [lab.run(step) for step in commands(*PEER_NETWORK)]
    assert members.count(" started ") == versions.count('"etcdserver"') == 3
    for index, output in enumerate(outputs):
        assert_sample(output, *PEER_NETWORK, index)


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
    _, connect, _ = commands(*PEER_NETWORK)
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


def restore_continuous_backup(lab: Lab) -> None:
    verify, stop, restore, start_again, health = commands(*RESTORE_ARCHIVE)
    assert_sample(lab.run(f"ARCHIVE=archive\n{verify}"), *RESTORE_ARCHIVE)
    lab.run("etcdctl del archived")
    lab.run_on_each(stop)
    outputs = lab.run_in_parallel(f"ARCHIVE=archive\n{restore}")
    assert len({re.findall(r"for cluster \w+", output)[0] for output in outputs}) == 1
    assert_sample(documented_paths(outputs[0]), *RESTORE_ARCHIVE, 1)
    lab.run_on_each(start_again)
    lab.run_on_each("wait_member")
    output = lab.run(health)
    assert_sample(output, *RESTORE_ARCHIVE, 2)
    assert healthy_count(output) == 3
    assert lab.run("etcdctl get archived --print-value-only") == "yes\n"


def restore_snapshot(lab: Lab) -> str:
    """Restore backup.db on all members, and return the output of the final check."""
    section = "Restore a snapshot", "recover/snapshots.md"
    verify, stop, restore, check = commands(*section)
    assert_sample(lab.run(verify), *section)
    lab.run_on_each(stop)
    for output in lab.run_in_parallel(restore):
        assert_sample(output, *section, 1)
    lab.run_on_each("wait_member")
    output = lab.run(check)
    assert_sample(output, *section, 2)
    assert healthy_count(output) == 3
    return output


def restore_snapshot_after_losing_all_disks(lab: Lab) -> None:
    section = "Take a snapshot", "recover/snapshots.md"
    for index, step in enumerate(commands(*section)):
        assert_sample(lab.run(step), *section, index)
    lab.run("etcdctl put late yes")
    lab.kill_all()
    for member in MEMBERS:
        lab.destroy(member)
    output = restore_snapshot(lab)
    assert "kept" in output.split()
    assert "late" not in output.split()


def test_both_restore_procedures_bring_back_the_keys_and_end_with_backups_running(unstarted: Lab) -> None:
    lab = unstarted
    start(lab)
    with backup_agent(lab, commands("Back up continuously", "start/existing-etcd.md")[0]):
        put_and_wait_until_archived(lab, "archived")
        until(lambda: "verified the archive" in (lab.directory / "agent.log").read_text(), 60)
    checked = lab.run(*commands("Check the archive", "operate/backup.md"))
    for index in (0, 1):
        assert_sample(re.sub(r"segment\b", "segments", checked), "Check the archive", "operate/backup.md", index)
    prune = ("Choose how long backups are kept", "operate/backup.md")
    assert_sample(lab.run(*commands(*prune)), *prune)

    # Configure each member to run its own backup agent after its next restart.
    recipient = re.findall(r"age1\w+", checked)[0]
    lab.run_on_each(f'printf "%s\\n" "ETCD_BACKUP_URL=$PWD/archive" ETCD_BACKUP_RECIPIENT={recipient} >> "$CONF"')
    restore_continuous_backup(lab)
    put_and_wait_until_archived(lab, "after-archive-restore")
    assert_sample(lab.run(LIST_ARCHIVE), "Resume the backups", "recover/restore.md")

    restore_snapshot_after_losing_all_disks(lab)
    put_and_wait_until_archived(lab, "after-snapshot-restore")

    # The backups do not resume by themselves after upstream's etcdutl, which leaves no such file.
    lab.kill_all()
    for member in MEMBERS:
        lab.destroy(member)
    restore = commands("Restore a snapshot", "recover/snapshots.md")[2]
    lab.run_in_parallel(restore.replace("&& chown", '&& rm "$DATA_DIR/member/restored-from" && chown'))
    lab.run_on_each("wait_member")
    with backup_agent(lab, f"ARCHIVE=archive\n{NEW_HISTORY.strip()} --recipient={recipient}"):
        pass
    put_and_wait_until_archived(lab, "after-new-history")
