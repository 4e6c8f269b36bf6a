"""Reads what autopilot has done, and leaks keys, for tests and benchmarks."""

import asyncio
import time
import uuid
from collections.abc import Iterable
from contextlib import suppress

from quorate.client import BlockingClient, Client, EtcdError
from quorate.ops.probe.autopilot import AUTOPILOT_STATUS, AutopilotReport, merge
from quorate.proto.autopilot_pb2 import AutopilotStatusRequest, AutopilotStatusResponse
from tests.support.oracle import Member
from tests.support.waiting import until

LEAK_QUOTA = 8_000_000
# Each put is committed at once, so that the reported size is current.
LEAK_FLAGS = ["--limit-prefix-growth", f"--quota-backend-bytes={LEAK_QUOTA}", "--backend-batch-limit=1"]


async def fetch_autopilot(clients: Iterable[Client]) -> AutopilotReport:
    """Query the members concurrently, given one client for each. Members that fail or refuse are left out."""

    async def ask(client: Client) -> AutopilotStatusResponse | None:
        try:
            return await client.channel.unary(AUTOPILOT_STATUS, AutopilotStatusRequest())
        except EtcdError:
            return None

    return merge(each for each in await asyncio.gather(*map(ask, clients)) if each is not None)


def leak_until(member: Member, prefix: bytes, state: str) -> None:
    """Create keys on a member with LEAK_FLAGS until the prefix is "growing" or "limited"."""
    # From here on, one key per second: a member that looks late still sees growth, and does not skip a state.
    slow_from, next_s = LEAK_QUOTA * (0.76 if state == "growing" else 0.91), 0.0
    with BlockingClient(member.endpoint) as client:
        client.put("other", "v")

        def create() -> None:
            client.put(prefix + uuid.uuid4().hex.encode(), "v" * 40_000)

        def reached() -> bool:
            nonlocal next_s
            if client.status().dbSizeInUse < slow_from or time.monotonic() >= next_s:
                next_s = time.monotonic() + 1
                with suppress(EtcdError):
                    create()
            return f'state="{state}"'.encode() in member.get("/metrics")

        for _ in range(140 - client.range(prefix, prefix=True, count_only=True).count):
            create()
        until(reached)
