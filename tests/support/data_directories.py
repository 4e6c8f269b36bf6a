"""Builds data directories on a simulated disk: used ones, and ones restored from a snapshot."""

from contextlib import closing

from quorate.interfaces import NullLog
from quorate.ops.offline.restore import RestoreOptions, restore
from quorate.server.shared.config import ServerConfig
from tests.support.fakes.disk import SimDisk
from tests.support.fakes.loop import SECOND
from tests.support.node import Node, new_disk

PEER = "http://127.0.0.1:2380"
DB = "d/member/snap/db"


def database(disk: SimDisk, path: str) -> bytes:
    """Return a small database without the megabytes of preallocated space at the end of its file."""
    with closing(disk.open(path, read_only=True)) as file:
        return file.read_at(256 << 10, 0)


def used(disk: SimDisk, snapshot_count: int = 10_000) -> SimDisk:
    """Run a member, and leave a copy of its database in the file `backup`."""
    node = Node(disk, ServerConfig(snapshot_count=snapshot_count)).start()
    for number in range(12):
        node.put(b"k%d" % number, b"v")
    node.loop.advance(SECOND)
    node.stop()
    disk.write("backup", database(disk, DB))
    return disk


def restore_to(disk: SimDisk, data_dir: str, cluster: str = f"m1={PEER}", token: str = "t", bump: int = 0) -> None:
    options = RestoreOptions("backup", "m1", data_dir, "", cluster, token, [PEER], True, bump, bump > 0)
    restore(disk, options, NullLog())
    # Drop most of the preallocated space, as `small_wal_segments` does for a member.
    segment = disk.open(f"{data_dir}/member/wal/{0:016x}-{0:016x}.wal")
    segment.truncate(512 << 10)
    segment.sync()
    segment.close()


def restored(bump: int = 0) -> SimDisk:
    disk = used(new_disk())
    disk.remove_tree("d")
    restore_to(disk, "d", bump=bump)
    return disk


SEGMENT = f"d/member/wal/{0:016x}-{0:016x}.wal"


def member(disk: SimDisk, replay: bool = False, snapshot_count: int = 5) -> Node:
    return Node(disk, ServerConfig(snapshot_count=snapshot_count), replay_old_database=replay).start()


def write(disk: SimDisk, count: int, value: bytes = b"v", snapshot_count: int = 5) -> bytes:
    """Run a member that overwrites a few keys, so that a repeated entry shows in their versions. Return its `db`."""
    node = member(disk, snapshot_count=snapshot_count)
    for number in range(count):
        node.put(b"k%d" % (number % 4), value)
        node.loop.advance(SECOND // 50)  # lets a snapshot finish
    node.loop.advance(SECOND)
    node.stop()
    return database(disk, DB)
