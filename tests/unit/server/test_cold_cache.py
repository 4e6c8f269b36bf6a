"""Scans of a database that is not in the page cache wait for the reader thread, and never touch an uncached page."""

import mmap
import random
from collections import Counter

import pytest

from quorate.proto.rpc_pb2 import Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest
from quorate.sched.thresholds import thresholds
from quorate.server.read.range_stream import RangeStream
from quorate.server.shared.entry import DELETE_RANGE, TXN
from quorate.sim.disk import OpenFile, SimDisk
from quorate.storage.bolt.tree import Leaves
from quorate.storage.read_ahead import Preload, ReadAhead
from quorate.storage.schema import KEY
from tests.support.fakes.loop import SECOND
from tests.support.node import Answer, Node, interpreted_only
from tests.unit.mvcc.fakes import Sink
from tests.unit.server.readers import Reader, StreamReader
from tests.unit.storage.log_lines import Lines

PAGE, PUTS, DB = 4096, 600, "d/member/snap/db"
ALL = RangeRequest(key=b"k", range_end=b"l")
DELETE_ALL = DeleteRangeRequest(key=b"k", range_end=b"l", prev_kv=True)
NONE_EMPTY = Compare(key=b"k", range_end=b"l", target=Compare.VALUE, result=Compare.NOT_EQUAL)
PUT = RequestOp(request_put=PutRequest(key=b"k", value=b"v"))


class ColdFile(OpenFile):
    """An evicted page is garbage in the mapping until it is prefetched or read."""

    def pages(self, offset, length):
        if self._inode is not self._disk.node(DB):
            return []
        return [n for n in range(offset // PAGE, (offset + length - 1) // PAGE + 1) if n in self._disk.evicted]

    def cached(self, offset, length):
        size = mmap.PAGESIZE
        return super().cached(offset, length) or bytes(
            not self.pages(at, size) for at in range(offset - offset % size, offset + length, size)
        )

    def prefetch(self, extents):
        for number in {n for extent in extents for n in self.pages(*extent)}:
            self._inode.put(self._disk.evicted.pop(number), number * PAGE)

    def advise_random(self):
        self._disk.advised.append(self)

    def read_at(self, length, offset):
        self.prefetch([(offset, length)])
        return super().read_at(length, offset)


class ColdDisk(SimDisk):
    def __init__(self):
        super().__init__()
        self.evicted = {}
        self.advised = []  # the files that got `advise_random`

    def open(self, path, create=False, read_only=False, mode=0o600):
        file = super().open(path, create, read_only, mode)
        if path.startswith(DB):
            file.__class__ = ColdFile
        return file

    def evict(self, node):
        """Evict the leaves of the bucket `key`, except the last, which every commit reads."""
        for leaf in list(iter(Leaves(node.server.backend.tx.bucket(KEY), b"").next, None))[:-1]:
            for at in range(leaf.base, leaf.base + leaf.size, PAGE):
                self.evicted[at // PAGE] = self.node(DB).read(PAGE, at)
                self.node(DB).put(b"\xee" * PAGE, at)


@pytest.fixture(scope="module")
def files():
    node, rng = Node(ColdDisk()).start(), random.Random(1)
    for _ in range(PUTS):
        node.put(b"k%03d" % rng.randrange(400), rng.randbytes(rng.choice((100, 3_000, 12_000, 50_000))))
    node.stop()
    paths = [
        f"d/member/{folder}/{name}" for folder in ("snap", "wal") for name in node.disk.list_dir(f"d/member/{folder}")
    ]
    return {path: node.disk.read(path)[: 16 << 20] for path in paths}


def started(files, **more):
    disk = ColdDisk()
    for path, data in files.items():
        disk.make_dirs(path.rpartition("/")[0])
        disk.open(path, create=True).write_at(data, 0)
        disk.node(path).unsynced.clear()  # no test cuts the power, and simulating the fsync of each sector is slow
    node = Node(disk, **more).start()
    node.loop.advance(SECOND)
    return node


def result_of(node, start):
    results = []
    start(lambda *result: results.append(result))
    node.loop.run_until(lambda: results, 3600 * SECOND)
    return results[0]


def streamed(node):
    reader = Reader(needs_length=False)
    node.server.reads.range(ALL, reader)
    reader.read_all(node)
    return reader.received


def range_stream(node):
    reader = StreamReader()
    RangeStream(node.server.reads, ALL, reader, 1 << 20).start()
    reader.read_all(node)
    return reader.messages


def watch(node, first=2):
    sink = Sink()
    node.components.watch_hub.open_stream(sink, "client").watch(b"k", b"l", first, 0, [], True)
    node.loop.run_until(lambda: sum(len(call[2]) for call in sink.calls) == PUTS + 2 - first)
    return sink.seen(0)


def watched_deletion(node):
    sink = Sink()
    node.components.watch_hub.open_stream(sink, "client").watch(b"k", b"l", 0, 0, [], True)
    node.delete(b"k00", b"k02")
    node.loop.run_until(lambda: sink.calls)
    return sink.seen(0)


def compaction(node):
    result_of(node, lambda done: node.server.store.compact(PUTS, done))
    return node.server.store.compactor.hashes[-1].hash, node.range(b"k", b"l")


def defragmentation(node):
    return result_of(node, node.server.backend.defragment), node.range(b"k", b"l")


def restart(node):
    node.stop()
    again = Node(node.disk)
    return again.server.backend.size_in_use(), again.start().range(b"k", b"l")


SCANS = {
    "range": lambda node: node.range(b"k", b"l"),
    "page of the past": lambda node: node.range(b"k1", b"l", revision=PUTS // 2, limit=50),
    "sorted range": lambda node: node.range(b"k", b"l", sort_order=RangeRequest.DESCEND),
    "transaction": lambda node: node.txn(TxnRequest(success=[RequestOp(request_range=ALL)] * 2)),
    "gets in a transaction": lambda node: node.txn(
        TxnRequest(success=[RequestOp(request_range=RangeRequest(key=b"k%03d" % (n % 40))) for n in range(60)])
    ),
    "oldest keys": lambda node: node.range(b"k", b"l", sort_target=RangeRequest.MOD, sort_order=1, limit=50),
    "compare": lambda node: node.read_txn(TxnRequest(compare=[NONE_EMPTY])),
    "compare before a put": lambda node: node.txn(TxnRequest(compare=[NONE_EMPTY], success=[PUT])),
    "range after a put": lambda node: node.txn(TxnRequest(success=[PUT, RequestOp(request_range=ALL)])),
    "deletion": lambda node: node.submit(DELETE_RANGE, DELETE_ALL),
    "deletion in a transaction": lambda node: node.txn(
        TxnRequest(success=[RequestOp(request_delete_range=DELETE_ALL)])
    ),
    "watched deletion": watched_deletion,
    "watch that scans the history": lambda node: watch(node, PUTS - 100),
    "hash": lambda node: result_of(node, node.server.backend.hash),
    "hashkv": lambda node: result_of(node, lambda done: node.server.store.hash_by_rev(0, done)),
    **{scan.__name__: scan for scan in (streamed, range_stream, watch, compaction, defragmentation, restart)},
}


@pytest.mark.tier("ci")
@pytest.mark.parametrize("name", SCANS)
def test_scan_prefetches_every_page_and_finishes_even_if_none_stays_cached(files, name):
    warm, cold, thrashing = (started(files) for _ in range(3))
    cold.disk.evict(cold)
    thrashing.disk.cache_misses = 1.0
    same = SCANS[name](warm) == SCANS[name](cold) == SCANS[name](thrashing)
    assert same  # the results are too large to print


def test_range_that_waits_for_the_disk_keeps_its_revision_while_writes_continue(files):
    node, answer, held = started(files), Answer(), []
    expected = node.range(b"k", b"l").SerializeToString()
    node.loop.advance(2 * SECOND)
    node.disk.evict(node)
    node.loop.read = lambda *job: held.append(job)
    node.server.reads.range(ALL, answer)
    node.delete(b"k", b"l")
    node.server.store.compact(node.server.store.current_rev, None)
    node.loop.advance(5 * SECOND)
    assert len(held) == 1
    assert not answer.done
    del node.loop.read
    node.loop.read(*held[0])
    node.loop.run_until(lambda: answer.done)
    assert answer.response == expected


def test_write_that_waits_for_the_disk_is_invisible_and_delays_later_writes(files):
    node, first, second, held = started(files), Answer(), Answer(), []
    node.disk.evict(node)
    node.loop.read = lambda *job: held.append(job)
    for ops, answer in (([PUT, RequestOp(request_range=ALL)], first), ([PUT], second)):
        request = TxnRequest(success=ops)
        node.server.proposer.submit(TXN, request, request.SerializeToString(), answer)
    node.loop.advance(2 * SECOND)
    assert (len(held), first.done, second.done) == (1, False, False)
    assert node.range(b"k", serializable=True).count == 0
    del node.loop.read
    node.loop.read(*held[0])
    node.loop.run_until(lambda: first.response and second.response)
    assert node.range(b"k").kvs[0].version == 2


def test_write_does_not_wait_for_the_prefetch_of_a_range(files):
    node, answer, held = started(files), Answer(), []
    node.loop.advance(2 * SECOND)
    node.disk.evict(node)
    node.loop.read, node.loop.read_for_apply = lambda *job: held.append(job), node.loop.work
    node.server.reads.range(ALL, answer)
    assert node.submit(DELETE_RANGE, DELETE_ALL)
    assert (len(held), answer.done) == (1, False)


@pytest.mark.parametrize("name", ["range", "deletion", pytest.param("watch", marks=interpreted_only), "hashkv"])
def test_page_that_never_stays_cached_is_prefetched_about_once(files, name, monkeypatch):
    node, requests = started(files), Counter()
    node.loop.advance(2 * SECOND)
    monkeypatch.setattr(ColdFile, "cached", lambda _file, _offset, length: bytes(length // PAGE + 1))
    monkeypatch.setattr(ColdFile, "prefetch", lambda _file, extents: requests.update(dict(extents)))
    if name == "watch":  # each batch has its own read-ahead, which this test leaves out
        monkeypatch.setattr(ReadAhead, "ready", lambda *_: True)
    SCANS[name](node)
    assert 0 < requests.total() < 3 * node.server.backend.size()


@interpreted_only
def test_range_that_waits_for_page_faults_reads_few_records_in_a_step(files, monkeypatch):
    node, counts = started(files), []
    node.loop.advance(2 * SECOND)
    store = node.server.store
    page = store.page

    def noting_page(start, end, limit, keep):
        if store.residency is None:
            counts.append(limit)
        return page(start, end, limit, keep)

    node.disk.cache_misses = 1.0
    monkeypatch.setattr(store, "page", noting_page)
    node.range(b"k", b"l")
    assert max(counts) == thresholds().range_faulting_records


def test_nothing_is_prefetched_if_every_page_is_reported_as_cached(files, monkeypatch):
    node, held = started(files), []
    monkeypatch.setattr(ColdFile, "cached", lambda _file, _offset, length: b"\1" * (length // PAGE + 1))
    node.loop.read = lambda *job: held.append(job)
    for name in ("range", "hashkv", "deletion"):
        assert SCANS[name](node)
    assert not held


def test_failed_prefetch_fails_neither_the_scan_nor_the_member(files):
    node = started(files)
    expected = node.range(b"k0", b"k05")
    node.loop.advance(2 * SECOND)
    node.disk.cache_misses = 1.0
    node.loop.read = lambda _job, done: node.loop.soon(lambda: done(None, MemoryError()))
    same = node.range(b"k0", b"k05") == expected
    assert same


def test_get_reads_a_long_value_with_one_request(files, monkeypatch):
    node, requests = started(files), []
    key = next(kv.key for kv in node.range(b"k", b"l").kvs if len(kv.value) == 50_000)
    node.disk.cache_misses = 1.0
    monkeypatch.setattr(ColdFile, "prefetch", lambda _file, extents: requests.extend(extents))
    node.range(key)
    assert [length // 1000 for _, length in requests] == [50]


def test_kernel_read_ahead_is_off_after_the_load_and_after_a_defragmentation(files):
    node = started(files)
    assert node.disk.advised == [node.server.backend.tx.file]
    defragmentation(node)
    assert len(node.disk.advised) == 2


def test_preload_queues_two_chunks_and_stays_near_the_scan(files):
    node, held, chunk = started(files), [], 1 << 19
    tx = node.server.backend.tx
    node.disk.evict(node)
    evicted = set(node.disk.evicted)
    node.loop.read = lambda job, _done: held.append(job)
    preload = Preload(node.loop, tx, chunk, lead=6 * chunk)
    for scanned, end in ((chunk // 8, chunk // 2), (7 * chunk // 2, 19 * chunk // 2), (tx.size, tx.size)):
        preload.advance(scanned)
        assert len(held) == 2
        while held:
            held.pop(0)()
            preload.advance(scanned)
        assert set(node.disk.evicted) == {page for page in evicted if page * PAGE >= end}


@interpreted_only
@pytest.mark.parametrize(("files_of_memory", "preloads"), [(0, True), (2, True), (1, False)])
def test_load_preloads_only_a_file_that_fits_in_half_of_the_memory(files, files_of_memory, preloads, monkeypatch):
    node, advances = started(files), []
    tx = node.server.backend.tx
    node.disk.evict(node)
    monkeypatch.setattr(Preload, "advance", lambda _preload, scanned: advances.append(scanned))
    ReadAhead.of_load(node.loop, tx, files_of_memory * tx.size).wait(tx, b"")
    assert bool(advances) == preloads


@pytest.mark.tier("ci")
@pytest.mark.parametrize(
    ("scan", "message"), [(compaction, "still compacting"), (defragmentation, "still defragmenting")]
)
def test_slow_step_logs_its_progress_every_ten_seconds(files, scan, message):
    node = started(files, log=Lines())
    node.disk.evict(node)

    def read_slowly(*job):
        node.loop.later(11 * SECOND, lambda: node.loop.work(*job))

    node.loop.read = read_slowly
    begun_ns = node.loop.now_ns
    scan(node)
    lines = [fields for text, fields in node.log.lines if text == message]
    assert 0 < len(lines) <= (node.loop.now_ns - begun_ns) // (10 * SECOND)
    assert list(lines[0]) == ["done", "total", "elapsed"]
