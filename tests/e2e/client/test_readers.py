"""Readers that stall, break off or are forgotten: the member and the client keep nothing for them."""

from __future__ import annotations

import asyncio
import hashlib
import os
import resource
import time
from collections.abc import Awaitable, Callable, Iterator
from itertools import pairwise
from pathlib import Path

import pytest

from quorate.client import BlockingClient, Client
from tests.e2e.client.proxy import Proxy
from tests.support.oracle import Member, running
from tests.support.waiting import until

pytestmark = [pytest.mark.oracle, pytest.mark.process]
WATCHERS = "etcd_debugging_mvcc_watcher_total"
READ_VIEWS = "etcd_mvcc_db_open_read_transactions"
VALUE = b"x" * 1_000_000
VALUES = 40
READERS = 8
SYNC_S = 3.0


@pytest.fixture(scope="module", params=["upstream", "quorate"])
def full(request: pytest.FixtureRequest) -> Iterator[Member]:
    """A member with much to read."""
    with running(request.param) as member:
        with BlockingClient(member.endpoint, timeout_s=30) as client:
            for number in range(VALUES):
                client.put(f"big/{number}", VALUE)
        yield member


def test_a_watch_that_nobody_has_any_more_ends(member: Member) -> None:
    async def run() -> None:
        async with Client(member.endpoint) as client:
            first = (await client.put("left", "x")).header.revision
            for _ in range(5):
                async for _ in client.watch("left", start_revision=first):
                    break
            await asyncio.to_thread(until, lambda: member.metric(WATCHERS) == before)

    before = member.metric(WATCHERS)
    asyncio.run(run())
    with BlockingClient(member.endpoint) as client:
        first = client.put("left", "x").header.revision
        for _ in range(5):
            for _ in client.watch("left", start_revision=first):
                break
        until(lambda: member.metric(WATCHERS) == before)


Work = Callable[[Client, Path], Awaitable[object]]


async def snapshot(client: Client, path: Path) -> object:
    return await client.snapshot(path)


async def pieces(client: Client, _: Path) -> object:
    return await client.range("big/", prefix=True, stream=True, timeout_s=30)


@pytest.mark.parametrize("work", [snapshot, pieces])
@pytest.mark.parametrize("how", ["cancelled", "cut", "closed"])
def test_readers_that_stall_and_leave_cost_a_member_nothing(full: Member, tmp_path: Path, work: Work, how: str) -> None:
    views = full.metric(READ_VIEWS)

    async def run() -> None:
        proxy = await Proxy(full.client_port).start()
        clients = [Client(proxy.endpoint) for _ in range(READERS)]
        for client in clients:
            await client.get("none")
        before = full.rss_bytes()
        proxy.swallow_answers(True)
        tasks = [asyncio.create_task(work(client, tmp_path / str(at))) for at, client in enumerate(clients)]
        await asyncio.sleep(1)
        if full.kind == "quorate":  # real etcd buffers what its collector lets it
            assert full.rss_bytes() - before < READERS * VALUES * len(VALUE) / 2
        if how == "cut":
            proxy.refusing = True
            proxy.cut(reset=True)
        if how != "closed":
            for task in tasks:
                task.cancel()
        await asyncio.gather(*[client.close() for client in clients])
        await asyncio.gather(*tasks, return_exceptions=True)
        await proxy.close()

    asyncio.run(run())
    with BlockingClient(full.endpoint) as client:
        # Real etcd counts anew when it commits.
        until(lambda: bool(client.put("k", "v")) and full.metric(READ_VIEWS) <= views)
    assert list(tmp_path.iterdir()) == []


def test_a_snapshot_leaves_the_loop_to_others(full: Member, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A disk may take long to make gigabytes durable; leases have to be renewed meanwhile."""
    steps: list[float] = []

    async def others() -> None:
        while True:
            steps.append(time.monotonic())
            await asyncio.sleep(0.01)

    async def run() -> None:
        async with Client(full.endpoint) as client:
            busy = asyncio.create_task(others())
            await client.snapshot(tmp_path / "db", timeout_s=60)
            steps.append(time.monotonic())
            busy.cancel()

    fsync = os.fsync
    monkeypatch.setattr(os, "fsync", lambda file: time.sleep(SYNC_S) or fsync(file))
    asyncio.run(run())
    assert max(after - before for before, after in pairwise(steps)) < SYNC_S


def test_two_snapshots_do_not_mix(full: Member, tmp_path: Path) -> None:
    """Say a nightly one, and that of the night before."""

    async def run() -> None:
        async with Client(full.endpoint) as client:
            saving = [asyncio.create_task(client.snapshot(tmp_path / "db")) for _ in range(2)]
            size, refused = await asyncio.gather(*saving, return_exceptions=True)
            assert isinstance(refused, BlockingIOError)
            data = (tmp_path / "db").read_bytes()
            assert (len(data), hashlib.sha256(data[:-32]).digest()) == (size, data[-32:])
            assert list(tmp_path.iterdir()) == [tmp_path / "db"]

    asyncio.run(run())


def test_a_snapshot_that_finds_no_room_leaves_nothing(full: Member, tmp_path: Path) -> None:
    """Neither at its first bytes nor at its last ones."""
    path = tmp_path / "db"
    with BlockingClient(full.endpoint) as client:
        size = client.snapshot(path)
        path.unlink()
        kept = resource.getrlimit(resource.RLIMIT_FSIZE)
        for limit in (10_000, size // 2 + 1, size - 1):
            resource.setrlimit(resource.RLIMIT_FSIZE, (limit, kept[1]))
            try:
                with pytest.raises(OSError, match="File too large"):
                    client.snapshot(path)
            finally:
                resource.setrlimit(resource.RLIMIT_FSIZE, kept)
            assert list(tmp_path.iterdir()) == []
