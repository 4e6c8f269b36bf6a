"""Purging old snapshot and WAL files, and freeing their disk space incrementally."""

import pytest

from quorate.interfaces import LOCK_OFD, NullLog
from quorate.sched.thresholds import thresholds
from quorate.storage.purge import Eraser, Purge, unlink_and_keep_open
from tests.support.fakes.disk import SimDisk
from tests.support.fakes.loop import FakeLoop

LOG = NullLog()


def run(disk: SimDisk, keep: int, suffix: str = "snap") -> list[str]:
    loop, done = FakeLoop(), []
    job = Purge(loop, disk, "d", suffix, keep, LOG)
    job.start(lambda: done.append(1))
    loop.run_until(lambda: done)
    return job.removed


STEP_BYTES = thresholds().erase_step_bytes


def make(disk: SimDisk, *names: str, size: int = 10) -> None:
    disk.make_dirs("d")
    for name in names:
        file = disk.open(f"d/{name}", create=True)
        file.allocate(size)
        file.close()


def test_purge_keeps_newest_files_and_files_with_other_suffixes() -> None:
    disk = SimDisk()
    make(disk, "1.snap", "2.snap", "3.snap", "1.snap.db", "db")
    assert run(disk, 2, "snap") == ["d/1.snap"]
    assert run(disk, 0, "snap") == []
    assert disk.list_dir("d") == ["1.snap.db", "2.snap", "3.snap", "db"]


def test_purge_stops_at_first_locked_file() -> None:
    disk = SimDisk()
    make(disk, "1.snap", "2.snap", "3.snap", "4.snap", "0.tmp")
    held = disk.open("d/2.snap")
    assert held.lock(LOCK_OFD, wait=False)
    assert run(disk, 1) == ["d/1.snap"]
    held.close()
    assert run(disk, 1) == ["d/2.snap", "d/3.snap"]
    assert disk.list_dir("d") == ["0.tmp", "4.snap"]


def test_large_file_is_unlinked_and_then_truncated_in_steps() -> None:
    disk, loop = SimDisk(), FakeLoop()
    make(disk, "1.snap", "2.snap", size=3 * STEP_BYTES + 5)
    sizes = []
    file = unlink_and_keep_open(disk, "d/1.snap")
    assert disk.list_dir("d") == ["2.snap"]
    done: list[int] = []
    Eraser(loop, file, lambda: done.append(1)).start()
    while not done:
        sizes.append(file.size())
        loop.job()
        loop.wait() if not done else None
    assert sizes == [3 * STEP_BYTES + 5, 2 * STEP_BYTES + 5, STEP_BYTES + 5, 5]


def test_purge_does_not_truncate_hard_linked_or_open_files() -> None:
    disk = SimDisk()
    make(disk, "1.snap", "2.snap", "3.snap", size=3 * STEP_BYTES)
    disk.make_dirs("backup")
    disk.link("d/1.snap", "backup/1.snap")
    reader = disk.open("d/2.snap", read_only=True)
    assert run(disk, 1) == ["d/1.snap", "d/2.snap"]
    assert len(disk.content("backup/1.snap")) == reader.size() == 3 * STEP_BYTES


def test_next_purge_retries_a_failed_removal() -> None:
    disk = SimDisk()
    make(disk, "1.snap", "2.snap", "3.snap", "4.snap")
    disk.fail("remove", path="2.snap")
    assert run(disk, 1) == ["d/1.snap"]
    assert run(disk, 1) == ["d/2.snap", "d/3.snap"]
    assert disk.list_dir("d") == ["4.snap"]


@pytest.mark.parametrize("fsync_fails", [False, True])
def test_power_cut_after_a_purge_brings_back_no_truncated_file(fsync_fails: bool) -> None:
    for seed in range(20):
        disk = SimDisk(seed)
        make(disk, "1.snap", "2.snap", size=2 * STEP_BYTES)
        file = disk.open("d/1.snap")
        file.sync()
        file.close()
        disk.sync_dir("")
        disk.sync_dir("d")
        if fsync_fails:
            disk.fail("sync_dir")
        assert run(disk, 1) == ["d/1.snap"]
        disk.crash()
        assert not disk.exists("d/1.snap") or disk.open("d/1.snap").size() == 2 * STEP_BYTES
