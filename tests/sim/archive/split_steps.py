"""The step in which a copy runs beside its original, with the same URLs and the same Raft term."""

from quorate.ops.backup.catalog import acknowledge, load_histories
from quorate.ops.backup.target import Target, choose_history
from tests.sim.archive.checks import Check
from tests.sim.archive.ledger import DAY, MINUTE, SECOND
from tests.sim.archive.store_steps import expect_no_mixture, restored_records


def start_twin(world, **flags):
    """Stop the agent, copy the disks, and start both clusters. Return the copy's agent. `flags` are the original's."""
    world.stop(world.process)
    twin = world.cluster.copy()
    twin.is_twin, world.cluster.term = True, twin.term
    world.start(**flags)
    world.wait(10 * SECOND)
    return world.start(twin)


def sides(world, name, clusters):
    """Return the value of --history that restores the newest state of each cluster."""
    (history,) = [each for each in load_histories(world.store) if each.name == name]
    states = {each.label: restored_records(world, world.store, 0, each.label) for each in history.by_lineage()}
    found = [[label for label, state in states.items() if state == each.records(each.revision)] for each in clusters]
    assert all(found), f"a side of the split cannot be restored from {list(states)}"
    return [each[0] for each in found]


def choose(world, label):
    world.note(f"a person chooses {label}")
    acknowledge(choose_history(load_histories(world.store), Target(history=label)))


def cold_copy(world):
    """Both write to one history. No restore mixes them or picks one, and both are kept until a person chooses."""
    world.wait(16 * MINUTE)  # the refusal of an earlier copy at this address expires
    world.write()
    process = start_twin(world)
    if process.writer is not None:
        world.reached["splits"] += 1
        _split(world, process)
    else:
        world.stop(process)
    world.trouble()
    world.wait(MINUTE)


def _split(world, process):
    rng, name, clusters = world.rng, world.ledger.name, [world.cluster, process.cluster]
    for _ in range(rng.randint(1, 5)):
        world.write(cluster := rng.choice(clusters), rng.randint(1, 3))
        if rng.random() < 0.5:  # it takes a snapshot
            cluster.change_users(cluster.auth_enabled)
            world.wait(6 * MINUTE)
    unrecorded = world.store.copy()  # as with agents that do not look for a split
    unrecorded.delete([each for each in unrecorded.objects if "/splits/" in each])
    expect_no_mixture(world, unrecorded, name, clusters)
    world.wait(15 * SECOND)
    for _ in range(2):
        world.tick(verify=True)
        assert restored_records(world, world.store, 0, name) is None, "a restore chooses a side of the split"
        assert all(each.agent.status().shared for each in world.processes), "the metrics do not show the split"
        Check(world).expect_finding("is split", "two clusters write to one history")
        own, _ = sides(world, name, clusters)
        world.wait(rng.choice([MINUTE, 100 * DAY]))
    world.stop(process)
    choose(world, own)
    world.tick(verify=True)
    world.tick(verify=True)
    assert world.ledger.name != name, "the chosen cluster does not begin a new history"
