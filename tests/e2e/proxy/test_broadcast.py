"""Which clients' watches share one of the cluster, which is played here."""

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
from tests.e2e.proxy.played import Call

KEY = (b"k", b"")


class Played:
    """The way to a cluster that never answers by itself."""

    def spawn(self, work: Coroutine[Any, Any, None]) -> Mock:
        work.close()
        return Mock()


class Client(Call):
    """A client, and the revisions that it gets."""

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
    """Begin a client's watch; return who serves it, and the revisions that it gets."""
    client = Client(hub, start_revision)
    return served_by(client), client.seen


def served_by(client: Client) -> Broadcast:
    assert client.receiver.broadcast is not None
    return client.receiver.broadcast


def says(broadcast: Broadcast, present: int, *revisions: int, created: bool = False) -> None:
    """Let the cluster say something at its present revision."""
    asyncio.run(broadcast._received(response(present, *revisions, created=created)))


def response(present: int, *revisions: int, created: bool = False, value: bytes = b"") -> bytes:
    events = [Event(kv=KeyValue(mod_revision=revision, value=value)) for revision in revisions]
    header = ResponseHeader(revision=present)
    return WatchResponse(header=header, created=created, events=events).SerializeToString()


def test_the_present_does_not_wait_for_the_past() -> None:
    hub = WatchHub(cast(Upstream, Played()), Namespace(b""))
    present, seen = watching(hub)
    says(present, 50, created=True)
    past, all_seen = watching(hub, 2)
    says(past, 50, created=True)
    says(past, 50, 2, 3, 4)
    says(present, 51, 51)
    assert seen == [51]
    assert hub.watches() == 2
    says(past, 51, 5, 50, 51)
    assert hub.watches() == 1
    says(present if past.over else past, 52, 52)
    assert seen == [51, 52]
    assert all_seen == [2, 3, 4, 5, 50, 51, 52]


def test_a_watch_of_the_future_serves_nobody_earlier() -> None:
    hub = WatchHub(cast(Upstream, Played()), Namespace(b""))
    future, _ = watching(hub, 100)
    says(future, 50, created=True)
    says(future, 51)
    watching(hub, 60)
    assert hub.watches() == 2
    watching(hub, 100)
    assert hub.watches() == 2


def test_a_client_that_does_not_read_holds_up_nobody_and_misses_nothing() -> None:
    hub = WatchHub(cast(Upstream, Played()), Namespace(b""))
    slow, quick = Client(hub, 2), Client(hub, 2)
    shared = served_by(quick)
    assert served_by(slow) is shared
    says(shared, 9, created=True)
    says(shared, 9, 2, 3)
    slow.unread = 1 << 30
    says(shared, 9, 4, 9)
    own = served_by(slow)
    assert own is not shared
    slow.unread = 0
    says(own, 9, created=True)
    says(own, 9, 4, 9)
    assert slow.seen == quick.seen == [2, 3, 4, 9]


def test_who_reads_nothing_for_long_leaves_nothing_unread_at_the_member(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(broadcast, "STALLED_S", 0)
    hub = WatchHub(cast(Upstream, Played()), Namespace(b""))
    client = Client(hub, 2)
    first = served_by(client)
    first._begin(Mock())
    says(first, 9, created=True)
    client.unread = 1 << 30
    says(first, 9, 2, 3)
    assert first.over
    client.unread = 0
    second = served_by(client)
    says(second, 9, created=True)
    says(second, 9, 2, 3)
    assert client.seen == [2, 3]


def test_the_cluster_is_not_asked_to_cut_what_it_sends() -> None:
    """Real etcd takes a time for it that grows with the square of the events."""
    stream = Mock()
    watching(WatchHub(cast(Upstream, Played()), Namespace(b"")))[0]._begin(stream)
    request = WatchRequest.FromString(stream.send.call_args.args[0])
    assert (request.create_request.key, request.create_request.fragment) == (KEY[0], False)


def test_events_are_encoded_once_for_clients_that_want_the_same() -> None:
    events = [Event(kv=KeyValue(mod_revision=revision), prev_kv=KeyValue(value=b"v")) for revision in (5, 6)]
    update = Update(WatchResponse(), [WatchResponse(events=events)])

    def encoded(since: int, prev_kv: bool) -> bytes:
        return asyncio.run(update.events(since, frozenset(), prev_kv))

    assert encoded(5, False) is encoded(2, False)
    assert not WatchResponse.FromString(encoded(2, False)).events[0].HasField("prev_kv")
    assert list(WatchResponse.FromString(encoded(6, True)).events) == events[1:]


def test_everything_else_has_its_turn_while_a_long_response_is_worked_through() -> None:
    """Say that all keys were deleted at once. Both reading and writing it take a step for each of its parts."""
    hub = WatchHub(cast(Upstream, Played()), Namespace(b""))
    client = Client(hub, 2)
    says(served_by(client), 9, created=True)
    revisions = [revision for revision in range(2, 9) for _ in range(20_000)]
    raw = response(9, *revisions)

    async def hear() -> int:
        """Return how many turns others had."""
        task = asyncio.create_task(served_by(client)._received(raw))
        turns = 0
        while not task.done():
            await asyncio.sleep(0)
            turns += 1
        return turns

    assert asyncio.run(hear()) >= 2 * len(raw) // broadcast.PART_BYTES
    assert client.messages == [[], revisions]


def test_everything_else_has_its_turn_while_many_clients_are_sent_much() -> None:
    hub = WatchHub(cast(Upstream, Played()), Namespace(b""))
    clients = [Client(hub, 2) for _ in range(20)]
    says(served_by(clients[0]), 9, created=True)

    async def hear() -> list[int]:
        """Return how many clients had been sent it at each turn."""
        task = asyncio.create_task(served_by(clients[0])._received(response(9, 2, value=b"v" * 1_000_000)))
        turns = [0]
        while not task.done():
            await asyncio.sleep(0)
            turns.append(sum(bool(client.seen) for client in clients))
        return turns

    turns = asyncio.run(hear())
    assert turns[-1] == len(clients)
    assert max(after - before for before, after in pairwise(turns)) <= 2
