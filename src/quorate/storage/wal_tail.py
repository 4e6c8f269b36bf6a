"""Distinguishes a torn WAL tail from corruption, using the records that follow the apparent end.

A crash can leave any subset of the sectors of the last, unsynced batch. Earlier batches are intact, because a member
writes a batch (entries, then the hard state) only after it has fsynced the previous one. If the records after the
apparent end have a hard state *between* entries, they span two batches. The first batch was then fsynced, and so was
the place where the WAL now seems to end. Only records whose checksums form a chain are counted, so other bytes cannot
give a false positive. etcd has no such check: it treats any zero word as the end, and a zeroed sector as a torn write.

    end | entry  entry  state | entry ...     corruption
    end | entry  entry  state                 may be the rest of a torn batch
"""

from __future__ import annotations

from typing import Final

import google_crc32c

from quorate.base.protowire import FieldScanner
from quorate.storage.wal_record import CRC, ENTRY, FRAME_BYTES, METADATA, SNAPSHOT, STATE

WINDOW_BYTES: Final = 1 << 20
_extend: Final = google_crc32c.extend


def proves_corruption(data: bytes) -> bool:
    """Return whether `data` has records of two batches. It starts at a multiple of 8 bytes after the apparent end."""
    size = len(data)
    if data.count(0) == size:
        return False
    at = 0
    crc = -1  # the checksum after the previous record; -1 if the preceding bytes are not a record
    stage = 0  # 1 after an entry, 2 after a hard state that follows an entry
    while at + FRAME_BYTES < size:
        kind, stored, body, end = record_at(data, at)
        if kind == 0:
            at += 8
            crc = -1
            continue
        if crc >= 0 and stored == (crc if kind == CRC else _extend(crc, body)):
            if kind == ENTRY:
                if stage == 2:
                    return True
                stage = 1
            elif kind == STATE and stage == 1:
                stage = 2
        else:
            stage = 0
        crc = stored
        at = end
    return False


def record_at(data: bytes, at: int) -> tuple[int, int, bytes, int]:
    """Return the type, stored checksum, data and end of the record at `at`. The type is 0 if there is none."""
    length = int.from_bytes(data[at : at + 7], "little")
    pad = -length & 7
    end = at + FRAME_BYTES + length + pad
    if length == 0 or end > len(data) or data[at + 7] != (0x80 | pad if pad else 0):
        return 0, 0, b"", at
    kind, crc, body = _decode(data[at + FRAME_BYTES : end - pad])
    return kind, crc, body, end


def _decode(record: bytes) -> tuple[int, int, bytes]:
    """Return the type, checksum and data of a record. The type is 0 if the bytes are not a record."""
    fields = FieldScanner(record)
    kind = crc = 0
    data = b""
    seen = 0  # the number of the previous field
    try:
        while fields.next():
            if fields.number != seen + 1:
                return 0, 0, b""
            seen = fields.number
            if seen == 1:
                kind = fields.unsigned()
            elif seen == 2:
                crc = fields.unsigned()
            elif seen == 3:
                data = fields.content()
    except ValueError:
        return 0, 0, b""
    if not 2 <= seen <= 3 or not METADATA <= kind <= SNAPSHOT or crc > 0xFFFFFFFF:
        return 0, 0, b""
    return kind, crc, data
