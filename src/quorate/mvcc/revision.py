"""Revisions and the keys of the `key` bucket (etcd: server/storage/mvcc/revision.go).

A revision is a pair (main, sub): `main` counts the transactions that changed something, `sub` the changes inside one.
Both are non-negative 63-bit integers. The bucket's keys sort like the pairs:

    | main u64 BE | 0x5f | sub u64 BE |            17 bytes: a put
    | main u64 BE | 0x5f | sub u64 BE | 0x74 |     18 bytes: a tombstone ("t")

    (2, 0) put            0000000000000002 5f 0000000000000000
    (3, 1) tombstone      0000000000000003 5f 0000000000000001 74

The meta keys scheduledCompactRev and finishedCompactRev hold a 17-byte revision with sub 0.
"""

from typing import Final

from librt.strings import BytesWriter, read_u64_be, write_u64_be

from quorate.errors import LocalDamageError

PUT_LENGTH: Final = 17
TOMBSTONE_LENGTH: Final = 18

_SUB_ZERO: Final = b"_" + bytes(8)
_SEPARATOR: Final = 0x5F
_TOMBSTONE: Final = 0x74


def revision_key(main: int, sub: int) -> bytes:
    """Return the bucket key of the put at (main, sub)."""
    if sub == 0:
        return main.to_bytes(8, "big") + _SUB_ZERO
    key = BytesWriter()
    write_u64_be(key, main)
    key.append(_SEPARATOR)
    write_u64_be(key, sub)
    return key.getvalue()


def tombstone_key(main: int, sub: int) -> bytes:
    """Return the bucket key of the tombstone at (main, sub)."""
    return main.to_bytes(8, "big") + b"_" + sub.to_bytes(8, "big") + b"t"


def main_of(key: bytes) -> int:
    """Return the main revision of a bucket key that `check_key` has accepted."""
    return _number(key, 0)


def sub_of(key: bytes) -> int:
    """Return the sub revision of a bucket key that `check_key` has accepted."""
    return _number(key, 9)


def _number(key: bytes, at: int) -> int:
    """Return the big-endian u64 at an offset. Compiled, this allocates nothing, unlike `int.from_bytes`."""
    if len(key) < at + 8:  # offline tools pass keys that are absent or corrupt
        return int.from_bytes(key[at:], "big")
    return int(read_u64_be(key, at))


def is_tombstone(key: bytes) -> bool:
    """Return whether a bucket key marks a deletion."""
    return len(key) == TOMBSTONE_LENGTH


def check_key(key: bytes) -> None:
    """Raise CorruptError unless `key` is a well-formed key of the `key` bucket."""
    if not _is_valid(key, 0, len(key)):
        raise LocalDamageError("db", -1, f"bucket key: {key!r} is not a valid revision")


def revision_in(data: bytes, start: int, end: int) -> tuple[int, int, bool]:
    """Return main and sub of the bucket key data[start:end], and whether it is a tombstone. Raises CorruptError."""
    if not _is_valid(data, start, end - start):
        check_key(data[start:end])
    return _number(data, start), _number(data, start + 9), end - start == TOMBSTONE_LENGTH


def _is_valid(data: bytes, at: int, length: int) -> bool:
    return (
        (length == PUT_LENGTH or (length == TOMBSTONE_LENGTH and data[at + 17] == _TOMBSTONE))
        and data[at + 8] == _SEPARATOR
        and data[at] < 0x80
        and data[at + 9] < 0x80
    )
