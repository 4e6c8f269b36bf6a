"""Members of the cluster, their state and their alarms."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from quorate.compat.etcd3.base import BaseClient
from quorate.compat.etcd3.bound import Bound
from quorate.proto import rpc_pb2 as pb

_ALARMS: Final = {"none": pb.NONE, "no space": pb.NOSPACE}
_ACTIONS: Final = {
    "get": pb.AlarmRequest.GET,
    "activate": pb.AlarmRequest.ACTIVATE,
    "deactivate": pb.AlarmRequest.DEACTIVATE,
}


class Member(Bound):
    """A member: `id`, `name`, `peer_urls`, `client_urls`."""

    _client_attribute = "_etcd_client"

    def __init__(
        self, id: int, name: str, peer_urls: Sequence[str], client_urls: Sequence[str], etcd_client: MemberClient
    ) -> None:
        self.id = id
        self.name = name
        self.peer_urls = peer_urls
        self.client_urls = client_urls
        self._etcd_client = etcd_client

    def __str__(self) -> str:
        return f"Member {self.id}: peer urls: {self.peer_urls}, client urls: {self.client_urls}"

    def remove(self) -> None:
        """Remove this member from the cluster."""
        self._etcd_client.remove_member(self.id)

    def update(self, peer_urls: Sequence[str]) -> None:
        """Replace this member's peer URLs."""
        self._etcd_client.update_member(self.id, peer_urls)

    @property
    def active_alarms(self) -> Iterator[Alarm]:
        """The active alarms, as `list_alarms` returns them for this member."""
        return self._etcd_client.list_alarms(member_id=self.id)


@dataclass(eq=False)
class Status:
    """A member's `version`, `db_size`, `raft_index`, `raft_term` and `leader`, which is None without a leader."""

    version: str
    db_size: int
    leader: Member | None
    raft_index: int
    raft_term: int


@dataclass(eq=False)
class Alarm:
    """An active alarm: its `member_id`, and its `alarm_type`, etcdrpc.NOSPACE or etcdrpc.CORRUPT."""

    alarm_type: int
    member_id: int


class MemberClient(BaseClient):
    """The client's membership, status and alarm methods."""

    @property
    def members(self) -> Iterator[Member]:
        """The members of the cluster."""
        response = self._call(self.clusterstub.MemberList, pb.MemberListRequest())
        return iter([new_member(each, self) for each in response.members])

    def add_member(self, urls: Sequence[str]) -> Member:
        """Add a member with these peer URLs."""
        return new_member(self._call(self.clusterstub.MemberAdd, pb.MemberAddRequest(peerURLs=urls)).member, self)

    def remove_member(self, member_id: int) -> None:
        """Remove a member from the cluster."""
        self._call(self.clusterstub.MemberRemove, pb.MemberRemoveRequest(ID=member_id))

    def update_member(self, member_id: int, peer_urls: Sequence[str]) -> None:
        """Replace a member's peer URLs."""
        self._call(self.clusterstub.MemberUpdate, pb.MemberUpdateRequest(ID=member_id, peerURLs=peer_urls))

    def status(self) -> Status:
        """Return the status of the connected member."""
        found = self._call(self.maintenancestub.Status, pb.StatusRequest())
        leader = next((member for member in self.members if member.id == found.leader), None)
        return Status(found.version, found.dbSize, leader, found.raftIndex, found.raftTerm)

    def _build_alarm_request(self, alarm_action: str, member_id: int, alarm_type: str) -> pb.AlarmRequest:
        if alarm_action not in _ACTIONS:
            raise ValueError(f"Unknown alarm action: {alarm_action}")
        if alarm_type not in _ALARMS:
            raise ValueError(f"Unknown alarm type: {alarm_type}")
        return pb.AlarmRequest(action=_ACTIONS[alarm_action], memberID=member_id, alarm=_ALARMS[alarm_type])

    def _alarms(self, alarm_action: str, member_id: int, alarm_type: str) -> list[Alarm]:
        request = self._build_alarm_request(alarm_action, member_id, alarm_type)
        return [Alarm(each.alarm, each.memberID) for each in self._call(self.maintenancestub.Alarm, request).alarms]

    def create_alarm(self, member_id: int = 0) -> list[Alarm]:
        """Raise a NOSPACE alarm for a member, or with 0 for the whole cluster. Return the alarms."""
        return self._alarms("activate", member_id, "no space")

    def list_alarms(self, member_id: int = 0, alarm_type: str = "none") -> Iterator[Alarm]:
        """Return the active alarms."""
        return iter(self._alarms("get", member_id, alarm_type))

    def disarm_alarm(self, member_id: int = 0) -> list[Alarm]:
        """Clear a member's NOSPACE alarm. Return the cleared alarms."""
        return self._alarms("deactivate", member_id, "no space")


def new_member(member: pb.Member, client: MemberClient) -> Member:
    """Convert an entry of the member list."""
    return Member(member.ID, member.name, list(member.peerURLs), list(member.clientURLs), client)
