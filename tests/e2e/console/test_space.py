"""What the console keeps of who asked what takes the space."""

from __future__ import annotations

import asyncio

import pytest

from quorate.client import Client
from quorate.console import space
from quorate.console.space import Reports


def test_nobody_sees_a_survey_of_somebody_who_has_gone(monkeypatch: pytest.MonkeyPatch) -> None:
    """An object's id may be that of an earlier one."""
    monkeypatch.setattr(space, "id", lambda _: 1, raising=False)

    async def work() -> None:
        reports = Reports()
        clients = [Client("127.0.0.1:1"), Client("127.0.0.1:1")]
        first, second = [reports.get(client, b"", again=False) for client in clients]
        assert first is not second
        assert reports.get(clients[0], b"", again=False) is first
        reports.close()

    asyncio.run(work())
