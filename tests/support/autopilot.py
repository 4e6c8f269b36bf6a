"""Reads what autopilot has done, for tests and benchmarks."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

from quorate.client import Client, EtcdError
from quorate.ops.probe.autopilot import AUTOPILOT_STATUS, AutopilotReport, merge
from quorate.proto.autopilot_pb2 import AutopilotStatusRequest, AutopilotStatusResponse


async def fetch_autopilot(clients: Iterable[Client]) -> AutopilotReport:
    """Query the members concurrently, given one client for each. Members that fail or refuse are left out."""

    async def ask(client: Client) -> AutopilotStatusResponse | None:
        try:
            return await client.channel.unary(AUTOPILOT_STATUS, AutopilotStatusRequest())
        except EtcdError:
            return None

    return merge(each for each in await asyncio.gather(*map(ask, clients)) if each is not None)
