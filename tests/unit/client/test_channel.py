"""A call that times out during a retry still reports why the member refused it."""

import asyncio
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from quorate import errors
from quorate.client import Client, DeadlineError, channel, policy
from quorate.client.target import parse_target
from quorate.wire import grpc

REFUSAL = errors.RpcError(errors.UNAVAILABLE, f"{errors.WAITING}its history differs")
TEXT = f"context deadline exceeded; an earlier attempt failed: {REFUSAL.text}"


def script(monkeypatch: pytest.MonkeyPatch, links: list[object], responses: list[Exception]) -> None:
    """Set the results of a channel's attempts to connect, and of its requests."""
    monkeypatch.setattr(channel.Channel, "link", AsyncMock(side_effect=links))
    monkeypatch.setattr(channel, "one_answer", AsyncMock(side_effect=responses))


@pytest.mark.parametrize(("user", "sent"), [("", False), ("", True), ("root", False)])
def test_deadline_during_a_retry_keeps_the_reason(monkeypatch: pytest.MonkeyPatch, user: str, sent: bool) -> None:
    link = Mock(target=parse_target("127.0.0.1:1", False))
    script(monkeypatch, [link, link if sent else TimeoutError], [REFUSAL, grpc.DEADLINE])
    monkeypatch.setattr(policy, "NEARLY_OVER_S", 601)
    with pytest.raises(DeadlineError) as caught:
        asyncio.run(Client("127.0.0.1:1", user=user, password=user, timeout_s=600).put("k", "v"))
    assert (caught.value.text, caught.value.maybe_applied) == (TEXT, sent)


def test_deadline_of_a_stream_keeps_the_reason_for_a_refused_login(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    script(monkeypatch, [Mock(), TimeoutError], [REFUSAL])
    with pytest.raises(DeadlineError, match=TEXT):
        asyncio.run(Client("127.0.0.1:1", user="root", password="p", timeout_s=600).snapshot(str(tmp_path / "db")))
