"""The gateway's conversion between JSON and protobuf messages, tested without a server."""

import contextlib
import json
import sys
from collections.abc import Callable
from types import FrameType
from typing import Any

import pytest
from google.protobuf.message import Message
from hypothesis import given, settings
from hypothesis import strategies as st

from quorate.gateway import base64, decode
from quorate.gateway.decode import WrongValueError
from quorate.gateway.encode import pieces, text, to_json, without_html
from quorate.gateway.gojson import Decoder, JsonError, NeedMoreError, Value
from quorate.gateway.routes import PATHS, ROUTES
from quorate.proto import rpc_pb2
from quorate.proto.kv_pb2 import KeyValue
from quorate.proto.rpc_pb2 import RangeRequest, TxnRequest, WatchRequest


def read(data: bytes) -> Value:
    """Parse and return the first JSON value in `data`."""
    value = Decoder(data, ended=True).value()
    assert value is not None
    return value


def fill(message: Message, value: Value) -> None:
    """Set the fields of a protobuf message from a parsed JSON value."""
    for _ in decode.fill(message, value):
        pass


def plain(value: Value) -> Any:
    """Convert a parsed value to the Python objects that `json.loads` would return."""
    if value.raw == b"[":
        return [plain(inner) for inner in value.inside]
    if value.raw == b"{":
        return {plain(name): plain(inner) for name, inner in zip(value.inside[::2], value.inside[1::2], strict=True)}
    return json.loads(value.raw.decode("utf-8", "replace"))


TREES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(alphabet=st.characters(exclude_categories=["Cs"])),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(max_size=5), inner, max_size=4),
    max_leaves=20,
)


@pytest.mark.tier("ci")
@given(TREES, st.booleans(), st.sampled_from([None, 1]))
def test_decoder_parses_any_valid_json(tree: Any, ascii_only: bool, indent: int | None) -> None:
    tree = json.loads(json.dumps(tree))
    data = json.dumps(tree, ensure_ascii=ascii_only, indent=indent).encode("utf-8", "surrogatepass")
    assert plain(read(data)) == tree
    assert plain(read(data + b" x")) == tree


@pytest.mark.tier("ci")
@settings(max_examples=30)
@given(st.lists(TREES.filter(lambda tree: isinstance(tree, (dict, list, str))), max_size=3), st.data())
def test_decoded_values_do_not_depend_on_chunk_boundaries(trees: list[Any], draw: st.DataObject) -> None:
    data = b" ".join(json.dumps(tree).encode() for tree in trees)
    decoder = Decoder()
    read = []
    while data:
        size = draw.draw(st.integers(1, len(data)))
        decoder.feed(data[:size])
        data = data[size:]
        with contextlib.suppress(NeedMoreError):
            while True:
                value = decoder.value()
                assert value is not None
                read.append(plain(value))
    assert read == trees
    decoder.end()
    assert decoder.value() is None


SIZE = 300_000
HOSTILE = {
    "unterminated string": b'{"key":"' + b"a" * SIZE,
    "escapes": b'{"key":"' + b"\\n" * SIZE + b'x"}',
    "invalid UTF-8": b'{"key":"' + b"\xff" * SIZE + b'"}',
    "bad base64": b'{"key":"' + b"YQ==" * SIZE + b'"}',
    "numbers": b'{"key":[' + b"1," * SIZE + b"300]}",
    "digits": b'{"limit":' + b"1" * SIZE + b"}",
    "objects": b'{"x":[' + b"{}," * SIZE + b"1]}",
    "brackets": b"[" * SIZE,
}


@pytest.mark.tier("ci")
@pytest.mark.parametrize("kind", HOSTILE)
def test_pathological_json_is_rejected_in_linear_time(kind: str) -> None:
    """The inputs are so large that a quadratic algorithm would not finish."""
    decoder = Decoder(HOSTILE[kind], ended=True)
    with pytest.raises((JsonError, WrongValueError)):
        fill(RangeRequest(), decoder.value() or Value(b"", 0, []))


def test_decoder_rejects_array_with_more_than_10000_entries() -> None:
    decoder = Decoder(b'{"key":[')
    for _ in range(10):
        decoder.feed(b"1," * 1_000)
        with pytest.raises(NeedMoreError):
            decoder.value()
    decoder.feed(b"1," * 1_000)
    with pytest.raises(JsonError, match="more than 10000 entries"):
        decoder.value()


@pytest.mark.tier("ci")
def test_string_split_into_many_chunks_is_parsed_in_linear_time() -> None:
    """A decoder that rescanned the whole string after each chunk would have to read 30 GB in this test."""
    decoder = Decoder(b'"')
    for _ in range(60_000):
        decoder.feed(b"0123456789abcdef")
        with pytest.raises(NeedMoreError):
            decoder.value()
    decoder.feed(b'"')
    value = decoder.value()
    assert value is not None
    assert value.raw == b'"' + b"0123456789abcdef" * 60_000 + b'"'


@given(st.binary(max_size=40))
def test_arbitrary_bytes_are_parsed_correctly_or_raise_json_error(data: bytes) -> None:
    try:
        value = Decoder(data, ended=True).value()
    except JsonError:
        return
    if value is not None:
        text = data.decode("utf-8", "replace").lstrip(" \t\r\n")
        assert plain(value) == json.JSONDecoder(strict=False).raw_decode(text)[0]


@given(st.text())
def test_encoded_string_round_trips_with_and_without_html_escaping(value: str) -> None:
    written = text(value)
    assert json.loads(written) == value
    assert json.loads(without_html(written)) == value
    assert not set(without_html(written)) & set("<>&\u2028\u2029")


@given(st.binary(max_size=30))
def test_base64_decoder_accepts_both_alphabets_and_missing_padding(data: bytes) -> None:
    import base64 as reference

    for encoded in (reference.b64encode(data), reference.urlsafe_b64encode(data)):
        assert base64.decode(encoded) == data
        assert base64.decode(encoded.rstrip(b"=")) == data


@pytest.mark.parametrize(
    ("text", "number"),
    [
        (b"1e3", 1000),
        (b"1.50e1", 15),
        (b"150e-1", 15),
        (b"-0", 0),
        (b"0e9999999999", 0),
        (b"9223372036854775807", 2**63 - 1),
        (b"9223372036854775808", None),
        (b"-9223372036854775809", None),
        (b"15e-1", None),
        (b"1e9999999999", None),
        (b"1e-9999999999", None),
        (b"1" * 100_000, None),
        (b"1." + b"0" * 100_000, 1),
    ],
)
def test_int64_field_accepts_any_notation_of_integer_in_range(text: bytes, number: int | None) -> None:
    request = RangeRequest()
    for written in (text, b'"' + text + b'"'):
        value = read(b'{"limit":' + written + b"}")
        if number is None:
            with pytest.raises(WrongValueError, match="invalid value for int64 field limit"):
                fill(request, value)
        else:
            fill(request, value)
            assert request.limit == number


def test_invalid_value_is_reported_with_line_and_column() -> None:
    decoder = Decoder(b'{} \n {"key":\n "\xc3\xa9", "limit": []}')
    decoder.value()
    value = decoder.value()
    assert value is not None
    with pytest.raises(WrongValueError) as caught:
        fill(RangeRequest(), value)
    assert decoder.place(caught.value.value) == "line 2:2"
    assert decoder.place(value.inside[3]) == "line 2:16"
    assert decoder.place(value) == "line 1:1"


def test_lone_surrogate_is_found_without_python_loop_over_escapes() -> None:
    escapes = r"\n" * 500 + r"\\" * 500 + r"\\ud800" + r"\ud83d\ude00" * 500
    value = read(b'{"key":"%b"}' % (escapes + r"\udc00behind").encode())
    steps: list[str] = []

    def trace(frame: FrameType, event: str, arg: object) -> Callable[..., Any] | None:
        if frame.f_globals["__name__"] != decode.__name__:
            return None
        steps.append(event)
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        with pytest.raises(WrongValueError, match='invalid escape code "behind" in string'):
            fill(RangeRequest(), value)
    finally:
        sys.settrace(before)
    assert len(steps) < 500


def test_oneof_accepts_only_one_non_null_field() -> None:
    request = WatchRequest()
    fill(request, read(b'{"createRequest":null,"cancel_request":{"watch_id":5}}'))
    assert to_json(request) == '{"cancel_request":{"watch_id":"5"}}'
    with pytest.raises(WrongValueError, match="request_union is already set"):
        fill(WatchRequest(), read(b'{"createRequest":{},"cancel_request":{}}'))
    empty = WatchRequest()
    fill(empty, read(b'{"progress_request":{}}'))
    assert to_json(empty) == '{"progress_request":{}}'


def test_too_deeply_nested_txn_is_rejected() -> None:
    inner = b"{}"
    for _ in range(200):
        inner = b'{"success":[{"request_txn":' + inner + b"}]}"
    with pytest.raises(JsonError, match="depth"):
        fill(TxnRequest(), read(inner))


def test_message_round_trips_through_json() -> None:
    request = RangeRequest(key=b"\xff\x00", limit=-(2**63), sort_order=RangeRequest.DESCEND, serializable=True)
    written = to_json(request)
    assert written == '{"key":"/wA=","limit":"-9223372036854775808","sort_order":"DESCEND","serializable":true}'
    again = RangeRequest()
    fill(again, read(written.encode()))
    assert again == request


def test_fields_are_declared_in_the_order_of_their_numbers() -> None:
    for route in ROUTES.values():
        messages = [route.response.DESCRIPTOR]
        for message in messages:
            numbers = [field.number for field in message.fields]
            assert numbers == sorted(numbers), message.full_name
            nested = [field.message_type for field in message.fields if field.message_type is not None]
            messages += [each for each in nested if each not in messages]


def test_every_grpc_method_has_gateway_path_and_vice_versa() -> None:
    methods = {
        method.full_name for service in rpc_pb2.DESCRIPTOR.services_by_name.values() for method in service.methods
    }
    assert methods == {name for name in PATHS if name.startswith("etcdserverpb.")}
    assert set(ROUTES) == {path for paths in PATHS.values() for path in paths}
    assert {path for path, route in ROUTES.items() if route.writes_stream} == {
        "/v3/watch",
        "/v3/lease/keepalive",
        "/v3/maintenance/snapshot",
        "/v3/election/observe",
    }


KEY_VALUES = [
    KeyValue(key=b"k%d" % number, create_revision=2, mod_revision=3, value=bytes(100)) for number in range(900)
]
HEADER = rpc_pb2.ResponseHeader(cluster_id=1, revision=5)
DELETED = rpc_pb2.DeleteRangeResponse(header=HEADER, deleted=900, prev_kvs=KEY_VALUES)


@pytest.mark.parametrize(
    "response",
    [
        rpc_pb2.RangeResponse(header=HEADER, kvs=KEY_VALUES, more=True, count=9),
        DELETED,
        rpc_pb2.LeaseTimeToLiveResponse(header=HEADER, ID=3, TTL=4, keys=[kv.key * 9 for kv in KEY_VALUES]),
        rpc_pb2.LeaseLeasesResponse(header=HEADER, leases=[rpc_pb2.LeaseStatus(ID=1 << 50)] * 3000),
        rpc_pb2.TxnResponse(succeeded=True, responses=[rpc_pb2.ResponseOp(response_delete_range=DELETED)] * 2),
    ],
    ids=lambda response: type(response).__name__,
)
def test_large_response_converted_in_chunks_gives_same_json(response: Message) -> None:
    texts = list(pieces(type(response), response.SerializeToString()))
    assert "".join(texts) == to_json(response)
    assert max(map(len, texts)) < 20_000
