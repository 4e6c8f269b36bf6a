"""The state of a cluster at one moment, as `cluster` collects it for doctor."""

from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

from quorate.client.errors import PermissionDeniedError
from quorate.errors import (
    WAITING,
)
from quorate.ops.probe.auth import AuthComparison, Conflict
from quorate.ops.probe.client_load import ClientLoad
from quorate.ops.probe.metrics import (
    Growth,
    Metrics,
)
from quorate.ops.probe.ports import PortProbe
from quorate.ops.probe.quorum import has_started, quorum_lost, spare_voters
from quorate.ops.probe.serving import refuses_clients
from quorate.proto import rpc_pb2 as pb
from quorate.proto.autopilot_pb2 import AutopilotWarning
from quorate.tls.validity import Validity


@dataclass
class MemberState:
    """The state of one member. If it did not respond, `error` says why."""

    endpoint: str
    id: int = 0
    error: str = ""
    timed_out: bool = False  # the error is that the first request got no response in time
    refusal: PermissionDeniedError | None = None  # set if the error is a rejected credential
    serving_state: str = ""  # see `serving.serving_state`; it may be known despite an `error`
    down: bool = False  # no other member reaches it either
    status: pb.StatusResponse = field(default_factory=pb.StatusResponse)
    members: list[pb.Member] = field(default_factory=list)
    agrees: bool | None = None  # whether a linearizable read succeeded; None if not tried
    hashed: pb.HashKVResponse | None = None
    metrics: Metrics | None = None
    before: Metrics | None = None  # the first sample, if the metrics were read more than once
    metrics_text: str = ""
    clock_s: float = 0.0  # how far its clock is ahead of the local clock
    certificate: Validity | None = None
    is_open: bool = False  # its TLS client port accepts clients without a certificate
    peer_port: PortProbe = field(default_factory=PortProbe)  # probed only if the peer URL is https
    is_proxy: bool = False  # `etcd grpc-proxy`, which forwards to any member and lists only itself
    growth: Growth | None = None
    clients: ClientLoad | None = None
    autopilot: bool | None = None  # its own answer; it is asked only if its metrics do not tell
    foreign: list[int] = field(default_factory=list)  # the members that it ignores, because of their history
    name: str = ""  # from the member list, unless another member has the same name

    @property
    def label(self) -> str:
        """What findings call this member."""
        return self.name or self.endpoint

    @property
    def label_with_endpoint(self) -> str:
        """The label for a finding in which the address matters."""
        return f"{self.name} at {self.endpoint}" if self.name else self.endpoint

    @property
    def cluster_id(self) -> int:
        return self.status.header.cluster_id

    def entry(self) -> pb.Member | None:
        """Return the member's entry in its own member list."""
        return next((each for each in self.members if self.id == each.ID), None)

    def quorate_version(self) -> str | None:
        """Return the member's Quorate version, "" for upstream etcd, or None if its metrics could not be read."""
        return self.metrics.quorate_version() if self.metrics else None

    def waiting_reason(self) -> str:
        """Return the member's own explanation if it runs but does not serve, or ""."""
        return self.error.partition(WAITING)[2]

    def withheld_reason(self) -> str:
        """Return the member's own explanation if it reports its status, but refuses clients because of its data."""
        return next((error.partition(WAITING)[2] for error in self.status.errors if WAITING in error), "")

    def is_withheld(self) -> bool:
        """Return whether the member refuses clients on purpose. Without a state, only its explanation shows that."""
        return refuses_clients(self.serving_state) or bool(self.withheld_reason())

    def has_expired(self) -> bool:
        """Return whether the connection failed because the member's certificate, or one of its CAs, has expired."""
        return " is after " in self.error.partition("x509: certificate has expired")[2]

    def reported_certificates(self) -> dict[str, Validity]:
        """Return the certificates in the member's metrics, by their label. Upstream etcd reports none."""
        if self.metrics is None:
            return {}
        begins = self.metrics.parts("quorate_certificate_not_before_timestamp_seconds", "certificate")
        ends = self.metrics.parts("quorate_certificate_not_after_timestamp_seconds", "certificate")
        return {
            use: Validity(datetime.fromtimestamp(begins.get(use, 0), UTC), datetime.fromtimestamp(end, UTC))
            for use, end in ends.items()
        }


@dataclass(frozen=True)
class ArchiveListing:
    """What a backup archive holds. If it could not be listed, `error` says why."""

    url: str
    listed_s: float  # Unix time at which the listing began
    histories: list[dict[str, Any]]  # as in `ops.backup.summary`
    error: str = ""


@dataclass
class ClusterState:
    """The state of a cluster at one moment."""

    members: list[MemberState]
    others: list[MemberState] = field(default_factory=list)  # given endpoints that respond but are not in `members`
    outside: list[MemberState] = field(default_factory=list)  # given endpoints that wait, and are not in `members`
    apart: set[frozenset[str]] = field(default_factory=set)  # pairs of endpoints that `twins` has told apart
    has_quorum: bool | None = None  # None if no voter was tested
    missing: dict[int, int] = field(default_factory=dict)  # skipped revisions by member ID; see `missing_revisions`
    alarms: list[pb.AlarmMember] = field(default_factory=list)
    leases: int = 0
    hot_key: bytes = b""  # the most frequently written key
    hot_writes_s: float = 0.0
    prefix_warning: AutopilotWarning | None = None  # from --limit-prefix-growth
    auth_enabled: bool | None = None  # None if unknown
    auth: AuthComparison = field(default_factory=AuthComparison)
    conflicts: list[Conflict] = field(default_factory=list)  # named in reports only if `auth.has_names`
    client_certificate: Validity | None = None
    authorities: dict[str, Validity] = field(default_factory=dict)  # the CAs that signed the certificates, by name
    archive: ArchiveListing | None = None  # set by a caller that knows the archive's URL
    unknown: list[str] = field(default_factory=list)  # what could not be checked, each with the reason
    now: datetime = field(default_factory=lambda: datetime.now(UTC))

    def answering(self) -> list[MemberState]:
        return [member for member in self.members if not member.error]

    def reached(self) -> list[MemberState]:
        """Return all endpoints that respond, including second addresses and the members of other clusters."""
        return [*self.answering(), *self.others]

    def waiting(self) -> list[MemberState]:
        """Return the endpoints that run, but refuse to serve and say why."""
        return [member for member in [*self.members, *self.outside] if member.waiting_reason()]

    def foreign(self) -> set[int]:
        """Return the IDs of the members that a responding member ignores, because they have another history."""
        return {each for member in self.answering() for each in member.foreign}

    def listed(self) -> list[pb.Member]:
        """Return the member list of the first member that provided one."""
        return next((member.members for member in self.answering() if member.members), [])

    def voters(self) -> list[pb.Member]:
        return [member for member in self.listed() if not member.isLearner]

    def peers(self) -> list[set[str]]:
        """Return the connected peers (`Metrics.peers`) of each member whose metrics were read."""
        return [each.metrics.peers() for each in self.answering() if each.metrics]

    def started(self) -> list[pb.Member]:
        """Return the members that have ever run. A name is no evidence, because --initial-cluster sets it."""
        answering, peers = {each.id for each in self.reached()}, self.peers()
        return [each for each in self.listed() if each.ID in answering or has_started(each, peers)]

    def started_voters(self) -> list[pb.Member]:
        return [each for each in self.started() if not each.isLearner]

    def started_learners(self) -> list[pb.Member]:
        return [each for each in self.started() if each.isLearner]

    def unlisted(self) -> list[pb.Member]:
        """Return the running members that cannot be queried because the member list has no client URL for them."""
        asked = {each.id for each in self.members}
        return [each for each in self.started() if not each.clientURLs and each.ID not in asked]

    def not_checked(self) -> list[str]:
        """Return what could not be checked, each with the reason."""
        missing = [each for each in self.answering() if each.metrics is None and not each.is_proxy]
        return [
            *self.unknown,
            *[f"metrics of {each.endpoint}: {each.metrics_text.strip('# ').strip()}" for each in missing],
        ]

    def spare_voters(self) -> int:
        """Return how many more voters can fail before quorum is lost; see `quorum.spare_voters`."""
        return spare_voters(len(self.voters()), self.running_voters(), self.has_quorum)

    def quorum_lost(self) -> str:
        """Return "quorum lost: 1 of 3 members up" or the like, or ""; see `quorum.quorum_lost`."""
        down = {each.id for each in self.members if each.down}
        up = sum(voter.ID not in down for voter in self.started_voters())
        return quorum_lost(len(self.voters()), up, self.spare_voters())

    def stuck(self) -> list[MemberState]:
        """Return the members that follow a leader but failed a linearizable read that succeeded elsewhere."""
        following = [each for each in self.answering() if each.status.leader and not each.is_withheld()]
        return [each for each in following if self.has_quorum and each.agrees is False]

    def running_voters(self) -> int:
        """Count the voters that can vote. One that responds but has no leader is partitioned or has a stalled disk."""
        running = {each.id for each in self.members if (not each.down if each.error else each.status.leader)}
        running -= {each.id for each in self.stuck()}
        running |= {each.ID for each in self.unlisted()}
        running -= self.foreign()
        return sum(voter.ID in running for voter in self.voters())
