"""Detect members whose data has diverged.

Doctor cannot know which member is correct, so no advice may destroy a copy of the data while divergence is suspected.
"""

from __future__ import annotations

from quorate.ops.doctor.finding import ERROR, Found
from quorate.ops.doctor.split_brain import leaders_of, lists_differ, names_of, split_members
from quorate.ops.probe.cluster import ClusterState, MemberState
from quorate.proto import rpc_pb2 as pb

DECIDE = "Do not remove any member yet. Save a snapshot of each member, then decide which data to keep."
COMPARE = (
    "Do not remove any member yet. Members that joined later copied the corruption, so the correct member may be in "
    "the minority. Stop all writes, save a snapshot of each member, and compare them as the runbook describes."
)
TWO_CLUSTERS = f"The cluster may have split in two. {DECIDE}"


def divergence_check(state: ClusterState) -> str:
    """Return the identifier of a check that indicates divergence, or "" if there is none.

    While there is one, removing or adding a member can destroy the only correct copy.
    """
    signs = {
        "histories-differ": bool(state.foreign()),
        "corrupt": any(corrupt(state)),
        "member-lists-differ": lists_differ(state),
        "leaders-differ": len(leaders_of(state)) > 1,
        "clusters-differ": bool(split_members(state)),
    }
    return next((check for check, found in signs.items() if found), "")


def histories_differ(state: ClusterState) -> Found:
    """Members that the responding members ignore. Such a member may have no client URL in their member list."""
    for member in state.listed():
        if member.ID in state.foreign():
            text = (
                f"member {member.ID:x} ({', '.join(member.peerURLs)}) has the same cluster ID, but data from another "
                "history. If the other members have lost their data and formed a new cluster, it has the only copy"
            )
            advice = (
                "Do not remove or empty it yet. To continue with its data, stop all members and run `quorate recover` "
                "on that member alone. To continue with the others' data, copy its data directory and replace it."
            )
            yield ERROR, text, advice


def corrupt(state: ClusterState) -> Found:
    """Corrupt or diverged data. Neither the alarm nor the majority identifies the correct member.

    A member that joined through a snapshot is a copy of the leader, not independent evidence. Learners do not serve
    HashKV; members compare a learner's hash themselves and raise the alarm.
    """
    alarmed = any(alarm.alarm == pb.CORRUPT for alarm in state.alarms)
    most, *others = _by_hash(state) or [[]]
    behind = [
        f"{member.endpoint} is {state.missing[member.id]} revision(s) behind others at the same applied index"
        for member in state.answering()
        if member.id in state.missing
    ]
    differ = bool(others or behind)
    if not alarmed and not differ:
        return
    texts = ["the CORRUPT alarm is active, so writes are rejected"] if alarmed else []
    if others:
        groups = " | ".join([names_of(each) for each in (most, *others)])
        texts.append(f"members have diverged; groups with the same data: {groups}")
    texts += behind
    voters = len(state.started_voters())
    one_revision = len({member.status.header.revision for member in most}) == 1
    if lists_differ(state) or len(leaders_of(state)) > 1:
        advice = TWO_CLUSTERS
    elif not differ and not state.started_learners() and (voters == 1 or (len(most) == voters > 0 and one_revision)):
        advice = "All members now hold the same data. Save a snapshot, then run `etcdctl alarm disarm`."
    else:
        advice = COMPARE
    yield ERROR, "; ".join(texts), advice


def _by_hash(state: ClusterState) -> list[list[MemberState]]:
    """Group the members that hashed the same revision range by their hash, largest group first."""
    hashes: dict[tuple[int, int], dict[int, list[MemberState]]] = {}
    for member in state.answering():
        if member.hashed is not None:
            of = (member.hashed.hash_revision, member.hashed.compact_revision)
            hashes.setdefault(of, {}).setdefault(member.hashed.hash, []).append(member)
    compared = max(hashes.values(), key=lambda groups: sum(map(len, groups.values())), default={})
    return sorted(compared.values(), key=len, reverse=True)
