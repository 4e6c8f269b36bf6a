"""The lightweight KV codec encodes requests and decodes responses exactly as protobuf does."""

from typing import Any

import pytest
from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from quorate.cli.etcdctl.printers.gojson import JsonPrinter
from quorate.client import kv_codec, methods
from quorate.client.method import Method
from quorate.proto import kv_pb2
from quorate.proto import rpc_pb2 as pb

_PAIR = kv_pb2.KeyValue(
    key=b"\xff<a>", create_revision=2, mod_revision=3, version=2, value=b"v" * 100, lease=-(1 << 62)
)


@pytest.mark.parametrize(
    ("message", "names"),
    [
        (pb.AuthenticateRequest, kv_codec.AUTHENTICATE_FIELDS),
        (pb.RangeRequest, kv_codec.RANGE_FIELDS),
        (pb.PutRequest, kv_codec.PUT_FIELDS),
        (pb.DeleteRangeRequest, kv_codec.DELETE_RANGE_FIELDS),
        (pb.AuthUserDeleteRequest, kv_codec.USER_DELETE_FIELDS),
        (pb.AuthUserChangePasswordRequest, kv_codec.USER_PASSWORD_FIELDS),
        (pb.AuthUserGrantRoleRequest, kv_codec.USER_GRANT_FIELDS),
        (pb.AuthUserRevokeRoleRequest, kv_codec.USER_REVOKE_FIELDS),
    ],
)
def test_protobuf_decodes_every_encoded_request_field(message: type[Message], names: tuple[str, ...]) -> None:
    sent = {field.name: _value(field) for field in message.DESCRIPTOR.fields}
    for order in (sent, reversed(sent)):
        request = kv_codec.Request(names, **{each: sent[each] for each in order})
        read = message.FromString(request.SerializeToString())
        got = {field.name: getattr(read, field.name) for field in message.DESCRIPTOR.fields}
        assert {each: value.encode() if isinstance(value, str) else value for each, value in got.items()} == sent


@pytest.mark.parametrize("no_password", [False, True])
def test_a_submessage_is_encoded_even_if_it_is_empty(no_password):
    options = kv_codec.Request(kv_codec.USER_OPTIONS_FIELDS, no_password=no_password)
    request = kv_codec.Request(kv_codec.USER_ADD_FIELDS, name=b"a", password=b"b", options=options)
    expected = pb.AuthUserAddRequest(name="a", password="b", options={"no_password": no_password})
    assert request.SerializeToString() == expected.SerializeToString()


def test_methods_have_the_paths_and_retry_rules_of_their_protobuf_forms():
    shared = [name for name, each in vars(methods).items() if isinstance(each, Method) and hasattr(kv_codec, name)]
    assert "USER_ADD" in shared
    for name in shared:
        light, full = getattr(kv_codec, name), getattr(methods, name)
        assert (light.path, light.read) == (full.path, full.read)


@pytest.mark.parametrize(
    ("method", "answer"),
    [
        (kv_codec.RANGE, pb.RangeResponse(kvs=[_PAIR, kv_pb2.KeyValue(key=b"b")], more=True, count=7)),
        (kv_codec.RANGE, pb.RangeResponse(kvs=[_PAIR] * 1000)),  # large enough that the codec falls back to protobuf
        (kv_codec.ALARM_LIST, pb.AlarmResponse(alarms=[{"memberID": 7, "alarm": pb.NOSPACE}, {"alarm": pb.CORRUPT}])),
        (kv_codec.PUT, pb.PutResponse()),
        (kv_codec.PUT, pb.PutResponse(prev_kv=_PAIR)),
        (kv_codec.DELETE_RANGE, pb.DeleteRangeResponse(deleted=1, prev_kvs=[_PAIR])),
        (kv_codec.USER_ADD, pb.AuthUserAddResponse()),
    ],
)
def test_decoded_responses_print_same_json_as_protobuf_messages(
    method: Method[Any], answer: Any, capfdbinary: pytest.CaptureFixture[bytes]
) -> None:
    answer.header.CopyFrom(pb.ResponseHeader(cluster_id=(1 << 64) - 1, member_id=1 << 63, revision=9, raft_term=2))
    printer = JsonPrinter(hexadecimal=False)
    printer.show("get", answer)
    expected = capfdbinary.readouterr().out
    printer.show("get", method.decode(answer.SerializeToString()))
    assert capfdbinary.readouterr().out == expected


def _value(field: FieldDescriptor) -> bytes | int:
    """Return a test value for a protobuf field. Each field gets a different value, except for booleans and enums."""
    if field.type in (field.TYPE_BYTES, field.TYPE_STRING):
        return field.name.encode()
    return 1 if field.type in (field.TYPE_BOOL, field.TYPE_ENUM) else 1000 + field.number
