"""Turns a batch into the pages of a commit, in steps, so that the event loop can do other work in between.

The batch is frozen, so it can be iterated across steps without copying it first. In each bucket the deletes are applied
first. The remaining keys mostly ascend, which is the fast path of `Bucket.append`.
"""

from collections.abc import Callable, Generator, Iterator
from itertools import islice
from typing import Final

from quorate.sched.thresholds import thresholds
from quorate.storage.batch import Batch
from quorate.storage.bolt.db import Db
from quorate.storage.bolt.tx import Bucket, Commit, WriteTx
from quorate.storage.schema import KEY

FILL_PERCENT: Final = 0.9  # of the bucket `key`, whose keys ascend


class CommitBuilder:
    """Builds the commit for one batch. Any step may raise CorruptError or ValueError.

    `fill_ns` is the time spent adding the changes to the transaction, and `spill_ns` the time spent building pages.
    """

    def __init__(self, db: Db, batch: Batch, clock: Callable[[], int]) -> None:
        self.fill_ns: int = 0
        self.spill_ns: int = 0
        self._clock: Callable[[], int] = clock
        self._filling: Generator[None, None, WriteTx] = fill(db, batch)
        self._preparing: Generator[None, None, Commit] | None = None

    def run(self, steps: int, slice_ns: int) -> Commit | None:
        """Run at most `steps` steps, for about `slice_ns`. Return the commit once it is complete."""
        now_ns = self._clock()
        end_ns = now_ns + slice_ns
        while steps > 0 and now_ns < end_ns:
            steps -= 1
            started_ns = now_ns
            preparing = self._preparing
            commit: Commit | None = None
            if preparing is None:
                self._fill()
            else:
                commit = _next(preparing)
            now_ns = self._clock()
            if preparing is None:
                self.fill_ns += now_ns - started_ns
            else:
                self.spill_ns += now_ns - started_ns
            if commit is not None:
                return commit
        return None

    def _fill(self) -> None:
        try:
            next(self._filling)
        except StopIteration as end:
            tx: WriteTx = end.value
            self._preparing = tx.preparing()


def _next(preparing: Generator[None, None, Commit]) -> Commit | None:
    try:
        next(preparing)
    except StopIteration as end:
        commit: Commit = end.value
        return commit
    return None


def fill(db: Db, batch: Batch) -> Generator[None, None, WriteTx]:
    """Add a batch to a new write transaction, and return the transaction."""
    tx = db.begin_write()
    for name in batch.created:
        tx.create_bucket(name)
    for name, changes in batch.buckets.items():
        if not changes:
            continue
        bucket = tx.bucket(name)
        if bucket is None:
            raise ValueError(f"bucket {name!r} does not exist")
        if name == KEY:
            bucket.fill = FILL_PERCENT
        keys: list[bytes] = []
        values: list[bytes] = []
        pairs = iter(changes.items())
        while _divide(pairs, bucket, keys, values):
            yield
        step = thresholds().db_commit_step_changes
        for at in range(0, len(keys), step):
            bucket.append(keys[at : at + step], values[at : at + step])
            yield
    return tx


def _divide(
    pairs: Iterator[tuple[bytes, bytes | None]], bucket: Bucket, keys: list[bytes], values: list[bytes]
) -> bool:
    """Apply the deletes among the next changes, and collect the puts. Return False if there were no more changes."""
    deleted: list[bytes] = []
    before = len(keys)
    for key, value in islice(pairs, thresholds().db_commit_step_changes):
        if value is None:
            deleted.append(key)
        else:
            keys.append(key)
            values.append(value)
    bucket.delete_all(deleted)
    return bool(deleted) or len(keys) > before
