"""A fake session for the repair commands, with an in-memory cluster and a virtual clock."""

from collections.abc import Callable
from copy import deepcopy
from typing import Any

from quorate.client.errors import EtcdError
from quorate.errors import RpcError
from quorate.ops.keys.times import UnknownTimeError
from quorate.ops.probe.access import Access
from quorate.ops.probe.metrics import Metrics
from quorate.ops.repair.session import Session
from quorate.ops.repair.view import Node, View
from quorate.proto import rpc_pb2 as pb

MB = 1_000_000
FIRST_ID = 0xA000000000000000


def url(number: int) -> str:
    return f"http://m{number}:2380"


def make_node(number: int, state: str) -> Node:
    """Return a fake member in the given state.

    The states are `up`, `down`, `learner`, `unstarted` (a learner that has never run), and `hidden` (connected to its
    peers, but unreachable for the command).
    """
    member = pb.Member(ID=FIRST_ID + number, peerURLs=[url(number)], isLearner=state in ("learner", "unstarted"))
    node = Node(member, connected=state not in ("down", "unstarted"), error=state)
    if state != "unstarted":
        member.name, node.endpoint = f"m{number}", f"http://m{number}:2379"
        member.clientURLs.append(node.endpoint)
    if state in ("up", "learner"):
        node.status = pb.StatusResponse(dbSize=MB, dbSizeInUse=MB, dbSizeQuota=1000 * MB)
        node.status.header.revision = 50_000
        node.healthy, node.metrics = True, Metrics("")
    return node


class FakeSession(Session):
    """A session with a fake cluster whose members m1, m2, ... have the given states. The leader is m1.

    `calls` lists the accepted requests as (RPC name, member name).
    """

    def __init__(self, states: str) -> None:
        super().__init__(Access([]))
        self.state = View([make_node(number, each) for number, each in enumerate(states.split(), 1)], FIRST_ID + 1)
        self.time_s = 0.0
        self.calls: list[tuple[str, str]] = []
        self.requests: list[Any] = []
        self.metadata: list[tuple[bytes, bytes]] = []
        self.refusals: dict[str, list[RpcError]] = {}  # The errors that the next calls return, by RPC name.
        self.alarms: list[tuple[int, str]] = []
        self.on_sleep: Callable[[], object] = lambda: None
        self.on_call: Callable[[str, Any], object] = lambda *_: None
        self.old_revision = 0

    def statuses(self) -> list[pb.StatusResponse]:
        return [each.status for each in self.state.nodes if each.status]

    def set_sizes(self, size: int, in_use: int) -> None:
        for status in self.statuses():
            status.dbSize, status.dbSizeInUse = size * MB, in_use * MB

    def now_s(self) -> float:
        return self.time_s

    async def sleep(self, seconds: float = 0.5) -> None:
        self.time_s += seconds
        assert self.time_s < 3600
        self.on_sleep()

    async def view(self) -> View:
        for status in self.statuses():
            status.errors[:] = [f"memberID:{member} alarm:{kind}" for member, kind in self.alarms]
        return deepcopy(self.state)

    async def peer_port_is_open(self, node: Node) -> bool:
        return node.is_running

    async def revision_before(self, node: Node, age_s: float) -> int:
        if not self.old_revision:
            raise UnknownTimeError
        return self.old_revision

    async def call(self, node: Node, method: Any, request: Any, timeout_s: float = 0) -> Any:
        name, state = method.path.decode().rpartition("/")[2], self.state
        if self.refusals.get(name):
            error = self.refusals[name].pop()
            raise EtcdError(error.code, error.text)
        self.calls.append((name, node.label))
        self.requests.append(request)
        self.metadata += method.metadata
        if name == "MemberRemove":
            state.nodes = [each for each in state.nodes if each.id != request.ID]
        elif name == "MemberAdd":
            state.nodes.append(Node(pb.Member(ID=7, peerURLs=request.peerURLs, isLearner=request.isLearner)))
        elif name == "MemberPromote":
            state.nodes[-1].member.isLearner = False
        elif name == "MoveLeader":
            state.leader_id = request.targetID
        elif name == "Alarm":
            self.alarms.remove((request.memberID, pb.AlarmType.Name(request.alarm)))
        elif name == "Defragment":
            status = state.nodes[node.id - FIRST_ID - 1].status
            assert status is not None
            status.dbSize = status.dbSizeInUse
        self.on_call(name, request)
