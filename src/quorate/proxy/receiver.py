"""A client's watch in the proxy. It selects from the responses of a shared watch what the client asked for."""

import asyncio
from collections.abc import Callable, Container, Iterator, Sequence
from typing import Final

from quorate.client.policy import stale_reason
from quorate.errors import RpcError
from quorate.proto.kv_pb2 import Event
from quorate.proto.rpc_pb2 import ResponseHeader, WatchCreateRequest, WatchResponse
from quorate.proxy.upstream import Reader
from quorate.wire.headers import Field

NO_ID: Final = -1

FRAGMENT_BYTES: Final = 1 << 20
"""A larger response is sent in fragments, if the client allows that."""

_EVENT_OF: Final = {WatchCreateRequest.NOPUT: Event.PUT, WatchCreateRequest.NODELETE: Event.DELETE}


class Update:
    """The events of whole revisions, in chunks. They are encoded once for all clients with the same filters."""

    def __init__(self, header: ResponseHeader, parts: Sequence[WatchResponse]) -> None:
        self.header = header
        self.next_revision = parts[-1].events[-1].kv.mod_revision + 1
        self._parts = parts
        self._encoded: dict[tuple[int, frozenset[int], bool], list[bytes]] = {}

    async def events(self, since: int, unwanted: frozenset[int], prev_kv: bool) -> list[bytes]:
        """Return the encoded chunks of events from revision `since` on, without those of `unwanted` types."""
        if since >= self.next_revision:
            return []
        wanted = (max(since, self._parts[0].events[0].kv.mod_revision), unwanted, prev_kv)
        if wanted not in self._encoded:
            chunks: list[bytes] = []
            for part in self._parts:
                if chunks:
                    await asyncio.sleep(0)
                mine = WatchResponse(
                    events=[each for each in part.events if each.kv.mod_revision >= since and each.type not in unwanted]
                )
                if not prev_kv:
                    for event in mine.events:
                        event.ClearField("prev_kv")
                chunks.append(mine.SerializeToString())
            self._encoded[wanted] = [each for each in chunks if each]
        return self._encoded[wanted]


def updates_of(parts: Sequence[WatchResponse]) -> Iterator[Update]:
    """Divide the chunks of a response where a revision ends. A member's catch-up may exceed a client's size limit."""
    begin = 0
    for end, part in enumerate(parts, 1):
        if end == len(parts) or part.events[-1].kv.mod_revision < parts[end].events[0].kv.mod_revision:
            yield Update(parts[0].header, parts[begin:end])
            begin = end


class Receiver:
    """A client's watch. While it is in `awaited`, the next progress report calls `on_progress`.

    `on_refused` ends the client's stream, if the client must reconnect to resume this watch.
    """

    def __init__(
        self,
        client: Reader,
        watch_id: int,
        request: WatchCreateRequest,
        fields: list[Field],
        awaited: Container[Receiver],
        on_progress: Callable[[Receiver], None],
        on_refused: Callable[[Receiver, RpcError], None],
    ) -> None:
        self.client = client
        self.id = watch_id
        self.request = request
        self.fields = fields
        self.on_progress = on_progress
        self.on_refused = on_refused
        self.next_revision = request.start_revision  # it has or does not want all earlier events
        self.header = ResponseHeader()  # the last one that was sent
        self.progress = ResponseHeader()  # of the last progress report
        self.created = False
        self.accepted_by = 0  # the member that accepted the previous watch of the client's stream
        self.answered = asyncio.Event()  # it was created or refused
        self.canceled = asyncio.Event()  # by the member
        self._unwanted = frozenset(_EVENT_OF[each] for each in request.filters if each in _EVENT_OF)
        self._awaited = awaited

    @property
    def awaits_progress(self) -> bool:
        return self in self._awaited

    def forward(self, response: WatchResponse) -> None:
        """Send the member's response that creates, refuses or cancels the watch."""
        mine = WatchResponse()
        mine.CopyFrom(response)
        if response.watch_id != NO_ID:
            mine.watch_id = self.id
            self.created = True
        if self.next_revision == 0:
            self.next_revision = response.header.revision + 1
        self._send(mine)
        self.answered.set()
        if response.canceled:
            self.canceled.set()

    def must_reconnect(self, refusal: WatchResponse) -> bool:
        """Tell whether the client would not have got this refusal if it had stayed on one member.

        A simple token stays valid only on the members on which it is used.
        """
        is_other_member = self.accepted_by not in (0, refusal.header.member_id)
        return self.created or (is_other_member and stale_reason(refusal.cancel_reason))

    async def wanted(self, update: Update) -> list[bytes]:
        """Return the chunks of events that this client should get."""
        return await update.events(self.next_revision, self._unwanted, self.request.prev_kv)

    def send_events(self, update: Update, chunks: list[bytes]) -> None:
        """Send the chunks that `wanted` selected."""
        self.next_revision = max(self.next_revision, update.next_revision)
        if self.request.fragment and sum(map(len, chunks)) > FRAGMENT_BYTES:
            for chunk in chunks[:-1]:
                self._send(WatchResponse(header=update.header, watch_id=self.id, fragment=True), [chunk])
            chunks = chunks[-1:]
        if chunks:
            self._send(WatchResponse(header=update.header, watch_id=self.id), chunks)

    def is_past(self, revision: int) -> bool:
        """Tell whether a progress notification at `revision` would make the client resume at too early a revision."""
        return self.next_revision > revision + 1

    def notify(self, header: ResponseHeader) -> None:
        """Send a progress notification for this watch."""
        if not self.is_past(header.revision):
            self._send(WatchResponse(header=header, watch_id=self.id))

    def notify_position(self, header: ResponseHeader) -> None:
        """Tell the client how far this watch has come, so that it does not resume from a compacted revision."""
        if self.created and self.next_revision > max(self.request.start_revision, self.header.revision + 1):
            position = ResponseHeader()
            position.CopyFrom(header)
            position.revision = self.next_revision - 1
            self.notify(position)

    def _send(self, response: WatchResponse, chunks: Sequence[bytes] = ()) -> None:
        self.header.CopyFrom(response.header)
        self.client.call.send(b"".join([response.SerializeToString(), *chunks]))
