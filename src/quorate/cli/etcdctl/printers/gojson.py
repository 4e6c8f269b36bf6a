"""The json format: one line, as Go's encoding/json prints the generated structs.

Keys are the protobuf field names. Zero values are omitted, bytes are base64, and enums and 64-bit integers are numbers.
"""

from binascii import b2a_base64
lazy from collections.abc import Callable
lazy from typing import Any

from quorate._typing import SimpleNamespace
from quorate.base.gotext import to_json
from quorate.cli.etcdctl.printers import Printer, write
from quorate.proto.fields import is_repeated


def _base64(data: bytes) -> str:
    return b2a_base64(data, newline=False).decode()


def _value(value: Any) -> Any:
    if isinstance(value, bytes):
        return _base64(value)
    return value if isinstance(value, int | str) else message(value)


def message(value: Any) -> dict[str, Any]:
    """Convert a protobuf message to a dict."""
    out: dict[str, Any] = {}
    for field in value.DESCRIPTOR.fields:
        if field.containing_oneof is not None:
            continue
        content = getattr(value, field.name)
        if is_repeated(field):
            if content:
                out[field.name] = [_value(each) for each in content]
        elif value.HasField(field.name) if field.message_type else content:
            out[field.name] = _value(content)
    for group in value.DESCRIPTOR.oneofs:
        chosen = value.WhichOneof(group.name)
        out[group.name.capitalize()] = {chosen: message(getattr(value, chosen))} if chosen else None
    return out


def plain(value: Any) -> str:
    """Format a response from `client.kv_codec` as JSON, without the json module, which is slow to import."""
    if isinstance(value, bytes):
        return f'"{_value(value)}"'
    if isinstance(value, list):
        return f"[{','.join([plain(each) for each in value])}]"
    if isinstance(value, SimpleNamespace):
        parts = [f'"{name}":{text}' for name, each in vars(value).items() if each and (text := plain(each)) != "{}"]
        return f"{{{','.join(parts)}}}"
    return str(value).lower()


def _pair(kv: Any) -> str:
    """Like `message` for a KeyValue, as text. Reflection would take most of the time of a long list."""
    fields = (
        (f',"key":"{_base64(key)}"' if (key := kv.key) else "")
        + (f',"create_revision":{create}' if (create := kv.create_revision) else "")
        + (f',"mod_revision":{mod}' if (mod := kv.mod_revision) else "")
        + (f',"version":{version}' if (version := kv.version) else "")
        + (f',"value":"{_base64(value)}"' if (value := kv.value) else "")
        + (f',"lease":{lease}' if (lease := kv.lease) else "")
    )
    return f"{{{fields[1:]}}}"


def _range(answer: Any) -> str:
    pairs = f',"kvs":[{",".join(map(_pair, answer.kvs))}]' if answer.kvs else ""
    end = (',"more":true' if answer.more else "") + (f',"count":{answer.count}' if answer.count else "")
    return f'{{"header":{to_json(message(answer.header))}{pairs}{end}}}'


def _event(event: Any) -> str:
    kind = f'"type":{event.type},' if event.type else ""
    previous = f',"prev_kv":{_pair(event.prev_kv)}' if event.HasField("prev_kv") else ""
    return f'{{{kind}"kv":{_pair(event.kv)}{previous}}}'


def _watch(answer: Any) -> str:
    events = f"[{','.join(map(_event, answer.events))}]" if answer.events else "null"
    end = {
        "CompactRevision": answer.compact_revision,
        "Canceled": answer.canceled,
        "Created": answer.created,
        "CancelReason": answer.cancel_reason,
    }
    return f'{{"Header":{to_json(message(answer.header))},"Events":{events},{to_json(end)[1:]}'


def _time_to_live(answer: Any) -> Any:
    fields = {"id": answer.ID, "ttl": answer.TTL, "granted-ttl": answer.grantedTTL}
    return {**message(answer.header), **fields, "keys": [_value(key) for key in answer.keys] or None}


def _health(found: Any) -> Any:
    fields = [vars(each) for each in found]
    return [{name: each[name] for name in each if name != "error" or each[name]} for each in fields]


def _endpoints(name: str) -> Callable[[Any], Any]:
    return lambda found: [{"Endpoint": endpoint, name: message(answer)} for endpoint, answer in found] or None


KINDS: dict[str, Callable[[Any], Any]] = {
    "grant": lambda answer: {**message(answer.header), "ID": answer.ID, "TTL": answer.TTL, "Error": answer.error},
    "keep-alive": lambda answer: {**message(answer.header), "ID": answer.ID, "TTL": answer.TTL},
    "time-to-live": _time_to_live,
    "leases": lambda answer: {**message(answer.header), "leases": [{"id": each.ID} for each in answer.leases]},
    "endpoint-health": _health,
    "endpoint-status": _endpoints("Status"),
    "endpoint-hashkv": _endpoints("HashKV"),
}


def _hex_members(answer: Any) -> str:
    """Format `member list --hex`. Upstream builds this text by concatenation, and does not escape the names."""
    header = answer.header
    out = f'{{"header":{{"cluster_id":"{header.cluster_id:x}","member_id":"{header.member_id:x}",'
    out += f'"raft_term":{header.raft_term}}}'
    items = [
        f'{{"ID":"{each.ID:x}","name":"{each.name}","peerURLs":{to_json(list(each.peerURLs) or None)},'
        f'"clientURLs":{to_json(list(each.clientURLs) or None)}}}'
        for each in answer.members
    ]
    return out + (',"members":[' + ",".join(items) + "]" if items else "") + "}"


class JsonPrinter(Printer):
    """Prints one JSON value per line."""

    name = "json"

    def show(self, kind: str, answer: Any, *extra: Any) -> None:  # noqa: ARG002
        if kind == "member-list" and self.hexadecimal:
            text = _hex_members(answer)
        elif isinstance(answer, SimpleNamespace):
            text = plain(answer)
        elif kind == "watch":
            text = _watch(answer)
        elif kind in KINDS:
            text = to_json(KINDS[kind](answer))
        else:
            text = _range(answer) if answer.DESCRIPTOR.name == "RangeResponse" else to_json(message(answer))
        write(text.encode() + b"\n")
