"""Encodes etcdctl's most frequent calls without protobuf, whose import takes longer than `etcdctl get`."""

lazy from collections.abc import Callable
lazy from typing import Any, Final

from quorate._typing import SimpleNamespace
from quorate.base.protowire import FieldScanner, bytes_field, message_field, varint_field
lazy from quorate.client.method import Method
lazy from quorate.proto.rpc_pb2 import RangeResponse

type Schema = dict[str, Any]

LARGE_BYTES: Final = 1 << 16  # for larger responses, importing protobuf pays off


# The fields of requests in rpc.proto, from number 1 on.
AUTHENTICATE_FIELDS: Final = ("name", "password")
RANGE_FIELDS: Final = (
    "key", "range_end", "limit", "revision", "sort_order", "sort_target", "serializable", "keys_only", "count_only",
    "min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision",
)  # fmt: skip
PUT_FIELDS: Final = ("key", "value", "lease", "prev_kv", "ignore_value", "ignore_lease")
DELETE_RANGE_FIELDS: Final = ("key", "range_end", "prev_kv")
USER_ADD_FIELDS: Final = ("name", "password", "options", "hashedPassword")
USER_OPTIONS_FIELDS: Final = ("no_password",)
USER_DELETE_FIELDS: Final = ("name",)
USER_PASSWORD_FIELDS: Final = ("name", "password", "hashedPassword")
USER_GRANT_FIELDS: Final = ("user", "role")
USER_REVOKE_FIELDS: Final = ("name", "role")

# The fields of responses, from number 1 on, with their defaults. {...} is a message, [{...}] a repeated message.
HEADER: Final = {"cluster_id": 0, "member_id": 0, "revision": 0, "raft_term": 0}
_PAIR: Final = {"key": b"", "create_revision": 0, "mod_revision": 0, "version": 0, "value": b"", "lease": 0}
AUTHENTICATE_RESPONSE: Final = {"header": HEADER, "token": b""}
RANGE_RESPONSE: Final = {"header": HEADER, "kvs": [_PAIR], "more": False, "count": 0}
PUT_RESPONSE: Final = {"header": HEADER, "prev_kv": _PAIR}
DELETE_RANGE_RESPONSE: Final = {"header": HEADER, "deleted": 0, "prev_kvs": [_PAIR]}
ALARM_RESPONSE: Final = {"header": HEADER, "alarms": [{"memberID": 0, "alarm": 0}]}


class Request:
    """A request, given the field names of its message type and the values that are set."""

    def __init__(self, names: tuple[str, ...], **fields: bytes | int | Request) -> None:
        self.fields = fields
        self._names = names

    def SerializeToString(self) -> bytes:  # noqa: N802
        values = [(self._names.index(name) + 1, value) for name, value in self.fields.items()]
        return b"".join([_field(number, value) for number, value in sorted(values)])


def _field(number: int, value: bytes | int | Request) -> bytes:
    if isinstance(value, Request):
        return message_field(number, value.SerializeToString())
    return bytes_field(number, value) if isinstance(value, bytes) else varint_field(number, int(value))


def _decode(schema: Schema, data: bytes, start: int = 0, end: int = -1) -> SimpleNamespace:
    """Decode a message. Missing fields get the schema's defaults, and missing submessages are empty."""
    names = [*schema]
    found: Schema = {}
    for name, kind in schema.items():
        found[name] = _decode(kind, b"") if isinstance(kind, dict) else [] if isinstance(kind, list) else kind
    fields = FieldScanner(data, start, end)
    while fields.next():
        if fields.number > len(names):
            continue
        name = names[fields.number - 1]
        kind = schema[name]
        if isinstance(kind, list):
            found[name].append(_decode(kind[0], data, fields.start, fields.end))
        elif isinstance(kind, dict):
            found[name] = _decode(kind, data, fields.start, fields.end)
        elif isinstance(kind, bytes):
            found[name] = fields.content()
        elif isinstance(kind, bool):
            found[name] = fields.value != 0
        else:
            is_negative = fields.value >> 63 and schema is not HEADER  # header fields are read as unsigned
            found[name] = fields.value - (1 << 64) if is_negative else fields.value
    return SimpleNamespace(**found)


def _range(data: bytes) -> Any:
    if len(data) > LARGE_BYTES:
        return RangeResponse.FromString(data)
    return _decode(RANGE_RESPONSE, data)


def _header_only(data: bytes) -> SimpleNamespace:
    return _decode({"header": HEADER}, data)


def _method(path: str, decode: Callable[[bytes], Any], read: bool = False) -> Method[Any]:
    # Not a real Method, because that class imports `typing`.
    return SimpleNamespace(path=path.encode(), decode=decode, read=read, pieces=False)  # type: ignore[return-value]


AUTHENTICATE: Final = _method(
    "/etcdserverpb.Auth/Authenticate", lambda data: _decode(AUTHENTICATE_RESPONSE, data).token, read=True
)
RANGE: Final = _method("/etcdserverpb.KV/Range", _range, read=True)
ALARM_LIST: Final = _method("/etcdserverpb.Maintenance/Alarm", lambda data: _decode(ALARM_RESPONSE, data), read=True)
PUT: Final = _method("/etcdserverpb.KV/Put", lambda data: _decode(PUT_RESPONSE, data))
DELETE_RANGE: Final = _method("/etcdserverpb.KV/DeleteRange", lambda data: _decode(DELETE_RANGE_RESPONSE, data))
USER_ADD: Final = _method("/etcdserverpb.Auth/UserAdd", _header_only)
USER_DELETE: Final = _method("/etcdserverpb.Auth/UserDelete", _header_only)
USER_CHANGE_PASSWORD: Final = _method("/etcdserverpb.Auth/UserChangePassword", _header_only)
USER_GRANT_ROLE: Final = _method("/etcdserverpb.Auth/UserGrantRole", _header_only)
USER_REVOKE_ROLE: Final = _method("/etcdserverpb.Auth/UserRevokeRole", _header_only)
