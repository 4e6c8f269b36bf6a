"""Data for the Overview page: the actions and warnings of `etcd --autopilot`."""

from __future__ import annotations

import asyncio
from typing import Any

from quorate.client import Client, EtcdError, PermissionDeniedError
from quorate.errors import UNIMPLEMENTED
from quorate.ops.probe.access import Access
from quorate.ops.probe.autopilot import AUTOPILOT_STATUS, merge
from quorate.ops.probe.recorder import Moment
from quorate.proto.autopilot_pb2 import AutopilotStatusRequest, AutopilotStatusResponse

ACTIONS = 50  # the latest, of all members together
TIMEOUT_S = 2.0


class Autopilot:
    """Queries the members. It keeps a client for each, because every new client has to log in."""

    def __init__(self, access: Access) -> None:
        self._access = access
        self._clients: dict[str, Client] = {}

    async def as_json(self, moment: Moment) -> dict[str, Any]:
        """Return the merged status of the members that responded at `moment`.

        `state` is "on" if any member runs autopilot, and otherwise "off", "denied", "upstream" or "unknown".
        """
        endpoints = {each.endpoint for each in moment.members if not each.error}
        await self.close(keep=endpoints)
        answers = await asyncio.gather(*map(self._ask, endpoints))
        report = merge(each for each in answers if not isinstance(each, str))
        states = [each if isinstance(each, str) else "on" if each.enabled else "off" for each in answers]
        names = {each.id: each.name for each in moment.members if each.name}
        return {
            "state": next((each for each in ("on", "off", "denied", "upstream") if each in states), "unknown"),
            "enabled": sorted(names.get(each, f"{each:x}") for each in report.enabled),
            "warnings": list(dict.fromkeys(each.text for each in report.warnings)),
            "actions": [
                {
                    "at": each.unix_nanos / 1e9,
                    "action": each.action,
                    "member": names.get(each.member_id, f"{each.member_id:x}") if each.member_id else "",
                    "outcome": each.outcome,
                    "detail": each.detail or each.reason,
                }
                for each in report.actions[:ACTIONS]
            ],
        }

    async def _ask(self, endpoint: str) -> AutopilotStatusResponse | str:
        """Return a member's response, or the state that explains why there is none."""
        try:
            if endpoint not in self._clients:
                self._clients[endpoint] = self._access.client(endpoint)
            return await self._clients[endpoint].channel.unary(AUTOPILOT_STATUS, AutopilotStatusRequest(), TIMEOUT_S)
        except PermissionDeniedError:
            return "denied"
        except EtcdError as error:
            return "upstream" if error.code == UNIMPLEMENTED else "unknown"

    async def close(self, keep: set[str] | None = None) -> None:
        """Close the clients, except those for the endpoints in `keep`."""
        await asyncio.gather(*[self._clients.pop(each).close() for each in self._clients.keys() - (keep or set())])
