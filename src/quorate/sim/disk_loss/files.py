"""Copies and damages the files of a member. All changes are durable, and count as no disk operation."""

import random
from contextlib import closing
from typing import Final

from quorate.errors import CorruptError
from quorate.interfaces import NullLog
from quorate.sim.disk import SimDisk
from quorate.storage.bolt.db import Db
from quorate.storage.bolt.freelist import USED
from quorate.storage.bolt.reach import Reach
from quorate.storage.schema import KEY

DATABASE: Final = "d/member/snap/db"
_PAGE: Final = 4096

Image = dict[str, bytes]
"""The contents of files, by path."""


def image_of(disk: SimDisk, directory: str = "d") -> Image:
    """Return all files below a directory, as an atomic volume snapshot has them."""
    image: Image = {}
    for name in disk.list_dir(directory) if disk.exists(directory) else ():
        path = f"{directory}/{name}"
        image.update(image_of(disk, path) if disk.is_directory(path) else {path: disk.content(path)})
    return image


def data_of(image: Image) -> list[bytes]:
    """Return the contents of the databases and WAL segments in an image."""
    return [content for path, content in image.items() if path.endswith(("/db", ".wal"))]


def install(disk: SimDisk, image: Image) -> None:
    """Write an image to an empty disk."""
    for path, content in image.items():
        folders = path.split("/")[:-1]
        disk.make_dirs("/".join(folders))
        for depth in range(len(folders)):
            disk.sync_dir("/".join(folders[:depth]))
        disk.write(path, content)


def shorten_wal(disk: SimDisk, segment_bytes: int) -> None:
    """Truncate the WAL of an offline command. Most of its segment is only preallocated, and slow to copy."""
    for name in disk.list_dir("d/member/wal"):
        with closing(disk.open(f"d/member/wal/{name}")) as segment:
            segment.truncate(segment_bytes)
            segment.sync()


def value_of(key: bytes, flipped: bool = False) -> bytes:
    """Return the value that is written for a key, or the one that a wrong apply stores."""
    return b"<%s=%d>" % (key, flipped)


def _copy_database(disk: SimDisk) -> SimDisk:
    """Return a disk with a copy of the database named "db", which a running member has not locked."""
    scratch = SimDisk()
    scratch.write("db", disk.content(DATABASE))
    return scratch


def is_intact(disk: SimDisk) -> bool:
    """Return whether the pages in use pass all checks."""
    try:
        return not any(Db.open(_copy_database(disk), "db", NullLog(), read_only=True).check())
    except CorruptError:
        return False


def flip_bit(disk: SimDisk, rng: random.Random) -> bool:
    """Flip a bit in the data of a page in use, also under a running member. Return False if it is damaged already."""
    if not is_intact(disk):
        return False
    db = Db.open(_copy_database(disk), "db", NullLog(), read_only=True)
    reach = Reach(db.pages, db.meta)
    reach.step(db.meta.high_water)
    used = [pgid * _PAGE for pgid in range(2, db.meta.high_water) if reach.states[pgid] == USED]
    offsets = [
        at for start in used for at in range(start, start + len(db.pages.read(start, start + _PAGE).rstrip(b"\0")))
    ]
    disk.flip(DATABASE, rng.choice(offsets), rng.randrange(8))
    return True


def flip_value(disk: SimDisk, key: bytes) -> bool:
    """Store another value for a key, with valid checksums, as a wrong apply does. Return whether the key was there."""
    if not is_intact(disk):
        return False
    scratch = _copy_database(disk)
    db = Db.open(scratch, "db", NullLog())
    with closing(db.begin_read()) as old:
        tree = old.bucket(KEY)
        rows = [row for row in tree.range(b"", None) if value_of(key) in row[1]] if tree else []
    if not rows:
        return False
    tx = db.begin_write()
    for revision, record in rows:
        tx.create_bucket(KEY).put(revision, record.replace(value_of(key), value_of(key, flipped=True)))
    tx.prepare().write()
    disk.write(DATABASE, scratch.content("db"))
    return True


def damage_database(disk: SimDisk, rng: random.Random) -> None:
    """Zero a page, both meta pages or all others, or truncate the file."""
    content = bytearray(disk.content(DATABASE))
    used = max(2, len(content.rstrip(b"\0")) // _PAGE + 1)
    page = rng.randrange(used)
    first, end = rng.choice(((page, page + 1), (0, 2), (2, used), (page, None)))
    content[first * _PAGE : None if end is None else end * _PAGE] = bytes(0 if end is None else (end - first) * _PAGE)
    disk.write(DATABASE, bytes(content))


def damage_wal(disk: SimDisk, rng: random.Random) -> None:
    """Flip a bit in the newest WAL segment. In its last record, that can look like a torn write."""
    path = max(path for path in image_of(disk, "d/member/wal") if path.endswith(".wal"))
    disk.flip(path, rng.randrange(len(disk.content(path).rstrip(b"\0"))), rng.randrange(8))
