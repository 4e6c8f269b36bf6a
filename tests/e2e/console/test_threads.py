"""Values are rendered and diffed in worker threads, so that a large value does not block other requests."""

import asyncio
import threading
from collections.abc import Awaitable, Callable
from types import SimpleNamespace
from typing import Any

import pytest

from quorate.client import KeyValue
from quorate.console import api, browse, display, versions
from quorate.console.live import Buffer
from quorate.ops.keys.history import PUT, KeyHistory, Revision

PAIR = KeyValue(key=b"a", value=b"value", mod_revision=2, version=2)
FOUND = SimpleNamespace(kvs=[PAIR], events=[SimpleNamespace(type=0, DELETE=1, kv=PAIR, prev_kv=PAIR)])
FOUND.header = SimpleNamespace(revision=2)


async def found(*_: Any, **__: Any) -> Any:
    return FOUND


async def pair(*_: Any) -> KeyValue:
    return PAIR


async def history(*_: Any, **__: Any) -> KeyHistory:
    return KeyHistory([Revision(PUT, revision, value=b"%d" % revision) for revision in (3, 2)])


async def times(*_: Any) -> list[None]:
    return [None, None]


async def body() -> dict[str, str]:
    return {"key": "a", "text": "new", "mod": 1}


async def cluster_responds(*_: Any) -> bool:
    return True


FEED = SimpleNamespace(take=lambda: Buffer(FOUND.events), delivered=2, ready=threading.Event(), problem="")
FEED.check_cluster = cluster_responds


async def feed(*_: Any) -> tuple[int, Any]:
    return 1, FEED


CLIENT = SimpleNamespace(range=found, get=pair)
REQUEST: Any = SimpleNamespace(
    scope={"query_string": b"key=a"},
    state=SimpleNamespace(session=SimpleNamespace(client=CLIENT)),
    app=SimpleNamespace(state=SimpleNamespace(feeds=SimpleNamespace(get=feed))),
    json=body,
)


@pytest.mark.parametrize(
    "call", [api.value, api.revisions, api.preview, api.live], ids=["value", "history", "preview", "live"]
)
def test_event_loop_keeps_running_while_a_value_is_rendered(
    call: Callable[[Any], Awaitable[Any]], monkeypatch: pytest.MonkeyPatch
) -> None:
    waited = []

    async def work() -> None:
        loop = asyncio.get_running_loop()

        def slow(do: Callable[..., Any]) -> Callable[..., Any]:
            """Wrap a function so that it blocks until the event loop has run another callback."""

            def act(*given: Any) -> Any:
                others = threading.Event()
                loop.call_soon_threadsafe(others.set)
                waited.append(others.wait(5))
                return do(*given)

            return act

        for name in ("render", "changes"):
            monkeypatch.setattr(display, name, slow(getattr(display, name)))
        await call(REQUEST)

    monkeypatch.setattr(versions, "history", history)
    monkeypatch.setattr(api, "times_of", times)
    monkeypatch.setattr(browse, "has_quorum", cluster_responds)
    asyncio.run(work())
    assert waited
    assert all(waited)
