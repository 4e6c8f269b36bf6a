"""The wait of the agent's loops, which wake on an event or after an interval."""

from __future__ import annotations

import asyncio
from contextlib import suppress


async def wait_at_most(timeout_s: float, event: asyncio.Event) -> None:
    """Return when the event is set or the time has passed."""
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            await event.wait()
