"""Conclusions from the Status responses of all members: active alarms and skipped revisions."""

from __future__ import annotations

import re
from collections.abc import Sequence

from quorate.proto import rpc_pb2 as pb

_ALARM = re.compile(r"(?:memberID:(\d+)\s+)?alarm:(NOSPACE|CORRUPT)")  # a cluster-wide alarm has no member ID


def alarms_of(statuses: Sequence[pb.StatusResponse]) -> list[pb.AlarmMember]:
    """Return the alarms named in the statuses. The Alarm RPC is avoided because it writes a Raft log entry."""
    found = [match for each in statuses for error in each.errors for match in _ALARM.finditer(error)]
    named = {(int(match[1] or 0), match[2]) for match in found}
    return [pb.AlarmMember(memberID=member, alarm=alarm) for member, alarm in sorted(named)]


def missing_revisions(statuses: Sequence[pb.StatusResponse]) -> dict[int, int]:
    """Return, by member ID, how many revisions a member is behind others that have the same applied index."""
    highest: dict[int, int] = {}
    for each in statuses:
        highest[each.raftAppliedIndex] = max(each.header.revision, highest.get(each.raftAppliedIndex, 0))
    lacks = {each.header.member_id: highest[each.raftAppliedIndex] - each.header.revision for each in statuses}
    return {member: count for member, count in lacks.items() if count}
