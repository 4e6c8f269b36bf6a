"""Detect separate clusters that have the same cluster ID (split brain).

This happens if old members return after --force-new-cluster, or if several members were started without
--initial-cluster.
"""

from __future__ import annotations

from collections.abc import Sequence

from quorate.ops.probe.state import ClusterState, MemberState

STARTED = "process_start_time_seconds"


def names_of(members: Sequence[MemberState]) -> str:
    return ", ".join([member.label for member in members])


def leaders_of(state: ClusterState) -> set[int]:
    return {member.status.leader for member in state.answering() if member.status.leader}


def lists_differ(state: ClusterState) -> bool:
    """Return whether members disagree about the cluster's membership."""
    return len({frozenset(each.ID for each in member.members) for member in state.answering() if member.members}) > 1


def split_members(state: ClusterState) -> list[MemberState]:
    """Return the members that have the first member's cluster ID but belong to a separate cluster."""
    first = next((member for member in state.answering() if member.members), None)
    if first is None:
        return []
    known = {member.id: member for member in state.answering()}
    return [
        each
        for each in [*state.answering(), *state.others]
        if _are_split(first, each) or (each.id in known and _are_different_processes(each, known[each.id]))
    ]


def _are_split(one: MemberState, other: MemberState) -> bool:
    """Return whether one member does not list the other, and they follow different leaders.

    A member that merely lags behind a membership change follows the same leader.
    """
    if 0 in (one.status.leader, other.status.leader) or one.status.leader == other.status.leader:
        return False
    return not _lists(one, other) or (bool(other.members) and not _lists(other, one))


def _lists(member: MemberState, other: MemberState) -> bool:
    return other.id in [each.ID for each in member.members]


def _are_different_processes(one: MemberState, other: MemberState) -> bool:
    """Return whether two endpoints with the same member ID are different processes, judging by their start times.

    The reported start time of one process can vary by a whole second, because it is computed from the machine's boot
    time, which the kernel reports in whole seconds.
    """
    reported = [
        each.metrics for each in (one, other) if each.metrics and each.metrics.parts("etcd_server_id", "server_id")
    ]
    times = [metrics.value(STARTED) for metrics in reported]
    if len(times) < 2 or not all(times):
        return False
    between_s = abs(times[0] - times[1])
    return between_s > 1.5 or abs(between_s - round(between_s)) > 0.005
