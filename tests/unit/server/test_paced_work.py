"""A member's background work pauses for clients, hurries if it is awaited, and has the same result either way."""

import pytest

from quorate.proto.rpc_pb2 import CompactionRequest
from quorate.sched.thresholds import thresholds
from quorate.server.maintenance.daily_verification import INTERVAL_NS
from quorate.server.shared.entry import COMPACTION
from quorate.storage.schema import KEY
from tests.support.fakes.loop import MS, SECOND
from tests.support.node import Node
from tests.unit.server.log_lines import Lines

REVISIONS = 300
FSYNCS_NS = 5 * MS  # even work that hurries lets the WAL thread go first


@pytest.fixture(autouse=True)
def short_steps(monkeypatch):
    monkeypatch.setattr(thresholds(), "db_paced_pairs", 7)


def filled(is_active, log=None):
    node = Node(log=log or Lines()).start()
    for number in range(REVISIONS):
        node.put(b"k%02d" % (number % 40), b"%d" % number + bytes(500))
    node.loop.advance(5 * SECOND)
    if is_active:
        node.server.store.counts.ranges += 1000
        node.loop.advance(150 * MS)
    assert node.loop.scheduler.pacer.is_active() == is_active
    return node


def time_until(node, condition):
    begun_ns = node.loop.now_ns
    node.loop.run_until(condition)
    return node.loop.now_ns - begun_ns


def compact(node, revision=REVISIONS, physical=False):
    """Return how long the compaction took, and its result."""
    store = node.server.store
    begun_ns = node.loop.now_ns
    node.submit(COMPACTION, CompactionRequest(revision=revision, physical=physical))
    node.loop.run_until(lambda: store.compact_rev == revision and not store.compactor.busy())
    return node.loop.now_ns - begun_ns, (store.hashes[-1].hash, node.server.backend.range(KEY, b"", b""))


def test_compaction_pauses_only_for_active_clients_and_unless_it_is_physical():
    (idle_ns, plain), (paced_ns, paced) = compact(filled(False)), compact(filled(True))
    physical_ns, physical = compact(filled(True), physical=True)
    assert plain == paced == physical
    assert max(idle_ns, physical_ns) < FSYNCS_NS < paced_ns


def test_compaction_hurries_when_the_next_one_waits():
    node = filled(True)
    store = node.server.store
    store.compact(REVISIONS - 1, None)
    store.compact(REVISIONS, None)
    assert time_until(node, lambda: store.hashes) == 0


def test_requested_defragmentation_first_finishes_a_paced_compaction():
    node, outcomes = filled(True), []
    compactor, size = node.server.store.compactor, node.server.backend.size_in_use()
    node.server.store.compact(REVISIONS, None)
    node.loop.advance(MS)
    assert (compactor.busy(), compactor.is_unpaced()) == (True, False)
    node.server.defragment(outcomes.append)
    assert (compactor.is_unpaced(), node.server.backend.defragmenting) == (True, False)
    node.loop.run_until(outcomes.__len__)
    assert node.server.backend.size() < size / 2


@pytest.mark.parametrize("is_active", [False, True])
def test_compaction_obeys_etcds_flags_instead(is_active):
    node = filled(is_active)
    compactor = node.server.store.compactor
    compactor._batch_limit, compactor._sleep_ns, compactor._has_flags = 100, 20 * MS, True
    assert compact(node)[0] == (REVISIONS - 1) // 100 * 20 * MS


def hashed(node, awaited, meanwhile=lambda: None):
    found = []
    node.server.store.hash_by_rev(0, lambda *result: found.append(result), awaited=awaited)
    meanwhile()
    return time_until(node, found.__len__), found


def test_hash_pauses_unless_a_caller_or_a_compaction_waits_for_it():
    (awaited_ns, plain), (paced_ns, paced) = hashed(filled(True), True), hashed(filled(True), False)
    node = filled(True)
    blocking_ns, blocking = hashed(node, False, lambda: node.server.store.compact(REVISIONS, None))
    assert plain == paced == blocking
    assert max(awaited_ns, blocking_ns) < FSYNCS_NS < paced_ns


def defragmented(node, by_operator):
    outcomes = []
    backend = node.server.backend
    before = backend.range(KEY, b"", b"")
    backend.options.defrag_slice_pairs = 7
    backend.defragment(outcomes.append, awaited=False)
    if by_operator:
        node.server.defragment(outcomes.append)
    took_ns = time_until(node, outcomes.__len__)
    assert (outcomes[0], backend.range(KEY, b"", b"")) == (None, before)
    return took_ns


def test_automatic_defragmentation_pauses_unless_an_operator_asks_for_one_too():
    idle_ns = defragmented(filled(False), False)
    assert defragmented(filled(True), True) == idle_ns < defragmented(filled(True), False) / 2


def test_requested_defragmentation_frees_what_was_compacted_during_an_automatic_one():
    node, outcomes = filled(True), []
    backend, size = node.server.backend, node.server.backend.size_in_use()
    backend.options.defrag_slice_pairs = 1
    backend.defragment(outcomes.append, awaited=False)
    node.loop.advance(MS)
    compact(node, physical=True)
    assert not outcomes
    node.server.defragment(outcomes.append)
    node.loop.run_until(lambda: len(outcomes) == 2)
    assert (outcomes, backend.size() < size / 2) == ([None, None], True)


@pytest.mark.parametrize("is_active", [False, True])
def test_daily_verification_pauses_only_for_active_clients(is_active):
    log = Lines()
    node = filled(is_active, log)
    verification = node.server._daily_verification
    verification._due_ns -= INTERVAL_NS
    verification.tick()
    took_ns = time_until(node, lambda: any(msg == "verified the database" for _, msg, _ in log.lines))
    assert (took_ns > 0) == is_active
