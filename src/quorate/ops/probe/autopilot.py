"""What autopilot has done in a cluster. Each member knows only its own actions, so their lists are merged."""

from collections.abc import Iterable
from dataclasses import dataclass, field

from quorate.client.method import Method
from quorate.proto.autopilot_pb2 import AutopilotAction, AutopilotStatusResponse, AutopilotWarning

AUTOPILOT_STATUS = Method("/quorate.Autopilot/AutopilotStatus", AutopilotStatusResponse.FromString, read=True)
PREFIX_BYTES = "quorate_prefix_growth_bytes"
PREFIX_LIMITED = "prefix-limited"
PREFIX_WARNINGS = ("prefix-growth", PREFIX_LIMITED)  # the kinds that doctor reports


@dataclass
class AutopilotReport:
    """The merged responses of the members. Upstream members and members that are down contribute nothing."""

    enabled: list[int] = field(default_factory=list)  # the IDs of the members that run with --autopilot
    actions: list[AutopilotAction] = field(default_factory=list)  # newest first
    warnings: list[AutopilotWarning] = field(default_factory=list)


def merge(responses: Iterable[AutopilotStatusResponse]) -> AutopilotReport:
    """Merge the responses. A member that was reached through several endpoints counts once."""
    by_member = {each.header.member_id: each for each in responses}
    actions = [action for each in by_member.values() for action in reversed(each.actions)]
    return AutopilotReport(
        enabled=sorted(member_id for member_id, each in by_member.items() if each.enabled),
        actions=sorted(actions, key=lambda action: -action.unix_nanos),
        warnings=[warning for each in by_member.values() for warning in each.warnings],
    )
