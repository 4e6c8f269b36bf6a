"""The cache of space usage scans for the Space page."""

import asyncio

import pytest

from quorate.client import Client
from quorate.console import space
from quorate.console.space import SpaceScans


def test_space_report_is_not_shared_between_clients(monkeypatch: pytest.MonkeyPatch) -> None:
    """The report cache must not be keyed by id(client), because Python may give a new client the id of a freed one."""
    monkeypatch.setattr(space, "id", lambda _: 1, raising=False)

    async def work() -> None:
        scans = SpaceScans()
        clients = [Client("127.0.0.1:1"), Client("127.0.0.1:1")]
        first, second = [scans.get(client, b"", again=False) for client in clients]
        assert first is not second
        assert scans.get(clients[0], b"", again=False) is first
        scans.close()

    asyncio.run(work())
