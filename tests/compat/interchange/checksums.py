"""Verifies the checksums of a database file."""

from pathlib import Path

from quorate.storage.bolt.reach import Reach
from tests.support.bolt import open_bytes


def verified(path: Path) -> Reach:
    """Return the finished traversal of a file, which counts its bytes with and without checksums."""
    db = open_bytes(path.read_bytes(), read_only=True)
    reach = Reach(db.pages, db.meta, verifies=True)
    while reach.step(1000):
        pass
    return reach
