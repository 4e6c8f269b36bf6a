"""The agent's test restore, and retention after it. They run in a child process, which has a low priority and cannot
delay the uploads. It reads a `Job` as JSON from stdin, and then its share of the time whenever the agent sends one. It
prints an `Outcome`, and exits early if stdin closes.

A new snapshot would hide damage on the cluster, because it agrees with the cluster. So the child checks two things:

1. A new snapshot has the same data as the snapshot before it with the changes in between. If those cannot be read, as
   after a takeover of an encrypted archive, it must have the state of the last test restore, unless that is compacted.
2. The newest revision, restored from the newest snapshot, has the cluster's HashKV.

A difference does not show which side is right. It is recorded as a `Disagreement`, which lasts until a person
acknowledges it, and which keeps the older side from expiring.
"""

import json
import os
import threading
from collections.abc import Iterable
from contextlib import closing, suppress
from dataclasses import asdict, dataclass, field, replace
from functools import partial
from typing import IO, Final

from quorate.base import child_bugs
from quorate.errors import CorruptError
from quorate.ops.backup.agent.anchor import AnchoredStore
from quorate.ops.backup.agent.listing_lag import wait_until_listed
from quorate.ops.backup.agent.paced_scratch import PacedScratch
from quorate.ops.backup.archive import Archive
from quorate.ops.backup.catalog import MISSING, ArchiveHistory, load_history, with_records
from quorate.ops.backup.clock import Instant
from quorate.ops.backup.database import Database, hash_kv, state_hash
from quorate.ops.backup.errors import ArchiveError, DamagedError, IdentityError, MissingError, ReplacedError, StoreError
from quorate.ops.backup.host import Host
from quorate.ops.backup.journal import disagreement_name, read_horizon, write_record
from quorate.ops.backup.objects import ENCRYPTED, Snapshot, snapshot_named
from quorate.ops.backup.policy import parse_policy
from quorate.ops.backup.records import Disagreement, StateHash
from quorate.ops.backup.replay import open_snapshot, state_at
from quorate.ops.backup.restore import restore_file
from quorate.ops.backup.retention import prune
from quorate.ops.backup.runs import runs_of
from quorate.ops.backup.scratch import Scratch
from quorate.ops.backup.store import Store, open_store
from quorate.ops.backup.target import Point
from quorate.ops.backup.times import NO_WALL, SteadyUs, WallUs

MODULE: Final = "quorate.ops.backup.agent.maintenance"
NICENESS: Final = 15
DAMAGE_MAX: Final = 3  # every head repeats them


@dataclass(kw_only=True)
class Job:
    """What to check."""

    url: str
    work_dir: str
    keep: str
    history: str
    writer: str = ""
    agent: str = ""
    snapshot: str
    previous: str = ""  # `Head.compared`
    state: StateHash = field(default_factory=StateHash)  # `Head.state`
    size: int  # of the snapshot and the changes since, before compression
    revision: int
    hash: int | None  # None if the cluster has compacted that revision
    compact_revision: int
    steady_us: SteadyUs
    identities: list[str]
    recent: list[str] = field(default_factory=list)  # the objects that a listing may still lack
    survey: bool  # also list all segments, to find the missing ones

    def __post_init__(self) -> None:
        self.state = StateHash(*self.state)  # JSON has only lists


@dataclass
class Outcome:
    """The result of a job."""

    error: str = ""
    damaged: bool = False  # the archive does not give the cluster's state, so a new snapshot is needed
    compared: bool = False  # the snapshot needs no further comparison with the previous one
    not_compared: str = ""  # why nothing was left to compare it with
    state_hash: int = 0  # at the job's revision
    prune_error: str = ""
    deleted: int = 0
    kept_since_us: WallUs = NO_WALL
    kept: list[str] = field(default_factory=list)
    damage: list[str] | None = None  # what the survey has found
    segments: int = 0  # how many it has listed
    paused_s: float = 0.0  # for clients


def run_job(job: Job, scratch: Scratch, store: Store | None = None) -> Outcome:
    """Verify, and prune if that succeeded. `store` replaces the one at the job's URL."""
    try:
        archive = Archive(AnchoredStore(store or open_store(job.url), job.snapshot), job.identities, scratch)
        scratch.require(2 * job.size)
        wait_until_listed(archive.store, [job.snapshot, *job.recent])
        history = load_history(archive.store, job.history).written_by(job.writer)
    except ArchiveError as error:
        return Outcome(str(error))
    outcome = Outcome()
    try:
        snapshot = next((each for each in history.snapshots if each.name == job.snapshot), None)
        if snapshot is None:
            raise MissingError(job.snapshot)
        with archive.snapshot(snapshot) as file:
            outcome.not_compared = _compare_with_previous(archive, history, snapshot, file, job)
            outcome.compared = True
            archive.unpacked[snapshot.name] = file
            outcome.state_hash = _compare_with_cluster(archive, history, snapshot, job)
    except OSError as error:
        return replace(outcome, error=str(scratch.failure(error)))
    except (ArchiveError, CorruptError) as error:
        return replace(outcome, error=str(error), damaged=not isinstance(error, StoreError))
    if history.is_split:  # nothing is pruned, and `rivals` reports why
        return outcome
    try:
        if job.survey:
            gaps = [each for each in history.gaps(history.windows()) if each.first <= job.revision]  # listed by now
            outcome.damage = [*history.damage(), *[str(each) for each in gaps if each.reason == MISSING]][:DAMAGE_MAX]
            outcome.segments = sum(each.count for each in history.load_segments())
        # The test restore can take minutes, in which somebody else may have pruned.
        history = with_records(history, [])
        pruned = prune(archive, history, parse_policy(job.keep), Instant(archive.store.host.now_us(), job.steady_us))
        outcome.kept = read_horizon(archive.store, job.history, []).kept
        outcome.deleted = pruned.snapshots + pruned.segments
        outcome.kept_since_us = pruned.base.time_us if pruned.base else NO_WALL
    except ReplacedError:  # the uploads report that, unless another agent has only pruned the snapshot
        pass
    except ArchiveError as error:
        outcome.prune_error = str(error)
    return outcome


def _compare_with_previous(
    archive: Archive, history: ArchiveHistory, snapshot: Snapshot, file: IO[bytes], job: Job
) -> str:
    """Record a disagreement if a new snapshot contradicts the earlier objects. Return why it cannot be compared."""
    previous = snapshot_named(job.previous)
    if previous is None or previous.name == snapshot.name or previous > snapshot:
        return ""
    if archive.store.exists(disagreement_name(previous)):  # that is why the new snapshot was taken
        return ""
    scratch = archive.scratch
    with closing(open_snapshot(file, snapshot, scratch)) as new:
        try:
            if previous.name.endswith(ENCRYPTED) and previous.writer != snapshot.writer:
                raise IdentityError("another agent has encrypted the previous snapshot")
            with state_at(archive, _point(history, previous, snapshot.revision)) as old:
                _raise_first(old.damaged.values())
                compacted = max(old.compact_revision, new.compact_revision)
                expected = hash_kv(partial(old.records, "Hashing"), old.revision, compacted, scratch)
            agrees = expected == hash_kv(new.records, new.revision, compacted, scratch)
        except StoreError:
            raise
        except (ArchiveError, OSError) as error:
            if not max(new.compact_revision, previous.revision) <= job.state.revision <= new.revision:
                return str(error)
            agrees = state_hash(new, job.state.revision, scratch) == job.state.hash
    if not agrees:
        _record(archive, previous, snapshot.revision, job)
    return ""


def _compare_with_cluster(archive: Archive, history: ArchiveHistory, snapshot: Snapshot, job: Job) -> int:
    """Restore the job's revision, and return its `state_hash`. Raises ArchiveError unless the cluster agrees."""
    scratch = archive.scratch
    with scratch.file() as file:
        _raise_first(restore_file(archive, _point(history, snapshot, job.revision), file).damaged)
        with closing(Database(file, snapshot.name)) as database:
            # Upstream answers for its compact revision from a cache, with a hash over records that are deleted by now.
            if job.hash is not None and max(job.compact_revision, 0) >= database.compact_revision:
                found = hash_kv(database.records, database.revision, job.compact_revision, scratch)
                if found != job.hash:
                    _record(archive, snapshot, job.revision, job)
                    raise ArchiveError(
                        f"revision {job.revision} restores with the hash {found}, and the cluster has {job.hash}"
                    )
            return state_hash(database, job.revision, scratch)


def _record(archive: Archive, snapshot: Snapshot, revision: int, job: Job) -> None:
    if not archive.store.exists(name := disagreement_name(snapshot)):
        write_record(archive.store, name, Disagreement(snapshot.name, revision, archive.store.host.now_us(), job.agent))


def _point(history: ArchiveHistory, base: Snapshot, revision: int) -> Point:
    """Return a revision as it is restored from one snapshot and the changes after it."""
    base = next((each for each in history.snapshots if each.name == base.name), base)  # with its size
    history = history.since(base)
    segments = history.segments(base.revision)
    if base.name.endswith(ENCRYPTED):  # the keys fit only what this writer has uploaded since it began the snapshot
        segments = (each for each in segments if each.writer == base.writer and each.last > base.revision)
    return Point(replace(history, snapshots=[base], listed=list(runs_of(segments)), part_of=None), revision)


def _raise_first(damaged: Iterable[DamagedError]) -> None:
    for error in damaged:
        raise error


def main() -> None:
    """Run the job on stdin."""
    child_bugs.install("backup")
    os.nice(NICENESS)
    # If a daemon thread holds the lock of sys.stdin, an exception ends in abort(), and a core dump has the secret keys.
    stdin = open(0, "rb", buffering=0, closefd=False)  # noqa: SIM115
    line = stdin.readline()
    if not line.endswith(b"\n"):  # the agent was killed before it had sent the job
        os._exit(1)

    job = Job(**json.loads(line))
    scratch = PacedScratch(job.work_dir, Host())

    def follow_parent() -> None:
        for share in stdin:
            scratch.share = float(share)
        os._exit(1)

    threading.Thread(target=follow_parent, daemon=True).start()
    outcome = replace(run_job(job, scratch), paused_s=scratch.paused_s)
    with suppress(BrokenPipeError):  # the agent has just been killed
        print(json.dumps(asdict(outcome)), flush=True)
    os._exit(0)


if __name__ == "__main__":
    main()
