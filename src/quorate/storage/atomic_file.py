"""Replaces a small file atomically."""

from contextlib import closing

from quorate.interfaces import Disk


def replace_file(disk: Disk, path: str, temporary: str, content: bytes) -> None:
    """Write and fsync `temporary`, and rename it to `path`. The caller must fsync the directory. Raises OSError."""
    with closing(disk.open(temporary, create=True)) as file:
        file.truncate(0)
        file.write_at(content, 0)
        file.sync()
    disk.rename(temporary, path)
