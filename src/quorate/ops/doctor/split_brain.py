"""Separate clusters that have the same id, which nobody may take for one.

There are such after --force-new-cluster, when the other members come back, and where several members were started
without --initial-cluster.
"""

from __future__ import annotations

from collections.abc import Sequence

from quorate.ops.probe.cluster import ClusterState, MemberState

STARTED = "process_start_time_seconds"


def names_of(members: Sequence[MemberState]) -> str:
    return ", ".join([member.endpoint for member in members])


def leaders_of(state: ClusterState) -> set[int]:
    return {member.status.leader for member in state.answering() if member.status.leader}


def lists_differ(state: ClusterState) -> bool:
    """Tell whether members disagree on who belongs to the cluster."""
    return len({frozenset(each.ID for each in member.members) for member in state.answering() if member.members}) > 1


def others_of_one_id(state: ClusterState) -> list[MemberState]:
    """Return who belongs to another cluster than the first member, although both clusters have the same id."""
    first = next((member for member in state.answering() if member.members), None)
    if first is None:
        return []
    known = {member.id: member for member in state.answering()}
    return [
        each
        for each in [*state.answering(), *state.others]
        if _are_split(first, each) or (each.id in known and _are_two(each, known[each.id]))
    ]


def _are_split(one: MemberState, other: MemberState) -> bool:
    """Tell whether one does not list the other, and they follow different leaders: who lags behind has the same one."""
    if 0 in (one.status.leader, other.status.leader) or one.status.leader == other.status.leader:
        return False
    return not _lists(one, other) or (bool(other.members) and not _lists(other, one))


def _lists(member: MemberState, other: MemberState) -> bool:
    return other.id in [each.ID for each in member.members]


def _are_two(one: MemberState, other: MemberState) -> bool:
    """Tell whether two endpoints of one member's id lead to two processes, by when these have started.

    Of one process that time may differ by a second, for it is counted from the machine's start, of which the kernel
    tells whole seconds.
    """
    told = [each.metrics for each in (one, other) if each.metrics and each.metrics.parts("etcd_server_id", "server_id")]
    times = [metrics.value(STARTED) for metrics in told]
    if len(times) < 2 or not all(times):
        return False
    between_s = abs(times[0] - times[1])
    return between_s > 1.5 or abs(between_s - round(between_s)) > 0.005
