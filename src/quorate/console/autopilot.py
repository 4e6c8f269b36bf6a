"""Data for the Overview page: the actions and warnings of `etcd --autopilot`."""

import asyncio
from typing import Any

from quorate.client import EtcdError, PermissionDeniedError
from quorate.console.pool import Pool
from quorate.errors import UNIMPLEMENTED
from quorate.ops.probe.autopilot import AUTOPILOT_STATUS, PREFIX_WARNINGS, merge
from quorate.ops.probe.recorder import Moment
from quorate.proto.autopilot_pb2 import AutopilotStatusRequest, AutopilotStatusResponse

ACTIONS = 50  # the latest, of all members together
TIMEOUT_S = 2.0


async def status(pool: Pool, moment: Moment) -> dict[str, Any]:
    """Return the merged status of the members that responded at `moment`, for JSON.

    `state` is "on" if any member runs autopilot, and otherwise "off", "denied", "upstream" or "unknown".
    """
    answers = await asyncio.gather(*[_ask(pool, each.endpoint) for each in moment.members if not each.error])
    report = merge(each for each in answers if not isinstance(each, str))
    states = [each if isinstance(each, str) else "on" if each.enabled else "off" for each in answers]
    names = {each.id: each.name for each in moment.members if each.name}
    return {
        "state": next((each for each in ("on", "off", "denied", "upstream") if each in states), "unknown"),
        "enabled": sorted(names.get(each, f"{each:x}") for each in report.enabled),
        "warnings": list(dict.fromkeys(each.text for each in report.warnings if each.kind not in PREFIX_WARNINGS)),
        "actions": [
            {
                "at": each.unix_nanos / 1e9,
                "action": each.action,
                "member": names.get(each.member_id, f"{each.member_id:x}") if each.member_id else "",
                "outcome": each.outcome,
                "reason": each.reason,
                "detail": each.detail,
            }
            for each in report.actions[:ACTIONS]
        ],
    }


async def _ask(pool: Pool, endpoint: str) -> AutopilotStatusResponse | str:
    """Return a member's response, or the state that explains why there is none."""
    try:
        return await pool.client(endpoint).channel.unary(AUTOPILOT_STATUS, AutopilotStatusRequest(), TIMEOUT_S)
    except PermissionDeniedError:
        return "denied"
    except EtcdError as error:
        return "upstream" if error.code == UNIMPLEMENTED else "unknown"
