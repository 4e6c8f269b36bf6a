"""One watch of the cluster that serves many clients' watches of the same range.

A client's watch joins one that will soon be where it is, or begins a new one; that is merged into another one that is
not ahead of it, as long as it has few clients. Events that a client has had already, or does not want, are left out
for it. A broken stream is opened again where it broke.

The cluster's watch waits for a client that reads slowly when it serves no other one; else that client goes on by a
watch of its own. A response may hold all keys, when they were deleted at once: it is worked through in parts, between
which everything else has its turn.
Source: etcd's server/proxy/grpcproxy/watch_broadcast*.go.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final

from quorate.base.protowire import FieldScanner
from quorate.client import methods
from quorate.client.channel import REQUIRE_LEADER
from quorate.client.link import Stream
from quorate.client.policy import may_watch_on
from quorate.proto.kv_pb2 import Event
from quorate.proto.rpc_pb2 import ResponseHeader, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse
from quorate.proxy.namespace import Namespace
from quorate.proxy.upstream import Reader, Upstream
from quorate.wire.headers import Field

WATCH: Final = methods.WATCH.path
MERGED_MAX: Final = 5
"""A watch that serves so many clients stays by itself."""

PART_BYTES: Final = 64 << 10
"""So much of a long response is dealt with in one step."""

STEP_BYTES: Final = 1 << 20
"""When a watch has sent so much, everything else has its turn."""

SEND_BYTES: Final = 10 << 10  # how many take as long as it takes to send a message of none

STALLED_S: Final = 2.0
"""A client that has read nothing for so long has no watch of the cluster until it reads."""

Span = tuple[bytes, bytes]


class News:
    """What the cluster says to a watch. Its events are encoded once for all clients that want the same."""

    def __init__(self, said: WatchResponse, parts: Sequence[WatchResponse] = ()) -> None:
        self.said = said  # all but the events, which are in the parts
        self.next_revision = parts[-1].events[-1].kv.mod_revision + 1 if parts else 0
        self.is_progress = not (said.created or said.canceled or parts)
        self._parts = parts
        self._encoded: dict[tuple[int, frozenset[int], bool], bytes] = {}

    async def events(self, since: int, unwanted: frozenset[int], prev_kv: bool) -> bytes:
        """Return the events from a revision on, but for those of unwanted types, as they stand in a response."""
        if since >= self.next_revision:
            return b""
        wanted = (max(since, self._parts[0].events[0].kv.mod_revision), unwanted, prev_kv)
        encoded = self._encoded.get(wanted)
        if encoded is None:
            encoded_parts: list[bytes] = []
            for part in self._parts:
                if encoded_parts:
                    await asyncio.sleep(0)
                mine = WatchResponse(
                    events=[each for each in part.events if each.kv.mod_revision >= since and each.type not in unwanted]
                )
                if not prev_kv:
                    for event in mine.events:
                        event.ClearField("prev_kv")
                encoded_parts.append(mine.SerializeToString())
            encoded = self._encoded[wanted] = b"".join(encoded_parts)
        return encoded


class Receiver:
    """A client's watch."""

    def __init__(
        self, client: Reader, span: Span, watch_id: int, request: WatchCreateRequest, fields: list[Field]
    ) -> None:
        self.client = client
        self.span = span
        self.id = watch_id
        self.next_revision = request.start_revision
        self.fields = fields
        self.header = ResponseHeader()  # the last one that was sent
        self.broadcast: Broadcast  # that serves it, from WatchHub.add on
        self._created = False
        self._progress = request.progress_notify
        self._prev_kv = request.prev_kv
        self._unwanted = frozenset(_EVENT_OF[each] for each in request.filters if each in _EVENT_OF)

    async def wanted(self, news: News) -> bytes:
        """Return the events that this client is to get."""
        return await news.events(self.next_revision, self._unwanted, self._prev_kv)

    def send(self, news: News, events: bytes = b"") -> None:
        """Send the news, with those events that the client is to get."""
        said = news.said
        created = said.created and not self._created
        if self.next_revision == 0:
            self.next_revision = said.header.revision + 1
        self.next_revision = max(self.next_revision, news.next_revision)
        if not (created or said.canceled or events or (self._progress and news.is_progress)):
            return
        self._created = True
        self.header.CopyFrom(said.header)
        head = WatchResponse(
            header=said.header,
            watch_id=self.id,
            created=created,
            canceled=said.canceled,
            compact_revision=said.compact_revision,
            cancel_reason=said.cancel_reason,
        )
        self.client.call.send(head.SerializeToString() + events)


_EVENT_OF: Final = {WatchCreateRequest.NOPUT: Event.PUT, WatchCreateRequest.NODELETE: Event.DELETE}


class Broadcast:
    """A watch of the cluster and the clients' watches that it serves."""

    def __init__(self, hub: WatchHub, receiver: Receiver) -> None:
        self.next_revision = receiver.next_revision  # where it goes on, also behind a break
        self.receivers: dict[Receiver, None] = {receiver: None}
        self.responses = 0
        self.over = False
        self._hub = hub
        self._span = receiver.span
        # A member that has lost its cluster ends the stream, so that it goes on with another one.
        self._fields = [*[field for field in receiver.fields if field[0] != b"hasleader"], *REQUIRE_LEADER]
        self._header = ResponseHeader()
        self._stream: Stream | None = None
        self._asked: list[asyncio.Future[int]] = []
        self._sent = 0  # bytes since everything else had its turn
        self._waits = False  # for its only client to read
        receiver.broadcast = self
        self._task = hub.upstream.spawn(self._run())

    def add(self, receiver: Receiver) -> bool:
        """Serve a client's watch too, unless it would miss something."""
        if self.over or not self.leads_to(receiver.next_revision):
            return False
        self.receivers[receiver] = None
        receiver.broadcast = self
        if self.responses:
            header = ResponseHeader()
            header.CopyFrom(self._header)
            header.revision = receiver.next_revision
            receiver.send(News(WatchResponse(header=header, created=True)))
        return True

    def leads_to(self, revision: int) -> bool:
        """Tell whether who wants everything from a revision on gets it here, without waiting for what is long past."""
        caught_up = self.responses > 0 and self.next_revision > self._header.revision
        return not self._waits and (self.next_revision == revision or (caught_up and self.next_revision < revision))

    def remove(self, receiver: Receiver) -> None:
        """Serve a client's watch no more; without any, the cluster's is given up."""
        self.receivers.pop(receiver, None)
        if not self.receivers:
            self.stop()

    def stop(self) -> None:
        self._end()
        self._task.cancel()

    def _end(self) -> None:
        self.over = True
        self._hub.forget(self, self._span)
        self._tell(0)

    def _tell(self, revision: int) -> None:
        """Answer who has asked for progress."""
        asked, self._asked = self._asked, []
        for future in asked:
            if not future.done():
                future.set_result(revision)

    def take_over(self, other: Broadcast) -> None:
        """Serve another's clients, none of whom is behind us."""
        for receiver in other.receivers:
            self.receivers[receiver] = None
            receiver.broadcast = self
        other.receivers = {}
        other.stop()

    def progress(self) -> asyncio.Future[int]:
        """Ask how far the cluster's watch is; the revision comes once everything up to it was sent on, 0 if never."""
        future: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        if self.over:
            future.set_result(0)
            return future
        self._asked.append(future)
        if self.responses and self._stream is not None and not self._stream.ended:
            self._ask()
        return future

    def _ask(self) -> None:
        if self._stream is not None:
            self._stream.send(WatchRequest(progress_request=WatchProgressRequest()).SerializeToString())

    async def _run(self) -> None:
        await self._room()
        error = await self._hub.upstream.keep_stream(WATCH, self._fields, may_watch_on, self._begin, self._received)
        await self._spread(News(WatchResponse(created=not self.responses, canceled=True, cancel_reason=error.text)))
        self._end()

    def _begin(self, stream: Stream) -> None:
        self._stream = stream
        stream.send(self._request().SerializeToString())

    def _request(self) -> WatchRequest:
        namespace = self._hub.namespace
        key, end = self._span
        create = WatchCreateRequest(
            key=namespace.key(key),
            range_end=namespace.end(end),
            start_revision=self.next_revision,
            prev_kv=True,
            progress_notify=True,
        )
        return WatchRequest(create_request=create)

    async def _received(self, raw: bytes) -> None:
        await self._room()
        await self._take(await self._parts(raw))

    async def _parts(self, raw: bytes) -> list[WatchResponse]:
        """Return a response in parts with some events each. What else it says is in the first one: events come last."""
        parts = []
        begin = 0
        fields = FieldScanner(raw)
        while len(raw) - begin > PART_BYTES and fields.next():
            if fields.end - begin >= PART_BYTES:
                parts.append(self._part(raw[begin : fields.end]))
                begin = fields.end
                await asyncio.sleep(0)
        if begin < len(raw) or not parts:
            parts.append(self._part(raw[begin:]))
        return parts

    def _part(self, raw: bytes) -> WatchResponse:
        part = WatchResponse.FromString(raw)
        self._hub.namespace.leave_events(part.events)
        return part

    async def _room(self) -> None:
        """Wait until an only client has read what came before; of several, who has not goes on alone.

        So does who reads nothing for long, without a watch of the cluster until he does: what lies unread there would
        in the end hold up everybody, for all share a connection.
        """
        for receiver in list(self.receivers):
            if not receiver.client.is_full():
                continue
            if len(self.receivers) == 1 and await self._reads(receiver.client):
                continue
            del self.receivers[receiver]
            receiver.next_revision = max(receiver.next_revision, self.next_revision)
            self._hub.begin(receiver)
        if not self.receivers:
            self.stop()

    async def _reads(self, client: Reader) -> bool:
        """Wait for a client; False: it has read nothing for long while the cluster has more for it."""
        self._waits = True
        try:
            async with asyncio.timeout(STALLED_S if self._stream is not None else None):
                await client.room()
        except TimeoutError:
            return False
        finally:
            self._waits = False
        return True

    async def _take(self, parts: list[WatchResponse]) -> None:
        response = parts[0]
        revision = response.header.revision
        if response.canceled:
            await self._spread(News(response))
            self.stop()
        elif response.created:
            if self.next_revision == 0:
                self.next_revision = revision + 1
            if self.responses == 0:
                await self._spread(News(response))
            if self._asked:
                self._ask()
        elif response.events:
            news = News(response, parts)
            self.next_revision = news.next_revision
            await self._spread(news)
        elif response.watch_id == -1:
            self._tell(revision)
        else:
            self.next_revision = max(self.next_revision, revision + 1)
            await self._spread(News(response))

    async def _spread(self, news: News) -> None:
        self.responses += 1
        self._header.CopyFrom(news.said.header)
        receivers = list(self.receivers)
        for receiver in receivers:
            events = await receiver.wanted(news)
            if receiver in self.receivers:
                receiver.send(news, events)
            self._sent += SEND_BYTES + len(events)
            if self._sent > STEP_BYTES:
                self._sent = 0
                await asyncio.sleep(0)
        self._hub.coalesced_events += max(len(receivers) - 1, 0)
        if not self.over:
            self._hub.merge(self, self._span)


class WatchHub:
    """All watches of the cluster, by range."""

    def __init__(self, upstream: Upstream, namespace: Namespace) -> None:
        self.upstream = upstream
        self.namespace = namespace
        self.coalesced_events = 0
        self._broadcasts: dict[Span, list[Broadcast]] = {}

    def coalesced_watches(self) -> int:
        """Return how many watches of clients need none of their own."""
        return sum(max(len(each.receivers) - 1, 0) for group in self._broadcasts.values() for each in group)

    def watches(self) -> int:
        """Return how many watches of the cluster there are."""
        return sum(len(group) for group in self._broadcasts.values())

    def add(self, receiver: Receiver) -> None:
        if not any(broadcast.add(receiver) for broadcast in self._broadcasts.get(receiver.span, ())):
            self.begin(receiver)

    def begin(self, receiver: Receiver) -> None:
        """Have a watch of the cluster for one client's."""
        self._broadcasts.setdefault(receiver.span, []).append(Broadcast(self, receiver))

    def merge(self, broadcast: Broadcast, span: Span) -> None:
        """Give a watch's clients to an older one that is not ahead of it."""
        if len(broadcast.receivers) >= MERGED_MAX:
            return
        for other in self._broadcasts.get(span, ()):
            if other is not broadcast and other.responses and other.leads_to(broadcast.next_revision):
                other.take_over(broadcast)
                return

    def forget(self, broadcast: Broadcast, span: Span) -> None:
        """A watch of the cluster has ended."""
        group = self._broadcasts.get(span, [])
        if broadcast in group:
            group.remove(broadcast)
        if not group:
            self._broadcasts.pop(span, None)
