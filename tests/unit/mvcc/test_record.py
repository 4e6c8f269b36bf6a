import random
import re
from collections.abc import Callable

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorate.errors import CorruptError
from quorate.mvcc import record, revision
from quorate.proto import kv_pb2

I64 = st.integers(-(1 << 63), (1 << 63) - 1)
REV = st.one_of(st.integers(1, 300), st.integers(1, 1 << 30), st.integers(1, (1 << 63) - 1))
TEXT = st.one_of(st.binary(max_size=5), st.binary(min_size=120, max_size=140), st.just(bytes(3000)))


@settings(derandomize=True)
@given(TEXT.filter(bool), REV, REV, REV, TEXT, I64)
def test_key_value_encoding_matches_protobuf_library(
    key: bytes, create: int, mod: int, version: int, value: bytes, lease: int
) -> None:
    message = kv_pb2.KeyValue(
        key=key, create_revision=create, mod_revision=mod, version=version, value=value, lease=lease
    )
    encoded = record.encode_key_value(key, create, mod, version, value, lease)
    assert encoded == message.SerializeToString(deterministic=True)
    assert record.key_value_fields(encoded) == (key, create, mod, version, value, lease)
    assert record.key_of(encoded) == key
    message.ClearField("value")
    assert record.without_value(encoded) == message.SerializeToString(deterministic=True)


@settings(derandomize=True)
@given(TEXT.filter(bool), REV, st.one_of(st.none(), TEXT))
def test_event_encoding_matches_protobuf_library(key: bytes, mod: int, before: bytes | None) -> None:
    kv = kv_pb2.KeyValue(key=key, create_revision=mod, mod_revision=mod, version=1, value=b"v")
    gone = kv_pb2.KeyValue(key=key, mod_revision=mod)
    prev = None if before is None else kv_pb2.KeyValue(key=key, create_revision=1, mod_revision=1, value=before)
    prev_bytes = None if prev is None else prev.SerializeToString(deterministic=True)
    put = kv_pb2.Event(type=kv_pb2.Event.PUT, kv=kv, prev_kv=prev)
    encoded = record.encode_put_event(kv.SerializeToString(deterministic=True), prev_bytes)
    assert encoded == put.SerializeToString(deterministic=True)
    assert record.decode_event(encoded) == (False, kv.SerializeToString(deterministic=True), prev_bytes)
    delete = kv_pb2.Event(type=kv_pb2.Event.DELETE, kv=gone, prev_kv=prev)
    encoded = record.encode_delete_event(record.encode_deleted(key, mod), prev_bytes)
    assert encoded == delete.SerializeToString(deterministic=True)
    assert record.decode_event(encoded) == (True, gone.SerializeToString(deterministic=True), prev_bytes)
    assert record.encode_tombstone(key) == kv_pb2.KeyValue(key=key).SerializeToString(deterministic=True)


def test_records_and_revision_keys_encode_to_documented_bytes() -> None:
    encoded = record.encode_key_value(b"a", 2, 2, 1, b"b", 0)
    assert encoded == bytes.fromhex("0a0161 1002 1802 2001 2a0162")
    assert record.encode_put_event(encoded, None) == bytes.fromhex("120c 0a0161100218022001 2a0162")
    assert revision.revision_key(2, 0) == bytes.fromhex("0000000000000002 5f 0000000000000000")
    assert revision.tombstone_key(3, 1) == bytes.fromhex("0000000000000003 5f 0000000000000001 74")


def test_decoder_accepts_reordered_and_unknown_fields() -> None:
    data = bytes.fromhex("3005 2a0162 4201ff 2001 49 0000000000000000 4d 00000000 1802 5005 0a0161 1002")
    assert record.key_value_fields(data) == (b"a", 2, 2, 1, b"b", 5)
    assert record.key_of(data) == b"a"
    assert record.without_value(data) == data.replace(bytes.fromhex("2a0162"), b"")
    assert record.key_value_fields(b"") == (b"", 0, 0, 0, b"", 0)


@settings(derandomize=True)
@given(st.binary(max_size=40))
def test_decoding_arbitrary_bytes_raises_only_value_error(data: bytes) -> None:
    for read in (record.key_value_fields, record.key_of, record.without_value, record.decode_event):
        try:
            read(data)
        except ValueError:
            pass


def test_record_truncated_inside_a_field_is_rejected() -> None:
    encoded = record.encode_key_value(b"key", 200, 300, 400, b"value", -1)
    starts = {0, 5, 8, 11, 14, 21}
    for end in range(len(encoded)):
        if end in starts:
            record.key_value_fields(encoded[:end])
        else:
            with pytest.raises(ValueError):
                record.key_value_fields(encoded[:end])


@settings(derandomize=True)
@given(REV, REV)
def test_revision_keys_round_trip(main: int, sub: int) -> None:
    for key, dead in ((revision.revision_key(main, sub), False), (revision.tombstone_key(main, sub), True)):
        revision.check_key(key)
        assert (revision.main_of(key), revision.sub_of(key), revision.is_tombstone(key)) == (main, sub, dead)


@pytest.mark.parametrize(
    "key",
    [b"", bytes(16), bytes(17), bytes(18), bytes(8) + b"_" + bytes(9), b"\x80" + bytes(7) + b"_" + bytes(8),
     bytes(8) + b"_\x80" + bytes(7), bytes(8) + b"_" + bytes(8) + b"tt"],
)  # fmt: skip
def test_malformed_revision_key_is_rejected(key: bytes) -> None:
    with pytest.raises(CorruptError):
        revision.check_key(key)


@pytest.mark.tier("ci")
def test_fast_record_decoder_matches_generic_decoder() -> None:
    def outcome(decode: Callable[..., object], *arguments: object) -> object:
        try:
            return decode(*arguments)
        except ValueError as error:
            return str(error)

    rng = random.Random(1)
    numbers = [1, 127, 128, 1 << 21, (1 << 62) + 1, (1 << 63) - 1]
    for _ in range(10_000):
        key, value = rng.randbytes(rng.choice([1, 3, 130])), rng.randbytes(rng.choice([0, 2, 130]))
        create, mod, version = rng.choices(numbers, k=3)
        data = bytearray(record.encode_key_value(key, create, mod, version, value, rng.choice([0, 0, -1, *numbers])))
        for _ in range(rng.randrange(3)):
            at = rng.randrange(len(data) + 1)
            inserted = rng.choices(b"\x00\x01\x0a\x10\x18\x20\x2a\x30\x80\xff", k=rng.randrange(3))
            data[at : at + rng.choice([0, 1, 2, 1000])] = bytes(inserted)
        page = b"\x0a\x01k" + data + b"\x30\x01"
        wanted = outcome(record._scanned_fields, bytes(data))
        assert outcome(record._fields, page, 3, 3 + len(data)) == wanted, data.hex()


def test_revision_key_is_decoded_and_validated_in_place_within_a_page() -> None:
    rng = random.Random(1)
    for _ in range(2_000):
        main, sub = (rng.getrandbits(rng.choice([1, 20, 63, 64])) for _ in range(2))
        key = revision.revision_key(main, sub) + rng.choice([b"", b"t", b"x", b"tt"])
        key = rng.choice([key, key, key[:-1], key[:8] + b"-" + key[9:], b""])
        page = b"abc" + key + b"t" * 20
        if re.fullmatch(rb"[\0-\x7f].{7}_[\0-\x7f].{7}t?", key, re.DOTALL):
            assert revision.revision_in(page, 3, 3 + len(key)) == (main, sub, len(key) == 18)
        else:
            with pytest.raises(CorruptError, match="is not a valid revision"):
                revision.revision_in(page, 3, 3 + len(key))
