"""Tests for the history scans that tell autopilot which revision to compact to and which prefix gets most writes."""

import pytest

from quorate.mvcc.history_scan import RecentWrites, Reclaimable
from quorate.mvcc.store import Store
from tests.unit.mvcc.fakes import Member


def scanned(store: Store, wanted: int, last_rev: int) -> Reclaimable:
    scan = Reclaimable(store)
    while not scan.done(wanted, last_rev):
        scan.step(wanted, last_rev)
    return scan


def test_scan_finds_lowest_compaction_revision_that_frees_enough_space() -> None:
    store = Member().store
    for number in range(500):
        store.put(b"live%d" % number, b"v" * 1000, 0, False)
    first = store.current_rev + 1
    for _ in range(500):
        store.put(b"key", b"v" * 1000, 0, False)
    assert scanned(store, 10_000, store.current_rev).revision == first + 10
    assert scanned(store, 10_000, first + 3).revision == first + 3
    assert scanned(store, 10_000, first).size == 0


def test_overwritten_large_value_counts_as_reclaimable() -> None:
    store = Member().store
    store.put(b"large", b"v" * 50_000, 0, False)
    store.put(b"large", b"", 0, False)
    scan = scanned(store, 1 << 30, store.current_rev)
    assert (scan.revision, scan.size // 1000) == (store.current_rev, 50)
    assert not scan.stale()
    store.compact(scan.revision, None)
    assert scan.stale()


@pytest.mark.parametrize(
    ("keys", "top"),
    [
        ([b"/a/b/1", b"/a/b/2", b"/a/b/3", b"/a/c/1", b"/d/1"], b"/a/b/"),
        ([b"/a/1", b"/a/2", b"/b/1", b"/c/1", b"/d/1"], b"/a/"),
        ([b"hot", b"hot", b"cold"], b"hot"),
        ([], b""),
    ],
)
def test_scan_reports_most_written_prefix(keys: list[bytes], top: bytes) -> None:
    store = Member().store
    for key in keys:
        store.put(key, b"v" * 100, 0, False)
    writes = RecentWrites(store)
    while writes.step():
        pass
    assert writes.top()[0] == top
