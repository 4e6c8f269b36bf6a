"""Collect the state of a cluster from all members concurrently, through the client library and their /metrics."""

from __future__ import annotations

import asyncio
import http
import time
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Any

from quorate.base.units import human_bytes
from quorate.client import methods
from quorate.client.aio import Client
from quorate.client.errors import CompactedError, DeadlineError, EtcdError, PermissionDeniedError
from quorate.client.target import parse_targets
from quorate.errors import (
    AUTH_NOT_ENABLED,
    AUTH_OLD_REVISION,
    NOT_READY,
    NOT_SUPPORTED_FOR_LEARNER,
    UNAVAILABLE,
    WAITING,
)
from quorate.ops.probe.access import Access, find_endpoints
from quorate.ops.probe.auth import SUBJECT, AuthComparison, Status, compare_auth, supports_auth_status
from quorate.ops.probe.certificates import Validity, authorities
from quorate.ops.probe.client_load import ClientLoad, measure_clients
from quorate.ops.probe.history import ask_history
from quorate.ops.probe.metrics import SYNCS, Growth, Metrics, hashed_bytes
from quorate.ops.probe.ports import PortProbe, hangs, probe_tls_port, request_plaintext
from quorate.ops.probe.quorum import QUORUM_ADVICE, find_down, has_started, quorum_lost, spare_voters
from quorate.ops.probe.scrape import scrape
from quorate.ops.probe.statuses import alarms_of, missing_revisions, undefined_alarms
from quorate.proto import rpc_pb2 as pb

WATCHED_S = 0.5  # how long to watch for a hot key, and the pause between repeated samples
MAX_SAMPLING_S = 2.5  # how long to keep sampling a member that writes little
REVISION_SAMPLES = 3  # a single sample may fall between a write and the update of the applied index
MIN_RECENT_SAMPLES = 5  # fewer WAL fsyncs say nothing about the disk
AUTH_REVISION = "etcd_debugging_auth_revision"  # 1 until the first user or role is added
APPLIED_INDEX = "etcd_server_proposals_applied_total"
COMPACT_REVISION = "etcd_debugging_mvcc_compact_revision"


@dataclass
class MemberState:
    """The state of one member. If it did not respond, `error` says why."""

    endpoint: str
    id: int = 0
    error: str = ""
    refusal: PermissionDeniedError | None = None  # set if the error is a rejected credential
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
    foreign: list[int] = field(default_factory=list)  # the members that it ignores, because of their history

    def waiting_reason(self) -> str:
        """Return the member's own explanation if it runs but does not serve, or ""."""
        return self.error.partition(WAITING)[2]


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
    clusters: dict[int, list[str]] = field(default_factory=dict)  # the given endpoints, by cluster ID
    others: list[MemberState] = field(default_factory=list)  # given endpoints that respond but are not in `members`
    outside: list[MemberState] = field(default_factory=list)  # given endpoints that wait, and are not in `members`
    has_quorum: bool | None = None  # None if no voter was tested
    missing: dict[int, int] = field(default_factory=dict)  # skipped revisions by member ID; see `missing_revisions`
    alarms: list[pb.AlarmMember] = field(default_factory=list)
    leases: int = 0
    hot_key: bytes = b""  # the most frequently written key
    hot_writes_s: float = 0.0
    auth_enabled: bool | None = None  # None if unknown
    auth: AuthComparison = field(default_factory=AuthComparison)
    client_certificate: Validity | None = None
    authorities: dict[str, Validity] = field(default_factory=dict)  # the CAs that signed the certificates, by name
    archive: ArchiveListing | None = None  # set by a caller that knows the archive's URL
    unknown: list[str] = field(default_factory=list)  # what could not be checked, each with the reason
    now: datetime = field(default_factory=lambda: datetime.now(UTC))

    def answering(self) -> list[MemberState]:
        return [member for member in self.members if not member.error]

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
        answering, peers = {each.id for each in [*self.answering(), *self.others]}, self.peers()
        return [each for each in self.listed() if each.ID in answering or has_started(each, peers)]

    def started_voters(self) -> list[pb.Member]:
        return [each for each in self.started() if not each.isLearner]

    def started_learners(self) -> list[pb.Member]:
        return [each for each in self.started() if each.isLearner]

    def unlisted(self) -> list[pb.Member]:
        """Return the running members that cannot be queried because the member list has no client URL for them."""
        asked = {each.id for each in self.members}
        return [each for each in self.started() if not each.clientURLs and each.ID not in asked]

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
        return [each for each in self.answering() if self.has_quorum and each.agrees is False and each.status.leader]

    def running_voters(self) -> int:
        """Count the voters that can vote. One that responds but has no leader is partitioned or has a stalled disk."""
        running = {each.id for each in self.members if (not each.down if each.error else each.status.leader)}
        running -= {each.id for each in self.stuck()}
        running |= {each.ID for each in self.unlisted()}
        running -= self.foreign()
        return sum(voter.ID in running for voter in self.voters())


class _Clients:
    """A cache with one client per set of endpoints, because every new client has to log in."""

    def __init__(self, access: Access) -> None:
        self.access = access
        self._open: dict[tuple[str, ...], Client] = {}

    def of(self, *endpoints: str) -> Client:
        """Return the client for these endpoints. Raises OSError or ValueError for unusable endpoints or TLS files."""
        if endpoints not in self._open:
            self._open[endpoints] = self.access.client(*endpoints)
        return self._open[endpoints]

    async def __aenter__(self) -> _Clients:
        return self

    async def __aexit__(self, *_: object) -> None:
        await asyncio.gather(*[each.close() for each in self._open.values()])


async def fetch_state(access: Access, *, compare: bool = True) -> ClusterState:
    """Query all members of a cluster. Raises EtcdError if no endpoint responds.

    `compare` enables the intrusive probes: hashing each member's data, which keeps it busy for a moment; reading
    all users and roles; watching current writes; and connecting without a certificate, which members may log.
    """
    async with _Clients(access) as clients:
        state = await _find(clients)
        voters = [each for each in state.answering() if not each.status.isLearner]
        requests = [_measure(access, each) for each in [*state.answering(), *state.others]]
        requests += [_probe_ports(access, state, each, compare) for each in state.answering()]
        requests += [_ask_for_foreign(clients, each) for each in state.answering()]
        if voters:
            requests.append(_ask_once(clients, voters, state))
        if voters and compare:
            requests.append(_look_for_hot_key(clients.of(*[each.endpoint for each in voters]), state))
        await asyncio.gather(*requests)
        await _compare_revisions(clients, state)
        await _note_silent(access, state)
        if compare:
            await _measure_again(access, state)
            await _compare_hashes(clients, state)
        await _ask_for_clients(clients, state)
        await _compare_auth(clients, state, compare)
        if compare:
            await _compare_auth_metrics(access, state)
    if access.tls is not None and access.tls.cert_file:
        state.client_certificate = Validity.of_file(access.tls.cert_file)
    if access.tls is not None and access.tls.ca_file:
        shown = [one for each in state.answering() for one in (each.certificate, each.peer_port.certificate)]
        state.authorities = authorities(access.tls.ca_file, [*shown, state.client_certificate])
    _note_alarms(state)
    return state


def _note_alarms(state: ClusterState) -> None:
    """Record the active alarms. No check can judge one of an undefined type, so it goes to `unknown`."""
    state.alarms = alarms_of([each.status for each in state.answering()])
    listing: dict[int, list[str]] = {}
    for member in state.answering():
        for kind in undefined_alarms(member.status):
            listing.setdefault(kind, []).append(member.endpoint)
    state.unknown += [
        f"alarm of the undefined type {kind} on {', '.join(endpoints)}: it blocks no writes, but fails `etcdctl "
        "endpoint health`; if no other alarm is active, run `etcdctl alarm disarm` against one of these members"
        for kind, endpoints in listing.items()
    ]


async def _find(clients: _Clients) -> ClusterState:
    """Discover the members and fetch their status. Raises EtcdError."""
    given = [MemberState(endpoint) for endpoint in clients.access.endpoints]
    await asyncio.gather(*[_greet(clients, each) for each in given])
    answering = [each for each in given if not each.error]
    if not answering:
        raise await _no_response_error(clients.access, given)
    source = next((each for each in answering if each.members), None)
    if source is None:
        state = ClusterState([replace(each, id=each.status.header.member_id) for each in answering])
        state.unknown += [
            f"member list: {each.endpoint} is a gRPC proxy; add a member to --endpoints"
            for each in answering
            if each.is_proxy
        ]
    else:
        state = ClusterState(await _find_members(clients, source, given))
        await _ask_together(clients, state.answering())
        _note_others(state, source, answering)
    members = {each.endpoint for each in state.members}
    for each in given:
        if not each.error:
            state.clusters.setdefault(each.status.header.cluster_id, []).append(each.endpoint)
        elif each.endpoint not in members and each.waiting_reason():
            state.outside.append(each)
        elif each.endpoint not in members:
            state.unknown.append(f"endpoint {each.endpoint}: {each.error}")
    return state


async def _no_response_error(access: Access, given: list[MemberState]) -> EtcdError:
    """Return why no endpoint responded: credentials were rejected, members are waiting for quorum, or none runs."""
    refusals = [each.refusal for each in given if each.refusal]
    if refusals:
        return refusals[0]
    if any(each.waiting_reason() for each in given):
        reasons = "".join([f"\n{each.endpoint}: {_shown_error(each)}" for each in given])
        return EtcdError(UNAVAILABLE, f"no member serves{reasons}\nSee `quorate doctor --explain members-waiting`.")
    responses = await asyncio.gather(*[request_plaintext(access.target(each.endpoint)) for each in given])
    by_endpoint = {each.endpoint: response for each, response in zip(given, responses, strict=True)}
    running = [each.endpoint for each in given if by_endpoint[each.endpoint] or NOT_READY.text in each.error]
    if waiting := [endpoint for endpoint, response in by_endpoint.items() if response is None]:
        text = f"connections to {', '.join(waiting)} are accepted but get no response, as when a member waits for"
    elif access.user and running:
        text = f"cannot log in to {', '.join(running)}: the member is running, but a login requires"
    else:
        return EtcdError(UNAVAILABLE, given[0].error)
    return EtcdError(UNAVAILABLE, f"{text} quorum. {QUORUM_ADVICE}")


def _shown_error(member: MemberState) -> str:
    text = WAITING + member.waiting_reason() if member.waiting_reason() else member.error
    return "".join(filter(str.isprintable, text))


def _note_others(state: ClusterState, source: MemberState, answering: list[MemberState]) -> None:
    """Record the endpoints that have the same cluster ID but are not among the members found through `source`."""
    members = {each.endpoint for each in state.members}
    state.others = [
        replace(each, id=each.status.header.member_id)
        for each in answering
        if each.endpoint not in members
        and not each.is_proxy
        and each.status.header.cluster_id == source.status.header.cluster_id
    ]
    listed = {each.ID for each in source.members}
    state.unknown += [
        f"endpoint {each.endpoint}: it is not in the member list of {source.endpoint}"
        for each in state.others
        if each.id not in listed and 0 in (each.status.leader, source.status.leader)
    ]


async def greet(client: Client) -> tuple[pb.StatusResponse, list[pb.Member], bool]:
    """Return a member's status, its member list (empty for a learner), and whether it is a proxy."""
    status = await client.status()
    listed = [] if status.isLearner else await client.members(linearizable=False)
    members = [each for each in listed if each.ID]  # a proxy lists itself without an ID
    return status, members, len(members) < len(listed)


async def _greet(clients: _Clients, state: MemberState) -> None:
    """Fill in an endpoint's status and member list, or the error."""
    try:
        state.status, state.members, state.is_proxy = await greet(clients.of(state.endpoint))
    except (EtcdError, OSError, ValueError) as error:
        state.refusal = error if isinstance(error, PermissionDeniedError) else None
        state.error = str(error).removeprefix("context deadline exceeded: last connection error: ")


async def _find_members(clients: _Clients, source: MemberState, given: list[MemberState]) -> list[MemberState]:
    """Query and return every started member in the member list of `source`."""
    reached = {each.status.header.member_id: each.endpoint for each in given if not each.error and not each.is_proxy}
    endpoints = await find_endpoints(clients.access, source.members, reached)
    known = {each.endpoint: each for each in given}
    members = [replace(known.get(endpoint, MemberState(endpoint)), id=which) for which, endpoint in endpoints.items()]
    await asyncio.gather(*[_greet(clients, each) for each in members if each.endpoint not in known])
    for each in members:
        if not each.error and each.status.header.member_id != each.id:
            each.error = f"a different member ({each.status.header.member_id:x}) responds at this endpoint"
    return members


async def _ask_together(clients: _Clients, members: list[MemberState]) -> None:
    """Fetch all statuses again at the same moment. They will be compared, and the first ones may be seconds apart."""

    async def ask(member: MemberState) -> None:
        try:
            status = await clients.of(member.endpoint).status()
        except EtcdError as error:
            member.error = str(error)
        else:
            if status.header.member_id == member.id:  # a load balancer may have picked another member
                member.status = status

    await asyncio.gather(*[ask(each) for each in members])


async def _measure(access: Access, state: MemberState) -> None:
    """Read a member's metrics, clock and certificate."""
    try:
        async with asyncio.timeout(access.timeout_s):
            found = await scrape(access.target(state.endpoint), access.tls)
    except (OSError, ValueError) as error:
        state.metrics_text = f"# {error or 'timed out'}\n"
        return
    state.clock_s, state.certificate = found.clock_s, Validity.of_der(found.chain)
    if found.status != http.HTTPStatus.OK:
        state.metrics_text = f"# {found.status} {found.reason}\n"
        return
    try:
        metrics = Metrics(found.text)
    except ValueError:
        state.metrics_text = "# the response is not in the Prometheus format\n"
        return
    if metrics.is_from(state.id):
        state.metrics_text, state.metrics = found.text, metrics
    else:
        state.metrics_text = "# a different member responds at this endpoint\n"


async def _measure_again(access: Access, state: ClusterState) -> None:
    """Sample the metrics again. Keep sampling while a member has some fsyncs, but too few to judge its disk."""
    members = [each for each in state.answering() if each.metrics]
    begun_s = time.monotonic()
    while True:
        latest = [replace(each) for each in members]
        await asyncio.gather(*[_measure(access, each) for each in latest])
        syncs = []
        for member, again in zip(members, latest, strict=True):
            if member.metrics and again.metrics and again.metrics is not member.metrics:
                member.before = member.before or member.metrics
                member.metrics, member.metrics_text = again.metrics, again.metrics_text
                syncs.append(again.metrics.histogram(SYNCS).since(member.before.histogram(SYNCS)).count)
        if not any(0 < count < MIN_RECENT_SAMPLES for count in syncs) or time.monotonic() - begun_s > MAX_SAMPLING_S:
            return
        await asyncio.sleep(WATCHED_S)


async def _ask_for_foreign(clients: _Clients, member: MemberState) -> None:
    with suppress(EtcdError):  # the other requests report a missing permission or a lost connection
        member.foreign = list((await ask_history(clients.of(member.endpoint))).foreign_members)


async def _ask_for_clients(clients: _Clients, state: ClusterState) -> None:
    """Fetch each member's stalled watchers and heavy listers."""

    async def ask(each: MemberState) -> None:
        client = clients.of(each.endpoint)
        each.clients = await measure_clients(clients.access, client, each.endpoint, each.before, each.metrics)

    await asyncio.gather(*[ask(each) for each in state.answering()])
    errors = {each.clients.error for each in state.members if each.clients and each.clients.error}
    state.unknown += [f"stalled watchers and heavy listers: {error}" for error in sorted(errors)]


async def _note_silent(access: Access, state: ClusterState) -> None:
    """Decide which of the unresponsive members are down, and which are only unreachable from here."""
    silent = [each for each in state.members if each.error]
    hung = await asyncio.gather(*[hangs(access.target(each.endpoint)) for each in silent])
    peers = state.peers()
    known = {each.id: hangs for each, hangs in zip(silent, hung, strict=True)}
    down = find_down(known, peers, state.listed(), state.has_quorum)
    state.unknown += [
        f"member {each.ID:x}: it is running, but the member list has no client URL for it" for each in state.unlisted()
    ]
    for member in silent:
        member.down = member.id in down or member.waiting_reason() != ""
        if not member.down:
            is_reached = any(f"{member.id:x}" in reached for reached in peers)
            known_as = "connected to its peers" if is_reached else "possibly running"
            why = "refuses the login" if _refuses_login(member) else "not reachable from here"
            state.unknown.append(f"member {member.endpoint} ({known_as}, but {why}): {member.error}")


def _refuses_login(member: MemberState) -> bool:
    """Return whether a member rejects the credentials that others accept. Upstream's learners reject every login."""
    return member.refusal is not None or NOT_SUPPORTED_FOR_LEARNER.text in member.error


async def _probe_ports(access: Access, state: ClusterState, member: MemberState, intrusive: bool) -> None:
    """Find out whether a member's TLS ports accept clients without a certificate, and read its peer certificate."""
    target = access.target(member.endpoint)
    if target.tls:
        has_certificate = access.tls is not None and bool(access.tls.cert_file)
        member.is_open = (
            (await probe_tls_port(target)).is_open if has_certificate and intrusive else not has_certificate
        )
    urls = [url for each in state.listed() if member.id == each.ID for url in each.peerURLs if url.startswith("https:")]
    if urls and intrusive:
        member.peer_port = await probe_tls_port(parse_targets(urls[:1], True)[0])


async def _ask_once(clients: _Clients, voters: list[MemberState], state: ClusterState) -> None:
    """Fetch the cluster-wide facts: leases, authentication and quorum. Failures, such as denied permissions, go to
    `unknown`.
    """
    endpoints = [each.endpoint for each in voters]
    client = clients.of(*endpoints)

    async def ask_leases() -> None:
        state.leases = len(await client.leases())

    async def ask_users() -> None:
        # A read without credentials usually decides this. It needs no permission, and members do not log it.
        async with replace(clients.access, user="", password="", token="").client(*endpoints) as anonymous:
            try:
                await anonymous.range("health", count_only=True, serializable=True)
                state.auth_enabled = await asks_for_users(anonymous)  # the client certificate may have named a user
            except PermissionDeniedError:
                state.auth_enabled = True

    async def ask_voter(voter: MemberState) -> None:
        voter.agrees = await _agrees_at(clients, voter.endpoint)

    async def ask_quorum() -> None:
        # Test every voter, because a partitioned one says nothing about the others.
        await asyncio.gather(*[ask_voter(each) for each in voters])
        state.has_quorum = any(each.agrees for each in voters)

    requests = {"leases": ask_leases(), "authentication": ask_users(), "quorum": ask_quorum()}
    failed: dict[str, list[str]] = {}
    for name, outcome in zip(requests, await asyncio.gather(*requests.values(), return_exceptions=True), strict=True):
        if isinstance(outcome, EtcdError):
            failed.setdefault(str(outcome), []).append(name)
        elif outcome is not None:
            raise outcome
    state.unknown += [f"{' and '.join(names)}: {error}" for error, names in failed.items()]


async def agrees(client: Client, timeout_s: float | None = None) -> bool:
    """Return whether a linearizable read reaches quorum. A denied permission counts as success."""
    try:
        await client.range("health", count_only=True, timeout_s=timeout_s)
    except PermissionDeniedError:
        return True
    except EtcdError:
        return False
    return True


async def _agrees_at(clients: _Clients, endpoint: str) -> bool:
    """Like `agrees`, but also succeed if the member finds a given JWT too old, which it checks after reaching quorum.

    If the auth revisions have diverged, only some members do. The client would retry that error until it times out,
    unless the call names its endpoint.
    """
    client = clients.of(endpoint)
    if clients.access.token:
        try:
            await client.channel.unary(
                methods.RANGE, pb.RangeRequest(key=b"health", count_only=True), endpoint=endpoint
            )
        except DeadlineError:
            return False
        except EtcdError as error:
            if error.text == AUTH_OLD_REVISION.text:
                return True
    return await agrees(client)


async def asks_for_users(client: Client) -> bool:
    """Return whether authentication is enabled, by a login with an empty name, which a member rejects locally.

    AuthStatus is not used because it goes through the Raft log, where it permanently crashes etcd 3.4 members in a
    cluster that also has a 3.5 member.
    """
    try:
        await client.channel.unary(methods.AUTHENTICATE, pb.AuthenticateRequest())
    except PermissionDeniedError:
        return True
    except EtcdError as error:
        if error.text != AUTH_NOT_ENABLED.text:
            raise
    return False


async def _look_for_hot_key(client: Client, state: ClusterState) -> None:
    """Watch all keys briefly to find the most written one. Skipped if the user may not read all keys."""
    written: Counter[bytes] = Counter()
    with suppress(TimeoutError, EtcdError):
        async with asyncio.timeout(WATCHED_S):
            async for batch in client.watch(b"", prefix=True):
                written.update([event.kv.key for event in batch.events])
    for key, times in written.most_common(1):
        state.hot_key, state.hot_writes_s = key, times / WATCHED_S


async def _compare_revisions(clients: _Clients, state: ClusterState) -> None:
    """Find members that have skipped writes. This works without hashing their data."""

    def statuses() -> list[pb.StatusResponse]:
        return [each.status for each in state.answering()]

    async def sample() -> dict[int, int]:
        earlier = statuses()
        await asyncio.sleep(WATCHED_S)
        await _ask_together(clients, state.answering())
        return missing_revisions(statuses(), earlier)

    state.missing = missing_revisions(statuses())
    if not state.missing and len({each.header.revision for each in statuses()}) > 1:
        state.missing = await sample()  # the applied indexes differ too, so a member may only be lagging
    for _ in range(REVISION_SAMPLES - 1):
        if state.missing:
            state.missing = dict(state.missing.items() & (await sample()).items())


async def _compare_hashes(clients: _Clients, state: ClusterState) -> None:
    """Fetch each member's hash at the same revision.

    Members hash one at a time, because upstream etcd does not write while it hashes. The leader comes last, because all
    writes depend on it.
    """
    members = [each for each in state.answering() if not each.status.isLearner]  # learners do not serve HashKV
    if len(members) < 2:
        return
    if large := [each for each in members if each.status.dbSizeInUse > hashed_bytes(each.metrics)]:
        size = human_bytes(max(each.status.dbSizeInUse for each in large))
        state.unknown.append(
            f"data consistency: hashing {size} would delay writes; to compare anyway, run "
            "`etcdctl endpoint hashkv --cluster`"
        )
        return
    members.sort(key=lambda each: each.id == each.status.leader)
    lowest = min(member.status.header.revision for member in members)
    # At the compact revision, some versions return an error, and others the hash from before that compaction.
    is_compacted = any(each.metrics and each.metrics.value(COMPACT_REVISION) >= lowest for each in members)
    for revision in (0, lowest) if is_compacted else (lowest, 0):
        compared = set()
        try:
            for member in members:
                member.hashed = await clients.of(member.endpoint).hash_kv(revision=revision)
                member.hashed.hash_revision = revision or member.hashed.header.revision  # 3.5.1 does not report it
                compared.add((member.hashed.hash_revision, member.hashed.compact_revision))
        except CompactedError:
            continue
        except EtcdError as error:
            state.unknown.append(f"data consistency: {error}")
            return
        if len(compared) == 1:
            return
    state.unknown.append("data consistency: the members hashed different revisions; run doctor again")


async def _compare_auth(clients: _Clients, state: ClusterState, scan: bool) -> None:
    """Compare the voters' users and roles. Learners do not serve the Auth RPCs.

    The metrics decide whether any call is needed, because calls are Raft log entries on upstream etcd. Without `scan`,
    calls are made only to confirm that the auth revisions differ.
    """
    voters = [each for each in state.answering() if not each.status.isLearner]
    revisions = {each.metrics.value(AUTH_REVISION) if each.metrics else 0 for each in voters}  # 0 if unknown
    is_unused = revisions <= {1} and not state.auth_enabled
    if is_unused or max(len(voters), len(state.voters())) < 2 or not (scan or len(revisions - {0}) > 1):
        return
    serving = [each for each in voters if each.agrees]
    if not state.has_quorum:
        state.unknown.append(f"{SUBJECT}: reading them requires quorum")
    elif len(serving) < 2:
        state.unknown.append(f"{SUBJECT}: only one voter serves requests from here")
    elif not supports_auth_status([each.status.version for each in state.answering()], len(state.listed())):
        state.unknown.append(f"{SUBJECT}: the comparison would crash etcd 3.4, which a member runs or may run")
    else:
        state.auth = await compare_auth(
            {each.endpoint: (each.id, clients.of(each.endpoint)) for each in serving}, scan=scan
        )
        state.unknown += state.auth.unknown
        state.unknown += [
            f"{SUBJECT} of {each.endpoint}: it fails linearizable reads" for each in voters if not each.agrees
        ]


async def _compare_auth_metrics(access: Access, state: ClusterState) -> None:
    """Compare the auth revisions in the metrics, for the members whose users and roles cannot be read.

    The revisions differ only if they do so in several samples, in each of which all members have applied the same.
    """
    unread = [each for each in state.members if each.status.isLearner or _refuses_login(each)]
    members = [each for each in state.members if each.metrics or _refuses_login(each)]
    if not unread or all(each.metrics and each.metrics.value(AUTH_REVISION) <= 1 for each in members):
        return
    state.unknown += [
        f"{SUBJECT} of {each.endpoint}: "
        + ("it refuses credentials that other members accept" if each.refusal else "a learner does not serve them")
        for each in unread
    ]
    statuses: dict[str, Status] = {}
    for sample in range(REVISION_SAMPLES):
        await asyncio.sleep(WATCHED_S if sample else 0)
        latest = [replace(each, metrics=None) for each in members]
        await asyncio.gather(*[_measure(access, each) for each in latest])
        found = {each.endpoint: each.metrics for each in latest if each.metrics and each.metrics.has(AUTH_REVISION)}
        statuses = {endpoint: Status(True, int(each.value(AUTH_REVISION))) for endpoint, each in found.items()}
        if len({each.value(APPLIED_INDEX) for each in found.values()}) > 1 or len(set(statuses.values())) < 2:
            return
    if not state.auth.differs():
        state.auth.statuses = statuses
