"""One run of the search for harm: store the data, restart with the settings to test, and run the clients."""

from itertools import permutations
from typing import Final

from google.protobuf.message import Message

from quorate.base.units import MILLISECOND, SECOND
from quorate.proto import rpc_pb2 as pb
from quorate.sim.boot import boot
from quorate.sim.clients import Script, Task
from quorate.sim.environment import Violation
from quorate.sim.harm.clients import Application, Attempt
from quorate.sim.harm.plan import EVENT_AT_NS, HarmPlan, Load
from quorate.sim.node import Node
from quorate.sim.observer import Observer
from quorate.sim.world import World

_WAIT_NS: Final = 30 * SECOND
_OLD_VALUE_BYTES: Final = 30_000


class _NoChecks(Observer):
    """Checking every entry would take most of a run's time."""

    def booted(self, node: Node) -> None:
        """Check nothing."""

    def look(self, node: Node) -> None:
        """Check nothing."""


class HarmRun(World):
    """A cluster and its applications."""

    plan: HarmPlan

    def __init__(self, plan: HarmPlan) -> None:
        super().__init__(plan, boot)
        self.observer = _NoChecks(self, self.nodes, self.member_names)
        self._applications: list[Application] = []

    def run(self, shipped: bool) -> list[Attempt]:
        """Return the clients' attempts, with times that count from the start of the load."""
        plan = self.plan
        plan.shipped = shipped and not plan.filled_bytes
        self.start_members()
        for node in self.nodes.values():
            node.disk.may_lose_power = False
        self._applications = [Application(self, load) for load in plan.loads]
        if plan.filled_bytes:
            self._fill()
            plan.shipped = shipped
            for node in self.nodes.values():
                node.kill()
                node.start()
        if plan.compaction_ns:
            load = Load("compactor", "compact", -1, 0, 0, in_flight=1, per_s=SECOND / plan.compaction_ns)
            self._applications.append(Application(self, load))
        self._limit_speeds()
        nodes = self._wait_for_leader()
        began_ns = self.clock.now_ns
        self.say("the load begins")
        for application in self._applications:
            application.nodes = nodes
            Task(self, application.start())
        Task(self, self._event(nodes))
        self.clock.run_until(began_ns + plan.duration_ns)
        self.active = False
        self.wait(_WAIT_NS, lambda: all(each.took_ns for each in self._attempts()))
        for each in self._attempts():
            each.began_ns -= began_ns
        return sorted(self._attempts(), key=lambda each: each.began_ns)

    def _attempts(self) -> list[Attempt]:
        return [each for application in self._applications for each in application.attempts]

    def _wait_for_leader(self) -> list[Node]:
        """Return the members once each has written, the leader first."""
        self.wait(_WAIT_NS, lambda: all(node.server and node.server.raft.leader for node in self.nodes.values()))
        for endpoint in range(len(self.nodes)):
            self._write(pb.PutRequest(key=b"ready"), endpoint)
        return sorted(self.nodes.values(), key=lambda node: not node.member()[0].raft.leading)

    def _write(self, request: Message, endpoint: int = 0) -> None:
        writer = Application(self, Load("setup", "put", endpoint, 0, 20))

        def succeeded() -> bool:
            return any(each.took_ns and not each.error for each in writer.attempts)

        Task(self, writer.call(0, request))
        self.wait(_WAIT_NS, succeeded)
        if not succeeded():
            raise Violation(f"the setup failed: {writer.attempts[-1]}")

    def _fill(self) -> None:
        """Store old data, and then the keys that applications go on to replace or leak."""
        plan, rng = self.plan, self.stream("fill")
        server = self._wait_for_leader()[0].member()[0]
        backend, largest_file = server.backend, plan.quota_bytes * 97 // 100
        old = Application(self, Load("old", "put", 0, 0, 0, _OLD_VALUE_BYTES))
        creators = [each for each in self._applications if each.load.kind in ("replace", "leak")]
        old_bytes, old_keys = int(plan.filled_bytes * rng.uniform(0.4, 0.85)), 0
        for owners, size in (([old], old_bytes), (creators, plan.filled_bytes)):
            while (missing := min(size - backend.size_of_data(), largest_file - backend.size())) > 0:
                keys = min(1 + missing // (3 * _OLD_VALUE_BYTES), 40)
                self._write(pb.TxnRequest(success=[each.create() for each in rng.choices(owners, k=keys)]))
                self.clock.run_until(self.clock.now_ns + 150 * MILLISECOND + 4 * plan.sync_ns)  # until it is committed
                old_keys += keys * (old in owners)
        if plan.deleted_share:
            keys = min(int(old_keys * plan.deleted_share * plan.filled_bytes / old_bytes), old_keys)
            self._write(pb.TxnRequest(success=[old.delete_oldest(keys)]))
            self._write(pb.CompactionRequest(revision=server.store.current_rev, physical=True))

    def _limit_speeds(self) -> None:
        self.network.faults.bytes_per_s = self.plan.link_bytes_per_s
        self._delay_links(self.plan.delay_ms)
        for node in self.nodes.values():
            node.disk.bytes_per_s = self.plan.disk_bytes_per_s

    def _delay_links(self, delay_ms: int) -> None:
        self.network.latency_ns = dict.fromkeys(permutations(self.nodes, 2), delay_ms * MILLISECOND)

    def _event(self, nodes: list[Node]) -> Script:
        plan = self.plan
        yield EVENT_AT_NS
        if plan.event == "slower-disks":
            for node in nodes:
                node.disk.slow_ns = plan.slowdown_ms * MILLISECOND
        elif plan.event == "longer-links":
            self._delay_links(plan.delay_ms + plan.slowdown_ms)
        elif plan.event == "cut-links":
            self.network.cut = dict.fromkeys(permutations(self.nodes, 2))
        elif plan.event == "pause-quorum":
            for node in self.stream("event").sample(nodes, len(nodes) // 2 + 1):
                node.pause()
        elif plan.event:
            for node in {"kill-leader": nodes[:1], "kill-follower": nodes[-1:], "kill-all": nodes}[plan.event]:
                node.kill()
        yield plan.outage_ns
        self.network.cut.clear()
        for node in nodes:
            node.resume()
            node.start()
