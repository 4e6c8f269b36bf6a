"""Builds the key index from a database, and finds its free pages, in one pass.

At startup the steps run back to back. For a received snapshot they are spread over event-loop iterations.

    key bucket, ascending -> index.load -> the lease of each key        some revisions per step
    keys with a lease     -> attached to it                             some keys per step
    the keys of the index -> sorted runs -> the live and dead sets      some keys per step; see `_Order`

After the compact revision (1 if there was no compaction), no revision may be missing, and each must be a valid
successor of its key's previous one. This detects lost and stale pages, and changed ones that have no
checksums. The exception is keys that were `converted` from v2.
"""

from bisect import bisect_left
from typing import Final

from quorate.errors import LocalDamageError
from quorate.mvcc.compaction import read_meta_revision
from quorate.mvcc.converted import may_be_converted
from quorate.mvcc.key_index import KeyIndex
from quorate.mvcc.key_leases import KeyLeases
from quorate.mvcc.key_map import KeyMap
from quorate.mvcc.record import record_fields, record_fields_in
from quorate.mvcc.revision import revision_in, revision_key
from quorate.mvcc.sorted_keys import chunks_of
from quorate.sched.thresholds import thresholds
from quorate.storage.backend import Backend
from quorate.storage.bolt.cursor import Cursor
from quorate.storage.bolt.reach import Reach
from quorate.storage.schema import FINISHED_COMPACT_REV, KEY, SCHEDULED_COMPACT_REV
from quorate.storage.view import ReadView

_LAST_KEY: Final = b"\x7f" + b"\xff" * 17


class Loading:
    """An index that is being built. The results are valid once `step` has returned False."""

    def __init__(self, source: Backend | ReadView, leases: KeyLeases) -> None:
        """Start loading from `source`. Its leases must already be in `leases`, without their keys."""
        self.finished = read_meta_revision(source, FINISHED_COMPACT_REV)
        self.scheduled = read_meta_revision(source, SCHEDULED_COMPACT_REV)
        self.index = KeyIndex()
        self.current_rev = 1
        self.unattached: list[int] = []  # IDs of leases that keys refer to but that do not exist
        self.reach = Reach(source.tx.pages, source.tx.meta)  # follows the scan, while its pages are cached
        self.position: bytes = revision_key(1, 0)  # of the scan; b"" after it
        self.size = 0  # bytes of the records so far
        self._pairs = 0
        self._source = source
        self._leases = leases
        self._lease_by_key: KeyMap[int] = KeyMap()
        self._any_lease = False  # `_lease_by_key` may have entries
        self._compacted = max(self.finished, self.scheduled, 1)
        self._converted = True  # all records so far may have been converted from v2
        self._main = 0
        self._sub = 0
        self._live = _Order()
        self._dead = _Order()

    def step(self, limit: int) -> bool:
        """Load up to `limit` revisions, or do one step of a later phase. Return False when finished.

        Raises CorruptError if a record is malformed or out of sequence.
        """
        if self.position:
            cursor = self._source.cursor(KEY, self.position, _LAST_KEY, limit)
            cursor.abridges = True
            self._add(cursor)
            while self.reach.pairs < self._pairs and self.reach.step(1):
                pass
            self.position = cursor.rest
            if not self.position:
                self.current_rev = max(self._main, self.finished, self.scheduled, 1)
            return True
        if self.reach.step(limit):
            return True
        if self._any_lease:
            self._attach_some()
            return True
        live, dead = self.index.take_run()
        if live or dead:
            self._live.add(live)
            self._dead.add(dead)
            return True
        if self._live.step() or self._dead.step():
            return True
        self.index.finish_chunks(self._live.chunks, self._dead.chunks, self.current_rev)
        return False

    def _add(self, cursor: Cursor) -> None:
        index, leases, compacted = self.index, self._lease_by_key, self._compacted
        main, sub, converted = self._main, self._sub, self._converted
        while cursor.next():
            self._pairs += 1
            self.size += cursor.end_at - cursor.key_at + cursor.skipped
            before, sub_before = main, sub
            main, sub, dead = revision_in(cursor.data, cursor.key_at, cursor.value_at)
            key, create, mod, version, lease = self._fields(cursor)
            if converted:
                converted = may_be_converted(main, sub, create, version, lease) and key not in index.entries.shard(key)
            follows = index.load(key, main, sub, dead, create, version)
            if main > compacted and not converted:
                if main == before:
                    contiguous = sub == sub_before + 1
                else:
                    contiguous = sub == 0 and main == (before if before > compacted else compacted) + 1
                if not contiguous:
                    text = f"follows {before}/{sub_before}: revisions are missing"
                    raise LocalDamageError("db", -1, f"revision {main}/{sub}: {text}")
                if not follows or mod != (0 if dead else main):
                    text = f"record (version {version}, create_revision {create}) does not fit its key's history"
                    raise LocalDamageError("db", -1, f"revision {main}/{sub}: {text}")
            elif mod != main and not dead and cursor.end_at > cursor.value_at:
                raise LocalDamageError("db", -1, f"revision {main}/{sub}: the record has the wrong mod_revision {mod}")
            if lease != 0:
                leases.shard(key)[key] = lease
                self._any_lease = True
            elif self._any_lease:
                leases.shard(key).pop(key, None)
        self._main, self._sub, self._converted = main, sub, converted

    def _fields(self, cursor: Cursor) -> tuple[bytes, int, int, int, int]:
        try:
            return record_fields_in(cursor.data, cursor.value_at, cursor.end_at, cursor.skipped)
        except ValueError:
            whole = self._source.get(KEY, cursor.key()) if cursor.skipped else None  # it may have a long key
        try:
            return record_fields(whole or cursor.value())
        except ValueError as error:
            raise LocalDamageError("db", -1, f"revision {cursor.key().hex()}: {error}") from error

    def _attach_some(self) -> None:
        leases = self._leases
        popped = self._lease_by_key.pop_some(thresholds().load_run_keys)
        self._any_lease = len(popped) == thresholds().load_run_keys
        for key, lease in popped:
            if leases.exists(lease):
                leases.attach(lease, key)
            else:
                self.unattached.append(lease)


class _Order:
    """Sorts keys incrementally: runs are sorted separately, and then merged from the highest key down.

    Each step takes the keys above a cut from every run, and sorts them. The cuts come from samples of the runs, so all
    steps do about the same amount of work, however many keys there are.
    """

    def __init__(self) -> None:
        self.chunks: list[list[bytes]] = []  # ascending once `step` has returned False
        self._runs: list[list[bytes]] = []
        self._samples: list[bytes] = []
        self._merging = False

    def add(self, keys: list[bytes]) -> None:
        """Add a run of keys, in any order."""
        keys.sort()
        self._runs.append(keys)
        self._samples += keys[:: thresholds().load_sample_keys]

    def step(self) -> bool:
        """Merge the next keys. Return False if none are left."""
        if not self._merging:
            self._merging = True
            self._samples.sort()
        if not self._samples:
            return False
        samples = max(1, thresholds().load_run_keys // thresholds().load_sample_keys)
        cut = self._samples[-samples:][0]
        del self._samples[-samples:]
        part: list[bytes] = []
        for run in self._runs:
            if run and run[-1] >= cut:
                low = bisect_left(run, cut)
                part += run[low:]
                del run[low:]
        part.sort()
        self.chunks += reversed(chunks_of(part))
        if not self._samples:
            self.chunks.reverse()
        return True
