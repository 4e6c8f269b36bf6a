"""Coalesces watches: one upstream watch serves many client watches of the same range.

A client watch joins an upstream watch that will soon reach its start revision, or starts a new one. An upstream watch
with few clients is merged into another that is not ahead of it. Each client gets only the events that it wants and has
not seen. A broken upstream stream resumes where it broke.

An upstream watch waits for a slow client only if that is its sole client. Otherwise the slow client moves to an
upstream watch of its own. A response can be huge, for example after all keys were deleted, so it is processed in chunks
that yield to the event loop. Source: etcd's server/proxy/grpcproxy/watch_broadcast*.go.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final

from quorate.base.protowire import FieldScanner
from quorate.client import methods
from quorate.client.channel import REQUIRE_LEADER
from quorate.client.link import Stream
from quorate.client.policy import can_resume_watch
from quorate.proto.kv_pb2 import Event
from quorate.proto.rpc_pb2 import ResponseHeader, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse
from quorate.proxy.namespace import Namespace
from quorate.proxy.upstream import Reader, Upstream
from quorate.wire.headers import Field

WATCH: Final = methods.WATCH.path
MERGED_MAX: Final = 5
"""An upstream watch with this many clients is not merged into another."""

PART_BYTES: Final = 64 << 10
"""The chunk size for processing a large response."""

STEP_BYTES: Final = 1 << 20
"""A broadcast yields to the event loop after sending this many bytes."""

SEND_BYTES: Final = 10 << 10  # the fixed cost of one message, expressed in bytes

STALLED_S: Final = 2.0
"""A client that stays backpressured for this long loses its upstream watch until it reads again."""

Span = tuple[bytes, bytes]


class Update:
    """One upstream watch response. Its events are encoded once for all clients with the same filters."""

    def __init__(self, response: WatchResponse, parts: Sequence[WatchResponse] = ()) -> None:
        self.response = response  # everything except the events, which are in `parts`
        self.next_revision = parts[-1].events[-1].kv.mod_revision + 1 if parts else 0
        self.is_progress = not (response.created or response.canceled or parts)
        self._parts = parts
        self._encoded: dict[tuple[int, frozenset[int], bool], bytes] = {}

    async def events(self, since: int, unwanted: frozenset[int], prev_kv: bool) -> bytes:
        """Return the encoded events from revision `since` on, without those of `unwanted` types."""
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
        self.broadcast: Broadcast  # set by WatchHub.add
        self._created = False
        self._progress = request.progress_notify
        self._prev_kv = request.prev_kv
        self._unwanted = frozenset(_EVENT_OF[each] for each in request.filters if each in _EVENT_OF)

    async def wanted(self, update: Update) -> bytes:
        """Return the encoded events that this client should get."""
        return await update.events(self.next_revision, self._unwanted, self._prev_kv)

    def send(self, update: Update, events: bytes = b"") -> None:
        """Send an update to the client, with the events that `wanted` selected."""
        response = update.response
        created = response.created and not self._created
        if self.next_revision == 0:
            self.next_revision = response.header.revision + 1
        self.next_revision = max(self.next_revision, update.next_revision)
        if not (created or response.canceled or events or (self._progress and update.is_progress)):
            return
        self._created = True
        self.header.CopyFrom(response.header)
        head = WatchResponse(
            header=response.header,
            watch_id=self.id,
            created=created,
            canceled=response.canceled,
            compact_revision=response.compact_revision,
            cancel_reason=response.cancel_reason,
        )
        self.client.call.send(head.SerializeToString() + events)


_EVENT_OF: Final = {WatchCreateRequest.NOPUT: Event.PUT, WatchCreateRequest.NODELETE: Event.DELETE}


class Broadcast:
    """An upstream watch and the client watches that it serves."""

    def __init__(self, hub: WatchHub, receiver: Receiver) -> None:
        self.next_revision = receiver.next_revision  # also where a broken stream resumes
        self.receivers: dict[Receiver, None] = {receiver: None}
        self.responses = 0
        self.over = False
        self._hub = hub
        self._span = receiver.span
        # Require a leader, so that a partitioned member closes the stream and the watch fails over.
        self._fields = [*[field for field in receiver.fields if field[0] != b"hasleader"], *REQUIRE_LEADER]
        self._header = ResponseHeader()
        self._stream: Stream | None = None
        self._progress_requests: list[asyncio.Future[int]] = []
        self._sent = 0  # bytes since the last yield to the event loop
        self._blocked = False  # waiting for its only client to read
        receiver.broadcast = self
        self._task = hub.upstream.spawn(self._run())

    def add(self, receiver: Receiver) -> bool:
        """Add a client watch, unless it would miss events. Return whether it was added."""
        if self.over or not self.leads_to(receiver.next_revision):
            return False
        self.receivers[receiver] = None
        receiver.broadcast = self
        if self.responses:
            header = ResponseHeader()
            header.CopyFrom(self._header)
            header.revision = receiver.next_revision
            receiver.send(Update(WatchResponse(header=header, created=True)))
        return True

    def leads_to(self, revision: int) -> bool:
        """Tell whether a watch from `revision` can be served here, without waiting for older history to replay."""
        caught_up = self.responses > 0 and self.next_revision > self._header.revision
        return not self._blocked and (self.next_revision == revision or (caught_up and self.next_revision < revision))

    def remove(self, receiver: Receiver) -> None:
        """Remove a client watch. Removing the last one stops the upstream watch."""
        self.receivers.pop(receiver, None)
        if not self.receivers:
            self.stop()

    def stop(self) -> None:
        self._end()
        self._task.cancel()

    def _end(self) -> None:
        self.over = True
        self._hub.forget(self, self._span)
        self._report_progress(0)

    def _report_progress(self, revision: int) -> None:
        """Resolve the pending progress requests."""
        asked, self._progress_requests = self._progress_requests, []
        for future in asked:
            if not future.done():
                future.set_result(revision)

    def take_over(self, other: Broadcast) -> None:
        """Take over the clients of another broadcast. None of them may be behind this one."""
        for receiver in other.receivers:
            self.receivers[receiver] = None
            receiver.broadcast = self
        other.receivers = {}
        other.stop()

    def progress(self) -> asyncio.Future[int]:
        """Return a future for the revision up to which all events are forwarded, or 0 if the watch ends."""
        future: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        if self.over:
            future.set_result(0)
            return future
        self._progress_requests.append(future)
        if self.responses and self._stream is not None and not self._stream.ended:
            self._ask()
        return future

    def _ask(self) -> None:
        if self._stream is not None:
            self._stream.send(WatchRequest(progress_request=WatchProgressRequest()).SerializeToString())

    async def _run(self) -> None:
        await self._apply_backpressure()
        error = await self._hub.upstream.keep_stream(WATCH, self._fields, can_resume_watch, self._begin, self._received)
        await self._fan_out(Update(WatchResponse(created=not self.responses, canceled=True, cancel_reason=error.text)))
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
        await self._apply_backpressure()
        await self._take(await self._parts(raw))

    async def _parts(self, raw: bytes) -> list[WatchResponse]:
        """Split a response into chunks of events. The other fields are in the first chunk, because events come last."""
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

    async def _apply_backpressure(self) -> None:
        """Apply backpressure: wait for a sole client, and move a slow client among several to its own broadcast.

        A sole client that stalls for STALLED_S moves too, and has no upstream watch until it reads again. Otherwise its
        unread upstream data would eventually block the connection that all clients share.
        """
        for receiver in list(self.receivers):
            if not receiver.client.is_full():
                continue
            if len(self.receivers) == 1 and await self._wait_for_client(receiver.client):
                continue
            del self.receivers[receiver]
            receiver.next_revision = max(receiver.next_revision, self.next_revision)
            self._hub.begin(receiver)
        if not self.receivers:
            self.stop()

    async def _wait_for_client(self, client: Reader) -> bool:
        """Wait for a client to read. Return False if it stalls while the upstream stream is open."""
        self._blocked = True
        try:
            async with asyncio.timeout(STALLED_S if self._stream is not None else None):
                await client.wait_writable()
        except TimeoutError:
            return False
        finally:
            self._blocked = False
        return True

    async def _take(self, parts: list[WatchResponse]) -> None:
        response = parts[0]
        revision = response.header.revision
        if response.canceled:
            await self._fan_out(Update(response))
            self.stop()
        elif response.created:
            if self.next_revision == 0:
                self.next_revision = revision + 1
            if self.responses == 0:
                await self._fan_out(Update(response))
            if self._progress_requests:
                self._ask()
        elif response.events:
            update = Update(response, parts)
            self.next_revision = update.next_revision
            await self._fan_out(update)
        elif response.watch_id == -1:
            self._report_progress(revision)
        else:
            self.next_revision = max(self.next_revision, revision + 1)
            await self._fan_out(Update(response))

    async def _fan_out(self, update: Update) -> None:
        self.responses += 1
        self._header.CopyFrom(update.response.header)
        receivers = list(self.receivers)
        for receiver in receivers:
            events = await receiver.wanted(update)
            if receiver in self.receivers:
                receiver.send(update, events)
            self._sent += SEND_BYTES + len(events)
            if self._sent > STEP_BYTES:
                self._sent = 0
                await asyncio.sleep(0)
        self._hub.coalesced_events += max(len(receivers) - 1, 0)
        if not self.over:
            self._hub.merge(self, self._span)


class WatchHub:
    """All upstream watches, by key range."""

    def __init__(self, upstream: Upstream, namespace: Namespace) -> None:
        self.upstream = upstream
        self.namespace = namespace
        self.coalesced_events = 0
        self._broadcasts: dict[Span, list[Broadcast]] = {}

    def coalesced_watches(self) -> int:
        """Return how many client watches share another's upstream watch."""
        return sum(max(len(each.receivers) - 1, 0) for group in self._broadcasts.values() for each in group)

    def watches(self) -> int:
        """Return the number of upstream watches."""
        return sum(len(group) for group in self._broadcasts.values())

    def add(self, receiver: Receiver) -> None:
        if not any(broadcast.add(receiver) for broadcast in self._broadcasts.get(receiver.span, ())):
            self.begin(receiver)

    def begin(self, receiver: Receiver) -> None:
        """Start a new upstream watch for one client watch."""
        self._broadcasts.setdefault(receiver.span, []).append(Broadcast(self, receiver))

    def merge(self, broadcast: Broadcast, span: Span) -> None:
        """Move a broadcast's clients to another broadcast that is not ahead of it, if there is one."""
        if len(broadcast.receivers) >= MERGED_MAX:
            return
        for other in self._broadcasts.get(span, ()):
            if other is not broadcast and other.responses and other.leads_to(broadcast.next_revision):
                other.take_over(broadcast)
                return

    def forget(self, broadcast: Broadcast, span: Span) -> None:
        """Drop an upstream watch that has ended."""
        group = self._broadcasts.get(span, [])
        if broadcast in group:
            group.remove(broadcast)
        if not group:
            self._broadcasts.pop(span, None)
