"""Verifies the checksums of a database file."""

from pathlib import Path

from quorate.storage.bolt.reach import Reach
from tests.support.bolt import open_bytes, verify


def verified(path: Path) -> Reach:
    """Return the finished traversal of a file, which counts its bytes with and without checksums."""
    return verify(open_bytes(path.read_bytes(), read_only=True))
