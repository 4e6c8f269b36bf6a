"""Reads whatever records a damaged WAL still has, for `quorate recover`. A member never starts from the result.

Each record stores the running checksum, so reading can resume after damage: a record is verified by the checksum that
is stored in the record before it. Only the first record after a stretch without any cannot be verified.
"""

import re
from typing import Final

import google_crc32c

from quorate.interfaces import Disk
from quorate.raft.codec import decode_entry
from quorate.raft.types import ENTRY_CONF_CHANGE, ENTRY_NORMAL, Entry
from quorate.storage.wal_reader import decode_state
from quorate.storage.wal_record import (
    CRC,
    ENTRY,
    FRAME_BYTES,
    METADATA,
    SNAPSHOT,
    STATE,
    WalSnapshot,
    decode_wal_snapshot,
    parse_wal_name,
)
from quorate.storage.wal_tail import record_at

_NOT_ZERO: Final = re.compile(rb"[^\0]")
_extend: Final = google_crc32c.extend


class WalScan:
    """The verified records of all segments in a directory, which may be missing."""

    def __init__(self, disk: Disk, directory: str) -> None:
        """Raises OSError."""
        self.metadata: bytes = b""
        self.entries: dict[int, Entry] = {}  # by index, without overwritten ones
        self.snapshots: list[WalSnapshot] = []
        self.term: int = 0  # the highest of any record
        self.commit: int = 0
        self.last_index: int = 0  # the highest that any record mentions
        self.is_restored: bool = False  # only a restore writes a snapshot record or a vote in term 1
        self.ends_in_gap: bool = False  # unreadable bytes follow the last entry
        self._after_gap: set[int] = set()  # the indexes of entries that follow unreadable bytes
        for name in disk.list_dir(directory) if disk.exists(directory) else []:
            if parse_wal_name(name) is not None:
                self._segment(disk.read(f"{directory}/{name}"))

    def _segment(self, data: bytes) -> None:
        at = 0
        crc = -1  # stored in the previous record; -1 if the preceding bytes are not a record
        while at < len(data):
            kind, stored, body, end = record_at(data, at)
            if kind == 0:
                found = _NOT_ZERO.search(data, at)
                if found is None:
                    break
                self.ends_in_gap = True
                at = max(at + FRAME_BYTES, found.start() & -FRAME_BYTES)
                crc = -1
                continue
            is_verified = not body if kind == CRC else crc >= 0 and stored == _extend(crc, body)
            if not is_verified or not self._take(kind, body):
                self.ends_in_gap = True
            crc = stored
            at = end
        if at == 0:
            self.ends_in_gap = True  # every segment begins with records

    def _take(self, kind: int, body: bytes) -> bool:
        """Process a record. Return False if it is not of its type, which has no checksum."""
        try:
            if kind == ENTRY:
                return self._entry(decode_entry(body))
            if kind == STATE:
                state = decode_state(body)
                self.is_restored = self.is_restored or (state.term == 1 and state.vote != 0)
                self.commit = max(self.commit, state.commit)
                self._reached(state.term, state.commit)
            elif kind == SNAPSHOT:
                return self._snapshot(decode_wal_snapshot(body))
            elif kind == METADATA:
                self.metadata = self.metadata or body
                return body == self.metadata
        except ValueError:
            return False
        return True

    def _reached(self, term: int, index: int) -> None:
        self.term = max(self.term, term)
        self.last_index = max(self.last_index, index)

    def _entry(self, entry: Entry) -> bool:
        if entry.term == 0 or entry.index == 0 or entry.type > ENTRY_CONF_CHANGE:
            return False
        if entry.type != ENTRY_NORMAL and not entry.data:
            return False
        old = self.entries.get(entry.index)
        if old is not None and (old.term != entry.term or old.data != entry.data):
            for index in [each for each in self.entries if each > entry.index]:
                del self.entries[index]
            self.last_index = max(entry.index, self.commit)
        self.entries[entry.index] = entry
        if self.ends_in_gap:
            self._after_gap.add(entry.index)
        self.ends_in_gap = False
        self._reached(entry.term, entry.index)
        return True

    def _snapshot(self, snapshot: WalSnapshot) -> bool:
        if snapshot.term > 1 << 48 or (snapshot.index == 0) != (snapshot.term == 0):
            return False
        self.snapshots.append(snapshot)
        self.is_restored = self.is_restored or snapshot.term == 1
        self._reached(snapshot.term, snapshot.index)
        old = self.entries.get(snapshot.index)
        if old is not None and old.term != snapshot.term:
            del self.entries[snapshot.index]  # a leader's snapshot; later entries do not continue this log
        return True

    def following(self, index: int, term: int) -> list[Entry]:
        """Return the entries that continue a state without a gap. `term` is that of its last entry; 0 if unknown."""
        own = self.entries.get(index)
        if own is not None and term != 0 and own.term != term:
            return []
        found: list[Entry] = []
        entry = self.entries.get(index + 1)
        while entry is not None and entry.term >= term:
            # A term begins with an empty entry. If that is missing, the gap hides entries that replaced earlier ones.
            if entry.index in self._after_gap and entry.term > term > 0 and entry.data:
                break
            found.append(entry)
            term = entry.term
            entry = self.entries.get(entry.index + 1)
        return found
