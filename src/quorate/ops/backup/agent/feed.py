"""A watch on all keys that yields whole revisions, still encoded.

Unlike the client's `Watcher`, it does not reconnect. A new connection may lead to a restored or a different cluster,
which the agent must check first.

Upstream etcd sends a lagging watcher 1,000 revisions in one response, whatever their size, unless it is asked for
fragments. But it needs minutes to fragment a large deletion. So the feed starts with a size limit, and only after a
response has exceeded that does it ask for fragments or, if many keys were deleted, lift the limit. Either lasts
until it has caught up.
"""

import asyncio
from collections.abc import AsyncGenerator
from dataclasses import dataclass
from typing import Final

from quorate import errors
from quorate.base.protowire import FieldScanner
from quorate.client.aio import Client
from quorate.client.channel import REQUIRE_LEADER
from quorate.client.errors import CompactedError, EtcdError, public
from quorate.client.link import Link, Stream
from quorate.client.methods import WATCH
from quorate.errors import RpcError
from quorate.mvcc.record import event_revision_and_lease
from quorate.ops.backup.frames import EVENTS_FIELD, changes_in
from quorate.proto import rpc_pb2 as pb

RESPONSE_BYTES: Final = 12 << 20
MANY_DELETED: Final = 20_000
COUNT_TIMEOUT_S: Final = 60.0
REST_S: Final = 0.01
BURST_BYTES: Final = 128 << 10  # after this much, more is probably waiting
ALERT_S: Final = 5.0


@dataclass(frozen=True)
class Revisions:
    """Consecutive revisions up to `last`. `data[last_at:]` are the events of the last one."""

    last: int
    data: bytes
    last_at: int
    leases: dict[int, int]  # the first revision that attaches a key to each lease


class Feed:
    """The revisions from `start` on, from the client's connection, which must be `link` if that is given."""

    def __init__(self, client: Client, start: int, link: Link | None = None) -> None:
        self._client = client
        self._next = start
        self._link = link
        self._fragment = False
        self._unlimited = False
        self._catch_up_to = 0
        self._burst_bytes = 0  # received since the stream was last drained
        self._alert_until_s = 0.0
        self._partial: list[bytes] = []  # the events of a revision that continues in the next fragment

    def is_connected(self) -> bool:
        """Return whether the client still uses the feed's connection. It fails over when a member stops responding."""
        return self._client.channel.present() is self._link

    async def revisions(self) -> AsyncGenerator[Revisions]:
        """Iterate until the connection breaks. Raises CompactedError or another EtcdError."""
        while True:
            stream = await self._open()
            try:
                while not 0 < self._catch_up_to < self._next:
                    data = await stream.next()
                    self._burst_bytes += len(data or b"")
                    if revisions := self._take(data):
                        yield revisions
                    if not stream.has_message:
                        self._rest()
                self._fragment, self._unlimited, self._catch_up_to = False, False, 0
            except RpcError as error:
                if error.code != errors.RESOURCE_EXHAUSTED or self._unlimited:
                    raise public(error, False) from None
                await self._adapt()
            finally:
                stream.cancel()

    def _rest(self) -> None:
        """Let changes accumulate. Waking up for each would take the processor from a member on the same machine."""
        is_alert = asyncio.get_running_loop().time() < self._alert_until_s
        if self._link is not None and self._burst_bytes < BURST_BYTES and not is_alert:
            self._link.pause_reading(REST_S)
        self._burst_bytes = 0

    def stay_alert(self) -> None:
        """Read without rests for a while, because the TTL of a short-lived lease must be looked up at once."""
        self._alert_until_s = asyncio.get_running_loop().time() + ALERT_S

    async def _open(self) -> Stream:
        limit = None if self._unlimited else RESPONSE_BYTES
        link, stream = await self._client.channel.stream(WATCH, REQUIRE_LEADER, limit)
        if self._link not in (None, link):
            stream.cancel()
            raise EtcdError(errors.UNAVAILABLE, "the connection was lost")
        self._link = link
        self._partial.clear()
        request = pb.WatchCreateRequest(key=b"\0", range_end=b"\0", start_revision=self._next, fragment=self._fragment)
        stream.send(pb.WatchRequest(create_request=request).SerializeToString())
        return stream

    async def _adapt(self) -> None:
        """Choose how to receive a response that was too large."""
        then, now = [
            await self._client.range(b"", prefix=True, count_only=True, revision=revision, timeout_s=COUNT_TIMEOUT_S)
            for revision in (self._next, 0)
        ]
        before = then.count
        try:
            earlier = self._client.range(
                b"", prefix=True, count_only=True, revision=self._next - 1, timeout_s=COUNT_TIMEOUT_S
            )
            before = (await earlier).count
        except CompactedError:
            pass
        self._catch_up_to = now.header.revision
        self._unlimited = self._fragment or before - min(then.count, now.count) >= MANY_DELETED
        self._fragment = self._fragment or not self._unlimited

    def _take(self, data: bytes | None) -> Revisions | None:
        if data is None:
            raise EtcdError(errors.UNAVAILABLE, "the member ended the watch")
        fields, start = FieldScanner(data), len(data)
        while fields.next():
            if fields.number == EVENTS_FIELD:
                start = fields.tag_at
                break
        response = pb.WatchResponse.FromString(data[:start])
        if response.compact_revision:
            raise CompactedError(response.compact_revision)
        if response.canceled:
            raise public(errors.read_rpc_text(response.cancel_reason or "the member canceled the watch"), False)
        if start == len(data):
            return None
        return self._whole(data[start:], response.fragment)

    def _whole(self, data: bytes, continues: bool) -> Revisions | None:
        """Return the revisions that are complete with these events, and keep the rest."""
        if continues:
            last_at = _scan(data, 0).last_at
            if last_at == 0 and (not self._partial or _revision_of(data) == _revision_of(self._partial[0])):
                self._partial.append(data)
                return None
            data, self._partial = b"".join([*self._partial, data[:last_at]]), [data[last_at:]]
        elif self._partial:
            data, self._partial = b"".join([*self._partial, data]), []
        revisions = _scan(data, self._next)
        self._next = revisions.last + 1
        return revisions


def first_revision(data: bytes) -> bytes:
    """Return the events of the first revision in the data."""
    first = _revision_of(data)
    return data[: next((each.offset for each in changes_in(data) if each.revision != first), len(data))]


def _revision_of(data: bytes) -> int:
    return next(changes_in(data)).revision


def _scan(data: bytes, expected: int) -> Revisions:
    """Describe events that must begin with the revision `expected` (0: any), and skip no revision."""
    last, last_at = (expected or _revision_of(data)) - 1, -1
    leases: dict[int, int] = {}
    fields = FieldScanner(data)
    while fields.next():
        if fields.number != EVENTS_FIELD:
            continue
        revision, lease = event_revision_and_lease(data, fields.start, fields.end)
        if revision != last or last_at < 0:
            if revision != last + 1:
                raise EtcdError(errors.DATA_LOSS, f"the watch sent revision {revision} after {last}")
            last, last_at = revision, fields.tag_at
        if lease:
            leases.setdefault(lease, revision)
    return Revisions(last, data, last_at, leases)
