"""Tests for the storage backend's write batching, commits, read views and crash recovery."""

import random

import google_crc32c
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorate.errors import CorruptError
from quorate.interfaces import File
from quorate.storage.backend import Backend, BackendOptions
from quorate.storage.batched_db import BATCH_INTERVAL_NS
from quorate.storage.bolt.db import Db
from quorate.storage.schema import BUCKETS, CONSISTENT_INDEX, KEY, LEASE, META
from quorate.storage.view import ReadView
from tests.support.backend import LOG, check, committed, dump, rev, start, view_of
from tests.support.fakes.disk import PowerCut, SimDisk
from tests.support.fakes.loop import FakeLoop


def test_reads_see_pending_writes_as_well_as_committed_data() -> None:
    disk, loop = SimDisk(), FakeLoop()
    backend = start(disk, loop)
    for main in range(2, 8):
        backend.append_revision(rev(main), b"file")
    committed(backend, loop)
    backend.delete(KEY, rev(3))
    backend.put(KEY, rev(4), b"flight")
    backend.append_revision(rev(8), b"flight")
    backend.commit()
    loop.run_ready()  # the commit has started, but the batch is not written yet
    backend.delete(KEY, rev(4))
    backend.put(KEY, rev(5), b"open")
    backend.append_revision(rev(9), b"open")
    expected = {rev(2): b"file", rev(5): b"open", rev(6): b"file", rev(7): b"file", rev(8): b"flight", rev(9): b"open"}
    for _ in range(2):
        assert dict(backend.range(KEY, b"", b"")) == expected
        assert [key for key, _ in backend.range(KEY, b"", b"")] == sorted(expected)
        assert backend.range(KEY, rev(3), rev(8), 2) == [(rev(5), b"open"), (rev(6), b"file")]
        for main in range(2, 11):
            assert backend.get(KEY, rev(main)) == expected.get(rev(main))
        loop.settle()
    committed(backend, loop)
    assert dict(backend.range(KEY, b"", b"")) == expected
    assert backend.get(b"nothing", b"x") is None
    assert backend.range(b"nothing", b"", b"") == []
    backend.close()
    check(disk)


@pytest.mark.tier("ci")
@settings(max_examples=60, deadline=None)
@given(st.integers(0, 1 << 30))
def test_paginated_range_matches_single_range_read(seed: int) -> None:
    rng, disk, loop = random.Random(seed), SimDisk(), FakeLoop()
    backend = start(disk, loop)
    # Write in three rounds, so that the changes are spread over several write batches.
    for _ in range(3):
        for _ in range(rng.randrange(60)):
            main = rng.randrange(2, 100)
            if rng.random() < 0.4:
                backend.delete(KEY, rev(main))
            else:
                backend.put(KEY, rev(main), b"%d" % main * rng.choice((1, 1, 1, 3000, 300_000)))
        if loop.now_ns == 0 or rng.random() < 0.5:
            backend.commit()
            loop.run_ready()
    begin, end, limit = rev(rng.randrange(100)), rev(rng.randrange(50, 120)), rng.choice((1, 3, 10, 1000))
    found, rest = backend.part(KEY, begin, end, limit)
    while rest:
        rows, rest = backend.part(KEY, rest, end, limit)
        assert len(rows) <= limit
        found += rows
    assert found == backend.range(KEY, begin, end)
    backend.close()


@pytest.mark.parametrize("seed", range(5))
def test_get_many_matches_individual_gets(seed: int) -> None:
    disk, loop, rng = SimDisk(), FakeLoop(), random.Random(seed)
    backend = start(disk, loop, BackendOptions(batch_limit=1 << 30))
    for main in range(2, 3000):
        backend.append_revision(rev(main), b"v%d" % main * rng.choice([1, 1, 40, 2000 // (1 + main % 50)]))
    committed(backend, loop)
    for change in range(200):
        backend.delete(KEY, rev(rng.randrange(2, 3000)))
        backend.append_revision(rev(3000 + change), b"new")
        if change == 100:
            backend.commit()
            loop.run_ready()
    for share in (0.01, 0.2, 1.0):
        keys = [rev(main) for main in range(2, 3300) if rng.random() < share]
        assert backend.get_many(KEY, keys) == [backend.get(KEY, key) for key in keys]
    assert backend.get_many(META, [b"a", CONSISTENT_INDEX]) == [None, backend.get(META, CONSISTENT_INDEX)]


def test_paginated_range_returns_few_rows_when_values_are_large() -> None:
    disk, loop = SimDisk(), FakeLoop()
    backend = start(disk, loop)
    for main in range(2, 22):
        backend.append_revision(rev(main), bytes(700_000))
    committed(backend, loop)
    rows, rest = backend.part(KEY, b"", b"", 1000)
    assert 0 < len(rows) <= 4
    assert rest == rows[-1][0] + b"\0"


def test_batch_is_committed_after_batch_interval_or_at_batch_limit() -> None:
    disk, loop = SimDisk(), FakeLoop()
    backend = start(disk, loop, BackendOptions(batch_limit=50))
    committed(backend, loop)
    before = backend.commits
    loop.advance(BATCH_INTERVAL_NS * 3)
    assert backend.commits == before
    backend.append_revision(rev(2), b"x")
    loop.advance(BATCH_INTERVAL_NS - 1)
    assert backend.commits == before
    loop.advance(1)
    assert backend.commits == before + 1
    for main in range(3, 53):
        backend.append_revision(rev(main), b"x")
        assert backend.commits == before + 1, "no commit may start while an entry may be half applied"
    loop.settle()
    assert backend.commits == before + 2
    loop.advance(BATCH_INTERVAL_NS * 2)
    assert backend.commits == before + 2
    assert sum(backend.commit_seconds.counts) == backend.commits


def test_commit_requests_are_merged_and_call_back_when_durable() -> None:
    disk, loop = SimDisk(), FakeLoop()
    backend = start(disk, loop)
    committed(backend, loop)
    before = backend.commits
    notified: list[str] = []
    backend.append_revision(rev(2), b"x")
    backend.commit(lambda: notified.append("a"))
    backend.commit(lambda: notified.append("b"))
    loop.run_ready()
    backend.append_revision(rev(3), b"x")
    backend.commit(lambda: notified.append("c"))
    loop.run_ready()
    assert notified == []
    loop.job()
    assert notified == ["a", "b"]
    loop.settle()
    assert notified == ["a", "b", "c"]
    assert backend.commits == before + 2
    backend.commit(lambda: notified.append("nothing to do"))
    loop.settle()
    assert notified[-1] == "nothing to do"
    assert backend.commits == before + 2


@pytest.mark.tier("ci")
def test_large_commit_is_built_incrementally_while_reads_and_writes_continue() -> None:
    disk, loop = SimDisk(), FakeLoop()
    backend = start(disk, loop, BackendOptions(batch_limit=1 << 30, build_steps=1))
    for main in range(20_000):
        backend.append_revision(rev(main), b"%d" % main)
        backend.put(LEASE, b"%d" % (main * 7919 % 20_000), b"x")
    committed(backend, loop)
    for main in range(0, 20_000, 3):
        backend.delete(KEY, rev(main))
    for main in range(20_000, 40_000):
        backend.append_revision(rev(main), b"%d" % main)
    backend.commit()
    turns = 0
    while not loop.next_job():
        loop.run_ready()
        turns += 1
        assert backend.get(KEY, rev(turns * 3)) is None
        assert backend.get(KEY, rev(20_000 + turns)) == b"%d" % (20_000 + turns)
        backend.append_revision(rev(40_000 + turns), b"later")
    assert turns > 100
    committed(backend, loop)
    backend.close()
    check(disk)
    again = Backend(FakeLoop(), disk, "d/db", LOG)
    wanted = [rev(main) for main in range(40_001 + turns) if main % 3 or main >= 20_000]
    wanted.remove(rev(40_000))
    assert [key for key, _ in again.range(KEY, b"", b"")] == wanted
    assert len(again.range(LEASE, b"", b"")) == 20_000


def test_snapshot_install_waits_for_commit_in_progress() -> None:
    disk, loop = SimDisk(), FakeLoop()
    backend = start(disk, loop, BackendOptions(build_steps=1))
    committed(backend, loop)
    other = Backend(loop, disk, "d/other", LOG)
    other.create_bucket(KEY)
    other.append_revision(rev(7), b"received")
    committed(other, loop)
    other.close()
    notified: list[int] = []
    for main in range(1000):
        backend.append_revision(rev(main), b"x" * 100)
    backend.commit(lambda: notified.append(1))
    loop.run_ready()
    assert not loop.next_job()
    backend.adopt("d/other", lambda: notified.append(2))
    loop.settle()
    assert notified == [1, 2]
    assert backend.range(KEY, b"", b"") == [(rev(7), b"received")]
    backend.append_revision(rev(8), b"later")
    committed(backend, loop)
    backend.close()
    check(disk)


@pytest.mark.tier("ci")
def test_consistent_index_is_committed_atomically_with_applied_entries() -> None:
    """etcd issue 13766: every kind of commit must save the consistent index in the same transaction as the data."""
    disk, loop = SimDisk(), FakeLoop()
    backend = start(disk, loop, BackendOptions(batch_limit=7))
    index = 0
    backend.before_commit = lambda: backend.put(META, CONSISTENT_INDEX, index.to_bytes(8, "big"))
    for index in range(1, 26):
        for sub in range(3):
            backend.append_revision(rev(index, sub), b"x")
        if index % 5 == 0:
            loop.random_step()
        if index == 20:
            loop.settle()
            committed(backend, loop)
        disk_now = SimDisk()
        disk_now.make_dirs("d")
        disk_now.write("d/db", disk.content("d/db"))
        seen = Db.open(disk_now, "d/db", LOG, read_only=True).begin_read()
        meta, keys = seen.bucket(META), seen.bucket(KEY)
        if meta is None or keys is None:
            continue
        stored = int.from_bytes(meta.get(CONSISTENT_INDEX) or b"", "big")
        assert [key for key, _ in keys.range(b"", None)] == [rev(i, s) for i in range(1, stored + 1) for s in range(3)]


def test_bounded_range_omits_deleted_keys_before_the_deletion_is_committed() -> None:
    disk, loop = SimDisk(), FakeLoop()
    backend = start(disk, loop)
    for i in range(10):
        backend.put(LEASE, bytes([i]), b"%d" % i)
    committed(backend, loop)
    for i in range(0, 10, 2):
        backend.delete(LEASE, bytes([i]))
    assert [key[0] for key, _ in backend.range(LEASE, b"", b"", 3)] == [1, 3, 5]
    assert [key[0] for key, _ in backend.range(LEASE, b"\x03", b"\x09", 0)] == [3, 5, 7]


@pytest.mark.parametrize("kind", ["write", "sync"])
def test_a_failed_commit_is_fatal_and_never_tried_again(kind: str) -> None:
    disk, loop = SimDisk(), FakeLoop(on_fatal="continue")
    backend = start(disk, loop)
    committed(backend, loop)
    disk.fail(kind, path="db")
    backend.append_revision(rev(2), b"x")
    notified: list[int] = []
    backend.commit(lambda: notified.append(1))
    loop.settle()
    assert isinstance(loop.fatal_error, OSError)
    operations = disk.operations
    backend.append_revision(rev(3), b"x")
    backend.commit()
    loop.advance(BATCH_INTERVAL_NS * 3)
    loop.settle()
    assert disk.operations == operations
    assert notified == []
    backend.close()


def test_a_put_into_a_bucket_that_does_not_exist_is_fatal() -> None:
    disk, loop = SimDisk(), FakeLoop(on_fatal="continue")
    backend = start(disk, loop)
    backend.put(b"nowhere", b"a", b"b")
    backend.commit()
    loop.settle()
    assert "does not exist" in str(loop.fatal_error)


@pytest.mark.parametrize("seed", range(12))
def test_opening_the_database_makes_an_unsynced_commit_durable(seed: int) -> None:
    """Opening the database must fsync a commit that the previous process wrote but did not fsync.

    Otherwise the next commit could overwrite pages that are still needed to recover from a power failure.
    """
    disk, loop = SimDisk(seed), FakeLoop(on_fatal="continue")
    backend = start(disk, loop)
    disk.sync_dir("")
    for value in (b"1", b"2", b"3", b"4"):
        if value == b"4":
            disk.fail("sync", path="d/db", after=1)  # fail the fsync that follows the meta page write
        for main in range(2, 60):
            backend.put(KEY, rev(main), value * 100)
        backend.commit()
        loop.settle()
    assert loop.fatal_error is not None
    disk.kill()
    loop = FakeLoop()
    backend = start(disk, loop)
    disk.stop_at(1 + seed % 4)
    for main in range(2, 60):
        backend.put(KEY, rev(main), b"5" * 100)
    with pytest.raises(PowerCut):
        committed(backend, loop)
    disk.crash()
    check(disk)
    values = {value[:1] for _, value in start(disk, FakeLoop()).range(KEY, b"", b"")}
    assert values in ({b"4"}, {b"5"})


class ReplacingDisk(SimDisk):
    """A disk on which the database file is replaced after it is opened and before it is locked."""

    def open(self, path: str, create: bool = False, read_only: bool = False, mode: int = 0o600) -> File:
        file = super().open(path, create, read_only, mode)
        if path == "d/db" and self.exists("d/db.tmp.1"):
            self.rename("d/db.tmp.1", path)
        return file


def test_database_replaced_before_it_was_locked_is_reopened() -> None:
    disk, loop = ReplacingDisk(), FakeLoop()
    backend = start(disk, loop)
    committed(backend, loop)
    backend.close()
    disk.write("d/db.tmp.1", disk.content("d/db"))
    backend = start(disk, loop)
    backend.append_revision(rev(2), b"x")
    committed(backend, loop)
    backend.close()
    assert start(disk, loop).get(KEY, rev(2)) == b"x"


def test_close_drops_uncommitted_writes_and_waits_for_commit_in_flight() -> None:
    disk, loop = SimDisk(), FakeLoop()
    backend = start(disk, loop)
    committed(backend, loop)
    backend.append_revision(rev(2), b"in flight")
    backend.commit()
    loop.run_ready()
    backend.append_revision(rev(3), b"open")
    backend.close()
    backend.close()
    with pytest.raises(BlockingIOError):
        Db.open(disk, "d/db", LOG, wait=False)
    loop.settle()
    backend = start(disk, loop)
    assert backend.range(KEY, b"", b"") == [(rev(2), b"in flight")]


def test_unsafe_no_fsync_disables_fsync() -> None:
    disk, loop = SimDisk(), FakeLoop()
    backend = start(disk, loop, BackendOptions(unsafe_no_fsync=True))
    committed(backend, loop)
    assert not [path for kind, path in disk.history if kind == "sync"]


# Tests of read views


def test_read_view_ignores_later_writes_and_streams_a_valid_database() -> None:
    disk, loop = SimDisk(), FakeLoop()
    backend = start(disk, loop)
    for main in range(2, 300):
        backend.append_revision(rev(main), b"v" * 100)
    view = view_of(backend, loop)
    content = dump(view)
    assert len(content[KEY]) == 298
    assert backend.open_read_txs == 2
    for main in range(300, 900):
        backend.append_revision(rev(main), b"w" * 500)
        backend.delete(KEY, rev(main - 250))
        if main % 50 == 0:
            committed(backend, loop)
    assert dump(view) == content
    chunks = list(view.chunks(32768))
    assert [len(chunk) for chunk in chunks[:-1]] == [32768] * (len(chunks) - 1)
    assert 0 < len(chunks[-1]) <= 32768
    assert len(b"".join(chunks)) == view.size
    disk.write("d/copy", b"".join(chunks))
    check(disk, "d/copy")
    copy = Backend(FakeLoop(), disk, "d/copy", LOG)
    for name in BUCKETS:
        assert dict(copy.range(name, b"", b"")) == content[name]
    view.close()
    view.close()
    assert backend.open_read_txs == 1


def test_hash_uses_etcds_algorithm_and_excludes_consistent_index() -> None:
    disk, loop = SimDisk(), FakeLoop()
    backend = start(disk, loop)
    backend.put(META, CONSISTENT_INDEX, b"\0" * 7 + b"\x09")
    backend.put(META, b"confState", b"{}")
    for main in range(2, 2000):
        backend.append_revision(rev(main), b"%d" % main)
    backend.put(LEASE, b"l" * 8, b"lease")
    view = view_of(backend, loop)
    content = dump(view)
    expected = 0
    for name in sorted(content):
        expected = google_crc32c.extend(expected, name)
        for key in sorted(content[name]):
            if (name, key) != (META, CONSISTENT_INDEX):
                expected = google_crc32c.extend(expected, key + content[name][key])
    hashes: list[int] = []
    backend.hash(hashes.append)
    loop.settle()
    assert hashes == [expected]
    backend.put(META, CONSISTENT_INDEX, b"\0" * 7 + b"\x0a")
    backend.hash(hashes.append)
    loop.settle()
    assert hashes == [expected, expected]


def test_corruption_found_while_hashing_is_fatal() -> None:
    disk, loop = SimDisk(), FakeLoop(on_fatal="continue")
    backend = start(disk, loop)
    for main in range(2, 2000):
        backend.append_revision(rev(main), b"x" * 50)
    committed(backend, loop)
    size = len(disk.content("d/db"))
    # Corrupt the flags of all data pages.
    for page in range(4, backend.size() // 4096):
        disk.flip("d/db", page * 4096 + 9, 5)
    assert size
    backend.hash(lambda _: None)
    loop.settle()
    assert isinstance(loop.fatal_error, CorruptError)
    assert loop.fatal_error.path == "d/db"


# Tests that compare the backend with a dict model

keys = st.integers(0, 30).map(lambda i: b"k%02d" % i)
operations = st.lists(
    st.one_of(
        st.tuples(st.just("put"), st.sampled_from([LEASE, META]), keys, st.binary(max_size=600)),
        st.tuples(st.just("delete"), st.sampled_from([LEASE, META]), keys),
        st.tuples(st.just("append"), st.integers(1, 20), st.sampled_from([10, 300, 5000])),
        st.tuples(st.just("compact"), st.integers(0, 60)),
        st.tuples(st.just("range"), keys, keys | st.just(b""), st.integers(0, 5)),
        st.tuples(st.just("commit")),
        st.tuples(st.just("step"), st.integers(1, 4)),
        st.tuples(st.just("view")),
        st.tuples(st.just("defragment")),
        st.tuples(st.just("reopen")),
    ),
    max_size=40,
)


class Model:
    """Applies each operation to a backend and to plain dicts, and compares the results."""

    def __init__(self) -> None:
        self.disk = SimDisk()
        self.loop = FakeLoop()
        self.backend = start(self.disk, self.loop)
        self.content: dict[bytes, dict[bytes, bytes]] = {name: {} for name in BUCKETS}
        self.main = 1
        self.views: list[tuple[ReadView, dict[bytes, dict[bytes, bytes]]]] = []

    def do(self, operation: tuple) -> None:
        getattr(self, operation[0])(*operation[1:])
        assert self.loop.fatal_error is None

    def put(self, bucket: bytes, key: bytes, value: bytes) -> None:
        self.backend.put(bucket, key, value)
        self.content[bucket][key] = value

    def delete(self, bucket: bytes, key: bytes) -> None:
        self.backend.delete(bucket, key)
        self.content[bucket].pop(key, None)

    def append(self, count: int, size: int) -> None:
        for _ in range(count):
            self.main += 1
            self.backend.append_revision(rev(self.main), b"%d" % self.main * (size // 4))
            self.content[KEY][rev(self.main)] = b"%d" % self.main * (size // 4)

    def compact(self, percent: int) -> None:
        for key in [key for key in self.content[KEY] if key <= rev(self.main * percent // 60)]:
            self.delete(KEY, key)

    def range(self, start: bytes, end: bytes, limit: int) -> None:
        for bucket in (LEASE, META):
            rows = sorted((k, v) for k, v in self.content[bucket].items() if start <= k and (not end or k < end))
            assert self.backend.range(bucket, start, end, limit) == (rows[:limit] if limit else rows)
        for bucket in (LEASE, META):
            assert self.backend.get(bucket, start) == self.content[bucket].get(start)

    def commit(self) -> None:
        self.backend.commit()

    def step(self, count: int) -> None:
        for _ in range(count):
            self.loop.random_step()

    def view(self) -> None:
        expected = {name: dict(changes) for name, changes in self.content.items()}
        view = view_of(self.backend, self.loop)
        assert dump(view) == expected
        self.views.append((view, expected))

    def defragment(self) -> None:
        self.backend.defragment(self.defragmented)

    def defragmented(self, error: Exception | None) -> None:
        assert error is None

    def reopen(self) -> None:
        self.settle()
        committed(self.backend, self.loop)
        for view, expected in self.views:
            assert dump(view) == expected
            view.close()
        self.views = []
        self.backend.close()
        self.loop.settle()
        check(self.disk)
        assert self.disk.list_dir("d") == ["db"]
        self.backend = Backend(self.loop, self.disk, "d/db", LOG)

    def settle(self) -> None:
        self.loop.run_until(lambda: not self.backend.defragmenting)
        self.loop.settle()

    def compare(self) -> None:
        for name, changes in self.content.items():
            assert self.backend.range(name, b"", b"") == sorted(changes.items())


@pytest.mark.tier("ci")
@given(operations)
@settings(max_examples=150, deadline=None)
def test_backend_matches_dict_model_after_random_operations(run: list[tuple]) -> None:
    model = Model()
    for operation in run:
        model.do(operation)
    model.compare()
    model.reopen()
    model.compare()


# Tests of crash recovery


@pytest.mark.tier("ci")
@pytest.mark.parametrize("seed", range(60))
def test_after_a_power_cut_the_file_is_one_of_the_committed_states(seed: int) -> None:
    """After a power failure during commits or defragmentation, the file is intact and has all acknowledged writes."""
    rng = random.Random(seed)
    disk = SimDisk(seed)
    disk.make_dirs("d")
    disk.sync_dir("")
    written: list[dict[bytes, bytes]] = [{}]
    durable = 0
    index = 0

    def acknowledge(upto: int) -> None:
        nonlocal durable
        durable = max(durable, upto)

    for _ in range(5):
        loop = FakeLoop(rng.getrandbits(30))
        try:
            backend = start(disk, loop, BackendOptions(batch_limit=20, build_steps=rng.choice((1, 3, 1 << 30))))
            state = dict(written[-1])
            committed(backend, loop)
            disk.stop_at(rng.randrange(1, 60))
            while True:
                index += 1
                for _ in range(rng.randrange(1, 5)):
                    key = b"%03d" % rng.randrange(200)
                    if rng.random() < 0.6:
                        state[key] = b"%d" % index * rng.choice((1, 300))
                        backend.put(LEASE, key, state[key])
                    else:
                        state.pop(key, None)
                        backend.delete(LEASE, key)
                backend.append_revision(rev(index), b"r" * rng.choice((10, 1000)))
                state[rev(index)] = b""
                backend.put(META, CONSISTENT_INDEX, index.to_bytes(8, "big"))
                written.append(dict(state))
                if rng.random() < 0.3:
                    backend.commit(lambda upto=index: acknowledge(upto))
                if rng.random() < 0.1:
                    backend.defragment(lambda error: None)
                for _ in range(rng.randrange(4)):
                    loop.random_step()
                assert loop.fatal_error is None
        except PowerCut:
            pass
        disk.crash(rng)
        check(disk)
        backend = Backend(FakeLoop(), disk, "d/db", LOG)
        found = int.from_bytes(backend.get(META, CONSISTENT_INDEX) or b"", "big")
        assert durable <= found <= index
        assert dict(backend.range(LEASE, b"", b"")) == {k: v for k, v in written[found].items() if len(k) == 3}
        assert [k for k, _ in backend.range(KEY, b"", b"")] == sorted(k for k in written[found] if len(k) == 17)
        backend.close()
        index = found
        del written[found + 1 :]
        durable = found
        for name in disk.list_dir("d"):
            if name.startswith("db.tmp"):
                disk.remove("d/" + name)
