"""A simulated cluster that a test fills with data and observes."""

from quorate.base.units import MILLISECOND, SECOND
from quorate.client import ops
from quorate.proto import rpc_pb2 as pb
from quorate.sim.clients import Client
from quorate.sim.history import Op
from quorate.sim.node import Node
from quorate.sim.plan import Plan
from quorate.storage.defrag import Defragmentation
from tests.sim.fault_free import leader_of, start_without_faults

QUOTA = 4_000_000
VALUE = b"v" * 20_000


def slow_down_copies(monkeypatch, seconds):
    """Let each defragmentation hold its first view for this long, as on a host without spare CPU time."""
    proceed = Defragmentation._continue_copy

    def delayed(self):
        self._loop.later(max(0, self._started_ns + seconds * SECOND - self._loop.monotonic_ns()), lambda: proceed(self))

    monkeypatch.setattr(Defragmentation, "_continue_copy", delayed)


class Cluster:
    """A simulated three-member cluster, by default with autopilot, and one client."""

    def __init__(self, quota: int = QUOTA, seed: int = 1, autopilot: bool = True) -> None:
        plan = Plan(seed, 3)
        plan.autopilot, plan.quotas = autopilot, [quota]
        plan.links.delay_ns, plan.links.jitter_ns = MILLISECOND // 10, 0
        plan.sync_ns = plan.job_ns = MILLISECOND // 10
        plan.batch_interval_ns, plan.compaction_batch, plan.strict_reconfig = 100 * MILLISECOND, 1000, False
        plan.durable_sample = 0
        self.world = start_without_faults(plan)
        self.client = Client(self.world, "test", None)
        self.leader = leader_of(self.world)
        self.followers = [node for node in self.world.nodes.values() if node is not self.leader]
        self.server = self.leader.member()[0]
        self.journal = self.server.autopilot.journal

    def run(self, seconds: float) -> None:
        self.world.clock.run_until(self.world.clock.now_ns + int(seconds * SECOND))

    def call(self, request, node: Node | None = None, headers: dict[bytes, bytes] | None = None) -> Op:
        op = self.client.call(request, node or self.leader, 10 * SECOND, headers)
        while not op.done:
            self.run(0.001)
        return op

    def put(self, key: str) -> Op:
        op = self.call(pb.PutRequest(key=key.encode(), value=VALUE))
        self.run(0.02)
        return op

    def fragment(self) -> None:
        for _ in range(40):
            revision = self.put("key").rev
        self.call(pb.CompactionRequest(revision=revision))

    def age(self) -> int:
        """Leave partly filled pages, and then some history. Return the revision at which the history begins."""
        for batch in range(10):
            puts = [ops.put(f"{'temp' if at % 5 < 2 else 'keep'}/{batch}/{at}", "v" * 500) for at in range(120)]
            self.call(pb.TxnRequest(success=puts))
        self.call(pb.DeleteRangeRequest(key=b"temp/", range_end=b"temp0"))
        revision = self.put("key").rev
        self.call(pb.CompactionRequest(revision=revision, physical=True))
        for _ in range(5):
            self.put("key")
        self.run(1)
        return revision

    def restart(self, nodes: list[Node], percent: int) -> None:
        """Restart members with a quota of which the data takes `percent`."""
        self.world.plan.quotas = [self.server.backend.size_of_data() * 100 // percent]
        for node in nodes:
            node.kill()
            node.start()

    def alarm(self, member_id: int, kind: str = "NOSPACE") -> None:
        self.call(pb.AlarmRequest(action="ACTIVATE", memberID=member_id, alarm=kind))

    def actions(self, action: str) -> list[tuple[int, str]]:
        return [(each.member_id, each.outcome) for each in self.journal.actions if each.action == action]

    def warnings(self) -> dict[str, str]:
        return {each.kind: each.text for each in self.journal.warnings.values()}
