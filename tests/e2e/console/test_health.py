"""Tests when the console starts and stops polling the members' metrics."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from quorate.client import Client
from quorate.console import health
from quorate.console.health import Health
from quorate.ops.probe import recorder, sampler
from quorate.ops.probe.access import Access
from quorate.proto import rpc_pb2 as pb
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


@pytest.mark.parametrize("event", ["write", "page", "failure", "denied"])
def test_unwatched_console_reads_metrics_rarely_until_something_happens(
    etcd: EmbeddedMember, monkeypatch: pytest.MonkeyPatch, event: str
) -> None:
    monkeypatch.setattr(recorder, "MAX_WAIT_S", 60)
    monkeypatch.setattr(sampler, "READ_S", 60)
    real_status = Client.status
    waiting: asyncio.Queue[asyncio.Event] = asyncio.Queue()

    async def sleep(_: float) -> None:
        waiting.put_nowait(resume := asyncio.Event())
        await resume.wait()

    async def status(client: Client, **options: float) -> pb.StatusResponse:
        """Leave out the fields that change by themselves shortly after a member's start."""
        return pb.StatusResponse(header=(await real_status(client, **options)).header)

    monkeypatch.setattr(Client, "status", status)
    monkeypatch.setattr(recorder, "asyncio", SimpleNamespace(**{**vars(asyncio), "sleep": sleep}))
    monkeypatch.setattr(sampler, "scrape_member", scrape := AsyncMock(wraps=sampler.scrape_member))

    async def scrapes(intervals: int) -> list[int]:
        """Let the recorder run, and return how often it read /metrics in each interval."""
        counts = []
        for _ in range(intervals):
            (await waiting.get()).set()
            scrape.reset_mock()
            waiting.put_nowait(await waiting.get())
            counts.append(scrape.call_count)
        return counts

    async def work() -> None:
        async with Client(etcd.endpoint) as client:
            if event == "denied":
                await client.user_add("root", "pw")
                await client.user_grant_role("root", "root")
                await client.auth_enable()
            console = Health(Access([etcd.endpoint]), lasting=True)
            console.start()
            try:
                assert await scrapes(6) == [1, 0, 0, 0, 1, 0]
                if event == "write":
                    await client.put("a", "c")
                elif event == "failure":
                    monkeypatch.setattr(Client, "status", AsyncMock(side_effect=ConnectionRefusedError))
                else:
                    shown = (await console.member_metrics())["members"][0]
                    assert shown["requests_s"] == (None if event == "denied" else 0)  # its own calls do not count
                assert await scrapes(2) == [1, 1]
            finally:
                await console.close()

    asyncio.run(work())
