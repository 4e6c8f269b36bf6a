"""The real agent in virtual time: two clusters in one history, and a store that hangs."""

import pytest

from quorate.ops.backup.catalog import history_names, load_histories
from quorate.ops.backup.errors import ArchiveError
from quorate.ops.backup.target import Target, locate
from tests.sim.archive.checks import doctor
from tests.sim.archive.ledger import MINUTE, SECOND
from tests.sim.archive.scenario import Scenario
from tests.sim.archive.split_steps import choose, sides, start_twin

pytestmark = pytest.mark.tier("ci")


@pytest.fixture(params=range(1, 3))
def world(request, tmp_path):
    with Scenario(request.param, str(tmp_path)) as world:
        yield world


def split(world, ahead, delay_us=0):
    """Start a copy, and let one side write. Return the copy's agent and the history, once both agents report it."""
    world.start()
    world.archive_write(MINUTE)
    twin, name = start_twin(world), world.ledger.name
    world.until(lambda: twin.writer)
    world.wait(delay_us)
    assert not any(each.agent.status().shared for each in world.processes)
    (twin if ahead == "copy" else world).cluster.write(world.rng, world.now_us)
    world.until(lambda: all(each.agent.status().shared for each in world.processes), 15 * SECOND)
    assert all(each.log.count("is split") == 1 for each in world.processes)
    return twin, name


@pytest.mark.parametrize(("ahead", "delay_us"), [("copy", 0), ("original", 0), ("copy", MINUTE)])
def test_both_agents_report_a_split_within_15_s_and_the_chosen_one_begins_a_history(world, ahead, delay_us):
    twin, name = split(world, ahead, delay_us)
    own, other = sides(world, name, [world.cluster, twin.cluster])
    assert (own in world.process.log, other in twin.log) == (True, True)
    world.stop(twin)
    choose(world, own)
    world.until(lambda: len(history_names(world.store)) == 2, 15 * SECOND)
    world.archive_write(MINUTE)
    world.check().expect_health()
    assert sides(world, name, [twin.cluster]) == [other]


def test_original_that_is_refused_after_a_restart_is_admitted_once_it_is_chosen(world):
    twin, name = split(world, "copy")
    world.stop(world.process)
    process = world.start()
    world.wait(MINUTE)
    assert "is split" in process.log
    assert "needs its own archive" not in doctor(world)
    (own,) = sides(world, name, [world.cluster])
    with pytest.raises(ArchiveError, match="is still writing"):
        choose(world, own)
    world.stop(twin)
    choose(world, own)
    world.until(lambda: world.ledger.name != name, 15 * SECOND)
    world.archive_write(MINUTE)
    world.wait(15 * SECOND)
    world.check().expect_health()


@pytest.mark.parametrize("crash", [False, True])
def test_restore_is_not_silent_if_the_original_restarts_right_after_a_write_of_the_copy(world, crash):
    world.start()
    world.archive_write(MINUTE)
    twin = start_twin(world)
    world.wait(3 * SECOND)
    twin.cluster.write(world.rng, world.now_us)
    world.until(lambda: twin.agent.status().revision == twin.cluster.revision)
    world.stop(world.process, crash)
    world.start()
    world.wait(20 * SECOND)
    (history,) = load_histories(world.store)
    assert history.is_split or (crash and "was refused" in locate(world.archive, [history], Target()).warnings[0])


def test_agent_notices_a_copy_that_ran_while_it_was_paused(world):
    world.start()
    world.archive_write(MINUTE)
    twin = start_twin(world)
    original = world.process
    original.is_paused = True
    twin.cluster.write(world.rng, world.now_us)
    world.until(lambda: twin.agent.status().revision == twin.cluster.revision)
    world.stop(twin)
    world.wait(5 * MINUTE)
    original.is_paused = False
    world.until(lambda: "is split" in original.log, 15 * SECOND)


@pytest.mark.parametrize("enabled", [False, True])
@pytest.mark.parametrize("error_us", [0, -60 * MINUTE, 60 * MINUTE])
def test_original_takes_one_snapshot_after_that_of_a_copy_with_other_users(world, enabled, error_us):
    def snapshots():
        return load_histories(world.store)[0].snapshots

    world.cluster.change_users(enabled)
    world.start()
    world.archive_write(MINUTE)
    twin = start_twin(world)
    world.until(lambda: twin.writer)
    world.set_clock(twin.machine, error_us, 60 * MINUTE)
    twin.cluster.change_users(enabled)
    world.until(lambda: snapshots()[-1].writer == twin.writer.head.writer)
    world.stop(twin)
    before = snapshots()
    world.wait(10 * MINUTE)
    assert [each.writer for each in snapshots()[len(before) :]] == [world.process.writer.head.writer]


def test_agents_of_one_cluster_that_overlap_report_no_split(world):
    processes = [*world.start_members(3), world.start(supervised=False)]
    for number in range(120):
        if number % 10 == 0:
            world.elect(world.rng.randint(1, 3))
        world.cluster.write(world.rng, world.now_us)
        world.wait(SECOND // 2)
    assert sum(each.log.count("backing up {'archive'") for each in processes) > 4
    assert not [name for name in world.store.objects if "/splits/" in name]


@pytest.mark.parametrize(("member", "activity"), [(1, "upload"), (2, "read the archive")])
def test_store_that_hangs_is_reported_after_30_s(world, member, activity):
    process = world.start_members(2)[member - 1]
    world.archive_write(MINUTE)
    world.wait(10 * SECOND)
    process.machine.store.hangs = True
    world.wait(29 * SECOND)
    assert not process.agent.status().errors
    world.until(lambda: process.agent.status().errors, 10 * SECOND)
    assert f"failed to {activity}; retrying {{'error': 'it has taken 30 s so far" in process.log
    process.machine.store.hangs = False
    world.until(lambda: not process.agent.status().error, 10 * SECOND)
    world.archive_write(10 * SECOND)
