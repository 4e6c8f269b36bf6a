"""Writes the messages of a stream as lines of JSON.

    {"result":{"header":{...},"watch_id":"3","events":[...]}}

Each line is one write, and so one HTTP chunk, because clients such as etcd3gw parse chunk by chunk. A long message is
therefore translated completely, in steps, before any of it is written. The translation of a `Piece` is kept with it,
so all clients of that piece share the work and the memory.
"""

from collections import deque
from collections.abc import Callable, Iterator
from typing import Final, cast

from google.protobuf.message import Message

from quorate.base.protowire import FieldScanner
from quorate.gateway.encode import to_json, without_html
from quorate.proto.rpc_pb2 import WatchResponse
from quorate.proto.v3election_pb2 import LeaderResponse
from quorate.sched.budget import Allocation, Budget
from quorate.sched.scheduler import DONE, MORE, Scheduler
from quorate.wire.pieces import Piece
from quorate.wire.rpc import CallJob, ServerCall

STEP_BYTES: Final = 16 << 10  # bytes translated in one step, or one event if that is larger

# The first field of the part of a message that is the same for many clients.
_SHARED: Final[dict[type[Message], int]] = {
    WatchResponse: WatchResponse.EVENTS_FIELD_NUMBER,
    LeaderResponse: LeaderResponse.KV_FIELD_NUMBER,
}
_EVENTS: Final = b'"events":['


class LineWriter(CallJob):
    """Translates the messages of one stream in order. `write` gets each line, and whether it was delayed."""

    def __init__(
        self,
        call: ServerCall,
        kind: type[Message],
        write: Callable[[list[Piece], bool], None],
        scheduler: Scheduler,
        budget: Budget,
    ) -> None:
        super().__init__(call)
        self.waiting_bytes = 0  # of the messages that are not written yet
        self._kind = kind
        self._write = write
        self._scheduler = scheduler
        self._budget = budget
        self._messages: deque[tuple[bytes, list[Piece], int]] = deque()
        self._translated = 0  # pieces of the first message

    def add(self, head: bytes, rest: list[Piece]) -> None:
        """Write a short message at once, and a long one when it is translated."""
        size = sum([len(piece.data) for piece in rest])
        if not self._messages and size <= STEP_BYTES:
            for piece in rest:
                self._translate(piece)
            self._write(self._line(head, rest), False)
            return
        if not self._messages:
            self._scheduler.add(self)
        for piece in rest:
            piece.allocation.keep(self._budget)
        size += len(head) + 1
        self._messages.append((head, rest, size))
        self.waiting_bytes += size

    def step(self) -> int:
        if not self._messages:
            return DONE
        head, rest, size = self._messages[0]
        while self._translated < len(rest):
            if not isinstance(rest[self._translated].json, Piece):
                self._translate(rest[self._translated])
                return MORE
            self._translated += 1
        line = self._line(head, rest)
        self._messages.popleft()
        self._translated = 0
        self.waiting_bytes -= size
        state = MORE if self._messages else DONE
        self._write(line, True)
        for piece in rest:
            piece.allocation.let_go()
        return state

    def on_exception(self, error: Exception) -> None:
        self.discard()
        super().on_exception(error)

    def discard(self) -> None:
        """Drop the messages that are not written."""
        while self._messages:
            for piece in self._messages.pop()[1]:
                piece.allocation.let_go()
        self.waiting_bytes = 0

    def _translate(self, piece: Piece) -> None:
        """Do one step of a piece's translation. `piece.json` is an iterator until it is the finished Piece."""
        if piece.json is None:
            piece.json = _translation(self._kind, piece.data, piece.allocation)
        if not isinstance(piece.json, Piece):
            piece.json = next(cast("Iterator[Piece | None]", piece.json)) or piece.json

    def _line(self, head: bytes, rest: list[Piece]) -> list[Piece]:
        """Return the line of a message whose pieces are translated. The newline is never in a shared piece."""
        text = b'{"result":{' + _fields(self._kind, head)
        listed = bool(rest) and self._kind is WatchResponse
        if rest:
            text += (b"," if head else b"") + (_EVENTS if listed else b"")
        line: list[Piece] = []
        for place, piece in enumerate(rest):
            json = cast(Piece, piece.json)
            text += b"," if place else b""
            if len(json.data) > STEP_BYTES:
                line += [Piece(text), json]
                text = b""
            else:
                text += json.data
        return [*line, Piece(text + (b"]}}\n" if listed else b"}}\n"))]


def _translation(kind: type[Message], data: bytes, allocation: Allocation) -> Iterator[Piece | None]:
    """Translate fields, the events of a WatchResponse without their brackets. Yields None between steps."""
    texts: list[bytes] = []
    fields, start = FieldScanner(data), 0
    while len(data) - start > STEP_BYTES and fields.next():
        if STEP_BYTES <= fields.end - start < len(data) - start:
            texts.append(_fields(kind, data[start : fields.end]))
            start = fields.end
            yield None
    texts.append(_fields(kind, data[start:]))
    if kind is WatchResponse:
        texts = [text.removeprefix(_EVENTS)[:-1] for text in texts]
    yield Piece(b",".join(texts), allocation)


def split(kind: type[Message], message: bytes) -> tuple[bytes, bytes]:
    """Split an encoded message into its per-client part and the part that other clients share."""
    number = _SHARED.get(kind)
    fields = FieldScanner(message)
    while number is not None and fields.next():
        if fields.number == number:
            return message[: fields.tag_at], message[fields.tag_at :]
    return message, b""


def _fields(kind: type[Message], data: bytes) -> bytes:
    """Return the members of an encoded message's JSON, without the braces."""
    return without_html(to_json(kind.FromString(data))[1:-1]).encode()
