"""Doctor samples the current writes to find the most written key."""

import asyncio
from types import SimpleNamespace

import pytest

from quorate.client import Watcher
from quorate.ops.probe.access import Access
from quorate.ops.probe.cluster import WATCHED_S, fetch_state
from quorate.proto import rpc_pb2 as pb

pytestmark = pytest.mark.tier("ci")


def test_hot_key_is_found_if_opening_the_watch_takes_longer_than_the_sample(etcd, monkeypatch):
    open_stream = Watcher._open

    async def open_late(watcher):
        await asyncio.sleep(WATCHED_S + 0.1)
        # Real writes could miss the sample on a busy machine.
        response = pb.WatchResponse(events=[{"kv": {"key": key}} for key in (b"cold", b"hot", b"hot")])
        await watcher._redeliver(SimpleNamespace(events=response.events))
        return await open_stream(watcher)

    monkeypatch.setattr(Watcher, "_open", open_late)
    state = asyncio.run(fetch_state(Access((etcd.endpoint,), timeout_s=25, connect_timeout_s=20)))
    assert (state.hot_key, state.hot_writes_s) == (b"hot", 2 / WATCHED_S)
