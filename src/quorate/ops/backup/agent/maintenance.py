"""The agent's test restore, and retention after it. They run in a child process, which has a low priority and cannot
delay the uploads. It reads a `Job` as JSON from stdin, prints an `Outcome`, and exits early if stdin closes.

The child restores the newest revision from the newest snapshot, and compares the result with the cluster's HashKV.
"""

from __future__ import annotations

import json
import os
import sys
import threading
from contextlib import closing, suppress
from dataclasses import asdict, dataclass, field, replace
from typing import Final

from quorate.ops.backup.archive import Archive
from quorate.ops.backup.catalog import MISSING, History, load_history
from quorate.ops.backup.clock import Instant
from quorate.ops.backup.database import Database, hash_kv
from quorate.ops.backup.errors import ArchiveError, MissingError, StoreError
from quorate.ops.backup.journal import read_horizon
from quorate.ops.backup.objects import now_us
from quorate.ops.backup.policy import parse_policy
from quorate.ops.backup.restore import restore_file
from quorate.ops.backup.retention import prune
from quorate.ops.backup.runs import runs_of
from quorate.ops.backup.scratch import Scratch
from quorate.ops.backup.store import open_store
from quorate.ops.backup.target import Point

MODULE: Final = "quorate.ops.backup.agent.maintenance"
NICENESS: Final = 15
DAMAGE_MAX: Final = 3  # every head repeats them


@dataclass(frozen=True, kw_only=True)
class Job:
    """What to check."""

    url: str
    work_dir: str
    keep: str
    history: str
    snapshot: str
    size: int  # of the snapshot and the changes since, before compression
    revision: int
    hash: int | None  # None if the cluster has compacted that revision
    compact_revision: int
    steady_us: int
    identities: list[str]
    survey: bool  # also list all segments, to find the missing ones


@dataclass
class Outcome:
    """The result of a job."""

    error: str = ""
    damaged: bool = False  # the error is in the archive, so a new snapshot is needed
    prune_error: str = ""
    deleted: int = 0
    kept_since_us: int = 0
    kept: list[str] = field(default_factory=list)
    damage: list[str] | None = None  # what the survey has found
    segments: int = 0  # how many it has listed


def run_job(job: Job) -> Outcome:
    """Verify, and prune if that succeeded."""
    scratch = Scratch(job.work_dir)
    try:
        archive = Archive(open_store(job.url), job.identities, scratch)
        scratch.require(2 * job.size)
        history = load_history(archive.store, job.history)
    except ArchiveError as error:
        return Outcome(str(error))
    try:
        _verify(archive, history, job)
    except OSError as error:
        return Outcome(str(scratch.failure(error)))
    except ArchiveError as error:
        return Outcome(str(error), damaged=not isinstance(error, StoreError))
    outcome = Outcome()
    try:
        if job.survey:
            gaps = [str(each) for each in history.gaps(history.windows()) if each.reason == MISSING]
            outcome.damage = [*history.damage(), *gaps][:DAMAGE_MAX]
            outcome.segments = sum(each.count for each in history.load_segments())
        # The test restore can take minutes, in which somebody else may have pruned.
        history = replace(history, horizon=read_horizon(archive.store, job.history, []))
        pruned = prune(archive, history, parse_policy(job.keep), Instant(now_us(), job.steady_us))
        outcome.kept = read_horizon(archive.store, job.history, []).kept
        outcome.deleted = pruned.snapshots + pruned.segments
        outcome.kept_since_us = pruned.base.time_us if pruned.base else 0
    except ArchiveError as error:
        outcome.prune_error = str(error)
    return outcome


def _verify(archive: Archive, history: History, job: Job) -> None:
    base = next((each for each in history.snapshots if each.name == job.snapshot), None)
    if base is None:
        raise MissingError(job.snapshot)
    history = history.since(base)
    segments = history.segments(base.revision)
    if job.identities:  # they fit only what this writer has uploaded since it began the snapshot
        segments = (each for each in segments if each.writer == base.writer and each.last > base.revision)
    history = replace(history, snapshots=[base], listed=list(runs_of(segments)), part_of=None)
    with archive.scratch.file() as file:
        restored = restore_file(archive, Point(history, job.revision), file)
        if restored.damaged:
            raise restored.damaged[0]
        with closing(Database(file, job.snapshot)) as database:
            # Upstream answers for its compact revision from a cache, with a hash over records that are deleted by now.
            if job.hash is None or max(job.compact_revision, 0) < database.compact_revision:
                return
            found = hash_kv(database, job.compact_revision, archive.scratch)
    if found != job.hash:
        raise ArchiveError(f"revision {job.revision} restores with the hash {found}, and the cluster has {job.hash}")


def main() -> None:
    """Run the job on stdin."""
    os.nice(NICENESS)
    line = sys.stdin.buffer.readline()
    if not line.endswith(b"\n"):  # the agent was killed before it had sent the job
        os._exit(1)

    def exit_with_parent() -> None:
        os.read(0, 1)
        os._exit(1)

    threading.Thread(target=exit_with_parent, daemon=True).start()
    outcome = run_job(Job(**json.loads(line)))
    with suppress(BrokenPipeError):  # the agent has just been killed
        print(json.dumps(asdict(outcome)), flush=True)
    os._exit(0)


if __name__ == "__main__":
    main()
