"""Whether members differ in what they hold. Who is wrong is not known, so nothing may be advised that loses a copy."""

from __future__ import annotations

from quorate.ops.doctor.finding import ERROR, Found
from quorate.ops.doctor.split_brain import leaders_of, lists_differ, names_of, others_of_one_id
from quorate.ops.probe.cluster import ClusterState, MemberState
from quorate.proto import rpc_pb2 as pb

DECIDE = "save a snapshot of each, decide which one counts, and remove nobody yet"
COMPARE = (
    "stop writing, save a snapshot of each member, and compare them (docs/backup.md); remove nobody yet: "
    "who joined has copied the damage, and the healthy one may be alone"
)
TWO_CLUSTERS = f"these may be two clusters with one id: {DECIDE}"


def doubt_of(state: ClusterState) -> str:
    """Return the check that tells why members may differ in what they hold, "" where nothing says so.

    Who removes or adds a member then, may lose the only good copy.
    """
    doubts = {
        "corrupt": any(corrupt(state)),
        "member-lists-differ": lists_differ(state),
        "leaders-differ": len(leaders_of(state)) > 1,
        "clusters-differ": bool(others_of_one_id(state)),
    }
    return next((check for check, is_so in doubts.items() if is_so), "")


def corrupt(state: ClusterState) -> Found:
    """Damaged data. Neither the alarm nor a majority tells whose: who joined by a snapshot is a copy, no witness.

    Learners tell no hash: members compare theirs themselves, and raise the alarm.
    """
    alarmed = any(alarm.alarm == pb.CORRUPT for alarm in state.alarms)
    most, *others = _by_hash(state) or [[]]
    behind = [
        f"the revision of {member.endpoint} is {state.missing[member.id]} below others' at the same log entry"
        for member in state.answering()
        if member.id in state.missing
    ]
    differ = bool(others or behind)
    if not alarmed and not differ:
        return
    texts = ["the alarm CORRUPT is raised, and writes are refused"] if alarmed else []
    if others:
        texts.append(f"members hold different data: {' | '.join([names_of(each) for each in (most, *others)])}")
    texts += behind
    voters = len(state.started_voters())
    one_revision = len({member.status.header.revision for member in most}) == 1
    if lists_differ(state) or len(leaders_of(state)) > 1:
        advice = TWO_CLUSTERS
    elif not differ and not state.started_learners() and (voters == 1 or (len(most) == voters > 0 and one_revision)):
        advice = "all members hold the same by now: save a snapshot; at last `etcdctl alarm disarm`"
    else:
        advice = COMPARE
    yield ERROR, "; ".join(texts), advice


def _by_hash(state: ClusterState) -> list[list[MemberState]]:
    """Return the members that have hashed the same revisions, by what they hold: the largest group first."""
    hashes: dict[tuple[int, int], dict[int, list[MemberState]]] = {}
    for member in state.answering():
        if member.hashed is not None:
            of = (member.hashed.hash_revision, member.hashed.compact_revision)
            hashes.setdefault(of, {}).setdefault(member.hashed.hash, []).append(member)
    compared = max(hashes.values(), key=lambda groups: sum(map(len, groups.values())), default={})
    return sorted(compared.values(), key=len, reverse=True)
