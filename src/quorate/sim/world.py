"""All members of one run, across restarts, and the lookup of members by ID and URL."""

from collections.abc import Callable

from quorate.base.units import MILLISECOND
from quorate.membership.cluster import Cluster
from quorate.sim.environment import Environment
from quorate.sim.node import Node
from quorate.sim.observer import Observer
from quorate.sim.plan import JWT_KEY_FILE, Plan


class World(Environment):
    """All members and their observer."""

    def __init__(self, plan: Plan, boot: Callable[[World, Node], None]) -> None:
        """`boot` starts the member in a new process."""
        super().__init__(plan)
        self.nodes: dict[str, Node] = {}
        self.member_names: dict[int, str] = {}
        self.observer = Observer(self, self.nodes, self.member_names)
        self.client_names: list[str] = []
        self.tokens: dict[str, bytes] = {}  # the newest of each user
        self.initial: dict[str, list[str]] = {}
        self.active = True  # the workload is running
        self.resting = False  # clients start no new operations
        self.faulty = True  # the fault phase is running; afterwards, partitions are permanent
        self._boot = boot

    def new_node(self, url: str = "") -> Node:
        """Return a new node that is not started. Pass `url` to reuse the URL of an earlier member."""
        name = f"n{len(self.nodes) + 1}"
        node = Node(self, name, url, lambda: self._boot(self, node), lambda: self.observer.look(node))
        node.disk.cache_misses = self.plan.cache_misses
        node.disk.sync_ns = self.plan.sync_ns
        node.disk.stall, node.disk.stall_ns = self.plan.stall, self.plan.stall_ns
        node.disk.make_dirs("d/member/snap")
        node.disk.write(JWT_KEY_FILE, b"a secret that all members share.")
        for path in ("", "d", "d/member"):
            node.disk.sync_dir(path)
        self.nodes[name] = node
        return node

    def start_members(self) -> None:
        plan = self.plan
        for _ in range(plan.members):
            node = self.new_node()
            self.initial[node.name] = [node.url]
        for member in Cluster.from_initial(next(iter(self.nodes.values())).lines, self.initial, "sim", 1).member_list():
            self.member_names[member.id] = member.name
        for node in self.nodes.values():
            node.start()

    def initial_cluster(self, node: Node) -> dict[str, list[str]]:
        """Return the initial cluster setting for a starting process."""
        if not node.joining:
            return self.initial
        names = {}
        for member_id, urls in self.membership.urls.items():
            names[node.name if node.url in urls else f"m{member_id:x}"] = urls
        return names if node.name in names else {**names, node.name: [node.url]}

    def node_of(self, member_id: int) -> Node | None:
        return self.nodes.get(self.member_names.get(member_id, ""))

    def listener(self, url: str) -> Node | None:
        """Return the node that listens at a URL."""
        return self.nodes.get(self.listening.get(url, ""))

    def members(self) -> list[Node]:
        """Return the members of the cluster, also those that have not started yet."""
        return [self._member(member_id, urls) for member_id, urls in self.membership.urls.items()]

    def _member(self, member_id: int, urls: list[str]) -> Node:
        known = self.node_of(member_id)
        if known is not None:
            return known
        for node in self.nodes.values():
            if node.url in urls and node.member_id == 0 and not node.gone:
                return node
        # Its node is gone: it queried a lagging member and started with the ID of the URL's previous member.
        another = self.new_node(urls[0])
        another.joining = True
        return another

    def voters(self) -> list[Node]:
        members = zip(self.members(), self.membership.urls, strict=True)
        return [node for node, member_id in members if member_id not in self.membership.learners]

    def heal(self) -> None:
        """Restore all links, clear all machine faults, and start every member."""
        self.network.cut.clear()
        self.network.latency_ns.clear()
        for node in self.nodes.values():
            if not node.gone:
                node.repair()

    def wait(self, limit_ns: int, condition: Callable[[], bool]) -> None:
        """Let time pass until a condition holds, or the limit is reached."""
        end_ns = self.clock.now_ns + limit_ns
        while self.clock.now_ns < end_ns and not condition():
            self.clock.run_until(self.clock.now_ns + 50 * MILLISECOND)
