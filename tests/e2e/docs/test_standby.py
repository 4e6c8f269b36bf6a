"""Runs docs/recover/standby.md on one machine: etcd1 to etcd3 are the primary, and etcd4 to etcd6 the standby."""

import pytest

from tests.e2e.deploy.page import commands
from tests.e2e.docs.lab import HEALTH, MEMBERS, documented_paths, healthy_count, put_and_wait_until_archived, start
from tests.e2e.docs.samples import assert_sample
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

PAGE = "recover/standby.md"
STANDBY = ("etcd4", "etcd5", "etcd6")
FIRST_MEMBER, START_CLUSTER = "2. Create the first member", "3. Start the cluster"
ALLOW_LEARNER, ADD_LEARNER, REVISIONS = commands("Keep a learner", PAGE)
RECOVER, RESTORE = (each.replace("recover", "recover --yes") for each in commands(FIRST_MEMBER, PAGE))
DRILL = "Rehearse a failover", PAGE
STILL_RUNS = "If the cluster still runs", "recover/recovery.md"
STANDBY_SHELL = """PRIMARY=$ETCDCTL_ENDPOINTS own=$NAME peers= clients=
    for member in etcd4 etcd5 etcd6; do on $member; peers+=,$NAME=$PEER_URL clients+=,$CLIENT_URL; done
    on $own; INITIAL_CLUSTER=${peers#,} ETCDCTL_ENDPOINTS=${clients#,} ARCHIVE=archive
"""


@pytest.fixture
def lab(unstarted):
    """A running primary with an encrypted archive, and prepared standby members."""
    unstarted.run(f"quorate certs --client-cn=root {' '.join(STANDBY)}")
    unstarted.run("mkdir archive; quorate backup keygen backup.key > recipient")
    backups = 'printf "%s\\n" "ETCD_BACKUP_URL=$PWD/archive" ETCD_BACKUP_RECIPIENT=$(cat recipient) >> "$CONF"'
    unstarted.run_on_each(ALLOW_LEARNER + backups)
    start(unstarted)
    (prepare,) = commands("Prepare the standby", PAGE)
    for member in STANDBY:
        unstarted.run(f"create_member\n{prepare}", member)
    return unstarted


def on_standby(lab, script, member="etcd4"):
    return documented_paths(lab.run(STANDBY_SHELL + script, member))


def keep_both_copies(lab):
    assert_sample(on_standby(lab, ADD_LEARNER.replace("replace", "replace --yes")), "Keep a learner", PAGE)
    put_and_wait_until_archived(lab, "replicated")
    assert_sample(on_standby(lab, *commands("Keep a remote archive", PAGE)), "Keep a remote archive", PAGE)
    _, caught_up = commands("Keep a learner", PAGE, "text")
    until(lambda: on_standby(lab, REVISIONS) == caught_up, 60, "the learner did not catch up")


def start_standby(lab):
    """Start the three standby members, and return their keys."""
    for member in STANDBY:
        assert_sample(on_standby(lab, *commands(START_CLUSTER, PAGE), member), START_CLUSTER, PAGE)
    assert healthy_count(on_standby(lab, HEALTH)) == 3
    assert on_standby(lab, "etcdctl member list").count(", started, ") == 3
    return on_standby(lab, "etcdctl get '' --prefix --keys-only").split()


def test_failover_keeps_the_writes_that_the_learner_or_the_archive_has_received(lab):
    keep_both_copies(lab)
    # A voter is replaced and promoted beside the standby, which stays a learner.
    lab.destroy("etcd3")
    lab.run("start_member; wait_member", "etcd3")
    assert lab.run("etcdctl member list | grep 'true$' | cut -d, -f3").split() == ["etcd4"]

    lab.run("stop_member", "etcd4")
    put_and_wait_until_archived(lab, "only-archived")
    lab.kill_all()
    output = on_standby(lab, RECOVER)
    assert_sample(output, FIRST_MEMBER, PAGE)
    assert_sample(output, *STILL_RUNS, 1)
    assert not any(member in output.split("Next:")[1] for member in MEMBERS)
    assert start_standby(lab) == ["kept", "replicated"]
    assert "Authentication Status: true" in on_standby(lab, "etcdctl auth status")

    lab.kill_all()
    for member in STANDBY[1:]:
        lab.destroy(member)
    assert_sample(on_standby(lab, RESTORE), FIRST_MEMBER, PAGE, 1)
    assert start_standby(lab) == ["kept", "only-archived", "replicated"]


def rehearse(lab):
    create, from_learner, from_archive, read, delete = commands(*DRILL)
    outputs = [on_standby(lab, create + source + read + delete) for source in (from_learner, from_archive)]
    assert_sample(outputs[0], *DRILL)
    assert "member replace" not in outputs[0]
    assert [output.split()[-2:] for output in outputs] == [["kept", "replicated"]] * 2


def fence_primary(lab):
    on_standby(lab, RECOVER.replace("--yes", "--yes --force"))
    on_standby(lab, *commands(START_CLUSTER, PAGE))
    logs = [lab.directory / member / "log" for member in MEMBERS]
    until(lambda: all("it was removed from its cluster" in log.read_text() for log in logs), 60)


def test_primary_survives_a_drill_a_refused_failover_and_a_forced_one(lab):
    keep_both_copies(lab)
    members = lab.run("etcdctl member list")
    rehearse(lab)
    put_and_wait_until_archived(lab, "after-drill")

    # The primary requires a client certificate, and is not among this shell's endpoints.
    status, output = lab.attempt(STANDBY_SHELL + RECOVER, "etcd4")
    assert status == 1
    assert_sample(output, *STILL_RUNS)
    leftovers = "export ETCDCTL_USER=root:stale ETCDCTL_ENDPOINTS=${CLIENT_URL/https/http},https://127.0.0.1:x\n"
    assert_sample(lab.attempt(leftovers + RECOVER, "etcd4")[1], *STILL_RUNS)
    lab.run("etcdctl put only-primary yes")

    fence_primary(lab)
    _, advice = lab.attempt("quorate doctor --command-timeout=2s")
    assert "keep its data" in advice
    assert "aside" not in advice

    disable, stop, lift, check = commands("Undo a mistaken recovery", "recover/recovery.md")
    on_standby(lab, disable + stop)
    on_standby(lab, "start_member")  # as after a reboot
    until(lambda: lab.attempt("member_is_running", "etcd4")[0] != 0, 60, "the emptied standby did not exit")
    lab.run_on_each(lift)
    assert lab.run(check).split()[-4:] == ["after-drill", "kept", "only-primary", "replicated"]
    assert lab.run("etcdctl member list") == members
    assert "stays a learner" in on_standby(lab, ADD_LEARNER.replace("replace", "replace --yes"))
