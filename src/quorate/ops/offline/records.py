"""Checks the `key` bucket revision by revision, for stale pages and for corruption in pages without checksums.

Every etcd version follows these rules, so a violation means corruption:

- A key is a revision of 17 bytes (18 for a tombstone). A value is an encoded KeyValue; a tombstone's holds only a key.
- `mod_revision` equals the main revision that the record is stored under, and `create_revision` is not greater.
- After the compact revision there are no gaps in the main revisions (from 2) or the sub revisions (from 0).
- A put of version n is followed by version n+1 with the same `create_revision`, or by a tombstone. A put after a
  tombstone, and a key's first record if it is after the compact revision, has version 1 and was created at that
  revision.
- Keys that were converted from v2 break the last two rules; see `mvcc.converted`.
- An empty record exists only where `--bump-revision` wrote one, which also compacted up to that revision.

Not detected here: changed bytes in a value or a lease ID, or in a key that has only one record.
Source: etcd's server/storage/mvcc/kvstore.go and kvstore_txn.go.
"""

from typing import Final

from quorate.errors import CorruptError
from quorate.mvcc.converted import may_be_converted
from quorate.mvcc.record import encode_key_value, encode_tombstone, key_value_fields
from quorate.mvcc.revision import check_key, is_tombstone, main_of, sub_of
from quorate.ops.offline.files import meta_value
from quorate.storage.bolt.tx import ReadTx
from quorate.storage.schema import FINISHED_COMPACT_REV, SCHEDULED_COMPACT_REV

PROBLEMS_MAX: Final = 20


class RecordCheck:
    """Checks the bucket's pairs in ascending order. `malformed` lists undecodable records, `problems` violations.

    Without `tracks_keys`, memory is constant: `live` and `leases` stay empty, and a key's records are not compared.
    """

    def __init__(self, compacted: int, tracks_keys: bool = True) -> None:
        self.revision = 0
        self.live: set[bytes] = set()
        self.malformed: list[str] = []
        self.problems: list[str] = []
        self.of_histories: set[str] = set()  # the `problems` in which a record only does not fit its key's history
        self.leases: dict[bytes, int] = {}
        self.more = 0  # problems beyond PROBLEMS_MAX
        self.compacted = compacted  # the highest revision for which a compaction was scheduled
        self._tracks_keys = tracks_keys
        self._sub = 0
        self._converted = True  # all records so far may have been converted from v2
        self._histories: dict[bytes, tuple[int, int]] = {}  # create revision and version, zeros after a tombstone

    @staticmethod
    def of(tx: ReadTx) -> RecordCheck:
        """Return a check for a database, using the compact revision in its `meta` bucket."""
        compacted = 1
        for name in (SCHEDULED_COMPACT_REV, FINISHED_COMPACT_REV):
            stored = meta_value(tx, name)
            if stored is not None and len(stored) == 17:
                compacted = max(compacted, main_of(stored))
        return RecordCheck(compacted)

    def add(self, keys: list[bytes], values: list[bytes]) -> None:
        """Check the next pairs."""
        for key, value in zip(keys, values, strict=True):
            try:
                check_key(key)
                fields = key_value_fields(value)
            except CorruptError:
                self._note(self.malformed, f"cannot parse revision key: {key!r}")
            except ValueError as error:
                self._note(self.malformed, f"revision {_shown(key)}: cannot unmarshal value: {error}")
            else:
                self._record(key, value, fields)

    def finish(self) -> None:
        """Add the number of problems that were not listed."""
        if self.more:
            self.problems.append(f"{self.more} more invalid records are not listed")

    def _note(self, notes: list[str], text: str) -> None:
        if len(notes) < PROBLEMS_MAX:
            notes.append(text)
        else:
            self.more += 1

    def _note_history(self, text: str) -> None:
        if len(self.problems) < PROBLEMS_MAX:
            self.of_histories.add(text)
        self._note(self.problems, text)

    def _order(self, key: bytes) -> None:
        main, sub = main_of(key), sub_of(key)
        if main > self.compacted and not self._converted:
            if main == self.revision:
                wanted = (main, self._sub + 1)
            else:
                wanted = (max(self.revision, self.compacted) + 1, 0)
            if (main, sub) != wanted:
                text = f"revision {_shown(key)} follows {self.revision}/{self._sub}: revisions are missing"
                self._note(self.problems, text)
        self.revision, self._sub = main, sub

    def _record(self, key: bytes, value: bytes, fields: tuple[bytes, int, int, int, bytes, int]) -> None:
        main = main_of(key)
        name, create, mod, version, data, lease = fields
        before = self._histories.get(name)
        looks_converted = before is None and may_be_converted(main, sub_of(key), create, version, lease)
        self._converted = self._converted and looks_converted
        self._order(key)
        if not value:
            if main > self.compacted:
                self._note(self.problems, f"revision {_shown(key)}: the record is empty")
            return
        if not name:
            self._note(self.problems, f"revision {_shown(key)}: the record has no key")
            return
        if is_tombstone(key):
            if value != encode_tombstone(name):
                self._note(self.problems, f"revision {_shown(key)}: the tombstone holds more than a key")
            if not self._tracks_keys:
                return
            if main > self.compacted and not (before and before[1]):
                self._note_history(f"revision {_shown(key)}: deletes {name!r}, which does not exist")
            self._histories[name] = (0, 0)
            self.live.discard(name)
            self.leases.pop(name, None)
            return
        if mod != main:
            self._note(self.problems, f"revision {_shown(key)}: the record has the wrong mod_revision {mod}")
        elif value != encode_key_value(name, create, mod, version, data, lease):
            self._note(self.problems, f"revision {_shown(key)}: the record is not in etcd's encoding")
        if not self._tracks_keys:
            return
        is_converted = self._converted or (looks_converted and main <= self.compacted)
        if not is_converted and not self._follows(main, create, version, before):
            text = f"key {name!r} has version {version} (create_revision {create}), but {_previous(before)}"
            self._note_history(f"revision {_shown(key)}: {text}")
        self._histories[name] = (create, version)
        self.live.add(name)
        if lease:
            self.leases[name] = lease
        else:
            self.leases.pop(name, None)

    def _follows(self, main: int, create: int, version: int, before: tuple[int, int] | None) -> bool:
        if before is not None and before[1]:
            return create == before[0] and version == before[1] + 1
        if before is not None or main > self.compacted:
            return create == main and version == 1
        # Earlier versions may have been compacted.
        return (create == main) if version == 1 else (version > 1 and 1 < create < main)


def _previous(before: tuple[int, int] | None) -> str:
    """Describe a key's previous record, given as its create revision and version."""
    if before is None:
        return "it has no earlier record"
    return f"follows version {before[1]} (create_revision {before[0]})" if before[1] else "follows a deletion"


def _shown(key: bytes) -> str:
    return f"{main_of(key)}/{sub_of(key)}"
