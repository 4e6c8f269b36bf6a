"""Wire formats of the Raft streams: "message" for any message, and the compact "msgapp" (version 2) for MsgApp.

    message   | u64 length | Message |  ...
    msgapp    | 00 |                                                  link heartbeat
              | 01 | u64 n | n times ( u64 length | Entry ) | u64 commit |   MsgApp that continues the previous one
              | 02 | u64 length | Message |                           any message; form 01 can continue it

Numbers are big-endian. Both ends of a msgapp stream remember the (term, index) at which the last message ended,
initially (0, 0). A MsgApp can use form 01 if its log term and index equal that pair and its own term is the same. This
example of form 01 has one entry (term 2, index 6, data "a") and commit index 5:

    01 0000000000000001 0000000000000009 08001002180622 0161 0000000000000005

On a message stream, the link heartbeat is a MsgHeartbeat whose sender and recipient are 0. It shows the reader that the
connection is alive. Decoders accept input in chunks of any size and take linear time. They raise ValueError for
malformed input, and the caller must then close the connection. They check only the format; Raft validates the content.

Source: etcd server/etcdserver/api/rafthttp/{message_codec,msgappv2_codec}.go.
"""

from __future__ import annotations

from typing import Final

from quorate.raft.codec import MAX_ENTRIES, decode_entry, decode_message, encode_entry, encode_message
from quorate.raft.types import MSG_APP, MSG_HEARTBEAT, Entry, Message

LINK_HEARTBEAT: Final = b"\x00"
_ENTRIES: Final = b"\x01"
_MESSAGE: Final = b"\x02"

MAX_MESSAGE_BYTES: Final = 512 << 20

# States of the msgapp decoder: what is read next.
_KIND: Final = 0
_COUNT: Final = 1
_ENTRY_LENGTH: Final = 2
_ENTRY: Final = 3
_COMMIT: Final = 4
_LENGTH: Final = 5
_BODY: Final = 6


def frame(data: bytes) -> bytes:
    """Prefix data with its length."""
    return len(data).to_bytes(8, "big") + data


MESSAGE_HEARTBEAT: Final = frame(encode_message(Message(MSG_HEARTBEAT)))


def is_link_heartbeat(message: Message) -> bool:
    """Return whether a message is only a link heartbeat."""
    return message.type == MSG_HEARTBEAT and message.frm == 0 and message.to == 0


class EntryRun:
    """Cache of the last encoded run of entries, because the next follower usually gets the same run."""

    def __init__(self) -> None:
        self._first: Entry | None = None
        self._last: Entry | None = None
        self._count = 0
        self._bytes = b""

    def encode(self, entries: list[Entry]) -> bytes:
        """Return the concatenated entries, each prefixed with its length."""
        count = len(entries)
        if count == 0:
            return b""
        first = entries[0]
        last = entries[count - 1]
        # Runs are contiguous and entries are immutable, so runs with the same first and last entry are equal.
        if first is self._first and last is self._last and count == self._count:
            return self._bytes
        parts: list[bytes] = []
        for entry in entries:
            encoded = encode_entry(entry)
            parts.append(len(encoded).to_bytes(8, "big"))
            parts.append(encoded)
        self._bytes = b"".join(parts)
        self._first = first
        self._last = last
        self._count = count
        return self._bytes


class AppEncoder:
    """The writer's side of one msgapp stream."""

    def __init__(self, runs: EntryRun) -> None:
        self._runs = runs
        self._term = 0
        self._index = 0

    def encode(self, message: Message) -> bytes:
        """Return a message's bytes."""
        entries = message.entries
        count = len(entries)
        continues = message.index == self._index and message.log_term == self._term and message.term == self._term
        if continues and message.type == MSG_APP:
            self._index += count
            run = self._runs.encode(entries)
            return b"".join((_ENTRIES, count.to_bytes(8, "big"), run, message.commit.to_bytes(8, "big")))
        self._term = message.term
        self._index = entries[count - 1].index if count else message.index
        return _MESSAGE + frame(encode_message(message))


class Frames:
    """An input buffer that takes linear time regardless of how the input is split."""

    def __init__(self) -> None:
        self._parts: list[bytes] = []  # input received after `_data`
        self._parts_bytes = 0
        self._data = b""
        self._pos = 0

    def feed(self, data: bytes) -> None:
        """Add input."""
        self._parts.append(data)
        self._parts_bytes += len(data)

    def take(self, size: int) -> bytes | None:
        """Return the next `size` bytes, or None if they have not all arrived."""
        end = self._pos + size
        if end > len(self._data):
            if end > len(self._data) + self._parts_bytes:
                return None
            self._data = b"".join([self._data[self._pos :], *self._parts])
            self._parts = []
            self._parts_bytes = 0
            self._pos = 0
            end = size
        data = self._data[self._pos : end]
        self._pos = end
        return data


def _length(data: bytes) -> int:
    value = int.from_bytes(data, "big")
    if value > MAX_MESSAGE_BYTES:
        raise ValueError(f"Raft message of {value} bytes exceeds the limit of {MAX_MESSAGE_BYTES}")
    return value


class MessageDecoder:
    """The reader's side of a message stream."""

    def __init__(self) -> None:
        self._frames = Frames()
        self._length = -1

    def feed(self, data: bytes) -> list[Message]:
        """Return the messages that are complete now, without link heartbeats. Raises ValueError."""
        frames = self._frames
        frames.feed(data)
        messages: list[Message] = []
        while True:
            if self._length < 0:
                head = frames.take(8)
                if head is None:
                    return messages
                self._length = _length(head)
            body = frames.take(self._length)
            if body is None:
                return messages
            self._length = -1
            message = decode_message(body)
            if not is_link_heartbeat(message):
                messages.append(message)


class AppDecoder:
    """The reader's side of a msgapp stream from `remote` to `local`."""

    def __init__(self, local: int, remote: int) -> None:
        self._local = local
        self._remote = remote
        self._frames = Frames()
        self._state = _KIND
        self._size = 1  # size of the field that is read next
        self._left = 0  # entries still to come
        self._entries: list[Entry] = []
        self._bytes = 0
        self._term = 0
        self._index = 0

    def feed(self, data: bytes) -> list[Message]:
        """Return the messages that are complete now. Raises ValueError."""
        frames = self._frames
        frames.feed(data)
        messages: list[Message] = []
        while True:
            piece = frames.take(self._size)
            if piece is None:
                return messages
            state = self._state
            if state == _KIND:
                self._begin(piece)
            elif state == _COUNT:
                self._count(piece)
            elif state == _ENTRY_LENGTH:
                self._expect(_ENTRY, _length(piece))
            elif state == _ENTRY:
                self._entry(piece)
            elif state == _COMMIT:
                messages.append(self._continued(int.from_bytes(piece, "big")))
            elif state == _LENGTH:
                self._expect(_BODY, _length(piece))
            else:
                messages.append(self._whole(piece))

    def _expect(self, state: int, size: int) -> None:
        self._state = state
        self._size = size

    def _begin(self, kind: bytes) -> None:
        if kind == _ENTRIES:
            self._expect(_COUNT, 8)
        elif kind == _MESSAGE:
            self._expect(_LENGTH, 8)
        elif kind != LINK_HEARTBEAT:
            raise ValueError(f"unexpected msgappv2 type {kind[0]}")

    def _count(self, piece: bytes) -> None:
        self._left = int.from_bytes(piece, "big")
        if self._left > MAX_ENTRIES:
            raise ValueError(f"Raft message with {self._left} entries exceeds the limit of {MAX_ENTRIES}")
        self._entries = []
        self._bytes = 0
        self._expect(_ENTRY_LENGTH if self._left else _COMMIT, 8)

    def _entry(self, piece: bytes) -> None:
        self._entries.append(decode_entry(piece))
        self._bytes += len(piece)
        if self._bytes > MAX_MESSAGE_BYTES:
            raise ValueError(f"Raft message exceeds the limit of {MAX_MESSAGE_BYTES} bytes")
        self._left -= 1
        self._expect(_ENTRY_LENGTH if self._left else _COMMIT, 8)

    def _continued(self, commit: int) -> Message:
        entries = self._entries
        self._entries = []
        message = Message(MSG_APP, self._local, self._remote, self._term, self._term, self._index, entries, commit)
        self._index += len(entries)
        self._expect(_KIND, 1)
        return message

    def _whole(self, piece: bytes) -> Message:
        message = decode_message(piece)
        self._term = message.term
        count = len(message.entries)
        self._index = message.entries[count - 1].index if count else message.index
        self._expect(_KIND, 1)
        return message
