"""Disarms NOSPACE alarms whose cause is gone. CORRUPT is never disarmed.

Disarming too early is safe: a member that is still full raises its alarm again with the next write. So the
alarm of a member that is down is disarmed too. If it returns with a full file, it raises the alarm and is defragmented.
"""

from collections.abc import Callable

from quorate.base.units import human_bytes
from quorate.errors import RpcError
from quorate.proto.autopilot_peer_pb2 import MemberReport
from quorate.proto.rpc_pb2 import AlarmRequest, AlarmType
from quorate.sched.supervisor import Part
from quorate.server.autopilot import policy
from quorate.server.autopilot.journal import Journal
from quorate.server.autopilot.poll import Round
from quorate.server.consensus.proposer import Proposer
from quorate.server.shared.alarm import NOSPACE
from quorate.server.shared.components import ServerComponents
from quorate.server.shared.entry import ALARM


class Disarmer:
    """Proposes to disarm alarms, each at most once at a time."""

    def __init__(self, components: ServerComponents, part: Part, proposer: Proposer, journal: Journal) -> None:
        self._cluster = components.cluster
        self._part = part
        self._alarms = components.alarms
        self._proposer = proposer
        self._journal = journal
        self._in_flight: dict[int, list[Callable[[], None]]] = {}  # by the ID in the alarm: the callbacks

    def after_round(self, current: Round) -> None:
        """Disarm as the leader. The alarm of a running upstream member stays, because its size is unknown."""
        if not all(policy.has_room(each) for each in current.reports.values()):
            return
        complete = all(current.responded(each.id) or each.id in current.down for each in self._cluster.member_list())
        for member_id in current.alarms:
            if self._cluster.member(member_id) is None or (complete and member_id not in current.upstream):
                self.disarm(member_id, current.reports.get(member_id))

    def at_start(self, own: MemberReport) -> None:
        """Disarm the alarms that may have come with a restored snapshot, unless another member has one too."""
        raised = [member_id for _, member_id in self._alarms.list(NOSPACE)]
        others = [each for each in raised if each != own.member_id and self._cluster.member(each) is not None]
        if policy.has_room(own) and not others:
            for member_id in raised:
                self.disarm(member_id, own if member_id == own.member_id else None)

    def disarm(self, member_id: int, report: MemberReport | None, then: Callable[[], None] = lambda: None) -> None:
        """Disarm one alarm if it is raised, then call `then`. `report` is None if its member is down or removed."""
        if member_id in self._in_flight:
            self._in_flight[member_id].append(then)
            return
        if not self._alarms.has(NOSPACE, member_id):
            then()
            return
        if report is None and self._cluster.member(member_id) is not None:
            action = self._journal.begin("disarm", "member-down", member_id, "NOSPACE; all other members have room")
        elif report is None:
            action = self._journal.begin("disarm", "member-removed", member_id, "NOSPACE of a former member")
        else:
            detail = f"NOSPACE; the database has {human_bytes(report.size)}"
            action = self._journal.begin("disarm", "has-room", member_id, detail)

        def applied(error: RpcError | None) -> None:
            self._journal.proposed(action, error)
            for call in self._in_flight.pop(member_id):
                call()

        self._in_flight[member_id] = [then]
        request = AlarmRequest(action=AlarmRequest.DEACTIVATE, memberID=member_id, alarm=AlarmType.NOSPACE)
        self._proposer.propose(ALARM, request, self._part.guard(applied))
