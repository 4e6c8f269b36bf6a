"""The phases of one seed: inject faults, require progress from a quorum alone, heal all members, check the history."""

from typing import Final

from quorate.base.units import MILLISECOND, SECOND
from quorate.errors import PERMISSION_DENIED_ERROR
from quorate.proto.rpc_pb2 import AlarmRequest, AlarmType, AuthenticateResponse, LeaseKeepAliveRequest, PutRequest
from quorate.server.shared.config import DEFAULT_QUOTA_BYTES
from quorate.sim.boot import boot
from quorate.sim.checks.admission import check_admission, check_bursts
from quorate.sim.checks.end import check_end
from quorate.sim.checks.kv import check_kv
from quorate.sim.checks.lease import check_leases
from quorate.sim.checks.slow_disks import check_slow_disks
from quorate.sim.checks.watch import check_watches
from quorate.sim.clients import Client, Script, Task
from quorate.sim.convergence import become_equal
from quorate.sim.environment import Violation
from quorate.sim.faults import Nemesis
from quorate.sim.network import LinkFaults
from quorate.sim.node import Node
from quorate.sim.plan import Plan
from quorate.sim.tuning import empty_a_cache
from quorate.sim.workload.admin import admin_script, hash_script
from quorate.sim.workload.auth import USERS, auth_script, missing, set_up_script
from quorate.sim.workload.floods import flood_script
from quorate.sim.workload.keys import compact_script, kv_script
from quorate.sim.workload.leases import lease_script
from quorate.sim.workload.watchers import Stream, watch_script
from quorate.sim.world import World

_CONVERGE_NS: Final = 60 * SECOND
_CACHE_GAP_NS: Final = 500 * MILLISECOND
_LOADED_NS: Final = 5 * SECOND
_DRAIN_NS: Final = 2 * SECOND  # time for messages in flight to arrive
_EXPIRY_NS: Final = 30 * SECOND  # time for abandoned leases to expire, if the leader does not spread them


class Run(World):
    """One simulation run."""

    def __init__(self, plan: Plan) -> None:
        super().__init__(plan, boot)
        self.streams: list[Stream] = []
        self.flooders: list[Client] = []
        self.nemesis = Nemesis(self)

    def run(self) -> None:
        """Run all phases. Raises Violation, or the exception that crashed a member."""
        plan = self.plan
        self.say(f"seed {plan.seed}: {plan.describe()}")
        self.start_members()
        self.clock.run_until(self.clock.now_ns + 2 * SECOND)
        if plan.tokens:
            Task(self, set_up_script(Client(self, "installer", None)))
            self.wait(_CONVERGE_NS, lambda: missing(self.model.auth) is None)
        if plan.small_share:
            Task(self, self._empty_caches())
        self._start_clients()
        Task(self, self.nemesis.script(), rests=False)
        if plan.lag_ns:
            Task(self, self.nemesis.delay_members())
        Task(self, self.nemesis.supervise(), rests=False)
        self.clock.run_until(self.clock.now_ns + plan.duration_ns)
        self._quorum_alone()
        self._everybody()
        self.check()

    def _start_clients(self) -> None:
        plan, rng = self.plan, self.stream("clients")
        nodes = list(self.nodes.values())

        def client(name: str, pinned_share: float = 0.6) -> Client:
            pinned = rng.choice(nodes) if rng.random() < pinned_share else None
            made = Client(self, name, pinned)
            self.client_names.append(name)
            return made

        users: list[Client] = []

        def user(name: str, pinned_share: float = 0.6) -> Client:
            made = client(name, pinned_share)
            users.append(made)
            if plan.tokens and rng.random() < 0.9:
                made.user, made.has_certificate = rng.choice(USERS), rng.random() < 0.2
            return made

        for number in range(plan.kv_clients):
            Task(self, kv_script(user(f"kv{number}")))
        for number in range(plan.lease_clients):
            Task(self, lease_script(user(f"lease{number}", 0.2)))
        for number in range(plan.watch_clients):
            Task(self, watch_script(client(f"watch{number}"), self.streams))
        self.flooders = [client(f"flood{number}") for number in range(plan.flood_clients)]
        if self.flooders:
            Task(self, flood_script(self.flooders))
        if plan.compacting:
            Task(self, compact_script(client("compactor")))
        Task(self, admin_script(client("admin")))
        if plan.tokens:
            Task(self, auth_script(Client(self, "security", None), users))

    def _empty_caches(self) -> Script:
        rng = self.stream("caches")
        while self.active:
            yield 1 + int(rng.expovariate(1 / _CACHE_GAP_NS))
            server = rng.choice(list(self.nodes.values())).server
            if server is not None:
                empty_a_cache(server, rng)

    # -- Liveness

    def _quorum_alone(self) -> None:
        """Heal a random quorum, make every other fault permanent, and require progress."""
        rng = self.stream("quorum")
        self.faulty = False
        self._raise_quotas()
        self.clock.run_until(self.clock.now_ns + 10 * MILLISECOND)
        self.resting = False
        voters = self.voters()
        need = len(voters) // 2 + 1
        if "members" in self.plan.faults:
            # A member that is being added or promoted may become a voter.
            need = min(len(voters), (len(self.members()) + 1) // 2 + 1)
        core = rng.sample(voters, rng.randrange(need, len(voters) + 1))
        self.say(f"quorum alone: {','.join(node.name for node in core)}")
        # A node that is about to be added may soon be a voter, so it stays connected to the quorum.
        # So does the learner of a sole voter, which is no quorum once a promotion in flight is applied.
        members = self.members() if len(voters) > 1 or "members" not in self.plan.faults else voters
        outside = [node.name for node in self.nodes.values() if node not in core and (node in members or node.gone)]
        self.network.faults = LinkFaults()
        self.network.cut.clear()
        self.network.latency_ns.clear()
        for node in self.nodes.values():
            if node.name in outside:
                self.network.isolate(node.name, [one.name for one in core])
            elif node.gone:
                continue
            node.repair()
        self._require_writes(core, "a quorum alone")

    def _raise_quotas(self) -> None:
        """A full database is a fault too: autopilot does not defragment it while a member is down."""
        for node in self.nodes.values():
            if node.server is not None:
                node.server.quota.limit_bytes = DEFAULT_QUOTA_BYTES

    def _require_writes(self, nodes: list[Node], group: str) -> None:
        """Require a successful write through each of these members, except those removed meanwhile."""
        client = Client(self, f"probe-{group.replace(' ', '-')}", None)
        deadline_ns = self.clock.now_ns + _CONVERGE_NS
        rest_ns = self.clock.now_ns + _LOADED_NS
        waiting = {node.name: node for node in nodes}
        while waiting:
            if self.clock.now_ns > deadline_ns:
                raise Violation(f"{group} made no progress: no write succeeded through {','.join(waiting)}")
            if self.plan.small_share and self.clock.now_ns > rest_ns:
                self.resting = True  # with small thresholds, a member may be too slow to catch up under load
            for (alarm, member_id), node in zip(self.model.alarms, waiting.values(), strict=False):
                disarm = AlarmRequest(action=AlarmRequest.DEACTIVATE, memberID=member_id, alarm=AlarmType.Name(alarm))
                client.call(disarm, node)
            ops = [
                client.call(PutRequest(key=b"k-probe", value=client.value()), node, 3 * SECOND)
                for node in waiting.values()
            ]
            self.wait(3 * SECOND + 100 * MILLISECOND, lambda calls=ops: all(op.done for op in calls))  # type: ignore[misc]
            for op in ops:
                if op.response is not None:
                    waiting.pop(op.node, None)
            voters = self.voters()
            waiting = {name: node for name, node in waiting.items() if node in voters}
        self.resting = False

    # -- The end

    def _everybody(self) -> None:
        """Heal all faults, stop the workload, and wait until all members converge."""
        self.say("everybody")
        self.heal()
        self.active = False
        self._require_writes(self.voters(), "the whole cluster")
        self._settle()
        admin = Client(self, "auditor", None)
        admin.seen_rev = self.model.rev
        Task(self, hash_script(admin))
        for stream in self.streams:
            stream.rpc.stop_throttling()
        self.clock.run_until(self.clock.now_ns + _DRAIN_NS)
        self._expire_leases()
        check_bursts(self, self.flooders)
        check_slow_disks(self)
        self._settle()
        self._expire_leases()  # after an election in those checks, a member can retry a grant that was lost

    def _expire_leases(self) -> None:
        """Wait until no lease is left, and all members converge."""
        self.wait(_EXPIRY_NS + len(self.model.leases) * SECOND, lambda: not self.model.leases)
        self._settle()

    def _settle(self) -> None:
        """Wait until all members converge."""
        for wait_ns in become_equal(self):
            self.clock.run_until(self.clock.now_ns + wait_ns)

    def check(self) -> None:
        """Check the whole history. Raises Violation with the first problem."""
        self.nemesis.over = True
        problems = list(self.history.problems)
        problems += check_kv(self.model, self.history, self.plan.autopilot)
        problems += check_watches(self.model, self.history, self.streams, [node.name for node in self.members()])
        problems += check_leases(self)
        problems += check_admission(self.history)
        problems += check_end(self)
        if problems:
            raise Violation("; ".join(problems[:5]) + (f" (and {len(problems) - 5} more)" if len(problems) > 5 else ""))

    def counts(self) -> dict[str, int]:
        """Return the run's statistics."""
        history, observer = self.history, self.observer
        return {
            "virtual seconds": self.clock.now_ns // SECOND - 1_000,
            "events": self.clock.events,
            "entries": self.model.index,
            "calls": len(history.ops),
            "responses": sum(op.response is not None for op in history.ops),
            "watchers": len(history.watches),
            "watch events": sum(len(one.events) for watched in history.watches for one in watched.received),
            "renewals": sum(isinstance(op.request, LeaseKeepAliveRequest) for op in history.ops),
            "terms with a leader": len(observer.leaders),
            "repeated proposals": observer.repeated_proposals(),
            "abandoned proposals": len(observer.abandoned),
            "writes that waited": history.writes_that_waited(),
            "starts": sum(node.starts for node in self.nodes.values()),
            "membership changes": max(0, self.membership.changes - self.plan.members),
            "snapshots installed": observer.snapshots_installed,
            "quiet periods": self.nemesis.quiet_periods,
            "auth changes": self.model.auth.revision - 1,
            "logins": sum(isinstance(op.response, AuthenticateResponse) for op in history.ops),
            "writes of ordinary users": sum(entry.header.username in USERS for entry in self.model.by_rev.values()),
            "forbidden entries": sum(entry.error is PERMISSION_DENIED_ERROR for entry in self.model.entries),
            "state checks": observer.state_checks,
            "durability checks": observer.durable_checks,
            "faults": sum(self.nemesis.counts.values()),
            **observer.autopilot_counts(),
            **self.phase_counts(),
        }

    def summary(self) -> str:
        """Return the trace hash and the statistics in one line."""
        return f"trace {self.clock.trace:08x}, {describe(self.counts())}"


def describe(counts: dict[str, int]) -> str:
    """Return numbers with their names."""
    return ", ".join(f"{number} {name}" for name, number in counts.items())
