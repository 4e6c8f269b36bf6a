"""Tests when the console starts and stops polling the members' metrics."""

from __future__ import annotations

import asyncio

import pytest

from quorate.console import health
from quorate.console.health import Health
from quorate.ops.probe import recorder
from quorate.ops.probe.access import Access
from quorate.testing import EmbeddedMember


def test_polling_stops_when_idle_and_restarts_on_the_next_request(
    etcd: EmbeddedMember, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If polling never stopped, every sign-in would add load to the cluster until the console exits."""
    monkeypatch.setattr(health, "IDLE_TIMEOUT_S", 0.01)
    monkeypatch.setattr(recorder, "SOON_S", 0.01)

    async def work() -> None:
        watching = Health(Access([etcd.endpoint]))
        for _ in range(2):
            assert len((await watching.member_metrics())["members"]) == 1
            others = asyncio.all_tasks() - {asyncio.current_task()}
            assert others
            await asyncio.wait(others)
        await watching.close()

    asyncio.run(work())
