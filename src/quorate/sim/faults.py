"""Fault injection: one script picks random faults and schedules the recovery from each.

All faults are survivable. Any number of members may crash at once, because synced data survives. A member whose disk
reports an error exits and restarts from its data. Membership changes are in `operators`.
"""

import errno
from collections.abc import Callable

from quorate.base.units import MILLISECOND, SECOND
from quorate.proto.rpc_pb2 import LeaseGrantRequest, LeaseKeepAliveRequest, MoveLeaderRequest
from quorate.sim.clients import Client, Script, Task
from quorate.sim.clock import PlantedBugError
from quorate.sim.convergence import become_equal
from quorate.sim.node import Node
from quorate.sim.operators import Operators
from quorate.sim.wires import refuse_connections, reset_connections
from quorate.sim.world import World

_BUGS_MAX = 3  # in each process
_DOWN_NS = 2 * SECOND


class Nemesis:
    """Injects random faults while `world.faulty` is set."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.rng = world.stream("nemesis")
        self.client = Client(world, "operator", None)
        self.operators = Operators(world, self.client, self.rng)
        self.over = False  # when set, members are no longer restarted
        self.quiet_periods = 0
        self.counts: dict[str, int] = {}

    def script(self) -> Script:
        plan = self.world.plan
        while self.world.faulty and plan.faults:
            yield 1 + int(self.rng.expovariate(1 / plan.fault_gap_ns))
            if not self.world.faulty:
                return
            kind = self.rng.choice(plan.faults)
            self.counts[kind] = self.counts.get(kind, 0) + 1
            if kind == "quiet":
                yield from self._quiet()
            elif kind == "cut-slow-leader":
                yield from self._cut_slow_leader()
            else:
                self._strike(kind)

    def _living(self) -> list[Node]:
        return [node for node in self.world.nodes.values() if node.alive and not node.gone]

    def _leaders(self) -> list[Node]:
        return [node for node in self._living() if node.server is not None and node.server.raft.leading]

    def _leader_or(self, node: Node) -> Node:
        leaders = self._leaders()
        return self.rng.choice(leaders) if leaders else node

    def _later(self, low_ns: int, high_ns: int, call: Callable[[], None]) -> None:
        self.world.clock.later(self.rng.randrange(low_ns, high_ns), call)

    def _strike(self, kind: str) -> None:
        living = self._living()
        if not living:
            return
        node = self.rng.choice(living)
        match kind:
            case "crash":
                node.crash()
                self._restart(node)
            case "crash-inside":
                node.crash_soon(1 + self.rng.randrange(30))
            case "kill" | "kill-leader":
                node = node if kind == "kill" else self._leader_or(node)
                node.kill()
                self._restart(node)
            case "stop":
                node.stop(lambda: self._restart(node))
            case "power-all" | "kill-all":
                if self.rng.random() < 0.3:
                    self._end_all(living, kind == "power-all")
            case "left-behind":
                Task(self.world, self._leave_behind(node), rests=False)
            case "pause":
                node.pause()
                self._later(50 * MILLISECOND, 6 * SECOND, node.resume)
            case "partition" | "one-way" | "isolate-leader":
                self._partition(kind, node)
            case "refuse":
                self._refuse(self._leader_or(node))
            case "reset":
                self.world.say(f"{node.name}'s connections are reset")
                reset_connections(node, list(self.world.nodes))
            case "cut-client":
                self._cut_client(node)
            case "slow-disk":
                self._slow_disk(node)
            case "slow-fsyncs":
                self._slow_fsyncs(self.rng.choice((living, [node])))
            case "pause-disks":
                self._pause_disks(self.rng.choice((living, [self._leader_or(node)])))
            case "bad-disk":
                self._bad_disk(node)
            case "moved-files":
                self.world.say(f"{node.name}'s files are moved until it restarts")
                node.disk.moved = True
                self._later(2 * SECOND, 6 * SECOND, lambda: node.stop(node.start) if node.disk.moved else None)
            case "bug":
                self._plant_bug(self.rng.choice((node, self._leader_or(node))))
            case "clock-jump":
                node.loop.wall_offset_ns += self.rng.choice((-3600, -5, 5, 3600)) * SECOND
            case "transfer":
                self._transfer()
            case "late-proposals" | "unseen-proposals":
                Task(self.world, self._change_leader_under(node, kind == "late-proposals"), rests=False)
            case "members":
                Task(self.world, self.operators.change_members(), rests=False)
            case _:
                raise ValueError(f"unknown fault {kind!r}; see --help for the valid names")

    def _restart(self, node: Node) -> None:
        self._later(10 * MILLISECOND, _DOWN_NS, node.start)

    def _end_all(self, nodes: list[Node], power: bool) -> None:
        for node in nodes:
            if power:
                node.crash()
            else:
                node.kill()
            self._restart(node)

    def supervise(self) -> Script:
        """Restart members that have exited, and start new members once they have been added."""
        while not self.over:
            yield 500 * MILLISECOND
            for node in list(self.world.nodes.values()):
                if not self.over and not node.alive and (not self.world.faulty or self.rng.random() < 0.3):
                    node.start()

    def _leave_behind(self, node: Node) -> Script:
        """Isolate one member while the others advance, crash all the others, then reconnect it."""
        world, rng = self.world, self.rng
        others = [one for one in self._living() if one is not node]
        mine = world.network.isolate(node.name, [one.name for one in others], True, rng.random() < 0.3)
        world.say(f"{node.name} is left behind")
        yield rng.randrange(50 * MILLISECOND, 3 * SECOND)
        if self.world.faulty:
            self._end_all([one for one in others if one.alive], rng.random() < 0.2)
            yield rng.randrange(10 * MILLISECOND, SECOND)
        self._restore_links(mine)

    def _quiet(self) -> Script:
        """Check convergence, stay idle for a while, then possibly crash some or all members."""
        world, rng = self.world, self.rng
        world.say("quiet")
        world.resting = True
        world.heal()
        yield from become_equal(world)
        self.quiet_periods += 1
        yield rng.choice((0, SECOND, 8 * SECOND)) + 1
        nodes = self._living()
        if self.world.faulty and nodes:
            how = rng.randrange(5)
            if how < 2:
                self._end_all(nodes, how == 1)
            elif how < 4:
                self._end_all(rng.sample(nodes, rng.randrange(1, len(nodes) + 1)), how == 3)
            yield rng.randrange(1, 3 * SECOND)
        world.resting = False

    # -- The network

    def _partition(self, kind: str, node: Node) -> None:
        world, rng = self.world, self.rng
        names = [one.name for one in world.nodes.values()]
        if kind == "isolate-leader":
            side = [self._leader_or(node).name]
        elif rng.random() < 0.4:
            side = [node.name]
        else:
            side = rng.sample(names, rng.randrange(1, max(2, len(names))))
        inward = kind != "one-way" or rng.random() < 0.5
        outward = kind != "one-way" or not inward
        others = [name for name in names if name not in side]
        mine = [link for name in side for link in world.network.isolate(name, others, inward, outward)]
        world.say(f"cut {','.join(side)} {'in' if inward else ''}{'out' if outward else ''}")
        self._later(300 * MILLISECOND, 6 * SECOND, lambda: self._restore_links(mine))

    def delay_members(self) -> Script:
        """Keep one follower after another behind, by delaying what its peers send to it."""
        world = self.world
        while world.faulty:
            names = [node.name for node in self._living()]
            followers = [node.name for node in self._living() if node not in self._leaders()]
            late = self.rng.choice(followers) if len(followers) > 1 else ""
            world.network.latency_ns = {(name, late): world.plan.lag_ns for name in names}
            yield self.rng.randrange(SECOND, 3 * SECOND)

    def _refuse(self, node: Node) -> None:
        """Make a member refuse most or all of its peers, while its clients still reach it."""
        others = [name for name in self.world.nodes if name != node.name and self.rng.random() < 0.85]
        self.world.say(f"{node.name} refuses {','.join(others)}")
        mine = refuse_connections(self.world, node, others)
        self._later(300 * MILLISECOND, 6 * SECOND, lambda: self._restore_links(mine))

    def _restore_links(self, links: list[tuple[str, str]]) -> None:
        if self.world.faulty:  # after the fault phase, partitions are permanent
            for link in links:
                self.world.network.cut.pop(link, None)
                self.world.network.refusing.discard(link)

    def _cut_client(self, node: Node) -> None:
        world = self.world
        if world.client_names:
            name = self.rng.choice(world.client_names)
            links = [(name, node.name), (node.name, name)]
            links = self.rng.choice((links, links[:1], links[1:]))
            world.network.cut.update(dict.fromkeys(links))
            self._later(100 * MILLISECOND, 3 * SECOND, lambda: self._restore_links(links))

    # -- The machine

    def _slow_disk(self, node: Node) -> None:
        disk = node.disk
        self.world.say(f"{node.name}'s disk is slow")
        disk.stall, disk.stall_ns = 0.5, self.rng.choice((50, 500, 3_000)) * MILLISECOND

        def quick() -> None:
            disk.stall = self.world.plan.stall if self.world.faulty else 0.0

        self._later(500 * MILLISECOND, 5 * SECOND, quick)

    def _slow_fsyncs(self, nodes: list[Node]) -> None:
        slow_ns = self.world.plan.election_ns * self.rng.choice((1, 2, 11)) // 10
        self.world.say(f"fsyncs take {slow_ns // MILLISECOND} ms on {','.join(node.name for node in nodes)}")
        for node in nodes:
            node.disk.slow_ns = slow_ns

        def quick() -> None:
            for node in nodes:
                node.disk.slow_ns = 0

        self._later(500 * MILLISECOND, 5 * SECOND, quick)

    def _pause_disks(self, nodes: list[Node]) -> None:
        self.world.say(f"the disks of {','.join(node.name for node in nodes)} pause")
        until_ns = self.world.clock.now_ns + self.rng.randrange(3 * self.world.plan.election_ns)
        for node in nodes:
            node.disk.paused_until_ns = until_ns

    def _cut_slow_leader(self) -> Script:
        """Cut off a leader whose continuous fsyncs keep it from stepping down, and renew a lease only there.

        No other fault begins meanwhile, because each further election would extend the lease.
        """
        world, client, tick_ns = self.world, self.client, self.world.plan.tick_ns
        for node in self._leaders()[:1]:
            lease_id = self.rng.getrandbits(62) + 1
            yield client.call(LeaseGrantRequest(ID=lease_id, TTL=1), node)
            if not world.faulty:
                return
            world.say(f"{node.name} is cut off, with slow fsyncs")
            node.disk.slow_ns = self.rng.choice((2, 4)) * tick_ns
            mine = world.network.isolate(node.name, list(world.nodes))
            end_ns = world.clock.now_ns + 6 * world.plan.election_ns
            while world.faulty and world.clock.now_ns < end_ns:
                client.call(client.put(client.key()), node)
                client.call(LeaseKeepAliveRequest(ID=lease_id), node)
                yield tick_ns
            node.disk.slow_ns = 0
            self._restore_links(mine)

    def _bad_disk(self, node: Node) -> None:
        self.world.say(f"{node.name}'s disk is about to fail")
        node.disk.failed = True
        what = self.rng.choice(("sync", "write", "sync", "open", "rename", "allocate"))
        node.disk.fail(what, self.rng.choice((errno.EIO, errno.ENOSPC)), after=self.rng.randrange(20))

    def _plant_bug(self, node: Node) -> None:
        """Fail a part of autopilot, but not so often that its backoff would outlast the run."""
        if node.server is not None and sum(node.loop.supervisor.counts.values()) < _BUGS_MAX:
            autopilot = node.server.autopilot
            part = self.rng.choice((autopilot.rounds_part, autopilot.actions_part))
            self.world.say(f"{node.name} has a bug in autopilot")
            node.loop.call(lambda: part.fail(PlantedBugError()))

    # -- The cluster

    def _change_leader_under(self, node: Node, late: bool) -> Script:
        """Move leadership while a member's proposals are on their way.

        They either arrive `late`, at a former leader, or are committed while their member hears nothing. It then learns
        of them from the next leader, possibly through a snapshot.
        """
        world, rng = self.world, self.rng
        network, election_ns = world.network, world.plan.election_ns
        link = (node.name, self._leader_or(node).name)
        world.say(f"{node.name}'s proposals are {'late' if late else 'unseen'}")
        mine = [] if late else network.isolate(node.name, list(world.nodes), outward=False)
        if late:
            network.latency_ns[link] = rng.randrange(2 * election_ns)
        for _ in range(3):
            self.client.call(self.client.put(self.client.key()), node)
            yield rng.randrange(1, election_ns // 6)
        if world.faulty:
            self._transfer()
        yield rng.randrange(1, election_ns)
        network.latency_ns.pop(link, None)
        self._restore_links(mine)

    def _transfer(self) -> None:
        leaders = self._leaders()
        others = [one for one in self._living() if one.member_id]
        if leaders:
            request = MoveLeaderRequest(targetID=self.rng.choice(others).member_id)
            self.client.call(request, self.rng.choice(leaders))
