"""Tests that the MVCC store, on the real backend, recovers its exact history after simulated power failures."""

import random
import tracemalloc
from collections.abc import Callable
from pathlib import Path

import pytest

from quorate.interfaces import NullLog
from quorate.mvcc.record import key_value_fields
from quorate.mvcc.store import Store, StoreOptions
from quorate.mvcc.watch.hub import WatchHub
from quorate.runtime.disk import OsDisk
from quorate.sched.budget import Budgets
from quorate.storage.backend import Backend, BackendOptions
from quorate.storage.schema import BUCKETS, CONSISTENT_INDEX, META
from tests.support.fakes.disk import PowerCut, SimDisk
from tests.support.fakes.loop import FakeLoop
from tests.unit.mvcc.fakes import FakeLeases
from tests.unit.mvcc.model import Model

KEYS = [b"a", b"b", b"c", b"d", b"e"]

# A Raft entry is represented by two functions: one applies the entry to the store, and the other to the model.
Entry = tuple[Callable[[Store], None], Callable[[Model], None]]


class Machine:
    """A store on a simulated disk. Its list of entries stands in for the WAL, and survives power failures."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.disk = SimDisk(seed)
        self.disk.make_dirs("d")
        self.disk.sync_dir("")
        self.log: list[Entry] = []
        self.rev = 1

    def start(self) -> None:
        """Open the database, and replay the entries that come after the database's consistent index."""
        self.loop = FakeLoop(self.rng.getrandbits(30))
        self.backend = Backend(self.loop, self.disk, "d/db", NullLog(), BackendOptions(batch_limit=30))
        for name in BUCKETS:
            self.backend.create_bucket(name)
        options = StoreOptions(cache_bytes=2000, compaction_batch_limit=7, hash_batch=5)
        self.store = Store(self.backend, FakeLeases(), WatchHub(Budgets()), options, self.loop, NullLog())
        self.store.watch.attach(self.store)
        self.store.restore()
        applied = int.from_bytes(self.backend.get(META, CONSISTENT_INDEX) or b"", "big")
        model = self.model(applied)
        assert (self.store.current_rev, self.store.compact_rev) == (model.rev, model.compact_rev)
        for index in range(applied, len(self.log)):
            self.apply(index)

    def apply(self, index: int) -> None:
        self.log[index][0](self.store)
        self.backend.put(META, CONSISTENT_INDEX, (index + 1).to_bytes(8, "big"))

    def append(self) -> None:
        """Generate a random entry and apply it."""
        key, value = self.rng.choice(KEYS), b"%d" % len(self.log) * self.rng.choice((1, 200))
        kind = self.rng.random()
        if kind < 0.7:
            self.log.append((lambda store: _put(store, key, value), lambda model: _model_put(model, key, value)))
        elif kind < 0.9:
            self.log.append((lambda store: _delete(store, key), lambda model: _model_delete(model, key)))
        else:
            rev = self.store.current_rev - self.rng.randrange(4)
            if rev <= self.store.compact_rev:
                return
            self.log.append((lambda store: store.compact(rev, None), lambda model: model.compact(rev)))
        self.apply(len(self.log) - 1)

    def model(self, applied: int) -> Model:
        model = Model()
        for _, change in self.log[:applied]:
            change(model)
        return model

    def compare(self) -> None:
        model = self.model(len(self.log))
        assert (self.store.current_rev, self.store.compact_rev) == (model.rev, model.compact_rev)
        for rev in range(max(model.compact_rev, 1), model.rev + 1):
            result = self.store.range(b"a", b"\x00", rev, 0, False)
            assert [key_value_fields(record) for record in result.kvs] == list(model.state(rev).values())


def _put(store: Store, key: bytes, value: bytes) -> None:
    store.put(key, value, 0, False)


def _model_put(model: Model, key: bytes, value: bytes) -> None:
    model.put(key, value, 0)
    model.end()


def _delete(store: Store, key: bytes) -> None:
    txn = store.begin()
    txn.delete_range(key, b"", False)
    txn.end()


def _model_delete(model: Model, key: bytes) -> None:
    model.delete_range(key, b"")
    model.end()


def hash_now(machine: Machine) -> int:
    results: list[int] = []
    machine.store.hash_by_rev(0, lambda value, *_: results.append(value))
    machine.loop.settle()
    assert machine.loop.fatal_error is None
    return results[0]


@pytest.mark.tier("ci")
@pytest.mark.parametrize("seed", range(25))
def test_store_recovers_from_power_failures_during_writes_and_compactions(seed: int) -> None:
    machine = Machine(seed)
    for _ in range(4):
        machine.start()
        machine.compare()
        machine.disk.sync_dir("d")
        machine.disk.stop_at(machine.rng.randrange(5, 80))
        try:
            for _ in range(150):
                machine.append()
                for _ in range(machine.rng.randrange(3)):
                    machine.loop.random_step()
        except PowerCut:
            pass
        machine.disk.stop_at(None)
        machine.disk.crash(machine.rng)
    machine.start()
    machine.compare()
    machine.loop.settle()
    machine.loop.advance(10_000_000_000)
    machine.compare()
    before = hash_now(machine)
    machine.backend.commit()
    machine.loop.settle()
    machine.backend.close()
    machine.start()
    assert hash_now(machine) == before


def filled_store(value_bytes: int, percent: int) -> tuple[FakeLoop, Backend, Store]:
    """Fill `percent` of a quota (negative: no quota). A fifth of the records, evenly spread, are history."""
    loop, disk = FakeLoop(), SimDisk(0)
    disk.make_dirs("d")
    backend = Backend(loop, disk, "d/db", NullLog())
    for name in BUCKETS:
        backend.create_bucket(name)
    store = Store(backend, FakeLeases(), WatchHub(Budgets()), StoreOptions(), loop, NullLog())
    store.watch.attach(store)
    store.restore()
    for number in range((2 << 20) // value_bytes):
        store.put(b"k%d" % (number if number % 5 else 0), bytes(value_bytes), 0, False)
    backend.commit()
    loop.settle()
    store.compactor.quota_bytes = backend.size() * 100 // percent
    return loop, backend, store


def compact_with_quota(value_bytes: int, percent: int, with_view: bool = False) -> tuple[float, int, tuple[int, int]]:
    """Return the growth factor of the file, the number of commits, and the hash with the number of deletions."""
    loop, backend, store = filled_store(value_bytes, percent)
    size, commits = backend.size(), backend.commits
    if with_view:
        backend.read_view(lambda view: loop.later(10**9, view.close))
    done: list[bool] = []
    store.compact(store.current_rev, lambda: done.append(True))
    loop.run_until(lambda: done)
    return backend.size() / size, backend.commits - commits, (store.hashes[-1].hash, store.compactor.keys_deleted)


@pytest.mark.parametrize("value_bytes", [300, 2500, 12_000])
def test_compaction_keeps_the_file_below_the_quota(value_bytes: int) -> None:
    unlimited_growth, _, expected = compact_with_quota(value_bytes, -1)
    growth, _, result = compact_with_quota(value_bytes, 95)
    assert growth < 100 / 95 < unlimited_growth
    assert result == expected


def test_compaction_near_the_quota_waits_for_an_open_view() -> None:
    growth, _, result = compact_with_quota(2500, 90, with_view=True)
    assert growth < 100 / 90
    assert result == compact_with_quota(2500, -1)[2]


def write_and_commit(loop: FakeLoop, store: Store, size: int) -> None:
    done: list[bool] = []
    for number in range(size // 1000):
        store.put(b"hot%d" % number, bytes(1000), 0, False)
    store.backend.commit(lambda: done.append(True))
    loop.run_until(lambda: done)


@pytest.mark.tier("ci")
def test_compactions_near_the_quota_free_what_is_written_while_a_view_is_open() -> None:
    loop, backend, store = filled_store(2500, -1)
    store.compact(store.current_rev, None)
    loop.settle()
    backend.defragment(lambda _error: None)
    loop.settle()
    quota = store.compactor.quota_bytes = backend.size() * 100 // 88
    write_and_commit(loop, store, quota // 50)
    backend.read_view(lambda _view: None)
    loop.settle()
    for _ in range(10):
        write_and_commit(loop, store, quota // 50)
        store.compact(store.current_rev, None)
        loop.advance(10**9)
    assert backend.size() < 0.99 * quota


@pytest.mark.parametrize(("written", "covered"), [(1000, True), (50_000, False)])
def test_compaction_that_frees_little_waits_for_an_open_view_despite_writes(written: int, covered: bool) -> None:
    loop, backend, store = filled_store(2500, 90)
    before = store.current_rev
    backend.read_view(lambda _view: None)
    loop.settle()
    write_and_commit(loop, store, written)
    store.compact(store.current_rev if covered else before, None)
    loop.advance(10**9)
    assert store.compactor.busy()
    assert backend.size() < store.compactor.quota_bytes


@pytest.mark.tier("ci")
@pytest.mark.parametrize("percent", [10, 101])
def test_compaction_adds_no_commits_far_below_or_above_the_quota(percent: int) -> None:
    assert compact_with_quota(300, percent) == compact_with_quota(300, -1)


@pytest.mark.tier("ci")
def test_startup_hash_and_compaction_use_little_memory_with_large_values(tmp_path: Path) -> None:
    size, count = 1 << 20, 60
    path = str(tmp_path / "db")

    def start() -> tuple[FakeLoop, Store]:
        loop = FakeLoop()
        backend = Backend(loop, OsDisk(), path, NullLog(), BackendOptions(unsafe_no_fsync=True))
        for name in BUCKETS:
            backend.create_bucket(name)
        store = Store(backend, FakeLeases(), WatchHub(Budgets()), StoreOptions(cache_bytes=0), loop, NullLog())
        store.watch.attach(store)
        store.restore()
        return loop, store

    loop, store = start()
    for number in range(count):
        store.put(b"k%d" % (number % 10), bytes(size), 0, False)
        if number % 10 == 9:
            store.backend.commit()
            loop.settle()
    found: list[tuple[int, int, int]] = []
    store.hash_by_rev(0, lambda *result: found.append(result))
    loop.settle()
    store.backend.close()
    tracemalloc.start()
    try:
        loop, store = start()
        store.hash_by_rev(0, lambda *result: found.append(result))
        loop.settle()
        store.compact(count // 2, None)
        loop.settle()
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert found[0] == found[1]
    assert peak < 12 * size
    store.backend.close()
