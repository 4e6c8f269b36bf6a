"""The steps in which the store is absent, is another one, lists late, or drops objects."""

import math
from contextlib import suppress

from quorate.ops.backup.archive import Archive
from quorate.ops.backup.catalog import load_histories
from quorate.ops.backup.errors import ArchiveError
from quorate.ops.backup.replay import state_at
from quorate.ops.backup.target import Target, locate
from tests.sim.archive.ledger import HOUR, MINUTE, SECOND, is_data
from tests.support.archive_state import key_values


def restored_records(world, store, revision, history):
    """Return the records of a revision, or None if the restore refuses."""
    archive = Archive(store, scratch=world.archive.scratch)
    with suppress(ArchiveError):
        point = locate(archive, load_histories(store), Target(revision, history=history))
        with state_at(archive, point) as state:
            return [world.accepted.get(each, each) for each in key_values(state)]


def expect_no_mixture(world, store, history, clusters):
    """A restore gives what one of the clusters had at that revision, or refuses."""
    for revision in {each for cluster in clusters for each in list(cluster.states)[-3:]}:
        states = [each.records(revision) for each in clusters if revision in each.states]
        assert restored_records(world, store, revision, history) in [None, *states], f"revision {revision} is a mixture"


def _is_restorable(world):
    cluster, writer = world.cluster, world.process.writer
    return restored_records(world, world.mount.store, cluster.revision, writer.history) == cluster.records(
        cluster.revision
    )


def _expect_true_metrics(world):
    status = world.process.agent.status()
    if status.revision == world.cluster.revision and not (status.verification_failed or status.problems):
        assert _is_restorable(world), "the newest write cannot be restored, and the metrics are healthy"


def _write_for(world, seconds, writes=2):
    for _ in range(writes):
        world.write()
        world.tick(verify=world.rng.random() < 0.3)
        world.wait(seconds * SECOND // writes)


def _switch(world, store, what):
    """Change the store in the middle of an upload, a snapshot, a test restore or retention."""
    world.note(f"the path leads to {what}")
    world.mount.switch(store, after=world.rng.randrange(world.rng.choice([1, 10, 200])))
    world.write()
    world.tick(verify=True)
    world.mount.switch(store)
    world.write()


def _data(store):
    return set(filter(is_data, store.objects))


def _substitute(world):
    """Replace the store, and return the new one."""
    what = world.rng.choice(["an empty store", "an unwritable store", "an older copy"])
    other = world.store.copy() if what == "an older copy" else world.new_store()
    other.changes_left = 0 if what == "an unwritable store" else math.inf
    newest = max(world.ledger.restorable(other), default=0)
    _write_for(world, world.rng.choice([2, 2 * 3600]))
    _switch(world, other, what)
    assert not newest or newest in world.ledger.restorable(other), "retention has deleted the older copy's newest state"
    _expect_true_metrics(world)
    return other


def _unlock(world):
    """A volume has no locks. A locked bucket would keep the one object by which an agent notices the change."""
    world.store.locked_s = 0


def _settle(world):
    world.wait(31 * MINUTE)
    world.tick(verify=True)


def short_absence(world):
    """The volume is remounted. That leaves no gap, even if the cluster compacts meanwhile."""
    cluster, writer = world.cluster, world.process.writer
    _substitute(world)
    first = cluster.revision
    _write_for(world, world.rng.randint(1, 25))
    cluster.compacted = cluster.revision
    world.mount.switch(world.store)
    _write_for(world, 2)
    _expect_true_metrics(world)
    assert world.process.writer is writer, "a short absence has ended the writer"
    assert {*range(first, cluster.revision + 1)} <= world.ledger.archived, "a short absence has left a gap"
    _settle(world)


def long_absence(world):
    """The agent backs up to the other store if it can, and catches up when the first one is back."""
    cluster, name = world.cluster, world.ledger.name
    _unlock(world)
    other = _substitute(world)
    first, has_loss = cluster.revision, not _data(other)
    if world.process.writer.head.snapshot not in other.objects and world.rng.random() < 0.5:
        cluster.compacted, has_loss = world.process.writer.written.revision, True
    _write_for(world, world.rng.choice([80, 3600]))
    if other.changes_left:
        assert _is_restorable(world), "the agent does not use the store that has taken the archive's place"
        world.tick(verify=True)
        has_loss &= world.terms.policy.get("all", 0) > HOUR  # otherwise they may have expired
        assert not has_loss or world.process.agent.status().problems, "no metric shows that snapshots are lost"
    else:
        cluster.compacted = cluster.revision
    expect_no_mixture(world, other, name, [cluster])
    _switch(world, world.store, "the archive")
    _expect_true_metrics(world)
    _write_for(world, 4)
    assert {*range(first, cluster.revision + 1)} <= world.ledger.archived, "the agent has not caught up"
    world.trouble()
    _settle(world)


def emptied_beside_a_clone(world):
    """A refused copy must not take the emptied archive while its owner waits."""
    _unlock(world)
    world.write()
    copy = world.cluster.copy()
    copy.address = world.new_address()
    process = world.start(copy)
    world.mount.switch(world.new_store())
    _write_for(world, 50, writes=5)
    assert process.writer is None, "a refused copy has taken the emptied archive"
    world.stop(process)
    world.mount.switch(world.store)
    _write_for(world, 4)
    world.trouble()
    _settle(world)


def late_mount(world):
    """The agent starts before its volume is mounted. The cluster may have lost its disks, and have the same ID."""
    _unlock(world)
    _write_for(world, 4, writes=4)
    original, name = world.cluster, world.ledger.name
    world.stop(world.process)
    if is_new := world.rng.random() < 0.6:
        world.cluster = world.new_cluster(original.cluster_id)
    before, can_pass = _data(world.store), original.revision < 200 and not world.wrong_clocks
    world.mount.switch(world.new_store())
    if world.rng.random() < 0.3:  # during the admission
        world.mount.switch(world.store, after=world.rng.randrange(12))
    world.start()
    if is_new and can_pass and world.process.writer and world.rng.random() < 0.5:  # only the agent saw it behind
        world.write(count=original.revision)
        world.cluster.term, world.cluster.index = original.term, original.index + 1000
        world.cluster.compacted = world.cluster.revision
    _switch(world, world.store, "the archive")
    _expect_true_metrics(world)
    _write_for(world, 80)
    world.tick(verify=True)
    expect_no_mixture(world, world.store, name, [original, world.cluster])
    if is_new:
        assert world.process.refusal, "the agent of an empty cluster goes on without an admission"
        assert _data(world.store) == before, "an empty cluster has changed the archive"
        world.stop(world.process)
        world.cluster = original
        world.start()
    world.trouble()
    _settle(world)


def mixed_copy(world):
    """The objects of a second cluster with the same ID get into a copy of the archive, as with an agent of 0.3.0."""
    _write_for(world, 4, writes=4)
    original, name = world.cluster, world.ledger.name
    world.stop(world.process)
    world.wait(MINUTE)
    second = world.new_cluster(original.cluster_id, max(original.revision - world.rng.randrange(7), 1))
    world.write(second)
    world.mount.switch(other := world.new_store())
    process = world.start(second)
    for _ in range(world.rng.randrange(6)):
        world.write(second)
        world.wait(SECOND)
    world.stop(process)
    world.mount.switch(world.store)
    mixed, names = world.store.copy(), list(other.objects)
    for each in names[world.rng.choice([1, world.rng.randrange(1, len(names))]) :]:  # the rest is under the mount point
        mixed.add(each, other.objects[each])
    expect_no_mixture(world, mixed, name, [original, second])
    world.start()
    world.trouble()


def late_listing(world):
    """Each new object is listed up to 30 s late. That causes no snapshot and no finding."""
    _settle(world)
    before, failures = world.store.objects.copy(), world.process.agent.status().errors
    world.store.lag_s = lambda: world.rng.uniform(1, 30)
    world.cluster.change_users(world.cluster.auth_enabled)  # a snapshot is due
    for _ in range(3):
        world.write()
        world.tick(verify=True)
    world.store.lag_s = lambda: 0
    repairs = [each for each in world.store.objects if "-verify-" in each and each not in before]
    assert not repairs, "a late listing has caused a snapshot"
    assert world.ledger.lost_us or world.process.agent.status().errors == failures, "a late listing is an error"
    world.wait(MINUTE)


def restart_with_late_listing(world):
    """The last heads of the stopped agent are listed while the next one starts. They are not another cluster's."""
    world.stop(world.process)
    world.start()  # with the right time
    world.wait(MINUTE)
    world.store.lag_s = lambda: 10
    for _ in range(12):
        world.wait(SECOND)
    world.stop(world.process)
    world.store.lag_s = lambda: 0
    world.cluster.term += 1
    assert not world.start().refusal, "a restarted member refuses its own archive"
    world.trouble()
    world.wait(MINUTE)


def vanishing_snapshots(world):
    """Something deletes every new snapshot for a minute."""
    world.wait(HOUR)
    repairs = 0
    for _ in range(12):
        if (name := world.process.writer.head.snapshot) in world.store.objects:
            world.lose(world.ledger, name)
            repairs += "-verify-" in name
        world.tick(verify=True)
        world.wait(5 * SECOND)
        _expect_true_metrics(world)
    assert repairs <= 7, f"the agent has uploaded {repairs} snapshots in a loop"
    _settle(world)
    _settle(world)


STORE_FAULTS = [
    short_absence,
    long_absence,
    emptied_beside_a_clone,
    late_mount,
    mixed_copy,
    late_listing,
    restart_with_late_listing,
    vanishing_snapshots,
]
