"""The members of a cluster and their health at one moment."""

from collections.abc import Iterable
from dataclasses import dataclass, field

from quorate.ops.probe.metrics import Metrics, quota_of
from quorate.ops.probe.statuses import alarms_of
from quorate.proto import rpc_pb2 as pb

FULL_SHARE = 0.95  # of the quota; a larger database would raise NOSPACE again almost at once


class RepairError(Exception):
    """A step is unsafe or has failed. The message says why, and what to do."""


class UnavailableError(RepairError):
    """No endpoint responds, or the cluster has no quorum."""


@dataclass
class Node:
    """An entry of the member list, and what is known about its process."""

    member: pb.Member
    endpoint: str = ""
    status: pb.StatusResponse | None = None  # None if it did not respond
    metrics: Metrics | None = None
    healthy: bool = False  # a voter that served a linearizable read, or a learner that responds and has a leader
    connected: bool | None = None  # whether the leader reports a connection to it; None if unknown
    error: str = ""  # why it is not healthy

    @property
    def id(self) -> int:
        """The member ID."""
        return self.member.ID

    @property
    def label(self) -> str:
        """The name, or the hexadecimal ID of a member that has not published its name."""
        return self.member.name or f"{self.id:x}"

    @property
    def is_voter(self) -> bool:
        """Whether the member counts for quorum."""
        return not self.member.isLearner

    @property
    def is_running(self) -> bool:
        """Whether it responds, or the leader is connected to it."""
        return self.status is not None or bool(self.connected)

    @property
    def is_quorate(self) -> bool:
        """Whether its metrics show that it runs Quorate."""
        return self.metrics is not None and bool(self.metrics.quorate_version())

    @property
    def urls(self) -> tuple[str, ...]:
        """The peer URLs, sorted."""
        return tuple(sorted(self.member.peerURLs))

    @property
    def size(self) -> int:
        """The size of the database file in bytes, or 0 if unknown."""
        return self.status.dbSize if self.status else 0

    @property
    def in_use(self) -> int:
        """The bytes of the database file that are in use, or 0 if unknown."""
        return self.status.dbSizeInUse if self.status else 0

    @property
    def quota(self) -> int:
        """The backend quota in bytes, or 0 if it is disabled or unknown."""
        return quota_of(self.status, self.metrics) if self.status else 0

    @property
    def has_room(self) -> bool:
        """Whether the database is known to be clearly below its quota."""
        if self.quota:
            return self.size < FULL_SHARE * self.quota
        return self.status is not None and (self.status.dbSizeQuota < 0 or self.metrics is not None)


@dataclass
class View:
    """A cluster that has quorum."""

    nodes: list[Node] = field(default_factory=list)
    leader_id: int = 0

    def node(self, member_id: int) -> Node | None:
        """Return the member with this ID, if it is listed."""
        return next((each for each in self.nodes if each.id == member_id), None)

    def voters(self) -> list[Node]:
        """Return the members that count for quorum."""
        return [each for each in self.nodes if each.is_voter]

    def coordinator(self) -> Node:
        """Return the member to send changes to: the leader if it is reachable, because forwarding can fail."""
        return max(self.voters(), key=lambda each: (each.healthy, each.id == self.leader_id))

    def alarms(self, kind: int) -> list[pb.AlarmMember]:
        """Return the active alarms of one kind."""
        status = self.coordinator().status
        return [each for each in alarms_of([status] if status else []) if each.alarm == kind]

    def refuse_if_corrupt(self) -> None:
        """Raise RepairError if the CORRUPT alarm is active."""
        if self.alarms(pb.CORRUPT):
            raise RepairError(
                "the CORRUPT alarm is active. Removing a member or compacting now could destroy the only correct "
                "data. See `quorate doctor --explain corrupt`"
            )


def labels(nodes: Iterable[Node]) -> str:
    """Name members, separated by commas."""
    return ", ".join([each.label for each in nodes])


def reasons(nodes: Iterable[Node]) -> str:
    """Name unhealthy members, each with the reason."""
    return ", ".join([f"{each.label} ({each.error})" for each in nodes])
