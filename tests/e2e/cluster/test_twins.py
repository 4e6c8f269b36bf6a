"""Members that were restored without member flags, on real processes. The simulator covers the orders of events."""

import shutil

import pytest

from tests.e2e.cluster.automatic import automatic, read_everywhere, voter_ids, wait_for_reason
from tests.support.oracle import QUORATE, run, running
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("release")]


@pytest.fixture
def restored(tmp_path):
    snapshot = str(tmp_path / "snapshot.db")
    with running("quorate") as source:
        for command in (["put", "data", "x"], ["snapshot", "save", snapshot]):
            assert run(*QUORATE, "ctl", f"--endpoints={source.endpoint}", *command).returncode == 0
    with automatic() as cluster:
        for member in cluster.members:
            done = run(*QUORATE, "utl", "snapshot", "restore", snapshot, f"--data-dir={member.data_dir}")
            assert done.returncode == 0, done.stderr
        yield cluster


def test_twins_yield_to_the_one_with_a_write_and_join_it_when_emptied(restored):
    *others, written = restored.members
    restored.puts(written.start(), ["new"])
    for member in others:
        member.start(wait=False)
        assert member.process.wait(30) != 0
        assert "to restore correctly" in member.log()
        assert "ready to serve client requests" not in member.log()
    others[0].start(wait=False)
    wait_for_reason(others[0], f"m3 at {written.peer_url} has the same cluster ID and member ID")
    for member in others:
        member.kill()
        shutil.rmtree(member.data_dir)
        member.start(wait=False)
    voter_ids(restored)
    read_everywhere(restored)


def test_twins_that_both_have_writes_serve_and_report_it(restored):
    first, second, _ = restored.members
    restored.puts(first.start(), ["one"])
    first.stop()
    restored.puts(second.start(), ["other"])
    assert second.metric("quorate_server_twins") == 0
    first.start()
    for member in (first, second):
        until(lambda member=member: member.metric("quorate_server_twins") == 1, 20, member.log_tail)
        member.wait_for_log("this member has a twin")
        restored.puts(member, ["more"])
    assert "another process serves with" in run(*QUORATE, "doctor", f"--endpoints={first.endpoint}").stdout
