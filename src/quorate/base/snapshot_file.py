"""The outer format of a snapshot file: a database and its SHA-256 digest, optionally compressed."""

from typing import Final

DIGEST_BYTES: Final = 32


def has_digest(size: int) -> bool:
    """Return whether a file of this size ends with a SHA-256 checksum. Page sizes are multiples of 512 bytes."""
    return size % 512 == DIGEST_BYTES
