"""What a cluster says of itself: asked of all members at once, over the client library and their /metrics."""

from __future__ import annotations

import asyncio
import http
import time
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime

from quorate.base.units import human_bytes
from quorate.client import methods
from quorate.client.aio import Client
from quorate.client.errors import CompactedError, EtcdError, PermissionDeniedError
from quorate.client.target import parse_targets
from quorate.errors import AUTH_NOT_ENABLED, UNAVAILABLE
from quorate.ops.probe.access import Access, find_endpoints
from quorate.ops.probe.metrics import SYNCS, Growth, Metrics, hashed_bytes
from quorate.ops.probe.quorum import find_down, has_started, spare_voters
from quorate.ops.probe.scrape import Door, Validity, ask_in_clear, authorities, hangs, knock, scrape
from quorate.ops.probe.statuses import alarms_of, missing_revisions
from quorate.proto import rpc_pb2 as pb

WATCHED_S = 0.5
LONGEST_S = 2.5  # the same where a member writes little
LOOKS = 3  # one look may fall between a write and the count of its entry
RECENT = 5  # fewer syncs of the log tell nothing of the disk


@dataclass
class MemberState:
    """One member, as it answered; `error` says why it did not."""

    endpoint: str
    id: int = 0
    error: str = ""
    refusal: PermissionDeniedError | None = None  # where that is why
    down: bool = False  # whether no other member reaches it either
    status: pb.StatusResponse = field(default_factory=pb.StatusResponse)
    members: list[pb.Member] = field(default_factory=list)
    agrees: bool | None = None  # whether it gets a linearizable read done; None when it was not asked
    hashed: pb.HashKVResponse | None = None
    metrics: Metrics | None = None
    before: Metrics | None = None  # what they were a moment earlier, when we looked on
    metrics_text: str = ""
    clock_s: float = 0.0  # how far its clock is ahead of ours
    certificate: Validity | None = None
    is_open: bool = False  # whether its TLS lets in who shows no certificate
    peer_door: Door = field(default_factory=Door)  # the port for other members, where that has TLS
    is_proxy: bool = False  # `etcd grpc-proxy`, which asks any member and names itself as the only one
    growth: Growth | None = None


@dataclass
class ClusterState:
    """A cluster at one moment."""

    members: list[MemberState]
    clusters: dict[int, list[str]] = field(default_factory=dict)  # to which one the given endpoints lead
    others: list[MemberState] = field(default_factory=list)  # who answers at the given endpoints that `members` lack
    has_quorum: bool | None = None  # whether members agree on anything; None when nobody was asked
    missing: dict[int, int] = field(default_factory=dict)  # how many revisions a member has skipped: missing_revisions
    alarms: list[pb.AlarmMember] = field(default_factory=list)
    leases: int = 0
    hot_key: bytes = b""  # the one that is written most often
    hot_writes_s: float = 0.0
    auth_enabled: bool | None = None  # None when nobody tells
    client_certificate: Validity | None = None
    authorities: dict[str, Validity] = field(default_factory=dict)  # who has signed the certificates, by name
    unknown: list[str] = field(default_factory=list)  # what could not be asked, and why
    now: datetime = field(default_factory=lambda: datetime.now(UTC))

    def answering(self) -> list[MemberState]:
        return [member for member in self.members if not member.error]

    def listed(self) -> list[pb.Member]:
        """Return the members as the first one that answered lists them."""
        return next((member.members for member in self.answering() if member.members), [])

    def voters(self) -> list[pb.Member]:
        return [member for member in self.listed() if not member.isLearner]

    def peers(self) -> list[set[str]]:
        """Return for each member that tells, with whom it is connected: `Metrics.peers`."""
        return [each.metrics.peers() for each in self.answering() if each.metrics]

    def started(self) -> list[pb.Member]:
        """Return those that have ever run: who was in --initial-cluster has a name before."""
        answering, peers = {each.id for each in [*self.answering(), *self.others]}, self.peers()
        return [each for each in self.listed() if each.ID in answering or has_started(each, peers)]

    def started_voters(self) -> list[pb.Member]:
        return [each for each in self.started() if not each.isLearner]

    def started_learners(self) -> list[pb.Member]:
        return [each for each in self.started() if each.isLearner]

    def unlisted(self) -> list[pb.Member]:
        """Return who runs and cannot be asked, for no client URL of it is listed."""
        asked = {each.id for each in self.members}
        return [each for each in self.started() if not each.clientURLs and each.ID not in asked]

    def spare_voters(self) -> int:
        """Return how many more may fail before nothing can be written, as `spare_voters` does."""
        return spare_voters(len(self.voters()), self.running_voters(), self.has_quorum)

    def stuck(self) -> list[MemberState]:
        """Return who answers and follows a leader, and gets nothing done while others do."""
        return [each for each in self.answering() if self.has_quorum and each.agrees is False and each.status.leader]

    def running_voters(self) -> int:
        """Return how many can vote: who answers and knows no leader is cut off from the others, or its disk hangs."""
        running = {each.id for each in self.members if (not each.down if each.error else each.status.leader)}
        running -= {each.id for each in self.stuck()}
        running |= {each.ID for each in self.unlisted()}
        return sum(voter.ID in running for voter in self.voters())


class _Clients:
    """The clients with which a cluster is looked at, one for the same endpoints: each logs in anew."""

    def __init__(self, access: Access) -> None:
        self.access = access
        self._open: dict[tuple[str, ...], Client] = {}

    def of(self, *endpoints: str) -> Client:
        """Return a client of some endpoints. Raises OSError and ValueError for what cannot be used."""
        if endpoints not in self._open:
            self._open[endpoints] = self.access.client(*endpoints)
        return self._open[endpoints]

    async def __aenter__(self) -> _Clients:
        return self

    async def __aexit__(self, *_: object) -> None:
        await asyncio.gather(*[each.close() for each in self._open.values()])


async def fetch_state(access: Access, *, compare: bool = True) -> ClusterState:
    """Ask all members of a cluster. Raises EtcdError when nobody answers.

    `compare`: let them hash all that they hold, which keeps them busy for a moment, look on while others write, and try
    whether strangers get in, which members may log.
    """
    async with _Clients(access) as clients:
        state = await _find(clients)
        voters = [each for each in state.answering() if not each.status.isLearner]
        questions = [_measure(access, each) for each in [*state.answering(), *state.others]]
        questions += [_try_doors(access, state, each, compare) for each in state.answering()]
        if voters:
            questions.append(_ask_once(clients, voters, state))
        if voters and compare:
            questions.append(_look_for_hot_key(clients.of(*[each.endpoint for each in voters]), state))
        await asyncio.gather(*questions)
        await _compare_revisions(clients, state)
        await _note_silent(access, state)
        if compare:
            await _measure_again(access, state)
            await _compare_hashes(clients, state)
    if access.tls is not None and access.tls.cert_file:
        state.client_certificate = Validity.of_file(access.tls.cert_file)
    if access.tls is not None and access.tls.ca_file:
        shown = [one for each in state.answering() for one in (each.certificate, each.peer_door.certificate)]
        state.authorities = authorities(access.tls.ca_file, [*shown, state.client_certificate])
    state.alarms = alarms_of([each.status for each in state.answering()])
    return state


async def _find(clients: _Clients) -> ClusterState:
    """Find the members, and let them say how they are. Raises EtcdError."""
    given = [MemberState(endpoint) for endpoint in clients.access.endpoints]
    await asyncio.gather(*[_greet(clients, each) for each in given])
    answering = [each for each in given if not each.error]
    if not answering:
        raise await _silence(clients.access, given)
    teller = next((each for each in answering if each.members), None)
    if teller is None:
        state = ClusterState([replace(each, id=each.status.header.member_id) for each in answering])
        state.unknown += [
            f"who the members are: {each.endpoint} is a gRPC proxy; name a member in --endpoints"
            for each in answering
            if each.is_proxy
        ]
    else:
        state = ClusterState(await _find_members(clients, teller, given))
        await _ask_together(clients, state.answering())
        _note_others(state, teller, answering)
    members = {each.endpoint for each in state.members}
    for each in given:
        if not each.error:
            state.clusters.setdefault(each.status.header.cluster_id, []).append(each.endpoint)
        elif each.endpoint not in members:
            state.unknown.append(f"who is at {each.endpoint}: {each.error}")
    return state


async def _silence(access: Access, given: list[MemberState]) -> EtcdError:
    """Return why no endpoint answers: somebody refuses us, or waits for the others, or nobody is there."""
    refusals = [each.refusal for each in given if each.refusal]
    if refusals:
        return refusals[0]
    words = await asyncio.gather(*[ask_in_clear(access.target(each.endpoint)) for each in given])
    said = {each.endpoint: word for each, word in zip(given, words, strict=True)}
    if waiting := [endpoint for endpoint, word in said.items() if word is None]:
        text = f"connections to {', '.join(waiting)} are taken and not answered: who has just started waits so for"
    elif access.user and (running := [endpoint for endpoint, word in said.items() if word]):
        text = f"{', '.join(running)} answers, but nobody can log in there: that takes"
    else:
        return EtcdError(UNAVAILABLE, given[0].error)
    return EtcdError(UNAVAILABLE, f"{text} a majority; start the other members (docs/backup.md if most are lost)")


def _note_others(state: ClusterState, teller: MemberState, answering: list[MemberState]) -> None:
    """Keep who answers as one of the same cluster, and is not among the members that `teller` has led to."""
    members = {each.endpoint for each in state.members}
    state.others = [
        replace(each, id=each.status.header.member_id)
        for each in answering
        if each.endpoint not in members
        and not each.is_proxy
        and each.status.header.cluster_id == teller.status.header.cluster_id
    ]
    listed = {each.ID for each in teller.members}
    state.unknown += [
        f"who is at {each.endpoint}: {teller.endpoint} does not list it"
        for each in state.others
        if each.id not in listed and 0 in (each.status.leader, teller.status.leader)
    ]


async def greet(client: Client) -> tuple[pb.StatusResponse, list[pb.Member], bool]:
    """Return a member's status, whom it knows, which learners do not tell, and whether it is a proxy."""
    status = await client.status()
    listed = [] if status.isLearner else await client.members(linearizable=False)
    members = [each for each in listed if each.ID]  # proxies have none
    return status, members, len(members) < len(listed)


async def _greet(clients: _Clients, state: MemberState) -> None:
    """Ask who is there, or note why nobody says it."""
    try:
        state.status, state.members, state.is_proxy = await greet(clients.of(state.endpoint))
    except (EtcdError, OSError, ValueError) as error:
        state.refusal = error if isinstance(error, PermissionDeniedError) else None
        state.error = str(error).removeprefix("context deadline exceeded: last connection error: ")


async def _find_members(clients: _Clients, teller: MemberState, given: list[MemberState]) -> list[MemberState]:
    """Return all members that `teller` lists and that have been started, after a word with each."""
    reached = {each.status.header.member_id: each.endpoint for each in given if not each.error and not each.is_proxy}
    endpoints = await find_endpoints(clients.access, teller.members, reached)
    known = {each.endpoint: each for each in given}
    members = [replace(known.get(endpoint, MemberState(endpoint)), id=which) for which, endpoint in endpoints.items()]
    await asyncio.gather(*[_greet(clients, each) for each in members if each.endpoint not in known])
    for each in members:
        if not each.error and each.status.header.member_id != each.id:
            each.error = f"another member answers there: {each.status.header.member_id:x}"
    return members


async def _ask_together(clients: _Clients, members: list[MemberState]) -> None:
    """Ask members for their status at one moment: what they said before may be seconds apart, and is compared."""

    async def ask(member: MemberState) -> None:
        try:
            status = await clients.of(member.endpoint).status()
        except EtcdError as error:
            member.error = str(error)
        else:
            if status.header.member_id == member.id:  # not behind an address that leads to several
                member.status = status

    await asyncio.gather(*[ask(each) for each in members])


async def _measure(access: Access, state: MemberState) -> None:
    """Read a member's metrics, clock and certificate."""
    try:
        async with asyncio.timeout(access.timeout_s):
            found = await scrape(access.target(state.endpoint), access.tls)
    except (OSError, ValueError) as error:
        state.metrics_text = f"# {error or 'no answer in time'}\n"
        return
    state.clock_s, state.certificate = found.clock_s, Validity.of_der(found.chain)
    if found.status != http.HTTPStatus.OK:
        state.metrics_text = f"# {found.status} {found.reason}\n"
        return
    try:
        metrics = Metrics(found.text)
    except ValueError:
        state.metrics_text = "# something else is served there\n"
        return
    if metrics.told_by(state.id):
        state.metrics_text, state.metrics = found.text, metrics
    else:
        state.metrics_text = "# another member answers there\n"


async def _measure_again(access: Access, state: ClusterState) -> None:
    """See what members have done meanwhile; look on where there were a few writes, not enough to judge by."""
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
        if not any(0 < count < RECENT for count in syncs) or time.monotonic() - begun_s > LONGEST_S:
            return
        await asyncio.sleep(WATCHED_S)


async def _note_silent(access: Access, state: ClusterState) -> None:
    """Find out which of the members that do not answer are down."""
    silent = [each for each in state.members if each.error]
    hung = await asyncio.gather(*[hangs(access.target(each.endpoint)) for each in silent])
    peers = state.peers()
    known = {each.id: hangs for each, hangs in zip(silent, hung, strict=True)}
    down = find_down(known, peers, state.listed(), state.has_quorum)
    state.unknown += [
        f"what member {each.ID:x} says: it runs, but its client URLs are not listed" for each in state.unlisted()
    ]
    for member in silent:
        member.down = member.id in down
        if not member.down:
            is_reached = any(f"{member.id:x}" in reached for reached in peers)
            what = f"what {member.endpoint} says, which other members reach"
            state.unknown.append(f"{what if is_reached else f'whether {member.endpoint} runs'}: {member.error}")


async def _try_doors(access: Access, state: ClusterState, member: MemberState, knocks: bool) -> None:
    """Find out whether a member's TLS lets strangers in, and what certificate it shows to other members."""
    target = access.target(member.endpoint)
    if target.tls:
        has_certificate = access.tls is not None and bool(access.tls.cert_file)
        member.is_open = (await knock(target)).is_open if has_certificate and knocks else not has_certificate
    urls = [url for each in state.listed() if member.id == each.ID for url in each.peerURLs if url.startswith("https:")]
    if urls and knocks:
        member.peer_door = await knock(parse_targets(urls[:1], True)[0])


async def _ask_once(clients: _Clients, voters: list[MemberState], state: ClusterState) -> None:
    """Ask what every member would answer alike. Users may lack the right; what stays unknown is noted."""
    endpoints = [each.endpoint for each in voters]
    client = clients.of(*endpoints)

    async def ask_leases() -> None:
        state.leases = len(await client.leases())

    async def ask_users() -> None:
        # Nobody tells who may do nothing, so mostly a read without a user decides, of which members log nothing.
        async with replace(clients.access, user="", password="", token="").client(*endpoints) as nobody:
            try:
                await nobody.range("health", count_only=True, serializable=True)
                state.auth_enabled = await asks_for_users(nobody)  # a certificate may have named a user
            except PermissionDeniedError:
                state.auth_enabled = True

    async def ask_voter(voter: MemberState) -> None:
        voter.agrees = await agrees(clients.of(voter.endpoint))

    async def ask_quorum() -> None:
        # Of each: one that is cut off says nothing about the others.
        await asyncio.gather(*[ask_voter(each) for each in voters])
        state.has_quorum = any(each.agrees for each in voters)

    questions = {"leases": ask_leases(), "users": ask_users(), "quorum": ask_quorum()}
    failed: dict[str, list[str]] = {}
    for name, outcome in zip(questions, await asyncio.gather(*questions.values(), return_exceptions=True), strict=True):
        if isinstance(outcome, EtcdError):
            failed.setdefault(str(outcome), []).append(name)
        elif outcome is not None:
            raise outcome
    state.unknown += [f"{' and '.join(names)}: {error}" for error, names in failed.items()]


async def agrees(client: Client, timeout_s: float | None = None) -> bool:
    """Tell whether there is a quorum, by a linearizable read. Whether we may read the key does not matter."""
    try:
        await client.range("health", count_only=True, timeout_s=timeout_s)
    except PermissionDeniedError:
        return True
    except EtcdError:
        return False
    return True


async def asks_for_users(client: Client) -> bool:
    """Tell whether authentication is on, by a login without a name, which members refuse by themselves.

    AuthStatus goes through the cluster's log, and ends members of etcd 3.4 for good beside one of 3.5.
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
    """Look on for a moment while others write. Users who may not read everything do without."""
    written: Counter[bytes] = Counter()
    with suppress(TimeoutError, EtcdError):
        async with asyncio.timeout(WATCHED_S):
            async for batch in client.watch(b"", prefix=True):
                written.update([event.kv.key for event in batch.events])
    for key, times in written.most_common(1):
        state.hot_key, state.hot_writes_s = key, times / WATCHED_S


async def _compare_revisions(clients: _Clients, state: ClusterState) -> None:
    """Find members that have skipped writes, whatever they hold."""
    state.missing = missing_revisions([each.status for each in state.answering()])
    for _ in range(LOOKS - 1):
        if state.missing:
            await asyncio.sleep(WATCHED_S)
            await _ask_together(clients, state.answering())
            again = missing_revisions([each.status for each in state.answering()])
            state.missing = dict(state.missing.items() & again.items())


async def _compare_hashes(clients: _Clients, state: ClusterState) -> None:
    """Let members hash what they hold up to one revision: one after the other, for real ones write nothing meanwhile.

    The leader, without whom nobody writes, comes last.
    """
    members = [each for each in state.answering() if not each.status.isLearner]  # which do not tell
    if len(members) < 2:
        return
    if large := [each for each in members if each.status.dbSizeInUse > hashed_bytes(each.metrics)]:
        size = human_bytes(max(each.status.dbSizeInUse for each in large))
        state.unknown.append(
            f"whether all members hold the same: to compare {size} would hold up who writes; "
            "`etcdctl endpoint hashkv --cluster` does it"
        )
        return
    members.sort(key=lambda each: each.id == each.status.leader)
    lowest = min(member.status.header.revision for member in members)
    for revision in (lowest, 0):  # where that was compacted, some tell what they hashed then, and others nothing
        compared = set()
        try:
            for member in members:
                member.hashed = await clients.of(member.endpoint).hash_kv(revision=revision)
                member.hashed.hash_revision = revision or member.hashed.header.revision  # 3.5.1 does not tell it
                compared.add((member.hashed.hash_revision, member.hashed.compact_revision))
        except CompactedError:
            continue
        except EtcdError as error:
            state.unknown.append(f"whether all members hold the same: {error}")
            return
        if len(compared) == 1:
            return
    state.unknown.append("whether all members hold the same: their hashes are of different revisions; ask again later")
