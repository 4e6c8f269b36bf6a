"""Tests for the real disk implementation (OsDisk), which also check that the simulated disk behaves the same way."""

import errno
import os
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from quorate.interfaces import LOCK_FLOCK, LOCK_FLOCK_SHARED, LOCK_OFD, Disk, File
from quorate.runtime import disk as os_disk
from quorate.runtime.disk import OsDisk
from quorate.sched.memory_limit import CACHED_FILE
from tests.support.fakes.disk import PowerCut, SimDisk
from tests.support.waiting import until


@pytest.fixture(params=["os", "sim"])
def disk_and_root(request: pytest.FixtureRequest, tmp_path: Path) -> tuple[Disk, str]:
    if request.param == "os":
        return OsDisk(), str(tmp_path)
    disk = SimDisk()
    disk.make_dirs("root")
    return disk, "root"


def test_file_supports_read_write_allocate_truncate_and_close(disk_and_root: tuple[Disk, str]) -> None:
    disk, root = disk_and_root
    with pytest.raises(FileNotFoundError):
        disk.open(f"{root}/f")
    file = disk.open(f"{root}/f", create=True)
    assert disk.mode(f"{root}/f") == 0o600
    assert file.size() == 0
    assert file.read_at(10, 0) == b""
    file.write_at(b"hello", 3)
    file.sync()
    assert file.size() == 8
    assert file.read_at(100, 0) == b"\0\0\0hello"
    assert file.read_at(2, 4) == b"el"
    assert file.read_at(2, 8) == b""
    file.allocate(20)
    assert file.size() == 20
    file.allocate(5)
    assert file.size() == 20
    assert file.read_at(100, 3) == b"hello" + bytes(12)
    file.truncate(4)
    file.truncate(6)
    assert file.read_at(100, 0) == b"\0\0\0h\0\0"
    second = disk.open(f"{root}/f", read_only=True)
    assert second.read_at(4, 0) == b"\0\0\0h"
    with pytest.raises(OSError) as raised:
        second.write_at(b"x", 0)
    assert raised.value.errno == errno.EBADF
    file.close()
    file.close()
    with pytest.raises(OSError):
        file.size()


def test_mode_omits_the_setgid_bit_of_a_volume_with_fsgroup(tmp_path):
    tmp_path.chmod(0o2700)
    assert OsDisk().mode(str(tmp_path)) == 0o700


def test_files_and_directories_can_be_listed_renamed_and_removed(disk_and_root: tuple[Disk, str]) -> None:
    disk, root = disk_and_root
    disk.make_dirs(f"{root}/a/b/c")
    disk.make_dirs(f"{root}/a/b/c")
    assert disk.mode(f"{root}/a/b") == 0o700
    file = disk.open(f"{root}/a/b/2", create=True)
    disk.open(f"{root}/a/b/1", create=True).close()
    assert disk.list_dir(f"{root}/a/b") == ["1", "2", "c"]
    assert disk.exists(f"{root}/a/b/c")
    assert not disk.exists(f"{root}/a/x/c")
    file.write_at(b"2", 0)
    disk.rename(f"{root}/a/b/2", f"{root}/a/b/1")
    disk.sync_dir(f"{root}/a/b")
    assert disk.list_dir(f"{root}/a/b") == ["1", "c"]
    assert disk.open(f"{root}/a/b/1").read_at(9, 0) == b"2"
    disk.rename(f"{root}/a", f"{root}/z")
    assert file.read_at(9, 0) == b"2"
    disk.remove(f"{root}/z/b/1")
    with pytest.raises(FileNotFoundError):
        disk.remove(f"{root}/z/b/1")
    assert file.read_at(9, 0) == b"2"
    disk.remove_tree(f"{root}/z")
    disk.remove_tree(f"{root}/z")
    assert disk.list_dir(root) == []
    with pytest.raises(FileNotFoundError):
        disk.sync_dir(f"{root}/z")
    with pytest.raises(FileNotFoundError):
        disk.list_dir(f"{root}/z")


def test_open_file_reports_whether_it_was_replaced_and_whether_it_has_other_readers(
    disk_and_root: tuple[Disk, str],
) -> None:
    disk, root = disk_and_root
    file = disk.open(f"{root}/f", create=True)
    file.write_at(b"x" * 5000, 0)
    view = file.map()
    assert file.named()
    assert not file.unshared()
    disk.rename(f"{root}/f", f"{root}/g")
    assert not file.named()
    file.renamed(f"{root}/g")
    assert file.named()
    reader = disk.open(f"{root}/g", read_only=True)
    disk.open(f"{root}/h", create=True).close()
    disk.rename(f"{root}/h", f"{root}/g")
    assert not file.named()
    assert not file.unshared()
    reader.close()
    assert file.unshared()
    assert view[0] == ord("x")


def test_mmap_reflects_writes_and_survives_growth_and_close(disk_and_root: tuple[Disk, str]) -> None:
    disk, root = disk_and_root
    file = disk.open(f"{root}/f", create=True)
    assert file.map().tobytes() == b""
    file.write_at(b"a" * 5000, 0)
    old = file.map()
    assert old.readonly
    assert len(old) == 5000
    file.write_at(b"b" * 200_000, 4000)
    new = file.map()
    assert len(new) == 204_000
    assert old[3999:5000] == b"a" + b"b" * 1000
    file.write_at(b"c", 0)
    assert old[0] == new[0] == ord("c")
    file.close()
    assert old[1] == new[1] == ord("a")


@pytest.mark.parametrize("kind", [LOCK_FLOCK, LOCK_OFD])
def test_exclusive_lock_blocks_other_handles_until_close(disk_and_root: tuple[Disk, str], kind: int) -> None:
    disk, root = disk_and_root
    first = disk.open(f"{root}/f", create=True)
    first.write_at(b"x", 0)
    second = disk.open(f"{root}/f")
    assert first.lock(kind, wait=False)
    view = first.map()
    assert not second.lock(kind, wait=False)
    other = LOCK_OFD if kind == LOCK_FLOCK else LOCK_FLOCK
    assert second.lock(other, wait=False), "flock and OFD locks must be independent"
    second.close()
    # The memory mapping keeps the file open after `close`, but `close` must still release the file lock.
    first.close()
    third = disk.open(f"{root}/f")
    assert third.lock(kind, wait=True)
    assert view[0] == ord("x")
    third.close()


def test_shared_locks_coexist_and_block_an_exclusive_lock(disk_and_root: tuple[Disk, str]) -> None:
    disk, root = disk_and_root
    handles = [disk.open(f"{root}/f", create=True) for _ in range(3)]
    assert handles[0].lock(LOCK_FLOCK_SHARED, wait=False)
    assert handles[1].lock(LOCK_FLOCK_SHARED, wait=False)
    assert not handles[2].lock(LOCK_FLOCK, wait=False)
    handles[0].close()
    handles[1].close()
    assert handles[2].lock(LOCK_FLOCK, wait=False)


def test_locks_keep_other_processes_out(tmp_path: Path) -> None:
    file = OsDisk().open(str(tmp_path / "f"), create=True)
    assert file.lock(LOCK_OFD, wait=False)
    assert file.lock(LOCK_FLOCK, wait=False)
    script = (
        "import fcntl, struct, sys\n"
        "f = open(sys.argv[1], 'r+b')\n"
        "for take in (lambda: fcntl.flock(f, fcntl.LOCK_EX | fcntl.LOCK_NB),\n"
        "             lambda: fcntl.lockf(f, fcntl.LOCK_EX | fcntl.LOCK_NB)):\n"
        "    try:\n        take()\n    except OSError:\n        print('locked')\n"
    )
    run = subprocess.run([sys.executable, "-c", script, file.path], capture_output=True, text=True, check=True)
    assert run.stdout == "locked\nlocked\n"
    file.close()


def test_short_writes_and_reads_are_completed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    original_write, original_read = os.pwrite, os.pread
    monkeypatch.setattr(os_disk.os, "pwrite", lambda fd, data, at: original_write(fd, bytes(data)[:7], at))
    monkeypatch.setattr(os_disk.os, "pread", lambda fd, length, at: original_read(fd, min(length, 5), at))
    file = OsDisk().open(str(tmp_path / "f"), create=True)
    data = bytes(range(100))
    file.write_at(data, 3)
    assert file.read_at(200, 3) == data
    assert file.read_at(42, 10) == data[7:49]


@pytest.mark.parametrize("count", [0, 3, 1024, 1025])
def test_vectored_write_keeps_buffer_order(disk_and_root: tuple[Disk, str], count: int) -> None:
    disk, root = disk_and_root
    rng = random.Random(count)
    parts = [rng.choice([bytes, memoryview])(rng.randbytes(rng.randrange(9))) for _ in range(count)]
    data = b"".join(parts)
    file = disk.open(f"{root}/f", create=True)
    file.write_parts(parts, len(data), 3)
    assert file.read_at(len(data) + 1, 3) == data
    file.close()


def test_vectored_write_accepts_mmap_of_the_same_file(disk_and_root: tuple[Disk, str]) -> None:
    disk, root = disk_and_root
    data = random.Random(1).randbytes(1 << 16)
    file = disk.open(f"{root}/f", create=True)
    file.write_at(data, 0)
    file.write_parts([b"x", file.map()[100:5000]], 4901, 8192)
    assert file.read_at(4901, 8192) == b"x" + data[100:5000]
    file.close()


def test_short_vectored_write_is_completed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os_disk.os, "pwritev", lambda fd, parts, at: os.pwrite(fd, b"".join(parts)[:4], at))
    file = OsDisk().open(str(tmp_path / "f"), create=True)
    file.write_parts([b"abc", memoryview(b"def"), b"g"], 7, 2)
    assert file.read_at(100, 0) == b"\0\0abcdefg"
    file.close()
    with pytest.raises(OSError, match=file.path):
        file.write_parts([b"abc"], 3, 0)


def test_without_fallocate_the_file_is_extended(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        raise OSError(errno.EOPNOTSUPP, "not supported")

    monkeypatch.setattr(os_disk.os, "posix_fallocate", refuse)
    file = OsDisk().open(str(tmp_path / "f"), create=True)
    file.allocate(1000)
    assert file.size() == 1000


# Fault injection in the simulated disk


def synced_file(disk: SimDisk) -> File:
    file = disk.open("f", create=True)
    disk.sync_dir("")
    file.write_at(b"a" * 2048, 0)
    file.sync()
    return file


def test_simulated_power_failure_loses_only_unsynced_sectors() -> None:
    outcomes = set()
    for seed in range(200):
        disk = SimDisk(seed)
        file = synced_file(disk)
        file.write_at(b"b" * 1024, 512)
        file.write_at(b"c" * 512, 1024)
        disk.crash()
        with pytest.raises(OSError):
            file.size()
        content = disk.content("f")
        assert len(content) == 2048
        assert content[:512] == b"a" * 512
        assert content[1536:] == b"a" * 512
        sectors = [content[at : at + 512] for at in (512, 1024)]
        assert all(len(set(sector)) == 1 for sector in sectors)
        outcomes.add((sectors[0][:1], sectors[1][:1]))
    assert outcomes == {(a, b) for a in (b"a", b"b") for b in (b"a", b"b", b"c")}


def test_simulated_power_failure_keeps_a_prefix_of_directory_operations() -> None:
    outcomes = set()
    for seed in range(50):
        disk = SimDisk(seed)
        synced_file(disk)
        disk.rename("f", "g")
        disk.open("h", create=True)
        disk.crash()
        outcomes.add(tuple(disk.list_dir("")))
    assert outcomes == {("f",), ("g",), ("g", "h")}


def test_simulated_fsync_failure_discards_dirty_pages() -> None:
    disk = SimDisk()
    file = synced_file(disk)
    file.write_at(b"b" * 2048, 0)
    disk.fail("sync")
    with pytest.raises(OSError):
        file.sync()
    assert file.read_at(1, 0) == b"b"
    file.sync()
    disk.crash()
    assert disk.content("f") == b"a" * 2048


def test_simulated_disk_injects_enospc_lost_writes_and_bit_flips() -> None:
    disk = SimDisk()
    file = synced_file(disk)
    disk.fail("write", errno.ENOSPC, after=1)
    file.write_at(b"x", 0)
    with pytest.raises(OSError) as raised:
        file.write_at(b"y", 0)
    assert raised.value.errno == errno.ENOSPC
    file.write_at(b"z", 0)
    disk.capacity = 4096
    with pytest.raises(OSError):
        file.allocate(5000)
    file.allocate(4096)
    disk.capacity = None
    file.sync()
    disk.lose_writes = 1
    file.write_at(b"L", 0)
    file.sync()
    assert file.read_at(1, 0) == b"L"
    disk.crash()
    assert disk.content("f")[:1] == b"z"
    disk.flip("f", 0, 1)
    assert disk.content("f")[:1] == bytes([ord("z") ^ 2])


def test_simulated_power_failure_can_interrupt_a_write() -> None:
    for seed in range(40):
        disk = SimDisk(seed)
        file = synced_file(disk)
        disk.stop_at(2)
        file.write_at(b"b" * 2048, 0)
        with pytest.raises(PowerCut):
            file.write_at(b"c" * 2048, 0)
        disk.crash(random.Random(seed))
        assert set(disk.content("f")) <= set(b"abc")


SCATTERED = [(offset, 4096) for offset in range(4 << 20, 7 << 20, 64 << 10)]


@pytest.fixture
def cold_file() -> Iterator[File]:
    """A mapped file of 8 MiB, of which nothing is in the page cache. With one more byte, it is too large for that."""
    if sys.platform != "linux":
        pytest.skip("only Linux can drop a file from the page cache")
    with tempfile.NamedTemporaryFile(dir="/var/tmp") as temporary:  # /tmp may be in memory
        file = OsDisk(memory_bytes=CACHED_FILE * (8 << 20)).open(temporary.name)
        file.write_at(bytes(8 << 20), 0)
        file.write_behind()
        file.sync()
        file.map()
        file.drop_cache()
        yield file
        file.close()


def test_prefetch_reads_short_and_long_extents_into_the_page_cache(cold_file: File) -> None:
    extents = [(4096, 20_000), (3 << 20, 1_000_000), (7 << 20, 5 << 20), *SCATTERED]
    assert all(0 in cold_file.cached(*extent) for extent in extents)
    cold_file.prefetch(extents)
    assert all(0 not in cold_file.cached(*extent) for extent in extents)
    cold_file.close()
    cold_file.prefetch(extents)  # the reader thread may still have a job for a replaced file


@pytest.mark.parametrize("case", ["small", "large", "grows later", "no mincore"])
def test_page_fault_reads_one_page_only_if_the_file_is_large_and_scans_can_prefetch(cold_file, case, monkeypatch):
    if case == "no mincore":
        monkeypatch.setattr("quorate.runtime.mapping.mincore_error", lambda: "not permitted")
    if case in ("large", "no mincore"):
        cold_file.truncate(9 << 20)
    view = cold_file.map()
    cold_file.advise_random()
    if case == "grows later":
        cold_file.truncate(9 << 20)
        view = cold_file.map()
    assert view[4 << 20] == 0
    if case in ("large", "grows later"):
        assert cold_file.cached(0, 8 << 20).count(1) == 1
    else:
        until(lambda: cold_file.cached(0, 8 << 20).count(1) > 1, 10)


@pytest.mark.parametrize("size_mib", [8, 9])
def test_prefetch_reads_ahead_only_in_a_file_that_stays_cached(cold_file: File, size_mib: int) -> None:
    cold_file.truncate(size_mib << 20)
    cold_file.map()
    cold_file.advise_random()
    cold_file.prefetch([(4 << 20, 4096)])
    assert (0 not in cold_file.cached(4 << 20, 32 << 10)) == (size_mib == 8)


def fail(*_arguments: object) -> None:
    raise OSError(errno.EIO, "injected")


def test_prefetch_reads_even_if_advice_fails(cold_file: File, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "posix_fadvise", fail)
    cold_file.prefetch(SCATTERED)
    assert 0 not in cold_file.cached(*SCATTERED[-1])


@pytest.mark.parametrize("outcome", [fail, lambda: b""], ids=["error", "ZFS"])
def test_prefetching_pauses_if_reads_cache_nothing(
    cold_file: File, outcome: Callable[[], object], monkeypatch: pytest.MonkeyPatch
) -> None:
    reads: list[object] = []
    monkeypatch.setattr(os, "posix_fadvise", fail)
    monkeypatch.setattr(os, "pread", lambda *arguments: (reads.append(arguments), outcome()))
    monkeypatch.setattr(time, "monotonic", lambda: 1000.0)
    cold_file.prefetch(SCATTERED)
    assert len(reads) == 4
    assert 0 not in cold_file.cached(0, 8 << 20)
    monkeypatch.setattr(time, "monotonic", lambda: 1061.0)
    assert 0 in cold_file.cached(0, 8 << 20)
