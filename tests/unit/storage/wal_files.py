"""Builds WAL entries and purges WAL files."""

from quorate.interfaces import NullLog
from quorate.raft.types import Entry
from quorate.storage.purge import Purge
from tests.support.fakes.disk import SimDisk
from tests.support.fakes.loop import FakeLoop

LOG = NullLog()
META = bytes.fromhex("08b3ffbff3b0879df3970110fdc38facb2c6cfc78501")


def entry(index: int, term: int = 1, size: int = 20) -> Entry:
    return Entry(0, term, index, bytes([1 + index % 255]) * size)


def purge(disk: SimDisk, keep: int) -> list[str]:
    loop, done = FakeLoop(), []
    job = Purge(loop, disk, "d/wal", "wal", keep, LOG)
    job.start(lambda: done.append(1))
    loop.run_until(lambda: done)
    return job.removed
