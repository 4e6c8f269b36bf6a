"""Tests how the gRPC proxy serves several client watches from one shared watch on the cluster. The cluster is fake."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from itertools import pairwise
from typing import Any, cast
from unittest.mock import Mock

import pytest

from quorate.proto.kv_pb2 import Event, KeyValue
from quorate.proto.rpc_pb2 import ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse
from quorate.proxy import broadcast
from quorate.proxy.broadcast import Broadcast, Receiver, Update, WatchHub
from quorate.proxy.namespace import Namespace
from quorate.proxy.upstream import Reader, Upstream
from quorate.wire.rpc import ServerCall
from tests.e2e.proxy.fakes import Call

KEY = (b"k", b"")


class FakeUpstream:
    """A fake cluster connection that does nothing. The tests inject the responses."""

    def spawn(self, work: Coroutine[Any, Any, None]) -> Mock:
        work.close()
        return Mock()


class Client(Call):
    """A fake watch client that records the revisions it receives."""

    def __init__(self, hub: WatchHub, start_revision: int) -> None:
        super().__init__()
        self.seen: list[int] = []
        self.messages: list[list[int]] = []
        request = WatchCreateRequest(start_revision=start_revision)
        self.receiver = Receiver(Reader(cast(ServerCall, self)), KEY, 1, request, [])
        hub.add(self.receiver)

    def send(self, raw: bytes) -> None:
        self.messages.append([event.kv.mod_revision for event in WatchResponse.FromString(raw).events])
        self.seen += self.messages[-1]


def watching(hub: WatchHub, start_revision: int = 0) -> tuple[Broadcast, list[int]]:
    """Start a client watch. Return the shared watch that serves it, and the list of received revisions."""
    client = Client(hub, start_revision)
    return served_by(client), client.seen


def served_by(client: Client) -> Broadcast:
    assert client.receiver.broadcast is not None
    return client.receiver.broadcast


def deliver(broadcast: Broadcast, present: int, *revisions: int, created: bool = False) -> None:
    """Deliver a watch response from the cluster, with `present` as its header revision."""
    asyncio.run(broadcast._received(response(present, *revisions, created=created)))


def response(present: int, *revisions: int, created: bool = False, value: bytes = b"") -> bytes:
    events = [Event(kv=KeyValue(mod_revision=revision, value=value)) for revision in revisions]
    header = ResponseHeader(revision=present)
    return WatchResponse(header=header, created=created, events=events).SerializeToString()


def test_up_to_date_watch_is_not_delayed_by_watch_that_is_catching_up() -> None:
    hub = WatchHub(cast(Upstream, FakeUpstream()), Namespace(b""))
    present, seen = watching(hub)
    deliver(present, 50, created=True)
    past, all_seen = watching(hub, 2)
    deliver(past, 50, created=True)
    deliver(past, 50, 2, 3, 4)
    deliver(present, 51, 51)
    assert seen == [51]
    assert hub.watches() == 2
    deliver(past, 51, 5, 50, 51)
    assert hub.watches() == 1
    deliver(present if past.over else past, 52, 52)
    assert seen == [51, 52]
    assert all_seen == [2, 3, 4, 5, 50, 51, 52]


def test_watch_does_not_join_shared_watch_that_starts_at_later_revision() -> None:
    hub = WatchHub(cast(Upstream, FakeUpstream()), Namespace(b""))
    future, _ = watching(hub, 100)
    deliver(future, 50, created=True)
    deliver(future, 51)
    watching(hub, 60)
    assert hub.watches() == 2
    watching(hub, 100)
    assert hub.watches() == 2


def test_stalled_client_delays_no_other_client_and_misses_no_events() -> None:
    hub = WatchHub(cast(Upstream, FakeUpstream()), Namespace(b""))
    slow, quick = Client(hub, 2), Client(hub, 2)
    shared = served_by(quick)
    assert served_by(slow) is shared
    deliver(shared, 9, created=True)
    deliver(shared, 9, 2, 3)
    slow.unread = 1 << 30
    deliver(shared, 9, 4, 9)
    own = served_by(slow)
    assert own is not shared
    slow.unread = 0
    deliver(own, 9, created=True)
    deliver(own, 9, 4, 9)
    assert slow.seen == quick.seen == [2, 3, 4, 9]


def test_proxy_closes_its_watch_on_cluster_while_its_only_client_is_stalled(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(broadcast, "STALLED_S", 0)
    hub = WatchHub(cast(Upstream, FakeUpstream()), Namespace(b""))
    client = Client(hub, 2)
    first = served_by(client)
    first._begin(Mock())
    deliver(first, 9, created=True)
    client.unread = 1 << 30
    deliver(first, 9, 2, 3)
    assert first.over
    client.unread = 0
    second = served_by(client)
    deliver(second, 9, created=True)
    deliver(second, 9, 2, 3)
    assert client.seen == [2, 3]


def test_proxy_watch_does_not_request_fragmentation() -> None:
    """The proxy avoids the `fragment` option, because upstream etcd needs quadratic time to split up a response."""
    stream = Mock()
    watching(WatchHub(cast(Upstream, FakeUpstream()), Namespace(b"")))[0]._begin(stream)
    request = WatchRequest.FromString(stream.send.call_args.args[0])
    assert (request.create_request.key, request.create_request.fragment) == (KEY[0], False)


def test_events_are_encoded_once_for_clients_with_same_options() -> None:
    events = [Event(kv=KeyValue(mod_revision=revision), prev_kv=KeyValue(value=b"v")) for revision in (5, 6)]
    update = Update(WatchResponse(), [WatchResponse(events=events)])

    def encoded(since: int, prev_kv: bool) -> bytes:
        return asyncio.run(update.events(since, frozenset(), prev_kv))

    assert encoded(5, False) is encoded(2, False)
    assert not WatchResponse.FromString(encoded(2, False)).events[0].HasField("prev_kv")
    assert list(WatchResponse.FromString(encoded(6, True)).events) == events[1:]


def test_large_watch_response_does_not_block_event_loop() -> None:
    """The proxy decodes and encodes a large watch response in chunks, and yields to the event loop after each chunk."""
    hub = WatchHub(cast(Upstream, FakeUpstream()), Namespace(b""))
    client = Client(hub, 2)
    deliver(served_by(client), 9, created=True)
    revisions = [revision for revision in range(2, 9) for _ in range(20_000)]
    raw = response(9, *revisions)

    async def process() -> int:
        """Process the response, and return the number of event-loop iterations that it took."""
        task = asyncio.create_task(served_by(client)._received(raw))
        iterations = 0
        while not task.done():
            await asyncio.sleep(0)
            iterations += 1
        return iterations

    assert asyncio.run(process()) >= 2 * len(raw) // broadcast.PART_BYTES
    assert client.messages == [[], revisions]


def test_sending_large_event_to_many_clients_does_not_block_event_loop() -> None:
    hub = WatchHub(cast(Upstream, FakeUpstream()), Namespace(b""))
    clients = [Client(hub, 2) for _ in range(20)]
    deliver(served_by(clients[0]), 9, created=True)

    async def process() -> list[int]:
        """Return how many clients had received the event after each event-loop iteration."""
        task = asyncio.create_task(served_by(clients[0])._received(response(9, 2, value=b"v" * 1_000_000)))
        iterations = [0]
        while not task.done():
            await asyncio.sleep(0)
            iterations.append(sum(bool(client.seen) for client in clients))
        return iterations

    iterations = asyncio.run(process())
    assert iterations[-1] == len(clients)
    assert max(after - before for before, after in pairwise(iterations)) <= 2
