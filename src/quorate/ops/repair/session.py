"""Read a `View` of a cluster, repeatedly, and send changes to chosen members."""

import asyncio
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace

from quorate.client import methods
from quorate.client.aio import Client
from quorate.client.errors import EtcdError, PermissionDeniedError, cause_of
from quorate.client.method import Message, Method
from quorate.client.target import parse_targets
from quorate.ops.keys.times import revision_at
from quorate.ops.probe.access import Access, find_endpoints
from quorate.ops.probe.members import agrees
from quorate.ops.probe.metrics import APPLIED_INDEX, Metrics
from quorate.ops.probe.ports import accepts_connections
from quorate.ops.probe.scrape import scrape_member
from quorate.ops.repair.view import Node, RepairError, UnavailableError, View, reasons
from quorate.proto import rpc_pb2 as pb

POLL_S = 0.5
_RECOVER = "If a majority is permanently lost, see `quorate recover --help`"


@dataclass
class _Reply:
    """What an endpoint reported. `members` is empty for a learner."""

    endpoint: str
    status: pb.StatusResponse | None = None
    members: list[pb.Member] = field(default_factory=list)
    has_quorum: bool = False
    error: str = ""
    refusal: PermissionDeniedError | None = None

    @property
    def id(self) -> int:
        return self.status.header.member_id if self.status else 0

    def is_split_from(self, other: _Reply) -> bool:
        """A member that merely lags behind a membership change follows the same leader."""
        assert self.status is not None
        assert other.status is not None
        return self.status.leader != other.status.leader and all(other.id != each.ID for each in self.members)


class Session:
    """Connections to the members of one cluster.

    It remembers the voters' endpoints, so that it keeps working after the member at the user's endpoint is removed.
    All requests and all waiting go through this class, so tests can replace it.
    """

    def __init__(self, access: Access) -> None:
        self._access = access
        self._clients: dict[str, Client] = {}
        self._endpoints = list(access.endpoints)
        self._reached: dict[int, str] = {}  # the user's endpoints, by the ID of the member that responded
        self._cluster_id = 0

    async def close(self) -> None:
        """Close all connections."""
        await asyncio.gather(*[client.close() for client in self._clients.values()])

    def now_s(self) -> float:
        """Return the monotonic time."""
        return time.monotonic()

    async def sleep(self, seconds: float = POLL_S) -> None:
        """Wait, by default until the next poll."""
        await asyncio.sleep(seconds)

    def client(self, endpoint: str) -> Client:
        """Return the client of one endpoint. Raises EtcdError if credentials may not be sent there."""
        if endpoint not in self._clients:
            self._clients[endpoint] = self._access.client(endpoint)
        return self._clients[endpoint]

    async def call[Answer](self, node: Node, method: Method[Answer], request: Message, timeout_s: float = 0) -> Answer:
        """Send a request to one member, without retries. Raises EtcdError."""
        return await self.client(node.endpoint).channel.unary(method, request, timeout_s or None, node.endpoint)

    async def move_leader(self, view: View, leaving: Sequence[Node] = ()) -> Node:
        """Transfer leadership to the healthy, staying voter with the longest log, and return it. Raises EtcdError."""
        others = [each for each in view.voters() if each.healthy and each.id != view.leader_id and each not in leaving]
        successor = max(others, key=lambda each: each.status.raftIndex if each.status else 0)
        await self.call(view.coordinator(), methods.MOVE_LEADER, pb.MoveLeaderRequest(targetID=successor.id))
        return successor

    async def disarm(self, view: View, alarm: pb.AlarmMember) -> None:
        """Clear one alarm. Raises EtcdError."""
        request = pb.AlarmRequest(action=pb.AlarmRequest.DEACTIVATE, memberID=alarm.memberID, alarm=alarm.alarm)
        await self.call(view.coordinator(), methods.ALARM, request)

    async def remove(self, view: View, node: Node) -> None:
        """Remove a member, and stop querying it, because its reads would time out."""
        await self.call(view.coordinator(), methods.MEMBER_REMOVE, pb.MemberRemoveRequest(ID=node.id))
        self._endpoints = [each for each in self._endpoints if each != node.endpoint] or self._endpoints

    async def revision_before(self, node: Node, age_s: float) -> int:
        """Return the last revision that is at least this old. Raises UnknownTimeError or EtcdError."""
        return (await revision_at(self.client(node.endpoint), time.time() - age_s)).revision

    async def peer_port_is_open(self, node: Node) -> bool:
        """Return whether one of a member's peer URLs accepts connections from this machine."""
        targets = [parse_targets([url], False)[0] for url in node.urls]
        return any(await asyncio.gather(*[accepts_connections(each) for each in targets]))

    async def view(self) -> View:
        """Query all members. Raises RepairError, or PermissionDeniedError if the credentials are rejected."""
        replies = await asyncio.gather(*[self._ask(endpoint) for endpoint in self._endpoints])
        _refuse_several_clusters(replies, self._cluster_id)
        given = self._access.endpoints
        self._reached |= {each.id: each.endpoint for each in replies if each.id and each.endpoint in given}
        source = max(replies, key=lambda each: (each.has_quorum, bool(each.members)))
        if not source.members or source.status is None:
            raise _no_member_list(replies)
        self._cluster_id = source.status.header.cluster_id
        endpoints = await find_endpoints(self._access, source.members, self._reached)
        known = {each.endpoint: each for each in replies}
        nodes = [Node(each, endpoints.get(each.ID, "")) for each in source.members]
        await asyncio.gather(*[self._examine(each, known.get(each.endpoint)) for each in nodes])
        view = View(sorted(nodes, key=lambda each: each.label))
        healthy = [each for each in view.voters() if each.healthy]
        if not healthy:
            raise _quorum_lost(view)
        self._endpoints = [each.endpoint for each in healthy]
        if not source.has_quorum:  # its member list may be outdated, so use that of a healthy voter
            if any(each.endpoint not in known for each in healthy):
                return await self.view()
            raise _quorum_lost(view)
        view.leader_id = source.status.leader
        if (leader := view.node(view.leader_id)) and leader.metrics:
            for each in nodes:
                each.connected = each is leader or f"{each.id:x}" in leader.metrics.peers()
        return view

    async def _ask(self, endpoint: str) -> _Reply:
        reply = _Reply(endpoint)
        try:
            # The client would retry a refused connection until its timeout.
            if not await accepts_connections(self._access.target(endpoint)):
                return _Reply(endpoint, error=f"cannot connect to {endpoint}")
            client = self.client(endpoint)
            reply.status = await client.status()
            if reply.status.isLearner:
                reply.error = f"{endpoint} is a learner, which does not serve the member list"
                return reply
            reply.has_quorum = await agrees(client)
            # After a linearizable read, the member has applied all earlier membership changes.
            reply.members = await client.members(linearizable=False)
            reply.status = await client.status()
        except (EtcdError, OSError, ValueError) as error:
            text = cause_of(error)
            refusal = error if isinstance(error, PermissionDeniedError) else None
            return _Reply(endpoint, error=f"{endpoint}: {text}", refusal=refusal)
        if not all(each.ID for each in reply.members):
            return _Reply(endpoint, error=f"{endpoint} is a gRPC proxy; give a member's client URL")
        return reply

    async def _examine(self, node: Node, reply: _Reply | None) -> None:
        if not node.endpoint:
            node.error = "it has never started"
            return
        if reply is None:
            reply = await (self._ask(node.endpoint) if node.is_voter else self._ask_learner(node))
        if reply.status is None:
            node.error = reply.error
        elif reply.id != node.id or reply.status.header.cluster_id not in (0, self._cluster_id):
            node.error = f"a different member responds at {node.endpoint}"
        else:
            node.status, node.metrics = reply.status, await self._metrics(node)
            if node.metrics and not node.metrics.is_from(node.id):
                node.metrics = None
            node.healthy = reply.has_quorum if node.is_voter else bool(reply.status.leader)
            node.error = "" if node.healthy else "it is running, but is not connected to a quorum"

    async def _ask_learner(self, node: Node) -> _Reply:
        """A learner serves no logins. If its status requires one, the same numbers are taken from its metrics."""
        endpoint = node.endpoint
        try:
            if await accepts_connections(self._access.target(endpoint)):
                async with replace(self._access, user="", password="", token="").client(endpoint) as anonymous:
                    return _Reply(endpoint, await anonymous.status())
        except (EtcdError, OSError, ValueError) as error:
            metrics = await self._metrics(node)
            return _Reply(endpoint, _status_from(metrics) if metrics else None, error=f"{endpoint}: {error}")
        return _Reply(endpoint, error=f"cannot connect to {endpoint}")

    async def _metrics(self, node: Node) -> Metrics | None:
        with suppress(OSError, ValueError):
            async with asyncio.timeout(self._access.timeout_s):
                metrics = Metrics((await scrape_member(self._access, node.endpoint, node.id)).text)
            return metrics if metrics.member_ids() else None
        return None


def _status_from(metrics: Metrics) -> pb.StatusResponse:
    return pb.StatusResponse(
        header=pb.ResponseHeader(member_id=int(min(metrics.member_ids()), 16)),
        leader=int(metrics.value("etcd_server_has_leader")),  # not its ID, which nothing needs from a learner
        dbSize=int(metrics.value("etcd_mvcc_db_total_size_in_bytes")),
        dbSizeInUse=int(metrics.value("etcd_mvcc_db_total_size_in_use_in_bytes")),
        raftAppliedIndex=int(metrics.value(APPLIED_INDEX)),
    )


def _refuse_several_clusters(replies: list[_Reply], known_id: int) -> None:
    """Raise RepairError if the endpoints have different cluster IDs, or separate quorums (split brain)."""
    ids = {each.status.header.cluster_id for each in replies if each.status} | ({known_id} - {0})
    working = [each for each in replies if each.has_quorum]
    if len(ids) > 1 or any(one.is_split_from(other) for one in working for other in working):
        endpoints = ", ".join([each.endpoint for each in replies if each.status])
        raise RepairError(f"the endpoints {endpoints} do not belong to one cluster; run `quorate doctor`")


def _no_member_list(replies: list[_Reply]) -> Exception:
    if refusal := next((each.refusal for each in replies if each.refusal), None):
        return refusal
    return UnavailableError(
        f"failed to get the member list: {'; '.join([each.error for each in replies])}. Give a running voter in "
        f"--endpoints, and check the TLS flags. A member may also be waiting for quorum. {_RECOVER}"
    )


def _quorum_lost(view: View) -> UnavailableError:
    voters = view.voters()
    down = [each for each in voters if each.status is None]
    up, needed = len(voters) - len(down), len(voters) // 2 + 1
    if up >= needed:
        return UnavailableError(f"no quorum, although {up} of {len(voters)} voters are up; run `quorate doctor`")
    which = reasons(down) if needed - up == len(down) else f"{needed - up} of {reasons(down)}"
    return UnavailableError(f"quorum lost: {up} of {len(voters)} voters are up. First bring back {which}. {_RECOVER}")
