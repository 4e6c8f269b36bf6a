"""A short run of the crash test with the chart's settings, and tests that its checks detect violations."""

import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.e2e.crash.chart.checks import check_restore, wait_for_archive, wait_until_healed
from tests.e2e.crash.chart.faults import FAULTS, NETWORK, ROUND, VOLUME, Combination, kill, lose_volume, partition
from tests.e2e.crash.chart.fleet import ChartFleet
from tests.e2e.crash.chart.pod import Pod, chart_settings
from tests.e2e.crash.checks import check
from tests.e2e.crash.harness import ChartRun, Step, make_chart_plan, run


@pytest.mark.tier("ci")
def test_values_turn_on_the_features_under_test() -> None:
    settings = chart_settings()
    for name in (
        "AUTOPILOT",
        "AUTO_MEMBERSHIP",
        "BACKUP_RESTORE_IF_EMPTY",
        "CLIENT_CERT_AUTH",
        "PEER_CLIENT_CERT_AUTH",
    ):
        assert settings[f"ETCD_{name}"] == "true"
    for name in ("BACKUP_RECIPIENT", "INITIAL_ROOT_PASSWORD_FILE", "QUOTA_BACKEND_BYTES", "AUDIT_LOG"):
        assert settings[f"ETCD_{name}"]


def test_plan_is_determined_by_seed_and_has_every_fault_alone_or_in_a_survivable_pair() -> None:
    plan = list(make_chart_plan(7, 100))
    assert plan == list(make_chart_plan(7, 100))
    assert plan != list(make_chart_plan(8, 100))
    steps = [step.disturbance.faults for step in plan]
    assert {faults[0] for faults in steps[: len(ROUND)]} == set(FAULTS)
    assert {len(faults) for faults in steps} == {1, 2}
    assert max(sum(fault in group for fault in faults) for faults in steps for group in (NETWORK, VOLUME)) == 1


@pytest.mark.tier("release")
@pytest.mark.process
def test_cluster_heals_from_two_faults_and_its_restore_equals_it() -> None:
    plan = [Step(Combination((partition, kill)), False, 10), Step(Combination((partition, lose_volume)), False, 20)]
    assert run(ChartRun(ChartFleet(1)), plan).history.acknowledged > 10


@pytest.fixture
def started() -> Iterator[ChartRun]:
    with closing(ChartFleet(1)) as fleet:
        result = ChartRun(fleet)
        result.start()
        yield result


@pytest.mark.tier("release")
@pytest.mark.process
def test_step_fails_if_an_acknowledged_write_is_lost(started: ChartRun) -> None:
    def revert_all_volumes(fleet: ChartFleet, _: Pod) -> Iterator[None]:
        fleet.halt()
        for pod in fleet.members:
            shutil.copytree(pod.volume, f"{pod.volume}.old")
        started.start()
        fleet.write(fleet.members, 10)
        fleet.halt()
        for pod in fleet.members:
            shutil.rmtree(pod.volume)
            shutil.move(f"{pod.volume}.old", pod.volume)
        fleet.start_members(fleet.members)
        yield

    with pytest.raises(AssertionError, match=r"at revision 1, and \d+ was acknowledged"):
        started.disturb(1, Step(Combination((revert_all_volumes,)), quiet=True, seed=1))


@pytest.mark.tier("release")
@pytest.mark.process
def test_healing_check_fails_if_a_member_needs_an_operator(started: ChartRun) -> None:
    fleet, pod = started.fleet, started.fleet.members[0]
    fleet.remove(pod)
    pod.wait_for_log("it was removed from its cluster")
    fleet.members.insert(0, pod)
    with pytest.raises(AssertionError, match="m1 has not healed"):
        wait_until_healed(fleet, started.history, limit_s=1)


@pytest.mark.tier("release")
@pytest.mark.process
def test_restore_check_fails_if_the_archive_lacks_writes(started: ChartRun, tmp_path: Path) -> None:
    fleet = started.fleet
    wait_for_archive(fleet)
    fleet.halt()
    outdated = shutil.copytree(fleet.shared.archive, tmp_path / "archive")
    started.start()
    fleet.write(fleet.members, 10)
    check(fleet, started.history)
    with pytest.raises(AssertionError, match="the restore has None"):
        check_restore(outdated, fleet.shared.identity, started.history)
