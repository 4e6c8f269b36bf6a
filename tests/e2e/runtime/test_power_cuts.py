"""A member keeps its acknowledged writes through power cuts on real file systems.

The file system is on a loop device. A copy of the device's image file lacks all that is only in the file system's page
cache, as a disk does after a power cut. The loss of a disk's own write cache is left to the simulator.
"""

import os
import random
import shutil
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from quorate.client import BlockingClient, EtcdError
from tests.support.oracle import Member, run, upstream_binary
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

IMAGE_BYTES = 512 << 20  # the file is sparse
VALUE_BYTES = (10, 3000, 70_000)
FLAGS = ["--snapshot-count=20", "--heartbeat-interval=20", "--election-timeout=200"]


class LoopDisk:
    """A file system in an image file."""

    def __init__(self, folder: Path) -> None:
        self.image = folder / "image"
        self.path = folder / "mounted"
        self.path.mkdir()
        with self.image.open("wb") as file:
            file.truncate(IMAGE_BYTES)

    def mount(self) -> subprocess.CompletedProcess[str]:
        return run("mount", "-o", "loop", str(self.image), str(self.path))

    def unmount(self) -> None:
        """Unmount the file system, which also releases the loop device."""
        if self.path.is_mount():
            subprocess.run(["umount", self.path], check=True)

    def cut_power(self) -> None:
        """Continue with only what has reached the device. No process may have a file open."""
        copy, device = self.image.with_name("copy"), self.path.stat().st_dev
        statistics = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")

        def copied_while_idle() -> bool:
            # If the kernel writes during the copy, the copy can be a state that the disk never had.
            before = statistics.read_text()
            subprocess.run(["cp", "--sparse=always", self.image, copy], check=True)
            in_flight = int(before.split()[8])
            return not in_flight and statistics.read_text() == before

        until(copied_while_idle, 60, "the loop device is never idle")
        self.unmount()
        copy.replace(self.image)
        done = self.mount()
        assert done.returncode == 0, done.stderr


@pytest.fixture(params=["ext4", "xfs"])
def disk(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[LoopDisk]:
    if os.geteuid() != 0 or not Path("/dev/loop-control").exists():
        pytest.skip("cannot mount a loop device: that needs root and /dev/loop-control")
    if not shutil.which(mkfs := f"mkfs.{request.param}"):
        pytest.skip(f"{mkfs} is not installed")
    disk = LoopDisk(tmp_path)
    subprocess.run([mkfs, "-q", disk.image], check=True)
    if (done := disk.mount()).returncode:
        pytest.skip(f"cannot mount a loop device: {done.stderr.strip()}")
    yield disk
    disk.unmount()


@pytest.fixture
def member(disk: LoopDisk) -> Iterator[Member]:
    with closing(Member("quorate", str(disk.path / "data"), [*FLAGS])) as member:
        yield member


def cut_power_during(
    operation: Callable[[BlockingClient], object], member: Member, disk: LoopDisk, written: dict[bytes, bytes]
) -> None:
    """Repeat an operation beside writes, and cut the power. Add the acknowledged writes to `written`."""
    completed: list[object] = []
    enough = len(written) + 30

    def write() -> None:
        key, value = b"key/%d" % len(written), random.randbytes(random.choice(VALUE_BYTES))
        client.put(key, value)
        written[key] = value

    def repeat(step: Callable[[], None]) -> None:
        try:
            while member.process is not None:
                step()
        except EtcdError:
            if member.process is not None:
                raise

    with ThreadPoolExecutor() as pool, BlockingClient(member.endpoint, timeout_s=60) as client:
        tasks = [pool.submit(repeat, step) for step in (write, lambda: completed.append(operation(client)))]
        try:
            until(lambda: (completed and len(written) >= enough) or any(task.done() for task in tasks), 60)
        finally:
            member.kill()
    for task in tasks:
        task.result()
    disk.cut_power()


def restart_and_verify(member: Member, written: dict[bytes, bytes]) -> None:
    with BlockingClient(member.start().endpoint, timeout_s=60) as client:
        found = {each.key: each.value for each in client.scan("key/", prefix=True)}
        lost = [key for key, value in written.items() if found.get(key) != value]
        assert not lost, "acknowledged writes are lost"
        assert not client.alarms()


def overwrite(client: BlockingClient) -> int:
    return client.put("overwritten", bytes(5000)).header.revision


def compact(client: BlockingClient) -> None:
    client.compact(overwrite(client), physical=True)


@pytest.mark.tier("release")
def test_acknowledged_writes_survive_power_cuts(member: Member, disk: LoopDisk) -> None:
    written: dict[bytes, bytes] = {}
    saved = disk.path / "saved.db"
    member.start()
    for operation in (overwrite, compact, BlockingClient.defragment, lambda client: client.snapshot(saved)):
        cut_power_during(operation, member, disk, written)
        restart_and_verify(member, written)
    member.stop()
    for database in (str(saved), f"{member.data_dir}/member/snap/db"):
        done = run(upstream_binary("etcdutl"), "snapshot", "status", database)  # includes bbolt's consistency check
        assert done.returncode == 0, done.stderr


def test_power_cut_loses_writes_without_fsync(member: Member, disk: LoopDisk) -> None:
    """The control: it shows that the method finds a missing fsync."""
    written: dict[bytes, bytes] = {}
    member.start().stop()  # with fsync, so that the data directory itself survives
    member.flags.append("--unsafe-no-fsync")
    member.start()

    def cut_repeatedly() -> None:
        for _ in range(3):  # the kernel's own writeback can save the data just before one cut
            cut_power_during(overwrite, member, disk, written)
            restart_and_verify(member, written)

    with pytest.raises((AssertionError, RuntimeError), match=r"acknowledged writes are lost|data is corrupt"):
        cut_repeatedly()
