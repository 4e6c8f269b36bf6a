"""Copies and damages the files of a member. All changes are durable, and count as no disk operation."""

import random
from contextlib import closing
from typing import Final

from quorate.errors import CorruptError
from quorate.interfaces import NullLog
from quorate.sim.disk import SimDisk
from quorate.storage.bolt.db import Db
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
    """Return the value that is written for a key, or that value with one bit flipped."""
    return b"<%s=%d>" % (key, flipped)


def flip_value(disk: SimDisk, key: bytes) -> bool:
    """Store another value for a key, with valid checksums, as a wrong apply does. Return whether the key was there."""
    scratch = SimDisk()
    scratch.write("db", disk.content(DATABASE))
    try:
        db = Db.open(scratch, "db", NullLog())
        with closing(db.begin_read()) as old:
            tree = old.bucket(KEY)
            rows = [row for row in tree.range(b"", None) if value_of(key) in row[1]] if tree else []
    except CorruptError:
        return False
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
