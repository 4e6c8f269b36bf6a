"""Find diverged members by comparing their revisions, their hashes, and their users and roles."""

import asyncio
from dataclasses import replace

from quorate.base.units import human_bytes
from quorate.client.errors import CompactedError, EtcdError
from quorate.ops.probe.access import Access
from quorate.ops.probe.auth import SUBJECT, Status, compare_auth, find_conflicts, supports_auth_status
from quorate.ops.probe.members import Clients, ask_together, measure, refuses_login
from quorate.ops.probe.metrics import (
    APPLIED_INDEX,
    AUTH_REVISION,
    COMPACT_REVISION,
    hashed_bytes,
)
from quorate.ops.probe.state import ClusterState
from quorate.ops.probe.statuses import missing_revisions
from quorate.proto import rpc_pb2 as pb

REVISION_SAMPLES = 3  # a single sample may fall between a write and the update of the applied index
PAUSE_S = 0.5  # between those samples


async def compare_revisions(clients: Clients, state: ClusterState) -> None:
    """Find members that have skipped writes. This works without hashing their data."""

    def statuses() -> list[pb.StatusResponse]:
        return [each.status for each in state.answering()]

    async def sample() -> dict[int, int]:
        earlier = statuses()
        await asyncio.sleep(PAUSE_S)
        await ask_together(clients, state.answering())
        return missing_revisions(statuses(), earlier)

    state.missing = missing_revisions(statuses())
    if not state.missing and len({each.header.revision for each in statuses()}) > 1:
        state.missing = await sample()  # the applied indexes differ too, so a member may only be lagging
    for _ in range(REVISION_SAMPLES - 1):
        if state.missing:
            state.missing = dict(state.missing.items() & (await sample()).items())


async def compare_hashes(clients: Clients, state: ClusterState) -> None:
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
        members = [each for each in members if each not in large]
        if len(members) < 2:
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


async def compare_users(clients: Clients, state: ClusterState, scan: bool) -> None:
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
            {each.label: (each.id, clients.of(each.endpoint)) for each in serving}, scan=scan
        )
        state.unknown += state.auth.unknown
        state.unknown += [
            f"{SUBJECT} of {each.label}: it fails linearizable reads" for each in voters if not each.agrees
        ]


async def check_roles(clients: Clients, state: ClusterState) -> None:
    """Find conflicting permissions, if authentication is enabled."""
    serving = [each for each in state.answering() if each.agrees]
    if state.auth_enabled and serving:
        state.conflicts, problem = await find_conflicts(clients.of(serving[0].endpoint))
        if problem and not any(each.startswith(SUBJECT) for each in state.unknown):
            state.unknown.append(f"permissions of roles: {problem}")


async def compare_auth_metrics(access: Access, state: ClusterState) -> None:
    """Compare the auth revisions in the metrics, for the members whose users and roles cannot be read.

    The revisions differ only if they do so in several samples, in each of which all members have applied the same.
    """
    unread = [each for each in state.members if each.status.isLearner or refuses_login(each)]
    members = [each for each in state.members if each.metrics or refuses_login(each)]
    if not unread or all(each.metrics and each.metrics.value(AUTH_REVISION) <= 1 for each in members):
        return
    state.unknown += [
        f"{SUBJECT} of {each.label}: "
        + ("it refuses credentials that other members accept" if each.refusal else "a learner does not serve them")
        for each in unread
    ]
    statuses: dict[str, Status] = {}
    for sample in range(REVISION_SAMPLES):
        await asyncio.sleep(PAUSE_S if sample else 0)
        latest = [replace(each, metrics=None) for each in members]
        await asyncio.gather(*[measure(access, each) for each in latest])
        found = {each.label: each.metrics for each in latest if each.metrics and each.metrics.has(AUTH_REVISION)}
        statuses = {label: Status(True, int(each.value(AUTH_REVISION))) for label, each in found.items()}
        if len({each.value(APPLIED_INDEX) for each in found.values()}) > 1 or len(set(statuses.values())) < 2:
            return
    if not state.auth.differs():
        state.auth.statuses = statuses
