"""Tests the console's table of members, and the page of each member."""

from contextlib import closing
from dataclasses import replace

import pytest

from quorate.client import BlockingClient
from quorate.console.members import all_members, one_member
from quorate.ops.probe.access import Access
from quorate.ops.probe.recorder import Moment, Recorder
from quorate.ops.probe.sampler import Reading
from quorate.testing import EmbeddedMember
from quorate.version import VERSION
from tests.e2e.console.browser import Browser
from tests.e2e.console.pages import FITS, TEXT, navigate
from tests.e2e.console.serving import console
from tests.e2e.deploy.page import commands
from tests.e2e.docs.samples import assert_sample
from tests.support.cluster import NO_RECONFIG_CHECK, cluster
from tests.support.oracle import QUORATE, Member, run
from tests.support.ports import free_port
from tests.support.tamper import change_stored_value

LEADER = Reading("a:1", id=1, name="a", leader=1, version="3.7.4", applied=9000, read_s=0.001, in_use=10)
FOLLOWER = replace(LEADER, endpoint="b:1", id=2, name="b")


def recorded(*samples: list[Reading]) -> Recorder:
    recorder = Recorder(Access([]))
    recorder.moments.extend(Moment(5.0 * number, tuple(each)) for number, each in enumerate(samples))
    return recorder


@pytest.mark.parametrize(
    ("fields", "problems"),
    [
        ({}, []),
        ({"learner": True, "read_s": None}, []),
        ({"read_s": None}, ["reads are slow or fail"]),
        ({"leader": 0, "read_s": None, "alarms": ("etcdserver: no leader",)}, ["no leader"]),
        ({"state": "serving", "leader": 0}, ["no leader"]),
        ({"state": "diverged", "read_s": None, "applied": 1}, ["not serving (diverged)"]),
        ({"state": "other_history", "error": "refused"}, ["not serving (other_history)"]),
        ({"state": "serving", "error": "login failed", "leader": 0}, []),
        ({"applied": 1}, ["lagging"]),
        ({"alarms": ("memberID:1 alarm:NOSPACE ", "memberID:2 alarm:NOSPACE ")}, ["NOSPACE alarm"]),
    ],
)
def test_problems_of_a_responding_member_are_named(fields, problems) -> None:
    assert one_member(recorded([LEADER, replace(FOLLOWER, **fields)]), "2")["member"]["problems"] == problems


@pytest.mark.parametrize("fields", [{"quorate_version": None}, {"quorate_version": "", "proxy": True}])
def test_server_is_not_called_etcd_without_its_own_metrics(fields) -> None:
    assert all_members(recorded([replace(LEADER, **fields)]))["members"][0]["software"] == "etcd 3.7.4 or Quorate"


@pytest.mark.parametrize(
    ("state", "error", "margin"),
    [
        ("", "", 0),
        ("serving", "", 0),
        ("diverged", "", 0),
        ("not_compared", "refused", 1),
        ("other_history", "refused", 0),
    ],
)
def test_state_decides_whether_a_member_that_fails_reads_counts_toward_quorum(state, error, margin) -> None:
    third = replace(FOLLOWER, id=3, state=state, error=error, read_s=None)
    assert all_members(recorded([LEADER, FOLLOWER, third]))["margin"] == margin


def test_learner_is_unhealthy_if_the_voters_have_no_leader() -> None:
    recorder = recorded([replace(LEADER, leader=0), replace(FOLLOWER, learner=True)])
    assert one_member(recorder, "2")["member"]["problems"] == ["no leader"]


def test_member_that_reuses_an_endpoint_has_its_own_history() -> None:
    recorder = recorded([LEADER, FOLLOWER], [LEADER, replace(FOLLOWER, id=3, in_use=20)])
    old, new = one_member(recorder, "2"), one_member(recorder, "3")
    assert (old["removed"], old["series"]["in_use"]) == (True, [[10, None]])
    assert (new["removed"], new["series"]["in_use"]) == (False, [[None, 20]])


def test_member_is_not_called_removed_without_a_member_list() -> None:
    found = one_member(recorded([replace(FOLLOWER, learner=True)], [Reading("b:1", "refused")]), "2")
    assert (found["member"], found["has_member_list"]) == (None, False)


def check_page(browser: Browser, *texts: str) -> None:
    """Wait until the current page has all texts. It must fit the window, and show no missing value or error."""
    browser.until(f"{list(texts)}.every(text => {TEXT}.includes(text))", 60)
    assert browser.run(FITS)
    assert not browser.run(f"/undefined|NaN|null|false/.test({TEXT})")
    assert browser.problems == []


def shows(browser: Browser, member_id: str, *texts: str) -> None:
    """Open a member's page, or the table for "", and wait until it has all texts."""
    navigate(browser, f"#/members?id={member_id}")  # the previous page may have the same texts
    check_page(browser, *texts)


@pytest.mark.process
@pytest.mark.tier("release")
def test_pages_follow_a_mixed_cluster_through_a_failure_and_a_removal(browser: Browser) -> None:
    browser.size(390, 800)
    with cluster(["quorate", "upstream", "upstream"], [NO_RECONFIG_CHECK]) as made:
        first, second, third = map(made.id_of, made.members)
        upstream = f"etcd {made.raft_status(made.members[1]).version}"
        learner = made.id_of(made.join("quorate", "--learner"))
        with console(made.members[0].endpoint) as served:
            browser.open(served.next_address())
            assert browser.until("document.querySelector('.brand')?.textContent") == "Quorate"
            shows(browser, "", f"Quorate {VERSION} and {upstream}", "follower", "m4 learner")
            browser.until("document.querySelectorAll('.dot.up').length === 4")
            browser.click("m1")
            browser.until("document.querySelector('h1').innerText === 'm1'")
            shows(browser, first, "Healthy", f"Quorate {VERSION}", "Data volume", "p99 WAL fsync")
            shows(browser, second, "Healthy", upstream, "does not report free disk space")
            shows(browser, learner, "Healthy learner", "does not vote")
            shows(browser, "123", "Member not found")

            made.move_leader(made.members[2])
            made.members[2].kill()
            shows(browser, third, "Down", "from its last response", upstream, ", term ")
            assert served.get(f"member?id={first}")["last"]["leader_changes"] >= 1
            made.retry(made.members[0], "member", "remove", third)
            shows(browser, third, "Removed", "from its last response")


@pytest.mark.process
@pytest.mark.tier("release")
def test_pages_and_doctor_name_the_state_of_a_diverged_member(browser: Browser) -> None:
    browser.size(390, 800)
    with cluster(["quorate"] * 3) as made:
        healthy, victim, _ = made.members
        victim_id = made.id_of(victim)
        made.puts(victim, ["data"], "balance=1000")
        victim.stop()
        change_stored_value(victim.data_dir, b"data")
        victim.start(wait=False)
        with console(healthy.endpoint) as served:
            browser.open(served.next_address())
            browser.until("document.querySelector('nav')")
            shows(browser, "", "m2 follower, not serving (diverged)")
            shows(browser, victim_id, "Unhealthy follower", "Not serving (diverged)")
        report = run(*QUORATE, "doctor", f"--endpoints={healthy.endpoint}").stdout
        assert "m2 is running, but does not serve (diverged): " in report
        assert "\nstates: serving (m1, m3), diverged (m2)\n" in report


@pytest.mark.process
@pytest.mark.tier("ci")
def test_pages_show_html_in_a_name_as_text_and_a_learner_that_never_started(browser: Browser) -> None:
    name = f"<i>{'n' * 200}</i>"
    browser.size(390, 800)
    member = Member("quorate", name=name, flags=["--autopilot"])
    with closing(member), BlockingClient(member.start().endpoint) as client:
        client.member_add([f"http://127.0.0.1:{free_port()}"], learner=True)
        ids = {each.name: f"{each.ID:x}" for each in client.members()}
        with console(member.endpoint) as served:
            browser.open(served.next_address())
            check_page(browser, f"leader {name}", f"On for {name}", "has never started")  # the Overview
            shows(browser, "", f"{name} leader")
            shows(browser, ids[name], "Healthy leader", f"Cluster's leader\n{name}")
            assert browser.run("document.querySelector('h1').innerText") == name
            shows(browser, ids[""], "Learner down", "Has never started")


@pytest.mark.process
@pytest.mark.tier("ci")
def test_manual_shows_what_the_console_prints(etcd: EmbeddedMember) -> None:
    where = "Open the console", "operate/console.md"
    program, command, *flags = commands(*where)[0].replace("127.0.0.1:2379", etcd.endpoint).split()
    assert (program, command) == ("quorate", "console")
    with console(etcd.endpoint, *flags) as served:
        assert_sample(served.address, *where)
