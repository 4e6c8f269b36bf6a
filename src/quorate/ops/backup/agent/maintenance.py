"""The agent's test restore, and retention after it. They run in a child process, which has a low priority and cannot
delay the uploads. It reads a `Job` as JSON from stdin, prints an `Outcome`, and exits early if stdin closes.

The child restores the newest revision from the newest snapshot, and compares the result with the cluster's HashKV. If
the archive is encrypted, it downloads each object to compare its checksum, and takes the content from the local copy.
"""

from __future__ import annotations

import json
import os
import sys
import threading
from contextlib import closing
from dataclasses import asdict, dataclass, field
from typing import IO, Final

from quorate.ops.backup.archive import Archive
from quorate.ops.backup.catalog import load_history
from quorate.ops.backup.database import Database, hash_kv
from quorate.ops.backup.errors import ArchiveError, MissingError, StoreError
from quorate.ops.backup.objects import Segment, Snapshot, snapshot_named
from quorate.ops.backup.policy import parse_policy
from quorate.ops.backup.restore import restore_file
from quorate.ops.backup.retention import prune
from quorate.ops.backup.scratch import Scratch
from quorate.ops.backup.store import CHUNK_BYTES, Store, open_store
from quorate.ops.backup.target import Point

MODULE: Final = "quorate.ops.backup.agent.maintenance"
NICENESS: Final = 15


@dataclass(frozen=True)
class Job:
    """What to check."""

    url: str
    work_dir: str
    keep: str
    history: str
    snapshot: str
    size: int  # of the snapshot and the changes since, before compression
    revision: int
    hash: int
    compact_revision: int
    descriptor: int = -1  # of the local copy
    places: dict[str, tuple[int, int]] = field(default_factory=dict)


@dataclass
class Outcome:
    """The result of a job."""

    error: str = ""
    damaged: bool = False  # the error is in the archive, so a new snapshot is needed
    prune_error: str = ""
    deleted: int = 0
    kept_since_us: int = 0


class _CopiedArchive(Archive):
    """An encrypted archive, read through the agent's local copy."""

    def __init__(self, store: Store, scratch: Scratch, job: Job) -> None:
        super().__init__(store, (), scratch)
        self._job = job

    def fetch(self, item: Snapshot | Segment) -> IO[bytes]:
        self.download(item, len)
        offset, length = self._job.places[item.name]
        file = self.scratch.buffer()
        for at in range(0, length, CHUNK_BYTES):
            file.write(os.pread(self._job.descriptor, min(CHUNK_BYTES, length - at), offset + at))
        file.seek(0)
        return file


def run_job(job: Job) -> Outcome:
    """Verify, and prune if that succeeded."""
    scratch = Scratch(job.work_dir)
    try:
        store = open_store(job.url)
        scratch.require(2 * job.size)
    except ArchiveError as error:
        return Outcome(str(error))
    archive = _CopiedArchive(store, scratch, job) if job.places else Archive(store, (), scratch)
    try:
        _verify(archive, job)
    except OSError as error:
        return Outcome(str(scratch.failure(error)))
    except ArchiveError as error:
        return Outcome(str(error), damaged=not isinstance(error, StoreError))
    try:
        pruned = prune(archive, job.history, parse_policy(job.keep))
    except ArchiveError as error:
        return Outcome(prune_error=str(error))
    return Outcome(deleted=pruned.snapshots + pruned.segments, kept_since_us=pruned.base.time_us if pruned.base else 0)


def _verify(archive: Archive, job: Job) -> None:
    base = snapshot_named(job.snapshot)
    assert base is not None, job.snapshot
    history = load_history(archive.store, job.history, lambda segment: segment.follows(base))
    history.snapshots = [each for each in history.snapshots if each.name == job.snapshot]
    if not history.snapshots:
        raise MissingError(job.snapshot)
    if job.places:
        history.segments = [each for each in history.segments if each.name in job.places]
    with archive.scratch.file() as file:
        restored = restore_file(archive, Point(history, job.revision), file)
        for error in restored.damaged:
            if not isinstance(error, MissingError) or not archive.store.exists(error.name):  # else left out above
                raise error
        with closing(Database(file, job.snapshot)) as database:
            # Upstream answers for its compact revision from a cache, with a hash over records that are deleted by now.
            if max(job.compact_revision, 0) < database.compact_revision:
                return
            found = hash_kv(database, job.compact_revision, archive.scratch)
    if found != job.hash:
        raise ArchiveError(f"revision {job.revision} restores with the hash {found}, and the cluster has {job.hash}")


def main() -> None:
    """Run the job on stdin."""
    os.nice(NICENESS)
    job = Job(**json.loads(sys.stdin.buffer.readline()))

    def exit_with_parent() -> None:
        os.read(0, 1)
        os._exit(1)

    threading.Thread(target=exit_with_parent, daemon=True).start()
    print(json.dumps(asdict(run_job(job))), flush=True)
    os._exit(0)


if __name__ == "__main__":
    main()
