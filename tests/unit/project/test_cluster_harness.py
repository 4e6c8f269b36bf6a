"""The decisions of `make cluster` that need no cluster."""

import os

import pytest

from tests.cluster import host
from tests.cluster.results import Attempt, Outcome, longest_pause, longest_pause_while_running


def attempts(seconds):
    """Return one attempt for each second: written, failed or unreachable."""
    outcomes = {"w": Outcome.WRITTEN, "f": Outcome.FAILED, "-": Outcome.UNREACHABLE}
    return [Attempt(second, outcomes[letter]) for second, letter in enumerate(seconds)]


@pytest.mark.parametrize(("seconds", "overall", "running"), [("wfffw", 4, 4), ("w--ffww", 5, 1), ("wff--w", 5, 3)])
def test_downtime_of_a_member_is_no_pause_but_a_stall_before_it_is(seconds, overall, running):
    assert longest_pause(attempts(seconds)) == overall
    assert longest_pause_while_running(attempts(seconds)) == running


def test_with_cgroup_v1_nodes_stay_below_the_callers_groups(tmp_path):
    own = tmp_path / "own"
    own.write_text("4:cpu,cpuacct:/a\n3:cpuset,pids:/\n2:name=systemd:/b:c\n0::/\n")
    assert host.cgroup_parents(tmp_path, own) == []
    own.write_text("5:memory:/a\n" + own.read_text())
    expected = ["memory/a", "cpu,cpuacct/a", "cpuset,pids", "systemd/b:c"]
    assert host.cgroup_parents(tmp_path, own) == [tmp_path / each for each in expected]


def test_with_cgroup_v2_nodes_go_below_the_nearest_group_with_all_controllers(tmp_path):
    own = tmp_path / "own"
    own.write_text("0::/slice/scope\n")
    (tmp_path / "slice/scope").mkdir(parents=True)
    (tmp_path / "cgroup.controllers").touch()
    for group in ("", "slice", "slice/scope"):
        (tmp_path / group / "cgroup.subtree_control").write_text("memory pids")
    assert host.cgroup_parents(tmp_path, own) == []
    for group in (tmp_path, tmp_path / "slice"):
        (group / "cgroup.subtree_control").write_text("cpuset cpu io memory pids")
        assert host.cgroup_parents(tmp_path, own) == [group]


def test_an_ordinary_user_is_told_that_root_is_needed(monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert host.unsupported_reason() == "it needs root on Linux"
