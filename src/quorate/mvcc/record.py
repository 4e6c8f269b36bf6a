"""Encodes and decodes mvccpb.KeyValue and mvccpb.Event exactly as gogo/protobuf does (etcd: api/mvccpb/kv.proto).

The value stored under a revision is an encoded KeyValue, which responses include without re-encoding. That is why this
module has functions on bytes instead of a message class. Fields are in ascending order, and zero or empty fields are
omitted.

    KeyValue   | 0a len key | 10 create_revision | 18 mod_revision | 20 version | 2a len value | 30 lease |
    Event      | 08 01 (DELETE only) | 12 len KeyValue | 1a len previous KeyValue |

    key "a", created and modified at 2, version 1, value "b"     0a0161 1002 1802 2001 2a0162
    a PUT event of it                                            120c 0a0161100218022001 2a0162

A tombstone's record holds the key only; the KeyValue of a DELETE event holds key and mod_revision. Integers are int64:
a negative one (a lease id may be) takes ten bytes.

Decoders accept fields in any order and skip unknown ones. They raise ValueError for malformed input, which a caller
that knows the source converts into CorruptError.
"""

from typing import Final

from librt.strings import BytesWriter

from quorate.base.protowire import BYTES, FieldScanner, message_field, signed, varint_field
from quorate.base.varint_writer import write_varint_field
from quorate.storage.bolt.cursor import TAIL_BYTES

_DELETE: Final = b"\x08\x01"


def encode_key_value(key: bytes, create: int, mod: int, version: int, value: bytes | memoryview, lease: int) -> bytes:
    """Return the encoded KeyValue of a put. The key is not empty; the three numbers are positive."""
    head = BytesWriter()
    write_varint_field(head, 0x0A, len(key))
    head.write(key)
    write_varint_field(head, 0x10, create)
    write_varint_field(head, 0x18, mod)
    write_varint_field(head, 0x20, version)
    size = len(value)
    if size > 0:
        write_varint_field(head, 0x2A, size)
    return b"".join((head.getvalue(), value, varint_field(6, lease)))


def encode_tombstone(key: bytes) -> bytes:
    """Return the record of a deletion: a KeyValue with nothing but the key."""
    return message_field(1, key)


def encode_deleted(key: bytes, mod: int) -> bytes:
    """Return the KeyValue that a DELETE event carries."""
    return message_field(1, key) + varint_field(3, mod)


def encode_put_event(record: bytes, prev: bytes | None) -> bytes:
    """Return the Event of a put from its KeyValue and, optionally, the previous KeyValue."""
    event = message_field(2, record)
    return event if prev is None else event + message_field(3, prev)


def encode_delete_event(deleted: bytes, prev: bytes | None) -> bytes:
    """Return the Event of a deletion from the KeyValue that `encode_deleted` made."""
    return _DELETE + encode_put_event(deleted, prev)


def is_deletion(event: bytes) -> bool:
    """Return whether an Event that this module encoded is a deletion."""
    return event.startswith(_DELETE)


def record_fields(data: bytes) -> tuple[bytes, int, int, int, int]:
    """Return key, create_revision, mod_revision, version and lease of an encoded KeyValue. Raises ValueError."""
    return record_fields_in(data, 0, len(data))


def record_fields_in(data: bytes, start: int, end: int, skipped: int = 0) -> tuple[bytes, int, int, int, int]:
    """Like `record_fields` of data[start:end], without copying the record.

    `skipped` is that of an abridging `Cursor`. It raises ValueError too if those bytes were not all part of the value.
    """
    key, create, mod, version, _, _, lease = _fields(data, start, end, skipped)
    return key, create, mod, version, lease


def key_value_fields(data: bytes) -> tuple[bytes, int, int, int, bytes, int]:
    """Return key, create_revision, mod_revision, version, value and lease of an encoded KeyValue. Raises ValueError."""
    key, create, mod, version, start, end, lease = _fields(data, 0, len(data))
    return key, create, mod, version, data[start:end], lease


def key_and_value_length(data: bytes) -> tuple[bytes, int]:
    """Return the key of an encoded KeyValue, and the bytes of its value. Raises ValueError."""
    key, _, _, _, start, end, _ = _fields(data, 0, len(data))
    return key, end - start


def key_and_value_length_in(data: bytes, first: int, stop: int) -> tuple[bytes, int]:
    """Like `key_and_value_length` of data[first:stop], without copying the record."""
    key, _, _, _, start, end, _ = _fields(data, first, stop)
    return key, end - start


def _fields(data: bytes, first: int, stop: int, skipped: int = 0) -> tuple[bytes, int, int, int, int, int, int]:
    """Return the fields of data[first:stop], with the value's start and end in it instead of the value.

    This reads the layout that etcd writes, and leaves any other to `_scanned_fields`, which takes 100 ns longer.
    """
    key_length, key_at = _field(data, first, stop, 0x0A)
    create, at = _field(data, key_at + key_length, stop, 0x10)
    mod, at = _field(data, at, stop, 0x18)
    version, at = _field(data, at, stop, 0x20)
    value_length, start = _field(data, at, stop, 0x2A)
    end = start + max(0, value_length - skipped)
    lease, last = _field(data, end, stop, 0x30)
    if skipped and not (last == stop and start < stop - TAIL_BYTES <= end):
        raise ValueError("the record cannot be read without its middle")
    if last != stop:
        return _scanned_fields(data[first:stop])
    if start == at:
        start = end = first
    return data[key_at : key_at + key_length], create, mod, version, start - first, end - first, lease


def _field(data: bytes, at: int, stop: int, tag: int) -> tuple[int, int]:
    """Return the varint that follows `tag` at an offset, and its end. Return (0, at) if there is none below 2**63."""
    if at >= stop or data[at] != tag:
        return 0, at
    value = 0
    shift = 0
    place = at + 1
    while place < stop and shift < 63:
        byte = data[place]
        place += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value, place
        shift += 7
    return 0, at


def _scanned_fields(data: bytes) -> tuple[bytes, int, int, int, int, int, int]:
    """Like `_fields`, for fields in any order."""
    key = b""
    create = mod = version = lease = start = end = 0
    fields = FieldScanner(data)
    while fields.next():
        number = fields.number
        if number == 1:
            key = fields.content()
        elif number == 2:
            create = fields.unsigned()
        elif number == 3:
            mod = fields.unsigned()
        elif number == 4:
            version = fields.unsigned()
        elif number == 5 and fields.wire == BYTES:
            start = fields.start
            end = fields.end
        elif number == 6:
            lease = signed(fields.unsigned())
    return key, create, mod, version, start, end, lease


def key_of(data: bytes) -> bytes:
    """Return the key of an encoded KeyValue. Raises ValueError."""
    size = len(data)
    if size > 2 and data[0] == 0x0A and data[1] < 0x80:
        end = 2 + data[1]
        if end <= size:
            return data[2:end]
    return record_fields(data)[0]


def plain_mod_revision(data: bytes) -> int:
    """Return the mod_revision of an encoded KeyValue, or 0 unless it has the layout that etcd writes."""
    stop = len(data)
    key_length, at = _field(data, 0, stop, 0x0A)
    return _field(data, _field(data, at + key_length, stop, 0x10)[1], stop, 0x18)[0]


def without_value(data: bytes) -> bytes:
    """Return the encoded KeyValue without its value, for keys_only; key, revisions, version and lease stay.

    Raises ValueError.
    """
    fields = FieldScanner(data)
    while fields.next():
        if fields.number == 5:
            return data[: fields.tag_at] + data[fields.end :]
    return data


def only_key_and_revisions(data: bytes) -> bytes:
    """Remove the value and lease from a KeyValue whose fields are in ascending order. Raises ValueError."""
    fields = FieldScanner(data)
    while fields.next():
        if fields.number >= 5:
            return data[: fields.tag_at]
    return data


def event_revision_and_lease(data: bytes, start: int, end: int) -> tuple[int, int]:
    """Return mod_revision and lease of the Event in data[start:end], without copying it. Raises ValueError."""
    mod = lease = 0
    fields = FieldScanner(data, start, end)
    while fields.next():
        if fields.number == 2:
            _, _, mod, _, lease = record_fields_in(data, fields.start, fields.end)
    return mod, lease


def decode_event(data: bytes) -> tuple[bool, bytes, bytes | None]:
    """Return whether an encoded Event is a deletion, its KeyValue, and the previous one. Raises ValueError."""
    deleted = False
    record = b""
    prev: bytes | None = None
    fields = FieldScanner(data)
    while fields.next():
        if fields.number == 1:
            deleted = fields.unsigned() == 1
        elif fields.number == 2:
            record = fields.content()
        elif fields.number == 3:
            prev = fields.content()
    return deleted, record, prev
