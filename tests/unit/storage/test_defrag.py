"""Defragmentation keeps the content, frees space, runs alongside other work, and survives a crash at any point."""

import errno
import gc
import os
import random
import shutil
from contextlib import closing, suppress
from pathlib import Path

import pytest

from quorate.errors import CorruptError
from quorate.interfaces import File, Log
from quorate.runtime.disk import OsDisk
from quorate.sched.thresholds import thresholds
from quorate.storage.backend import Backend, BackendOptions
from quorate.storage.bolt.reach import Reach
from quorate.storage.defrag import RESERVED_BYTES, WRITEBACK_BYTES
from quorate.storage.schema import BUCKETS, CONSISTENT_INDEX, KEY, LEASE, META
from tests.e2e.corruption.directories import bucket_flag
from tests.support.backend import LOG, check, committed, dump, rev, start, view_of
from tests.support.bolt import without_sums
from tests.support.fakes.disk import PowerCut, SimDisk
from tests.support.fakes.loop import FakeLoop
from tests.unit.storage.log_lines import Lines


def fragmented(
    disk: SimDisk, loop: FakeLoop, count: int = 3000, options: BackendOptions | None = None, log: Log = LOG
) -> Backend:
    """Return a backend whose file consists mostly of free pages."""
    backend = start(disk, loop, options, log)
    for main in range(2, count):
        backend.append_revision(rev(main), b"v" * 200)
        backend.put(LEASE, b"%05d" % main, b"lease")
    committed(backend, loop)
    for main in range(2, count):
        if main % 10:
            backend.delete(KEY, rev(main))
            backend.delete(LEASE, b"%05d" % main)
    committed(backend, loop)
    backend.put(META, b"x", b"1")
    committed(backend, loop)
    return backend


def content(backend: Backend) -> dict[bytes, list[tuple[bytes, bytes]]]:
    return {name: backend.range(name, b"", b"") for name in BUCKETS}


def test_defrag_shrinks_the_file_and_keeps_all_data() -> None:
    disk, loop, log = SimDisk(), FakeLoop(), Lines()
    backend = fragmented(disk, loop, log=log)
    before, size, in_use = content(backend), backend.size(), backend.size_in_use()
    assert in_use < size / 3
    view = view_of(backend, loop)
    seen = dump(view)
    outcome: list[Exception | None] = []
    backend.defragment(outcome.append)
    backend.defragment(outcome.append)
    assert backend.defragmenting
    loop.run_until(lambda: outcome)
    assert outcome == [None, None]
    assert not backend.defragmenting
    assert content(backend) == before
    assert backend.size() <= in_use
    assert disk.list_dir("d") == ["db"]
    assert backend.defrag_seconds.counts[0] == 1
    assert [msg for msg, _ in log.lines] == ["defragmenting", "finished defragmenting directory"]
    assert log.lines[1][1]["current-db-size-bytes-diff"] == backend.size() - size
    # Open read views keep using the old file until they are closed.
    assert dump(view) == seen
    backend.append_revision(rev(9999), b"after")
    committed(backend, loop)
    assert dump(view) == seen
    assert backend.open_read_txs == 2
    view.close()
    assert backend.open_read_txs == 1
    backend.close()
    check(disk)
    assert Backend(loop, disk, "d/db", LOG).get(KEY, rev(9999)) == b"after"


@pytest.mark.tier("ci")
def test_defrag_leaves_hard_linked_backup_intact() -> None:
    disk, loop = SimDisk(), FakeLoop()
    backend = fragmented(disk, loop, 40_000)
    disk.link("d/db", "d/backup")
    before = disk.content("d/backup")
    assert len(before) > 2 * thresholds().erase_step_bytes
    outcome: list[Exception | None] = []
    backend.defragment(outcome.append)
    loop.run_until(lambda: outcome)
    loop.advance(10**9)
    assert disk.content("d/backup") == before
    check(disk, "d/backup")


class FullDisk(OsDisk):
    """An OS disk on which the fsync of defragmentation's temporary file fails with ENOSPC."""

    def open(self, path: str, create: bool = False, read_only: bool = False, mode: int = 0o600) -> File:
        file = super().open(path, create, read_only, mode)
        if ".tmp." in path:

            def sync() -> None:
                raise OSError(errno.ENOSPC, "No space left on device", path)

            file.sync = sync  # type: ignore[method-assign]
        return file


@pytest.mark.skipif(not os.path.exists("/proc/self/fd"), reason="needs /proc to list open files")
@pytest.mark.parametrize("end", ["done", "failed", "replaced"])
def test_defrag_releases_disk_space_of_deleted_files(end: str, tmp_path: Path) -> None:
    disk, loop = FullDisk() if end == "failed" else OsDisk(), FakeLoop()
    backend = Backend(loop, disk, f"{tmp_path}/db", LOG)
    backend.create_bucket(KEY)
    backend.append_revision(rev(2), b"x" * 10_000_000)
    committed(backend, loop)
    shutil.copy(f"{tmp_path}/db", f"{tmp_path}/received")
    outcome: list[object] = []
    # Disk space must be released without help from the garbage collector, because it rarely runs in a server.
    gc.disable()
    try:
        backend.defragment(outcome.append)
        if end == "replaced":
            loop.run_until(lambda: loop.next_job() == "_rename")
            backend.adopt(f"{tmp_path}/received", lambda: outcome.append("adopted"))
            loop.run_until(lambda: "adopted" in outcome)
        loop.run_until(lambda: outcome)
        loop.advance(10**9)
        assert deleted_file_bytes(tmp_path) == 0
    finally:
        gc.enable()
    assert os.listdir(tmp_path) == ["db"] or end != "replaced"
    backend.close()


def test_revisions_written_during_the_copy_reuse_the_pages_of_those_deleted_meanwhile() -> None:
    loop = FakeLoop()
    backend = start(SimDisk(), loop, BackendOptions(defrag_slice_pairs=16))
    for main in range(100):
        backend.append_revision(rev(main), b"v" * 10_000)
    committed(backend, loop)
    size = backend.size()
    backend.defragment(lambda _: None)
    loop.run_until(lambda: loop.next_job() == "_compact")
    for main in range(100):
        backend.delete(KEY, rev(main))
        backend.append_revision(rev(100 + main), b"v" * 10_000)
    loop.run_until(lambda: not backend.defragmenting)
    assert backend.defragmented
    assert backend.size() < 1.2 * size


def test_defrag_requested_during_snapshot_install_keeps_later_writes() -> None:
    disk, loop = SimDisk(), FakeLoop()
    backend = fragmented(disk, loop, options=BackendOptions(defrag_slice_pairs=16))
    disk.make_dirs("received")
    received = Backend(loop, disk, "received/db", LOG)
    for name in BUCKETS:
        received.create_bucket(name)
    for main in range(2, 3000):
        received.append_revision(rev(main), b"received")
    committed(received, loop)
    received.close()
    outcome: list[object] = []
    backend.adopt("received/db", lambda: outcome.append("adopted"))
    backend.defragment(outcome.append)
    loop.run_until(lambda: "adopted" in outcome)
    index = 0
    while backend.defragmenting:
        index += 1
        backend.put(META, CONSISTENT_INDEX, index.to_bytes(8, "big"))
        backend.delete(KEY, rev(1 + index))
        durable: list[bool] = []
        backend.commit(lambda durable=durable: durable.append(True))
        while not durable:
            loop.random_step()
    assert outcome == ["adopted", None]
    assert index > 1
    assert backend.get(META, CONSISTENT_INDEX) == index.to_bytes(8, "big")
    assert backend.range(KEY, b"", b"", 1) == [(rev(2 + index), b"received")]


def test_installing_a_traversed_snapshot_does_not_scan_it_again() -> None:
    # The storage thread blocks the event loop while it scans pages.
    disk, loop = SimDisk(), FakeLoop()
    backend = start(disk, loop)
    disk.make_dirs("received")
    received = Backend(loop, disk, "received/db", LOG)
    received.create_bucket(KEY)
    for main in range(2, 2000):
        received.append_revision(rev(main), b"v" * 3000)
    committed(received, loop)
    reach = Reach(received.tx.pages, received.tx.meta)
    assert not reach.step(1 << 30)
    in_use, root = received.size_of_data(), received.tx.bucket(KEY).root * 4096
    received.close()
    file = disk.open("received/db")
    page = file.read_at(4096, root)
    file.write_at(bytes(4096), root)  # a scan would fail here
    outcome: list[str] = []
    backend.adopt("received/db", lambda: outcome.append("adopted"), reach)
    loop.run_until(lambda: outcome)
    file.write_at(page, root)
    assert backend.size_in_use() == in_use
    assert len(backend.range(KEY, b"", b"")) == 1998


class SyncRecordingDisk(SimDisk):
    """Records how many bytes each fsync of defragmentation's temporary file flushes."""

    def __init__(self) -> None:
        super().__init__()
        self.synced: list[int] = []

    def open(self, path: str, create: bool = False, read_only: bool = False, mode: int = 0o600) -> File:
        file = super().open(path, create, read_only, mode)
        if ".tmp." in path:
            node, write = self.node(path), file.sync

            def sync() -> None:
                self.synced.append(sum([len(data) for _, _, data in node.unsynced]))  # type: ignore[attr-defined]
                write()

            file.sync = sync  # type: ignore[method-assign]
        return file


@pytest.mark.tier("ci")
def test_defrag_limits_bytes_per_fsync() -> None:
    disk, loop = SyncRecordingDisk(), FakeLoop()
    backend = start(disk, loop)
    for main in range(2, 2000):
        backend.append_revision(rev(main), b"v" * 10_000)
    committed(backend, loop)
    outcome: list[object] = []
    backend.defragment(outcome.append)
    loop.run_until(lambda: outcome)
    assert outcome == [None]
    assert sum(disk.synced) > 19_000_000
    assert max(disk.synced) < 2 * WRITEBACK_BYTES


class CountingKey(bytes):
    """A key that counts how often it is compared."""

    compared = 0

    def __lt__(self, other: bytes) -> bool:
        CountingKey.compared += 1
        return bytes(self) < bytes(other)


@pytest.mark.tier("ci")
def test_keys_changed_during_defrag_are_sorted_incrementally() -> None:
    disk, loop = SimDisk(), FakeLoop()
    backend = fragmented(disk, loop)
    outcome: list[object] = []
    backend.defragment(outcome.append)
    loop.run_until(lambda: loop.next_job() == "_compact")
    slow = loop.jobs.popleft()
    names = [CountingKey(b"%05d" % number) for number in range(10_000)]
    random.Random(1).shuffle(names)
    for first in range(0, len(names), 1000):
        for name in names[first : first + 1000]:
            backend.put(LEASE, name, b"changed")
        committed(backend, loop)
    loop.jobs.append(slow)
    max_comparisons = 0
    while not outcome:
        before = CountingKey.compared
        assert loop.run_ready() or loop.job() or loop.wait()
        max_comparisons = max(max_comparisons, CountingKey.compared - before)
    assert outcome == [None]
    assert max_comparisons < 50_000
    assert backend.range(LEASE, b"", b"") == [(b"%05d" % number, b"changed") for number in range(10_000)]


def deleted_file_bytes(directory: Path) -> int:
    """Return the disk space used by deleted files of a directory that this process still has open."""
    held = 0
    for link in Path("/proc/self/fd").iterdir():
        with suppress(OSError):
            target = os.readlink(link)
            if target.startswith(str(directory)) and target.endswith("(deleted)"):
                held += os.stat(link).st_blocks * 512
    return held


def test_an_empty_database_can_be_defragmented() -> None:
    disk, loop = SimDisk(), FakeLoop()
    backend = start(disk, loop)
    outcome: list[Exception | None] = []
    backend.defragment(outcome.append)
    loop.run_until(lambda: outcome)
    assert outcome == [None]
    assert view_of(backend, loop).buckets() == sorted(BUCKETS)
    backend.close()
    check(disk)


@pytest.mark.parametrize("seed", range(25))
def test_writes_during_defrag_are_preserved(seed: int) -> None:
    rng = random.Random(seed)
    disk, loop = SimDisk(), FakeLoop(seed)
    backend = fragmented(disk, loop, 800, BackendOptions(defrag_slice_pairs=40, defrag_short_pass_pairs=20))
    model = {name: dict(rows) for name, rows in content(backend).items()}
    outcome: list[Exception | None] = []
    backend.defragment(outcome.append)
    main = 1000
    writes = 0
    for _ in range(20_000):
        if outcome:
            break
        if rng.random() < 0.3 and writes < 1500:
            writes += 1
            main += 1
            model[KEY][rev(main)] = b"%d" % main
            backend.append_revision(rev(main), b"%d" % main)
            gone = rng.choice(list(model[KEY]))
            if rng.random() < 0.3:
                del model[KEY][gone]
                backend.delete(KEY, gone)
            lease = b"%05d" % rng.randrange(800)
            model[LEASE][lease] = b"%d" % main
            backend.put(LEASE, lease, b"%d" % main)
            if rng.random() < 0.2:
                backend.create_bucket(b"new%d" % (main % 3))
                model.setdefault(b"new%d" % (main % 3), {})
        if rng.random() < 0.1:
            backend.commit()
        loop.random_step()
        assert loop.fatal_error is None
    assert outcome == [None]
    for name, rows in model.items():
        assert backend.range(name, b"", b"") == sorted(rows.items())
    view = view_of(backend, loop)
    assert dump(view) == model
    view.close()
    backend.close()
    check(disk)


class SpaceRecordingDisk(SimDisk):
    """A simulated disk that records its minimum free space."""

    min_free = 1 << 60

    def need(self, more: int, path: str) -> None:
        super().need(more, path)
        self.min_free = min(self.min_free, self.free_space(path) - max(more, 0))


@pytest.mark.tier("ci")
def test_defrag_aborts_before_it_fills_the_disk() -> None:
    disk, loop = SpaceRecordingDisk(), FakeLoop()
    backend = fragmented(disk, loop, 40_000)
    free = backend.size_in_use()
    disk.capacity = disk.used() + free
    outcome: list[Exception | None] = []
    backend.defragment(outcome.append)
    loop.run_until(lambda: outcome)
    assert isinstance(outcome[0], OSError)
    assert outcome[0].errno == errno.ENOSPC
    assert disk.min_free > free // 2 - (2 << 20)
    loop.advance(10**9)
    assert disk.list_dir("d") == ["db"]


def test_defrag_succeeds_on_a_nearly_full_disk() -> None:
    disk, loop = SimDisk(), FakeLoop()
    backend = fragmented(disk, loop)
    disk.capacity = disk.used() + 3 * backend.size_in_use()
    assert disk.free_space("d") < RESERVED_BYTES
    outcome: list[Exception | None] = []
    backend.defragment(outcome.append)
    loop.run_until(lambda: outcome)
    assert outcome == [None]


@pytest.mark.parametrize("kind", ["open", "write", "sync", "truncate"])
def test_io_error_on_temporary_file_fails_defrag_but_is_not_fatal(kind: str) -> None:
    disk, loop = SimDisk(), FakeLoop()
    backend = fragmented(disk, loop)
    before = content(backend)
    disk.fail(kind, errno.ENOSPC, path="db.tmp")
    outcome: list[Exception | None] = []
    backend.defragment(outcome.append)
    loop.run_until(lambda: outcome)
    assert isinstance(outcome[0], OSError)
    assert outcome[0].errno == errno.ENOSPC
    loop.advance(10**9)
    assert loop.fatal_error is None
    assert disk.list_dir("d") == ["db"]
    assert content(backend) == before
    assert backend.open_read_txs == 1
    outcome.clear()
    backend.append_revision(rev(9999), b"x")
    backend.defragment(outcome.append)
    loop.run_until(lambda: outcome)
    assert outcome == [None]


@pytest.mark.parametrize("kind", ["rename", "sync_dir"])
def test_io_error_while_replacing_the_database_file_is_fatal(kind: str) -> None:
    disk, loop = SimDisk(), FakeLoop(on_fatal="continue")
    backend = fragmented(disk, loop)
    backend.defragment(lambda error: None)
    loop.run_until(lambda: any(".tmp." in name for name in disk.list_dir("d")))
    disk.fail(kind)
    loop.run_until(lambda: loop.fatal_error)
    assert isinstance(loop.fatal_error, OSError)
    operations = disk.operations
    backend.append_revision(rev(9999), b"x")
    loop.advance(10**9)
    assert disk.operations == operations


def test_defrag_keeps_the_file_if_a_bucket_has_lost_its_flag() -> None:
    disk, loop = SimDisk(), FakeLoop(on_fatal="continue")
    backend = fragmented(disk, loop)
    backend.create_bucket(b"other")
    backend.put(b"other", b"k", b"v")
    committed(backend, loop)
    backend.close()
    with closing(disk.open("d/db")) as file:
        file.write_at(without_sums(disk.content("d/db")), 0)
    disk.flip("d/db", bucket_flag(disk.content("d/db"), b"other"))
    backend = Backend(loop, disk, "d/db", LOG)
    before = disk.content("d/db")
    outcome: list[Exception | None] = []
    backend.defragment(outcome.append)
    loop.run_until(lambda: outcome or loop.fatal_error)
    assert isinstance(loop.fatal_error, CorruptError)
    assert "b'other' at the top level is not a bucket" in str(loop.fatal_error)
    assert disk.content("d/db") == before
    assert disk.list_dir("d") == ["db"]


@pytest.mark.parametrize("steps", range(22))
def test_closing_during_defrag_keeps_the_old_file(steps: int) -> None:
    disk, loop = SimDisk(), FakeLoop(steps)
    backend = fragmented(disk, loop, options=BackendOptions(defrag_slice_pairs=16))
    before = content(backend)
    outcome: list[Exception | None] = []
    backend.defragment(outcome.append)
    for _ in range(steps):
        loop.random_step()
    assert not outcome
    backend.close()
    for _ in range(1000):
        loop.random_step()
    assert loop.fatal_error is None
    assert disk.list_dir("d") == ["db"]
    assert content(Backend(loop, disk, "d/db", LOG)) == before


@pytest.mark.parametrize("seed", range(40))
def test_crash_at_any_point_of_defrag_leaves_an_intact_file(seed: int) -> None:
    """etcd issue 14685: the file's consistent index must always match the entries that were applied to it."""
    rng = random.Random(seed)
    disk, loop = SimDisk(seed), FakeLoop(seed)
    backend = fragmented(disk, loop, 300, BackendOptions(defrag_short_pass_pairs=20))
    disk.sync_dir("")
    index = 0
    durable = 0
    backend.before_commit = lambda: backend.put(META, CONSISTENT_INDEX, index.to_bytes(8, "big"))

    def acknowledge(upto: int) -> None:
        nonlocal durable
        durable = max(durable, upto)

    disk.stop_at(seed * 2 + 1)
    try:
        while True:
            if not backend.defragmenting:
                backend.defragment(lambda error: None)
            if rng.random() < 0.5:
                index += 1
                backend.append_revision(rev(5000 + index), b"entry")
                backend.put(LEASE, b"%05d" % (index % 30), b"%d" % index)
                if rng.random() < 0.2:
                    backend.commit(lambda upto=index: acknowledge(upto))
            loop.random_step()
            assert loop.fatal_error is None
    except PowerCut:
        disk.crash(rng)
    check(disk)
    backend = Backend(FakeLoop(), disk, "d/db", LOG)
    found = int.from_bytes(backend.get(META, CONSISTENT_INDEX) or b"", "big")
    assert durable <= found <= index
    entries = [key for key, _ in backend.range(KEY, rev(5000), b"")]
    assert entries == [rev(5000 + i) for i in range(1, found + 1)]
