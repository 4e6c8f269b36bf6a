"""Coalesces watches: one upstream watch serves many client watches of the same range.

Each client watch starts as an upstream watch of its own, with the client's credentials, so a member decides whether to
accept it. It is then merged into another that is not ahead of it. Watches that require a leader are merged only with
each other, because a member ends them when it has none.

A member stops a watch when its user loses access. So watches are merged only if their members have reported the same
login ID, which stands for a user and its password. Another proxy, etcd and releases up to 0.6.0 report none, and
then the tokens must be equal. A member recognizes the proxy by SHARED_WATCH.

    event                          what happens to the client watches
    -----------------------------  ----------------------------------------------------------------------------------
    the upstream stream breaks     They resume where they were, each with its own credentials, and are merged again.
    the member refuses to resume   Their streams end with Unavailable, and the clients resume with new tokens.
    the revision is compacted      Those that need it are canceled as compacted. The others resume.
    `Upstream.keep_stream` ends    Their streams end with that error, such as "no leader".
    a client is slow               It moves to an upstream watch of its own, which waits for it.

A response can be huge, for example after all keys were deleted, so it is processed in chunks that yield to the event
loop. Source: etcd's server/proxy/grpcproxy/watch_broadcast*.go.
"""

import asyncio
import os
from collections.abc import Iterable
from typing import Final

from quorate import errors
from quorate.base.protowire import FieldScanner
from quorate.client import methods
from quorate.client.link import Stream
from quorate.client.policy import can_resume_watch, stale_reason
from quorate.client.target import Target
from quorate.errors import RpcError
from quorate.proto.rpc_pb2 import ResponseHeader, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse
from quorate.proxy.namespace import Namespace
from quorate.proxy.partitions import Partitions
from quorate.proxy.receiver import NO_ID, Receiver, Update, updates_of
from quorate.proxy.upstream import Reader, Upstream, requires_leader
from quorate.wire.rpc import LOGIN_ID_FIELD, SHARED_WATCH

WATCH: Final = methods.WATCH.path
PROGRESS_REQUEST: Final = WatchRequest(progress_request=WatchProgressRequest()).SerializeToString()

PART_BYTES: Final = 64 << 10
"""The chunk size for processing a large response."""

STEP_BYTES: Final = 1 << 20
"""A broadcast yields to the event loop after sending this many bytes."""

SEND_BYTES: Final = 10 << 10  # the fixed cost of one message, expressed in bytes

LAG_BYTES: Final = 32 << 20
"""The slow clients of one broadcast share this much buffer. It lets them keep their places during a burst."""

STALLED_S: Final = 2.0
"""A client that stays backpressured for this long loses its upstream watch until it reads again."""

QUIET_S: Final = 1.0
"""A watch that may be replaying history is taken to be done after this long without events. It then requests progress,
so that it can be merged. Until then progress reports are not trusted: etcd before 3.5.8 sends them ahead of events.
"""

REFRESH_S: Final = 60.0
"""The interval of progress requests, which keep a quiet watch's revision ahead of routine compactions."""

PROGRESS_S: Final = 1.0  # how long a watch waits for a progress report before it fails over or its stream ends

_TOKENS: Final = (b"token", b"authorization")

Kind = tuple[bytes, bytes, bool]
"""The key, the range end, and whether a leader is required. Only watches of one kind are merged."""


def _login_id(created: bytes) -> bytes:
    """Return the login ID in the response that creates a watch, or b"" if there is none."""
    fields = FieldScanner(created)
    while fields.next():
        if fields.number == LOGIN_ID_FIELD:
            return fields.content()
    return b""


class Broadcast:
    """An upstream watch and the client watches that it serves. It opens its stream with the first one's credentials."""

    def __init__(self, hub: WatchHub, receivers: list[Receiver]) -> None:
        first = receivers[0]
        self.kind: Kind = (first.request.key, first.request.range_end, requires_leader(first.fields))
        self.next_revision = min(each.next_revision for each in receivers)  # also where a broken stream resumes
        self.receivers: dict[Receiver, None] = {}
        self._hub = hub
        self._fields = first.fields
        self._login_id = b""  # valid while there is a `_header`
        self._header: ResponseHeader | None = None  # the latest on the current stream
        self._stream: Stream | None = None
        self._start_revision = 0  # of the current stream
        self._replaying: asyncio.TimerHandle | None = None  # see QUIET_S
        self._blocked = False  # waiting for its only client to read
        self._refreshing = asyncio.get_running_loop().call_later(REFRESH_S, self._refresh)
        self.adopt(receivers)
        self._task = hub.upstream.spawn(self._run())

    # The client watches

    def adopt(self, receivers: Iterable[Receiver]) -> None:
        """Add client watches. None of them may be behind this broadcast."""
        for receiver in receivers:
            self.receivers[receiver] = None
            self._hub.serving[receiver] = self
            if receiver.awaits_progress:
                self.request_progress()

    def release(self, receivers: Iterable[Receiver]) -> list[Receiver]:
        """Remove client watches, and return them with their positions. Removing the last one stops the broadcast."""
        released = list(receivers)
        for receiver in released:
            del self.receivers[receiver], self._hub.serving[receiver]
            receiver.next_revision = max(receiver.next_revision, self.next_revision)
        if released and not self.receivers:
            self._hub.forget(self)
            self._refreshing.cancel()
            self._task.cancel()
        return released

    def can_serve(self, other: Broadcast) -> bool:
        """Tell whether another broadcast's clients would miss no events here, nor wait for older history to replay."""
        if self._header is None or self._blocked or (self._stream is not None and self._stream.ended):
            return False
        if self._login_id != other._login_id:
            return False
        if self._start_revision > max(self._header.revision, other._start_revision):
            return False  # a member reports no progress for a watch from a future revision
        revision = other.next_revision
        return self.next_revision == revision or self._header.revision < self.next_revision < revision

    def request_progress(self) -> None:
        """Ask the member for a progress report, which goes to the client watches that await one."""
        if self._header is not None and self._stream is not None and not self._stream.has_unsent:
            self._stream.send(PROGRESS_REQUEST)

    def _note_replay(self, revision: int) -> None:
        """Restart or stop the timer for QUIET_S, after a response that was sent at `revision`."""
        if self._replaying is not None:
            self._replaying.cancel()
        is_behind = self.next_revision <= revision
        self._replaying = asyncio.get_running_loop().call_later(QUIET_S, self._replayed) if is_behind else None

    def _replayed(self) -> None:
        self._replaying = None
        self.request_progress()

    def _refresh(self) -> None:
        self.request_progress()
        self._refreshing = asyncio.get_running_loop().call_later(REFRESH_S, self._refresh)

    def uses(self, target: Target) -> bool:
        return self._stream is not None and not self._stream.ended and self._stream.link.target.name == target.name

    def fail_over(self) -> None:
        """Resume on another member. A progress report comes first, because the last event may have been compacted."""
        assert self._stream is not None
        self.request_progress()
        asyncio.get_running_loop().call_later(PROGRESS_S, self._stream.cancel)

    # The upstream watch

    async def _run(self) -> None:
        await self._apply_backpressure()
        upstream = self._hub.upstream
        fields = [*self._fields, (SHARED_WATCH, os.urandom(16).hex().encode())]
        self._fail(await upstream.keep_stream(WATCH, fields, can_resume_watch, self._begin, self._received))

    def _fail(self, error: RpcError) -> None:
        for receiver in self.release(self.receivers):
            if not receiver.client.call.ended:
                receiver.client.call.abort(error)

    def _begin(self, stream: Stream) -> None:
        self._stream, self._header, self._start_revision = stream, None, self.next_revision
        self._hub.start(self.release([each for each in self.receivers if each.fields != self._fields]))
        if not self.receivers:
            return
        key, end, needs_leader = self.kind
        create = WatchCreateRequest(
            key=self._hub.namespace.key(key),
            range_end=self._hub.namespace.end(end),
            start_revision=self.next_revision,
            prev_kv=True,
            progress_notify=True,
        )
        stream.send(WatchRequest(create_request=create).SerializeToString())
        if not needs_leader:
            self._hub.partitions.monitor(stream.link.target)

    async def _received(self, raw: bytes) -> None:
        parts = await self._parts(raw)
        response = parts[0]
        if response.canceled:
            self._canceled(response)
            return
        self._header = ResponseHeader()
        self._header.CopyFrom(response.header)  # a reference would keep the events in memory
        if response.created:
            self._login_id = _login_id(raw) or b" ".join([value for name, value in self._fields if name in _TOKENS])
            response.DiscardUnknownFields()
            self._created(response)
        elif response.events:
            for update in updates_of(parts):
                await self._apply_backpressure()
                await self._fan_out(update)
        else:
            self._progressed(self._header, response.watch_id == NO_ID)
        self._hub.merge(self)

    def _created(self, response: WatchResponse) -> None:
        if self.next_revision == 0:
            self.next_revision = response.header.revision + 1
        self._note_replay(response.header.revision)
        for receiver in self.receivers:
            if not receiver.created:
                receiver.forward(response)
        if any(each.awaits_progress for each in self.receivers):
            self.request_progress()

    def _canceled(self, response: WatchResponse) -> None:
        if not response.compact_revision and any(each.must_reconnect(response) for each in self.receivers):
            error = RpcError(errors.UNAVAILABLE, f"proxy: reconnect to resume: {response.cancel_reason}")
            for receiver in self.release(self.receivers):
                if stale_reason(response.cancel_reason):
                    receiver.notify_position(response.header)
                receiver.on_refused(receiver, error)
            return
        needed = max(response.compact_revision, self.next_revision + 1)
        receivers = self.release(self.receivers)
        self._hub.start([each for each in receivers if each.next_revision >= needed])
        for receiver in receivers:
            if receiver.next_revision < needed:
                receiver.forward(response)

    def _progressed(self, header: ResponseHeader, requested: bool) -> None:
        if self._replaying is None:
            self.next_revision = max(self.next_revision, header.revision + 1)
        if not requested:
            for receiver in self.receivers:
                if receiver.request.progress_notify:
                    receiver.notify(header)
            return
        for receiver in [each for each in self.receivers if each.awaits_progress]:
            receiver.progress = header
            receiver.on_progress(receiver)

    async def _fan_out(self, update: Update) -> None:
        self.next_revision = update.next_revision
        self._note_replay(update.header.revision)
        receivers = list(self.receivers)
        sent = 0  # bytes since the last yield to the event loop
        for receiver in receivers:
            chunks = await receiver.wanted(update)
            if receiver in self.receivers:
                receiver.send_events(update, chunks)
            sent += SEND_BYTES + sum(map(len, chunks))
            if sent > STEP_BYTES:
                sent = 0
                await asyncio.sleep(0)
        self._hub.coalesced_events += max(len(receivers) - 1, 0)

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
        slow = [each for each in self.receivers if each.client.is_full()]
        if len(self.receivers) > 1:
            slow = [each for each in slow if each.client.call.queued_bytes() * len(slow) > LAG_BYTES]
        elif slow and await self._wait_for_client(slow[0].client):
            return
        for receiver in slow:
            self._hub.start(self.release([receiver]))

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


class WatchHub:
    """All upstream watches."""

    def __init__(self, upstream: Upstream, namespace: Namespace) -> None:
        self.upstream = upstream
        self.namespace = namespace
        self.partitions = Partitions(upstream, self._using)
        self.serving: dict[Receiver, Broadcast] = {}
        self.coalesced_events = 0
        self._broadcasts: dict[Kind, dict[Broadcast, None]] = {}

    def coalesced_watches(self) -> int:
        """Return how many client watches share another's upstream watch."""
        return len(self.serving) - self.watches()

    def watches(self) -> int:
        """Return the number of upstream watches."""
        return sum(len(group) for group in self._broadcasts.values())

    def start(self, receivers: list[Receiver]) -> None:
        """Start upstream watches for client watches of one kind: one for each set of credentials."""
        groups: dict[object, list[Receiver]] = {}
        for receiver in receivers:
            groups.setdefault(tuple(receiver.fields), []).append(receiver)
        for group in groups.values():
            broadcast = Broadcast(self, group)
            self._broadcasts.setdefault(broadcast.kind, {})[broadcast] = None

    def remove(self, receiver: Receiver) -> None:
        """Stop serving a client watch."""
        if receiver in self.serving:
            self.serving[receiver].release([receiver])

    def merge(self, broadcast: Broadcast) -> None:
        """Move a broadcast's clients to another broadcast that is not ahead of it, if there is one."""
        for other in self._broadcasts.get(broadcast.kind, ()):
            if other is not broadcast and other.can_serve(broadcast):
                other.adopt(broadcast.release(broadcast.receivers))
                return

    def forget(self, broadcast: Broadcast) -> None:
        """Drop an upstream watch that has ended."""
        group = self._broadcasts[broadcast.kind]
        del group[broadcast]
        if not group:
            del self._broadcasts[broadcast.kind]

    def _using(self, target: Target) -> list[Broadcast]:
        return [each for group in self._broadcasts.values() for each in group if each.uses(target)]
