"""The fields format: one `"Name" : value` per line (etcd: etcdctl/ctlv3/command/printer_fields.go)."""

from collections.abc import Callable
from typing import Any

from quorate.base.gotext import encode, quote
from quorate.cli.etcdctl.printers import ALARMS, Printer, write
from quorate.cli.shared.formats import lease_id

PERMISSIONS = ("READ", "WRITE", "READWRITE")
HEADER_ONLY = (
    "revoke", "role-add", "role-delete", "role-grant", "role-revoke", "user-add", "user-passwd", "user-grant",
    "user-revoke", "user-delete",
)  # fmt: skip


class FieldsPrinter(Printer):
    """Lines of names and values."""

    name = "fields"

    def show(self, kind: str, answer: Any, *extra: Any) -> None:  # noqa: ARG002
        if kind not in KINDS:
            raise self.unsupported()
        lines = [] if kind.startswith("endpoint-") else self.header(answer)
        write(encode("".join([line + "\n" for line in lines + KINDS[kind](self, answer)])))

    def header(self, answer: Any) -> list[str]:
        """Return the lines of a response's header."""
        revision = " Revision" if answer.header.revision > 0 else ""
        return self.fields(answer.header, f"ClusterID MemberID{revision} RaftTerm")

    def pair(self, kv: Any, prefix: str = "") -> str:
        """Return the lines of a KeyValue as one text. `fields` would take most of the time of a long list."""
        return (
            f'"{prefix}Key" : {quote(kv.key)}\n"{prefix}CreateRevision" : {kv.create_revision}\n'
            f'"{prefix}ModRevision" : {kv.mod_revision}\n"{prefix}Version" : {kv.version}\n'
            f'"{prefix}Value" : {quote(kv.value)}\n'
            f'"{prefix}Lease" : {lease_id(kv.lease) if self.hexadecimal else kv.lease}'
        )

    def fields(self, message: Any, names: str, prefix: str = "") -> list[str]:
        """Return one line per named field, or per item of a list. Names match protobuf's, ignoring case and "_"."""
        known = {field.name.replace("_", "").lower(): field.name for field in message.DESCRIPTOR.fields}
        lines = []
        for name in names.split():
            several = name.lower() not in known
            value = getattr(message, known[f"{name.lower()}s" if several else name.lower()])
            for each in value if several else [value]:
                shown = each
                if self.hexadecimal and name in ("ClusterID", "MemberID", "ID", "Lease"):
                    is_lease = name == "Lease" or (name == "ID" and message.DESCRIPTOR.name != "Member")
                    shown = lease_id(each) if is_lease else f"{each:x}"
                elif isinstance(each, str | bytes):
                    shown = quote(each)
                elif isinstance(each, bool):
                    shown = str(each).lower()
                lines.append(f'"{prefix}{name}" : {shown}')
        return lines


def _get(out: FieldsPrinter, answer: Any) -> list[str]:
    return [*map(out.pair, answer.kvs), *out.fields(answer, "More Count")]


def _put(out: FieldsPrinter, answer: Any) -> list[str]:
    return [out.pair(answer.prev_kv, "Prev")] if answer.HasField("prev_kv") else []


def _delete(out: FieldsPrinter, answer: Any) -> list[str]:
    before = [out.pair(kv, "Prev") for kv in answer.prev_kvs]
    return [*out.fields(answer, "Deleted"), *before]


def _txn(out: FieldsPrinter, answer: Any) -> list[str]:
    lines = out.fields(answer, "Succeeded")
    parts = {"response_range": _get, "response_put": _put, "response_delete_range": _delete}
    for each in answer.responses:
        kind = each.WhichOneof("response")
        if kind in parts:
            part = getattr(each, kind)
            lines += [*out.header(part), *parts[kind](out, part)]
    return lines


def _watch(out: FieldsPrinter, answer: Any) -> list[str]:
    lines = []
    for event in answer.events:
        lines += [f'"Type" : {"DELETE" if event.type else "PUT"}', *_put(out, event), out.pair(event.kv)]
    return lines


def _health(_: FieldsPrinter, found: Any) -> list[str]:
    return [
        f'"Endpoint" : {quote(each.endpoint)}\n"Health" : {str(each.health).lower()}\n"Took" : {each.took}\n'
        f'"Error" : {each.error}\n'
        for each in found
    ]


def _status(out: FieldsPrinter, found: Any) -> list[str]:
    lines = []
    names = "Version StorageVersion DBSize DBSizeInUse DBSizeQuota Leader IsLearner RaftIndex RaftAppliedIndex"
    for endpoint, status in found:
        lines += [*out.header(status), *out.fields(status, names)]
        lines += [f'"Errors" : [{" ".join(status.errors)}]', f'"Endpoint" : {quote(endpoint)}']
        lines += [*out.fields(status.downgradeInfo, "TargetVersion Enabled", "Downgrade"), ""]
    return lines


def _hashes(out: FieldsPrinter, found: Any) -> list[str]:
    lines = []
    for endpoint, answer in found:
        lines += [*out.header(answer), f'"Endpoint" : {quote(endpoint)}', *out.fields(answer, "Hash HashRevision"), ""]
    return lines


def _alarms(out: FieldsPrinter, answer: Any) -> list[str]:
    lines = []
    for alarm in answer.alarms:
        lines += [*out.fields(alarm, "MemberID"), f'"AlarmType" : {ALARMS.get(alarm.alarm, alarm.alarm)}', ""]
    return lines


def _role(out: FieldsPrinter, answer: Any) -> list[str]:
    lines = []
    for perm in answer.perm:
        lines += [f'"PermType" :  {PERMISSIONS[perm.permType]}', *out.fields(perm, "Key RangeEnd")]
    return lines


KINDS: dict[str, Callable[[FieldsPrinter, Any], list[str]]] = {
    **dict.fromkeys(HEADER_ONLY, lambda *_: []),
    "get": _get,
    "put": _put,
    "delete": _delete,
    "txn": _txn,
    "watch": _watch,
    "grant": lambda out, answer: out.fields(answer, "ID TTL"),
    "keep-alive": lambda out, answer: out.fields(answer, "ID TTL"),
    "time-to-live": lambda out, answer: out.fields(answer, "ID TTL GrantedTTL Key"),
    "leases": lambda out, answer: [line for each in answer.leases for line in out.fields(each, "ID")],
    "member-list": lambda out, answer: [
        line for each in answer.members for line in [*out.fields(each, "ID Name PeerURL ClientURL IsLearner"), ""]
    ],
    "endpoint-health": _health,
    "endpoint-status": _status,
    "endpoint-hashkv": _hashes,
    "alarm": _alarms,
    "role-get": _role,
    "role-list": lambda _, answer: ['"Roles" :' + "".join([" " + quote(role) for role in answer.roles])],
}
