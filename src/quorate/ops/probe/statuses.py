"""Conclusions from the Status responses of all members: active alarms and skipped revisions."""

import re
from collections.abc import Sequence

from quorate.proto import rpc_pb2 as pb

_ALARM = re.compile(r"(?:memberID:(\d+)\s+)?alarm:(NOSPACE|CORRUPT)")  # a cluster-wide alarm has no member ID
_UNDEFINED_ALARM = re.compile(r"\balarm:(-?\d+)")


def alarms_of(statuses: Sequence[pb.StatusResponse]) -> list[pb.AlarmMember]:
    """Return the alarms named in the statuses. The Alarm RPC is avoided because it writes a Raft log entry."""
    found = [match for each in statuses for error in each.errors for match in _ALARM.finditer(error)]
    named = {(int(match[1] or 0), match[2]) for match in found}
    return [pb.AlarmMember(memberID=member, alarm=alarm) for member, alarm in sorted(named)]


def undefined_alarms(status: pb.StatusResponse) -> list[int]:
    """Return the types of a member's alarms that etcd's API does not define. etcd stores any number as a type."""
    return sorted({int(number) for error in status.errors for number in _UNDEFINED_ALARM.findall(error)})


def missing_revisions(
    statuses: Sequence[pb.StatusResponse], earlier: Sequence[pb.StatusResponse] = ()
) -> dict[int, int]:
    """Return, by member ID, how many revisions a member is behind others that have the same applied index.

    Logins and lease grants advance that index, so it may never be equal in one sample. A member is therefore also
    compared with the `earlier` statuses whose applied index it has reached.
    """
    lacks = {}
    for each in statuses:
        others = [other for other in statuses if other.raftAppliedIndex == each.raftAppliedIndex]
        others += [other for other in earlier if other.raftAppliedIndex <= each.raftAppliedIndex]
        lacks[each.header.member_id] = max(other.header.revision for other in others) - each.header.revision
    return {member: count for member, count in lacks.items() if count}
