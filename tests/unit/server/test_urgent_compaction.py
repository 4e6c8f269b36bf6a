"""A physical compaction or a defragmentation stops waiting for slow watchers, except for the backup agent."""

import pytest

from quorate.proto import rpc_pb2 as pb
from quorate.sched.limits import STALLED_WATCH_NS
from quorate.server.core import Server
from quorate.server.shared.entry import COMPACTION
from tests.support.fakes.loop import MS, SECOND
from tests.support.node import Answer
from tests.support.peer_cluster import PeerCluster, put
from tests.unit.api.fakes import FakeCall

PUTS = 20
VALUE = bytes(50_000)


class SlowCall(FakeCall):
    """A client that keeps reading, but takes no further events until `fast` is set."""

    def __init__(self, server: Server, agent: bool) -> None:
        super().__init__()
        self.agent, self.fast, self.loop = agent, False, server.loop

    def as_root(self) -> bool:
        return self.agent

    def backpressured(self) -> bool:
        return not self.fast and bool(self.messages)

    def queued_bytes(self) -> int:
        return (1 << 50) - self.loop.monotonic_ns() // MS if self.backpressured() else 0

    def outcome(self) -> tuple[int, bool]:
        """Read the rest. Return the number of events, and whether the watch was canceled as compacted."""
        self.fast = True
        self.drain()
        self.loop.advance(SECOND)
        responses = self.take(pb.WatchResponse)
        return sum(len(each.events) for each in responses), responses[-1].compact_revision > 0


def lagging(cluster: PeerCluster, server: Server, agent: bool = False) -> SlowCall:
    for _ in range(PUTS):
        cluster.wait(put(cluster.leader_server(), b"k", VALUE))
    cluster.loop.advance(SECOND)
    call = SlowCall(server, agent)
    cluster.routers[server.config.name].methods[b"/etcdserverpb.Watch/Watch"].stream(call)
    call.receive(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"k", start_revision=2)))
    return call


def compact(server: Server, physical: bool, back: int = 0) -> Answer:
    request, answer = pb.CompactionRequest(revision=server.store.current_rev - back, physical=physical), Answer()
    server.proposer.submit(COMPACTION, request, request.SerializeToString(), answer)
    return answer


def defragment(server: Server) -> list[Exception | None]:
    outcome: list[Exception | None] = []
    server.defragment(outcome.append)
    return outcome


@pytest.fixture
def cluster() -> PeerCluster:
    return PeerCluster(short_log=False)


@pytest.mark.parametrize("on_follower", [False, True])
@pytest.mark.parametrize("queued", [False, True])
def test_physical_compaction_cancels_a_slow_watcher(cluster: PeerCluster, on_follower: bool, queued: bool) -> None:
    leader = cluster.leader_server()
    server = cluster.followers()[0] if on_follower else leader
    call = lagging(cluster, server)
    if queued:
        compact(leader, physical=False, back=5)
        cluster.loop.advance(10 * SECOND)
        assert server.store.compactor.busy()
    answer = compact(leader, physical=True)
    cluster.loop.advance(STALLED_WATCH_NS + SECOND)
    assert answer.response is not None
    assert not server.store.compactor.busy()
    assert call.outcome() == (0, True)


def test_physical_compaction_waits_for_a_watcher_that_lags_briefly(cluster: PeerCluster) -> None:
    call = lagging(cluster, cluster.leader_server())
    answer = compact(cluster.leader_server(), physical=True)
    cluster.loop.advance(STALLED_WATCH_NS // 2)
    assert call.outcome() == (PUTS, False)
    assert answer.response is not None


@pytest.mark.parametrize("after_ns", [100 * MS, 10 * SECOND])
def test_defragmentation_frees_what_a_waiting_compaction_deletes(cluster: PeerCluster, after_ns: int) -> None:
    follower = cluster.followers()[0]
    call = lagging(cluster, follower)
    compact(cluster.leader_server(), physical=False)
    cluster.loop.advance(after_ns)
    assert follower.store.compactor.busy()
    outcome = defragment(follower)
    cluster.loop.advance(STALLED_WATCH_NS + SECOND)
    assert outcome == [None]
    assert follower.backend.size() < 4 * len(VALUE)
    assert call.outcome() == (0, True)


@pytest.mark.tier("ci")
def test_compaction_keeps_waiting_for_the_backup_agent(cluster: PeerCluster) -> None:
    leader = cluster.leader_server()
    agent = lagging(cluster, leader, agent=True)
    answer = compact(leader, physical=True)
    cluster.loop.advance(5 * SECOND)
    outcome = defragment(leader)
    cluster.loop.advance(30 * SECOND)
    assert (answer.done, outcome) == (False, [None])
    assert agent.outcome() == (PUTS, False)
    assert answer.response is not None
