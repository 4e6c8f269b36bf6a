"""Follows docs/start/tutorial.md from the first start to a restore, and compares each output with the page."""

import re

import pytest

from tests.e2e.deploy.page import commands
from tests.e2e.docs.lab import STOP, healthy_count
from tests.e2e.docs.samples import assert_sample, wait_for_output, wait_for_sample

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

PAGE = "start/tutorial.md"


def repeat_until(lab, script, text):
    """Repeat a command until it succeeds and prints the text, as the page tells the reader to. Return its output."""
    return wait_for_output(lab, script, lambda output: text in output, 90, f"{script} did not print {text!r}")


def start_members(lab):
    section = "Start three members", PAGE
    _, create, start, health, enable_auth = commands(*section)  # the fixture has run the first block
    assert_sample(lab.run(create), *section)
    lab.run(start)
    output = lab.run(health)
    assert healthy_count(output) == 3
    assert_sample(output, *section, 1)
    assert_sample(lab.run(enable_auth), *section, 2)


def check_shell_functions(lab):
    assert lab.run('ARCHIVE=mine; on etcd2; echo "$ARCHIVE"') == "mine\n"
    assert "unknown member 'etcd22'" in lab.run("on etcd22; stop_member; on etcd1; member_is_running")
    assert "quorate is not on PATH" in lab.attempt("PATH=/nonexistent; . ./operator.sh")[1]


def turn_on_backups(lab):
    section = "Turn on backups", PAGE
    turn_on, listing = commands(*section)
    lab.run("quorate backup keygen backup.key")  # as after an interrupted first attempt
    assert lab.run(f'{turn_on}echo "$ARCHIVE"').endswith(f"\n{lab.directory}/archive\n")
    assert_sample(repeat_until(lab, listing, "\nrestorable"), *section)


def undo_a_mistake(lab):
    section = "Make a mistake, and undo it", PAGE
    mistake, history, undo, read = commands(*section)
    deleted, _, _, keys = commands(*section, "text")
    assert lab.run(mistake) == deleted
    output = wait_for_sample(lab, history, *section, 1)  # a member notes the time of a write up to a second later
    assert re.search(r"^ +4 .* 0 +2 +/config/db$", output, re.MULTILINE)  # the page names this revision
    assert_sample(lab.run(undo.replace("undo", "undo --yes")), *section, 2)
    assert lab.run(read) == keys


def restore(lab):
    section = "Lose all data, and restore it", PAGE
    verify, lose, restore_all, start, listing = commands(*section)
    assert_sample(repeat_until(lab, verify, "revision 5, 2 keys"), *section)
    lab.run(lose)
    assert list(lab.directory.glob("etcd*/data/member")) == []
    output = lab.run(restore_all)
    assert_sample(output, *section, 1)
    clusters = re.findall(r"for cluster (\w+), which starts at revision 1000000005", output)
    assert clusters == [clusters[0]] * 3
    assert lab.run(start) == commands(*section, "text")[2]
    output = repeat_until(lab, listing, "restorable  1000000005")
    assert f"(cluster {clusters[0]}), written last" in output
    assert_sample(output, *section, 3)


def test_tutorial_leads_to_a_backup_an_undo_and_a_restore(shell):
    start_members(shell)
    check_shell_functions(shell)
    turn_on_backups(shell)
    undo_a_mistake(shell)
    restore(shell)
    shell.run(STOP)
    assert shell.run("for member in etcd1 etcd2 etcd3; do on $member; member_is_running || echo no; done") == "no\n" * 3
