"""Tests a follower's WAL with leader changes, local and received snapshots, and a crash at any write.

After each restart, the WAL must hold exactly what Raft had written or was about to write.
"""

import random

import pytest

from quorate.raft.types import ConfState, Entry, HardState, Snapshot
from quorate.server.consensus.received_snapshot import save_received
from quorate.sim.disk import PowerCut, SimDisk
from quorate.storage import snapfile
from quorate.storage.wal import Wal, WalOptions
from quorate.storage.wal_reader import valid_snapshots
from quorate.storage.wal_record import WalSnapshot
from tests.unit.storage.wal_files import LOG, META, entry, purge

VOTERS = ConfState([1])


class Leaders:
    """Models the current leader's Raft log across leader changes.

    The log is a list with the term of each entry. The first `committed` entries never change.
    """

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.term = 1
        self.terms = [1]
        self.committed = 0

    def advance(self, other: list[int]) -> None:
        """Randomly elect a new leader, append entries and advance the commit index.

        A new leader may start from the log `other`, if that log contains all committed entries.
        """
        rng = self.rng
        if rng.random() < 0.3:
            if other[: self.committed] == self.terms[: self.committed]:
                self.terms = rng.choice((self.terms, other))
            self.term += 1
            self.terms = [*self.terms[: rng.randrange(self.committed, len(self.terms) + 1)], self.term]
        self.terms = self.terms + [self.term] * rng.randrange(4)
        if rng.random() < 0.5 and self.terms[-1] == self.term:
            self.committed = rng.randrange(max(self.committed, self.terms.index(self.term) + 1), len(self.terms) + 1)


class Follower:
    """A follower with a WAL on a simulated disk. `possible` lists the Raft logs that a crash may leave."""

    def __init__(self, leaders: Leaders, disk: SimDisk) -> None:
        self.leaders = leaders
        self.rng = leaders.rng
        self.disk = disk
        self.times = snapfile.SaveTimes(lambda: 0)
        disk.make_dirs("d/snap")
        disk.sync_dir("")
        disk.sync_dir("d")
        self.wal = Wal.create(disk, "d/wal", META, LOG, WalOptions(segment_bytes=4096))
        self.terms: list[int] = []
        self.possible: list[list[int]] = [[]]
        self.commit = 0
        self.snapshot = 0

    def entries(self, start: int, end: int) -> list[Entry]:
        size = self.rng.choice((10, 300, 900))
        return [entry(index, self.leaders.terms[index - 1], size) for index in range(start + 1, end + 1)]

    def append(self) -> None:
        """Save the leader's entries, starting at the first one that differs from the follower's log."""
        leader_terms = self.leaders.terms
        end = self.rng.randrange(self.commit, len(leader_terms) + 1)
        same = 0
        while same < min(end, len(self.terms)) and self.terms[same] == leader_terms[same]:
            same += 1
        if same < end:
            self.possible += [leader_terms[:last] for last in range(same + 1, end + 1)]
        commit = max(self.commit, min(self.leaders.committed, end))
        self.wal.save(HardState(self.leaders.term, 0, commit), self.entries(same, end))
        self.wal.sync()
        self.commit = commit
        self.settle(leader_terms[:end] if same < end else self.terms)

    def settle(self, terms: list[int]) -> None:
        self.terms = terms
        self.possible = [terms]

    def take_snapshot(self) -> None:
        """Take a local snapshot at a random committed index."""
        index = self.rng.randrange(self.snapshot, self.commit + 1)
        if index > self.snapshot:
            snapshot = Snapshot(b"", index, self.terms[index - 1], VOTERS)
            snapfile.save(self.disk, "d/snap", snapshot, LOG, self.times)
            self.wal.save_snapshot(WalSnapshot(index, snapshot.term, VOTERS))
            self.snapshot = index
            self.wal.release_to(index)

    def receive_snapshot(self) -> None:
        """Replace the log with the leader's snapshot, unless the log already has the snapshot's last entry."""
        leader_terms, index = self.leaders.terms, self.leaders.committed
        if index <= self.commit or self.terms[:index] == leader_terms[:index]:
            return
        last = self.rng.randrange(index, len(leader_terms) + 1)
        self.possible += [leader_terms[:end] for end in range(index, last + 1)]
        state = HardState(self.leaders.term, 0, index)
        snapshot = Snapshot(b"", index, leader_terms[index - 1], VOTERS)
        save_received(self.disk, "d/snap", self.wal, LOG, snapshot, state, self.entries(index, last), self.times)
        self.commit = self.snapshot = index
        self.settle(leader_terms[:last])
        self.wal.release_to(index)

    def restart(self) -> None:
        """Reopen the WAL after a crash, and check that it holds one of the logs in `possible`."""
        found = snapfile.load_newest(self.disk, "d/snap", valid_snapshots(self.disk, "d/wal", LOG), LOG)
        start = WalSnapshot() if found is None else WalSnapshot(found.index, found.term, found.conf_state)
        self.wal, contents = Wal.open(self.disk, "d/wal", start, LOG, WalOptions(segment_bytes=4096))
        terms = self.leaders.terms[: start.index] + [entry.term for entry in contents.entries]
        assert terms in self.possible
        assert [entry.index for entry in contents.entries] == list(range(start.index + 1, len(terms) + 1))
        assert self.snapshot <= start.index <= contents.hard_state.commit <= len(terms)
        self.snapshot, self.commit = start.index, max(self.commit, contents.hard_state.commit)
        self.settle(terms)
        self.wal.save(contents.hard_state, [])


@pytest.mark.tier("ci")
@pytest.mark.parametrize("seed", range(100))
def test_follower_recovers_a_valid_raft_log_after_random_crashes(seed: int) -> None:
    rng = random.Random(seed)
    disk = SimDisk(seed)
    leaders = Leaders(rng)
    follower = Follower(leaders, disk)
    for _ in range(8):
        disk.stop_at(rng.randrange(1, 120))
        try:
            while True:
                leaders.advance(follower.terms)
                rng.choice((follower.append, follower.append, follower.take_snapshot, follower.receive_snapshot))()
                if rng.random() < 0.1:
                    purge(disk, 1)
        except PowerCut:
            pass
        disk.stop_at(None)
        if rng.random() < 0.5:
            disk.crash(rng)
        else:
            disk.kill()
        follower.restart()
