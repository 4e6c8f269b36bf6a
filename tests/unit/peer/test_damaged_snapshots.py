"""A damaged database does not spread: its sender stops, and its receiver refuses it."""

import re

from quorate.errors import LocalDamageError
from quorate.peer.snapsend import SILENCE_NS
from tests.support.data_directories import DB
from tests.support.fakes.loop import MS, SECOND
from tests.support.node import interpreted_only
from tests.support.peer_cluster import PeerCluster

VICTIM = b"a value to damage"


def lagging_cluster():
    """Return a cluster, its leader, and a partitioned follower that needs a snapshot."""
    cluster = PeerCluster()
    leader, follower = cluster.leader_server(), cluster.followers()[0]
    cluster.partitioned = {follower.config.name}
    for conn in cluster.connections:
        conn.pump()
    for number in range(120):
        cluster.wait(cluster.put(leader.config.name, b"k%d" % number, VICTIM if number == 3 else bytes(200)))
        cluster.loop.advance(5 * MS)
    cluster.loop.advance(SECOND)
    return cluster, leader, follower


def flip(disk, path):
    for found in re.finditer(VICTIM, disk.content(path)):
        disk.flip(path, found.start())


def before_verification(cluster, monkeypatch, act):
    """Call `act` once, instead of the receiver's first step, with a function that starts that step."""
    read = cluster.loop.read

    def intercept(job, done):
        if job.__name__ == "verify":
            monkeypatch.undo()
            act(lambda: read(job, done))
        else:
            read(job, done)

    monkeypatch.setattr(cluster.loop, "read", intercept)


def test_a_leader_stops_instead_of_completing_a_damaged_snapshot():
    cluster, leader, follower = lagging_cluster()
    flip(cluster.disks[leader.config.name], DB)
    cluster.partitioned = set()
    cluster.loop.advance(5 * SECOND)
    error = cluster.loop.fatal_error
    assert isinstance(error, LocalDamageError)
    assert (error.path, '"k3"' in error.text) == (DB, True)
    assert follower.node.raft.log.committed < 20


def test_a_follower_refuses_a_damaged_snapshot_keeps_running_and_takes_the_next(monkeypatch):
    cluster, leader, follower = lagging_cluster()
    disk = cluster.disks[follower.config.name]

    def downloads():
        return [name for name in disk.list_dir("d/member/snap") if name.startswith("tmp") or name.endswith(".db")]

    def damage(resume):
        (name,) = downloads()
        flip(disk, f"d/member/snap/{name}")
        resume()

    before_verification(cluster, monkeypatch, damage)
    cluster.partitioned = set()
    cluster.loop.run_until(cluster.converged)
    received = cluster.networks[follower.config.name].snapshots_received[leader.member_id]
    assert (received.failures, received.success) == (1, 1)
    assert len(cluster.hashes()) == 1
    assert not downloads()


@interpreted_only
def test_a_sender_waits_for_the_verification_of_a_large_database(monkeypatch):
    cluster, leader, follower = lagging_cluster()
    with monkeypatch.context() as inner:
        before_verification(cluster, inner, lambda resume: cluster.loop.later(SILENCE_NS + 5 * SECOND, resume))
        monkeypatch.setattr("quorate.peer.snapsend.VERIFIED_BYTES_PER_S", 1000)
        cluster.partitioned = set()
        cluster.loop.run_until(cluster.converged)
    assert cluster.networks[leader.config.name].snapshots_sent[follower.member_id].failures == 0
