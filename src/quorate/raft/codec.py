"""The protobuf encoding of Raft's types, exactly as etcd writes it (etcd-io/raft v3.6: raftpb/raft.pb.go).

    Entry      | 08 type | 10 term | 18 index | 22 len data |
    HardState  | 08 term | 10 vote | 18 commit |
    ConfState  | 08 voter ... | 10 learner ... | 18 outgoing ... | 20 next ... | 28 auto_leave |
    Snapshot   | 0a len data | 12 len metadata( 0a len ConfState | 10 index | 18 term ) |
    ConfChange | 08 id | 10 type | 18 node_id | 22 len context |
    ConfChangeV2 | 08 transition | 12 len step( 08 type | 10 node_id ) ... | 1a len context |
    Message    | 08 type | 10 to | 18 from | 20 term | 28 logTerm | 30 index | 3a len Entry ... | 40 commit
               | 4a len Snapshot | 50 reject | 58 rejectHint | 62 len context | 68 vote | 72 len Message ... |

Example, the entry of type 1, term 1, index 1 with the two data bytes 08 00: `08 01 10 01 18 01 22 02 08 00`.

The encoder (gogo, proto2, non-nullable fields) emits every scalar even when it is zero, omits byte fields only
when they are nil, and omits a message's snapshot when it is nil. Versions before 3.6 sent an empty one, and protobuf-go
(3.7) omits unset scalars. The decoders accept all of these, as well as fields in any order, unknown fields, packed
lists, and the last of repeated scalars. Anything malformed (bad length, wrong wire type, overlong varint) is a
ValueError, never another exception; nesting deeper than MAX_DEPTH is malformed.
"""

from functools import lru_cache
from typing import Final

from librt.strings import BytesWriter

from quorate.base.protowire import FieldScanner, message_field, varint, varint_size
from quorate.base.varint_writer import write_varint_field
from quorate.raft.types import (
    ConfChange,
    ConfChangeSingle,
    ConfChangeV2,
    ConfState,
    Entry,
    HardState,
    Message,
    Snapshot,
)

MAX_ENTRIES: Final = 1 << 18  # per message; a MsgApp carries 1 MB of entries, and an entry takes at least six bytes


# ---------------------------------------------------------------------------------------------------- encoders


def entry_head(entry: Entry) -> bytes:
    """Return the bytes that precede an entry's data, so that callers can copy the data just once."""
    head = BytesWriter()
    write_entry_head(head, entry)
    return head.getvalue()


def write_entry_head(out: BytesWriter, entry: Entry) -> None:
    """Append the result of `entry_head`."""
    write_varint_field(out, 0x08, entry.type)
    write_varint_field(out, 0x10, entry.term)
    write_varint_field(out, 0x18, entry.index)
    data = entry.data
    if data is not None:
        write_varint_field(out, 0x22, len(data))


def entry_size(entry: Entry) -> int:
    """Return the size of an entry's head and data, without making the bytes."""
    size = 3 + varint_size(entry.type) + varint_size(entry.term) + varint_size(entry.index)
    data = entry.data
    if data is not None:
        size += 1 + varint_size(len(data)) + len(data)
    return size


def encode_hard_state(state: HardState) -> bytes:
    """Return a hard state's bytes."""
    out = BytesWriter()
    write_varint_field(out, 0x08, state.term)
    write_varint_field(out, 0x10, state.vote)
    write_varint_field(out, 0x18, state.commit)
    return out.getvalue()


def encode_conf_state(state: ConfState) -> bytes:
    """Return a configuration's bytes; lists keep their order."""
    parts: list[bytes] = []
    for voter in state.voters:
        parts.append(b"\x08" + varint(voter))
    for learner in state.learners:
        parts.append(b"\x10" + varint(learner))
    for voter in state.voters_outgoing:
        parts.append(b"\x18" + varint(voter))
    for learner in state.learners_next:
        parts.append(b"\x20" + varint(learner))
    parts.append(b"\x28\x01" if state.auto_leave else b"\x28\x00")
    return b"".join(parts)


def encode_snapshot(snapshot: Snapshot) -> bytes:
    """Return a snapshot's bytes."""
    conf_state = encode_conf_state(snapshot.conf_state)
    metadata = b"".join([message_field(1, conf_state), b"\x10", varint(snapshot.index), b"\x18", varint(snapshot.term)])
    tail = message_field(2, metadata)
    return tail if snapshot.data is None else message_field(1, snapshot.data) + tail


@lru_cache(maxsize=64)  # the varints of two 64-bit IDs take half the time of a small message
def _message_head(kind: int, to: int, frm: int, term: int) -> bytes:
    return b"".join((b"\x08", varint(kind), b"\x10", varint(to), b"\x18", varint(frm), b"\x20", varint(term)))


def encode_message(message: Message) -> bytes:
    """Return a message's bytes."""
    parts: list[bytes] = []
    out = BytesWriter()  # the bytes after `parts`, which takes the entries' data so that it is copied only once
    out.write(_message_head(message.type, message.to, message.frm, message.term))
    write_varint_field(out, 0x28, message.log_term)
    write_varint_field(out, 0x30, message.index)
    for entry in message.entries:
        write_varint_field(out, 0x3A, entry_size(entry))
        write_entry_head(out, entry)
        parts.append(out.getvalue())
        parts.append(entry.data or b"")
        out.truncate(0)
    write_varint_field(out, 0x40, message.commit)
    snapshot = message.snapshot
    if snapshot is not None:
        out.write(message_field(9, encode_snapshot(snapshot)))
    write_varint_field(out, 0x50, 1 if message.reject else 0)
    write_varint_field(out, 0x58, message.reject_hint)
    context = message.context
    if context is not None:
        out.write(message_field(12, context))
    write_varint_field(out, 0x68, message.vote)
    for response in message.responses:
        out.write(message_field(14, encode_message(response)))
    parts.append(out.getvalue())
    return b"".join(parts)


def encode_conf_change(change: ConfChange) -> bytes:
    """Encode a ConfChange."""
    head = b"\x08" + varint(change.id) + b"\x10" + varint(change.type) + b"\x18" + varint(change.node_id)
    if change.context is None:
        return head
    return head + message_field(4, change.context)


def encode_conf_change_v2(change: ConfChangeV2) -> bytes:
    """Encode a ConfChangeV2."""
    parts: list[bytes] = [b"\x08" + varint(change.transition)]
    for single in change.changes:
        parts.append(message_field(2, b"\x08" + varint(single.type) + b"\x10" + varint(single.node_id)))
    if change.context is not None:
        parts.append(message_field(3, change.context))
    return b"".join(parts)


# ---------------------------------------------------------------------------------------------------- decoders


def _enum(fields: FieldScanner) -> int:
    # An enum is an int32 on the wire. A larger value must not be mistaken for a known one.
    value = fields.unsigned()
    if value > 0x7FFFFFFF:
        raise ValueError(f"raft codec: enum value {value} out of range")
    return value


def _read_entry(fields: FieldScanner) -> Entry:
    entry = Entry()
    while fields.next():
        number = fields.number
        if number == 1:
            entry.type = _enum(fields)
        elif number == 2:
            entry.term = fields.unsigned()
        elif number == 3:
            entry.index = fields.unsigned()
        elif number == 4:
            entry.data = fields.content()
    return entry


def _read_conf_state(fields: FieldScanner, state: ConfState) -> None:
    while fields.next():
        number = fields.number
        if number == 1:
            fields.add_to(state.voters)
        elif number == 2:
            fields.add_to(state.learners)
        elif number == 3:
            fields.add_to(state.voters_outgoing)
        elif number == 4:
            fields.add_to(state.learners_next)
        elif number == 5:
            state.auto_leave = fields.unsigned() != 0


def _read_metadata(fields: FieldScanner, snapshot: Snapshot) -> None:
    while fields.next():
        if fields.number == 1:
            _read_conf_state(fields.message(), snapshot.conf_state)
        elif fields.number == 2:
            snapshot.index = fields.unsigned()
        elif fields.number == 3:
            snapshot.term = fields.unsigned()


def _read_snapshot(fields: FieldScanner, snapshot: Snapshot) -> None:
    while fields.next():
        if fields.number == 1:
            snapshot.data = fields.content()
        elif fields.number == 2:
            _read_metadata(fields.message(), snapshot)


def _read_message(fields: FieldScanner) -> Message:
    message = Message()
    while fields.next():
        number = fields.number
        if number == 7:
            message.entries.append(_read_entry(fields.message()))
            if len(message.entries) > MAX_ENTRIES:
                raise ValueError("raft codec: too many entries")
        elif number < 7:
            _read_message_head(fields, message)
        else:
            _read_message_tail(fields, message)
    return message


def _read_message_head(fields: FieldScanner, message: Message) -> None:
    number = fields.number
    if number == 1:
        message.type = _enum(fields)
    elif number == 2:
        message.to = fields.unsigned()
    elif number == 3:
        message.frm = fields.unsigned()
    elif number == 4:
        message.term = fields.unsigned()
    elif number == 5:
        message.log_term = fields.unsigned()
    else:
        message.index = fields.unsigned()


def _read_message_tail(fields: FieldScanner, message: Message) -> None:
    number = fields.number
    if number == 8:
        message.commit = fields.unsigned()
    elif number == 9:
        if message.snapshot is None:
            message.snapshot = Snapshot()
        _read_snapshot(fields.message(), message.snapshot)
    elif number == 10:
        message.reject = fields.unsigned() != 0
    elif number == 11:
        message.reject_hint = fields.unsigned()
    elif number == 12:
        message.context = fields.content()
    elif number == 13:
        message.vote = fields.unsigned()
    elif number == 14:
        message.responses.append(_read_message(fields.message()))


def decode_entry(data: bytes, start: int = 0, end: int = -1) -> Entry:
    """Return the entry in `data`, or in data[start:end]. Raises ValueError."""
    return _read_entry(FieldScanner(data, start, end))


def decode_hard_state(data: bytes) -> HardState:
    """Return the hard state in `data`. Raises ValueError."""
    fields = FieldScanner(data)
    state = HardState()
    while fields.next():
        if fields.number == 1:
            state.term = fields.unsigned()
        elif fields.number == 2:
            state.vote = fields.unsigned()
        elif fields.number == 3:
            state.commit = fields.unsigned()
    return state


def decode_conf_state(data: bytes) -> ConfState:
    """Return the configuration in `data`. Raises ValueError."""
    state = ConfState()
    _read_conf_state(FieldScanner(data), state)
    return state


def decode_snapshot(data: bytes) -> Snapshot:
    """Return the snapshot in `data`. Raises ValueError."""
    snapshot = Snapshot()
    _read_snapshot(FieldScanner(data), snapshot)
    return snapshot


def decode_message(data: bytes, start: int = 0, end: int = -1) -> Message:
    """Return the message in `data`, or in data[start:end]. An unknown type is left to the caller. Raises ValueError."""
    return _read_message(FieldScanner(data, start, end))


def decode_conf_change(data: bytes) -> ConfChange:
    """Decode a ConfChange. Raises ValueError."""
    fields = FieldScanner(data)
    change = ConfChange()
    while fields.next():
        if fields.number == 1:
            change.id = fields.unsigned()
        elif fields.number == 2:
            change.type = _enum(fields)
        elif fields.number == 3:
            change.node_id = fields.unsigned()
        elif fields.number == 4:
            change.context = fields.content()
    return change


def decode_conf_change_v2(data: bytes) -> ConfChangeV2:
    """Decode a ConfChangeV2. Raises ValueError."""
    fields = FieldScanner(data)
    change = ConfChangeV2()
    while fields.next():
        if fields.number == 1:
            change.transition = _enum(fields)
        elif fields.number == 2:
            change.changes.append(_read_single(fields.message()))
        elif fields.number == 3:
            change.context = fields.content()
    return change


def _read_single(fields: FieldScanner) -> ConfChangeSingle:
    single = ConfChangeSingle()
    while fields.next():
        if fields.number == 1:
            single.type = _enum(fields)
        elif fields.number == 2:
            single.node_id = fields.unsigned()
    return single
