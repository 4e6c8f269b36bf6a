"""The handwritten protobuf codec, compared with the protobuf library."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from librt.strings import BytesWriter

from quorate.base import protowire
from quorate.base.protowire import FieldScanner
from quorate.base.varint_writer import write_varint_field
from quorate.proto import kv_pb2


def test_module_docstring_example_encodes_as_documented():
    data = protowire.bytes_field(1, b"k") + protowire.varint_field(2, 300)
    assert data.hex() == "0a016b10ac02"


def scan(data):
    scanner = FieldScanner(data)
    out = []
    while scanner.next():
        value = scanner.value if scanner.wire == protowire.VARINT else data[scanner.start : scanner.end]
        out.append((scanner.number, scanner.wire, value, data[scanner.tag_at : scanner.end]))
    return out


INT64 = st.integers(-(2**63), 2**63 - 1)


@given(st.binary(max_size=300), INT64, INT64, INT64, st.binary(max_size=40), INT64)
def test_key_value_encoding_matches_the_protobuf_library(key, create, mod, version, value, lease):
    message = kv_pb2.KeyValue(
        key=key, create_revision=create, mod_revision=mod, version=version, value=value, lease=lease
    )
    by_hand = (
        protowire.bytes_field(1, key)
        + protowire.varint_field(2, create)
        + protowire.varint_field(3, mod)
        + protowire.varint_field(4, version)
        + protowire.bytes_field(5, value)
        + protowire.varint_field(6, lease)
    )
    assert by_hand == message.SerializeToString()
    fields = scan(by_hand)
    assert b"".join(raw for *_, raw in fields) == by_hand
    numbers = {number: value for number, _, value, _ in fields}
    assert numbers.get(1, b"") == key
    assert protowire.signed(numbers.get(6, 0)) == lease


@given(INT64)
def test_varint_round_trips(value):
    encoded = protowire.varint(value)
    assert protowire.read_varint(b"x" + encoded + b"\x01", 1) == (value & ((1 << 64) - 1), 1 + len(encoded))
    assert protowire.varint_size(value & ((1 << 64) - 1)) == len(encoded)


@given(INT64 | st.integers(0, (1 << 64) - 1))
def test_varint_writer_matches_the_tables(value):
    out = BytesWriter()
    write_varint_field(out, 0x10, value)
    assert out.getvalue() == b"\x10" + protowire.varint(value)


@given(st.binary(max_size=60))
def test_scanning_arbitrary_bytes_succeeds_or_raises_value_error(data):
    try:
        fields = scan(data)
    except ValueError:
        return
    assert b"".join(raw for *_, raw in fields) == data


@given(st.binary(max_size=60))
def test_scanner_accepts_everything_the_protobuf_library_accepts(data):
    try:
        kv_pb2.KeyValue.FromString(data)
    except Exception:
        return
    scan(data)


def test_deeply_nested_protobuf_group_is_scanned_as_one_field():
    inside = b"\x08\x05" + b"\x12\x01\x0c" + b"\x0d1234" + b"\x0912345678"
    group = b"\x0b" * 1000 + inside + b"\x0c" * 1000
    assert scan(group + b"\x10\x07") == [(1, protowire.GROUP, group[1:], group), (2, protowire.VARINT, 7, b"\x10\x07")]


@pytest.mark.parametrize(
    "data",
    [
        "00",
        "08",
        "0a02ff",
        "0affffffffffffffffffff01",
        "0b",
        "0b0b0c",
        "0b0a050c",
        "0b0f0c",
        "0c",
        "0f",
        "0d0000",
        "0900",
    ],
)
def test_malformed_protobuf_raises_value_error(data):
    with pytest.raises(ValueError):
        scan(bytes.fromhex(data))


def test_an_empty_message_field_is_written():
    assert protowire.message_field(3, b"") == b"\x1a\x00"
    assert protowire.bytes_field(3, b"") == b""
