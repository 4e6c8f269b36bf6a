"""Which of several connections' writes a member applies first, and which it refuses."""

from collections import Counter

import pytest

from quorate.base.units import MILLISECOND, SECOND
from quorate.errors import TOO_MANY_REQUESTS
from quorate.proto.rpc_pb2 import PutRequest, PutResponse
from quorate.sched.thresholds import thresholds
from quorate.server.shared.config import ServerConfig
from quorate.server.shared.entry import PUT
from tests.support.node import Answer, Node


class Write(Answer):
    def __init__(self, node, client, size, timeout_ns=0):
        super().__init__()
        self.client, self.waited, self.canceled = client, False, False
        self.expires_ns = timeout_ns and node.loop.monotonic_ns() + timeout_ns
        request = PutRequest(key=client.encode(), value=bytes(size))
        node.server.proposer.submit(PUT, request, request.SerializeToString(), self)

    def peer(self):
        return self.client

    def admitted(self, _now_ns):
        self.waited = True

    def deadline_ns(self):
        return self.expires_ns

    def is_canceled(self):
        return self.canceled

    @property
    def revision(self):
        return PutResponse.FromString(self.response).header.revision


@pytest.fixture
def node(monkeypatch):
    monkeypatch.setattr(thresholds(), "admission_bytes", 4_000)
    return Node().start()


def flood(node, client, count=100, size=20_000):
    return [Write(node, client, size) for _ in range(count)]


def finish(node):
    node.loop.run_until(lambda: not len(node.server.raft.proposals))
    budget = node.server.budgets.proposals
    assert (budget.used, budget.clients) == (0, {})


@pytest.mark.parametrize(("size", "waits"), [(500, False), (30_000, True)])
def test_quiet_write_overtakes_a_flood(node, size, waits):
    loud, quiet = flood(node, "loud"), Write(node, "quiet", size)
    finish(node)
    assert quiet.waited == waits
    assert quiet.revision < loud[30].revision


def test_connections_get_equal_bytes(node):
    flood(node, "first", 30)
    large, small = flood(node, "large", 20, 100_000), flood(node, "small", 200, 10_000)
    finish(node)
    assert small[85].revision < large[9].revision < small[105].revision


@pytest.mark.parametrize(("window", "memory"), [(1, 0), (4_000, 0), (1 << 30, 0), (4_000, 16 << 20)])
def test_one_connection_gets_the_same_results_with_any_window(monkeypatch, window, memory):
    monkeypatch.setattr(thresholds(), "admission_bytes", window)
    node = Node(config=ServerConfig(memory_bytes=memory)).start()
    writes = [Write(node, "only", size) for size in [50_000, 10, 3_000] * 30]
    finish(node)
    assert writes[-1].waited == (window < 1 << 30)
    assert [each.revision for each in writes] == list(range(2, 92))
    assert node.get(b"only") == bytes(3_000)


def test_writes_beyond_the_budget_wait_in_that_for_requests(node):
    budgets = node.server.budgets
    budgets.proposals.limit, budgets.requests.limit = 500_000, 5_000_000
    writes = flood(node, "loud")
    assert budgets.proposals.used > 4 * budgets.proposals.limit
    assert not budgets.requests.has_room(4_000_000)
    finish(node)
    assert [each.revision for each in writes] == list(range(2, 102))
    assert budgets.requests.has_room(5_000_000)


def test_some_writes_wait_although_reads_have_filled_the_pool():
    node = Node(config=ServerConfig(memory_bytes=384 << 20)).start()
    budgets = node.server.budgets
    budgets.responses.used = budgets.pool.limit
    writes = [Write(node, f"client {number}", 1_000_000) for number in range(40)]
    finish(node)
    assert Counter(each.error for each in writes) == {None: 32, TOO_MANY_REQUESTS: 8}


def test_small_writes_count_toward_the_budget_with_their_objects(node):
    budgets = node.server.budgets
    budgets.proposals.limit = budgets.requests.limit = 100_000
    writes = flood(node, "loud", 1000, 1)
    assert 900 < sum(each.error is TOO_MANY_REQUESTS for each in writes) < 920
    finish(node)


def test_full_budget_refuses_the_largest_holder(node):
    node.server.budgets.proposals.limit = 500_000
    node.server.budgets.requests.limit = 500_000
    modest, loud = flood(node, "modest", 15), flood(node, "loud")
    accepted = [each for each in loud if not each.done]
    quiet = Write(node, "quiet", 30_000)
    finish(node)
    assert loud[-1].error is TOO_MANY_REQUESTS
    assert [each.error for each in accepted[-3:]] == [None, TOO_MANY_REQUESTS, TOO_MANY_REQUESTS]
    assert all(each.response for each in (*modest, quiet))


def test_write_that_is_canceled_while_it_waits_is_not_applied(node):
    flood(node, "loud")
    Write(node, "impatient", 30_000).canceled = True
    finish(node)
    assert node.get(b"impatient") is None


def close_window(node):
    """Fill the window with a proposal that is lost."""
    Write(node, "lost", 500_000)
    node.server.raft.proposals.queue = []


@pytest.mark.parametrize(("timeout_ms", "wait_ms"), [(0, 2_000), (60_000, 2_000), (5_000, 1_250), (120, 30)])
def test_closed_window_delays_a_write_by_two_seconds_or_a_quarter_of_its_deadline(node, timeout_ms, wait_ms):
    close_window(node)
    write = Write(node, "client", 30_000, timeout_ms * MILLISECOND)
    node.loop.advance((wait_ms - 20) * MILLISECOND)
    assert not write.done
    node.loop.advance(20 * MILLISECOND)
    assert write.response


def test_overdue_write_follows_the_earlier_ones_of_its_connection_except_canceled_ones(node):
    close_window(node)
    others, own = flood(node, "other"), [*flood(node, "proxy", 20), Write(node, "proxy", 10, SECOND)]
    own.pop(3).canceled = True
    node.loop.advance(SECOND // 4)
    assert [each.revision for each in own] == list(range(2, 22))
    assert others[0].revision == 22


@pytest.mark.parametrize("fair", [True, False])
def test_overdue_write_still_waits_for_the_memory_budget(fair):
    node = Node(config=ServerConfig(memory_bytes=16 << 20, fair_admission=fair)).start()
    close_window(node)
    node.loop.advance(SECOND)
    write = Write(node, "client", 30_000)
    node.loop.advance(4 * SECOND)
    assert not write.done
    node.loop.advance(3 * SECOND)  # the lost proposal times out
    assert write.response


@pytest.mark.parametrize("memory", [0, 16 << 20])
def test_without_fair_admission_writes_are_applied_in_the_order_of_arrival(monkeypatch, memory):
    monkeypatch.setattr(thresholds(), "admission_bytes", 4_000)
    node = Node(config=ServerConfig(memory_bytes=memory, fair_admission=False)).start()
    writes = [*flood(node, "loud"), Write(node, "quiet", 500, SECOND), *flood(node, "other", 3)]
    finish(node)
    assert [each.revision for each in writes] == list(range(2, 106))
    assert any(each.waited for each in writes) == bool(memory)


def test_lost_proposals_do_not_hold_the_budget_once_a_later_one_is_applied():
    node = Node(config=ServerConfig(memory_bytes=16 << 20)).start()
    lost = Write(node, "loud", node.server.budgets.proposals.limit)
    node.server.raft.proposals.queue = []
    behind = Write(node, "loud", 30_000)
    Write(node, "quiet", 500)
    node.loop.advance(SECOND)
    assert not lost.done
    assert behind.response


def test_alarm_does_not_wait(node):
    for number in range(100):
        flood(node, f"client-{number}", 1, 20_000 if number < 30 else 0)
    queued = len(node.server.raft.proposals.queue)
    node.server.proposer.raise_no_space()
    assert len(node.server.raft.proposals.queue) == queued + 1 < 100
