"""The outer format of a snapshot file: a database and its SHA-256 digest, optionally compressed."""

from typing import Final

DIGEST_BYTES: Final = 32
_BOLT_MAGIC: Final = b"\xed\xda\x0c\xed"  # after the 16 bytes of a meta page's header
_META_OFFSETS: Final = (0, *[1 << shift for shift in range(9, 17)])  # the second meta page, at each page size
HEAD_BYTES: Final = _META_OFFSETS[-1] + 20


def is_database(head: bytes) -> bool:
    """Return whether the first HEAD_BYTES of a file have a meta page. One is enough to recover a damaged file."""
    return any(head.startswith(_BOLT_MAGIC, offset + 16) for offset in _META_OFFSETS)


def has_digest(size: int) -> bool:
    """Return whether a file of this size ends with a SHA-256 checksum. Page sizes are multiples of 512 bytes."""
    return size % 512 == DIGEST_BYTES
