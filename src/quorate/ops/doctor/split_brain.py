"""Sort the endpoints into separate clusters, which may have the same cluster ID (split brain).

A split happens if old members return after --force-new-cluster, or if several members were restored or started without
--initial-cluster.
"""

from collections.abc import Sequence

from quorate.ops.doctor.finding import ERROR, Found
from quorate.ops.probe.state import ClusterState, MemberState

_ADVICE = (
    "If an endpoint was listed by mistake, remove it from --endpoints and from your clients. If the members should "
    "form one cluster, stop the clients, because no side gets the writes of another. Do not remove any member yet. "
    "Save a snapshot of each side, and decide from the keys, not from the revisions, which one to keep. Restore that "
    "snapshot on every member, with --name, --initial-cluster and --initial-advertise-peer-urls."
)


def names_of(members: Sequence[MemberState]) -> str:
    return ", ".join([member.label for member in members])


def leaders_of(state: ClusterState) -> set[int]:
    return {member.status.leader for member in state.answering() if member.status.leader}


def lists_differ(state: ClusterState) -> bool:
    """Return whether members disagree about the cluster's membership."""
    return len({frozenset(each.ID for each in member.members) for member in state.answering() if member.members}) > 1


def has_split_brain(state: ClusterState) -> bool:
    """Return whether separate clusters have the same cluster ID."""
    ids = [side[0].cluster_id for side in _sides(state)]
    return len(set(ids)) < len(ids)


def clusters_differ(state: ClusterState) -> Found:
    """The endpoints belong to several clusters, possibly with the same ID."""
    sides = _sides(state)
    if len(sides) < 2:
        if reporters := [m for m in state.answering() if m.metrics and m.metrics.value("quorate_server_twins")]:
            text = f"split brain: another process serves with the cluster ID and member ID of {names_of(reporters)}"
            yield ERROR, text, "Give every member's client URL in --endpoints, so that doctor can list the sides."
        return
    has_one_id = len({side[0].cluster_id for side in sides}) == 1
    listing = " | ".join([_side_text(side, with_id=not has_one_id) for side in sides])
    if has_one_id:
        text = f"split brain: {len(sides)} separate clusters have the same cluster ID"
    elif has_split_brain(state):
        text = f"split brain: the endpoints belong to {len(sides)} separate clusters, some with the same cluster ID"
    else:
        text = "the endpoints belong to different clusters"
    yield ERROR, f"{text}: {listing}", _ADVICE


def _sides(state: ClusterState) -> list[list[MemberState]]:
    """Group the endpoints that respond by cluster.

    Those that know most about their cluster come first. A proxy, or a member without a leader, may fit several sides.
    It is left out unless exactly one of them lists it.
    """
    sides: list[list[MemberState]] = []
    for member in sorted(state.reached(), key=lambda each: (each.is_proxy, not each.status.leader, not each.members)):
        fitting = [side for side in sides if _fits(state, member, side)]
        if not fitting:
            sides.append([member])
        elif member.status.leader and not member.is_proxy:
            max(fitting, key=lambda side: side[0].status.leader == member.status.leader).append(member)
        elif len(listing := [side for side in fitting if not _omits(side[0], member)]) == 1:
            listing[0].append(member)
    return sides


def _fits(state: ClusterState, member: MemberState, side: list[MemberState]) -> bool:
    """Return whether nothing shows that a member is outside a side.

    A member that merely lags behind a membership change has another member list, but follows the same leader.
    """
    first = side[0]
    if member.cluster_id != first.cluster_id or any({member.endpoint, each.endpoint} in state.apart for each in side):
        return False
    if member.is_proxy or member.status.leader in (0, first.status.leader):
        return True
    return not _omits(first, member) and not _omits(member, first)


def _omits(member: MemberState, other: MemberState) -> bool:
    return bool(member.members) and other.id not in [each.ID for each in member.members]


def _side_text(side: list[MemberState], *, with_id: bool) -> str:
    """Return, for example, "m1 at URL, m2 at URL and URL (revision 7, also lists m3)"."""
    names = {each.ID: each.name or f"member {each.ID:x}" for each in side[0].members}
    endpoints: dict[int, list[str]] = {}
    for member in side:
        endpoints.setdefault(member.id, []).append(member.endpoint)
    members = [f"{names.get(each, f'member {each:x}')} at {' and '.join(urls)}" for each, urls in endpoints.items()]
    facts = [f"cluster {side[0].cluster_id:x}"] if with_id else []
    facts.append(f"revision {max(member.status.header.revision for member in side)}")
    if absent := [name for each, name in names.items() if each not in endpoints]:
        facts.append(f"also lists {', '.join(absent)}")
    return f"{', '.join(members)} ({', '.join(facts)})"
