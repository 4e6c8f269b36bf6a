"""Data for the Audit page: one page of the members' merged audit logs. The members check the user's permissions."""

import json
from collections.abc import Mapping
from typing import Any

from starlette.exceptions import HTTPException

from quorate.client import EtcdError, PermissionDeniedError
from quorate.client.ranges import span
from quorate.console.urls import range_json
from quorate.errors import INVALID_ARGUMENT
from quorate.ops.keys.audit import OFF, ON, UNREACHABLE, UPSTREAM, search
from quorate.ops.probe.access import Access
from quorate.proto.audit_pb2 import AuditRecord

PAGE = 100
GAPS = 5  # the newest
_OPS = {"put": "put", "deleterange": "delete"}  # the filters that also find these operations in transactions
_FIELDS = ("revision", "user", "cert", "method", "op", "deleted", "lease", "target", "outcome", "error", "history")


async def page(access: Access, params: Mapping[str, bytes]) -> dict[str, Any]:
    """Return the newest records that match `key` (with `prefix`), `user` and `method`, for JSON.

    `older` in the result continues the search when it is passed as a parameter. Raises EtcdError, HTTPException or
    ValueError.
    """
    key, end = params.get("key", b""), b""
    if key and params.get("prefix"):
        key, end = span(key, None, prefix=True)
    user, method = [params.get(name, b"").decode() for name in ("user", "method")]
    cursors = _cursors(params.get("older"))
    op = _OPS.get(method.lower())

    def is_that_write(record: AuditRecord) -> bool:
        return record.method.lower() == method.lower() or (record.method, record.op) == ("Txn", op)

    exact, keep = ("", is_that_write) if op else (method, None)
    try:
        found = await search(access, key, end, user=user, method=exact, limit=PAGE, cursors=cursors, keep=keep)
    except EtcdError as error:
        if error.code == INVALID_ARGUMENT and not isinstance(error, PermissionDeniedError):
            raise HTTPException(400, error.text.removeprefix("quorate: ")) from None
        raise
    names = {each.id: each.name for each in found.members}
    return {
        "rows": [_as_json(each, names.get(each.member) or each.member) for each in found.records],
        "older": json.dumps(found.cursors, separators=(",", ":")) if found.cursors else "",
        "gaps": [
            {"first": gap.first_revision, "last": gap.last_revision, "reason": gap.reason} for gap in found.gaps[:GAPS]
        ],
        "has_rules": any(each.has_rules for each in found.members),
        "reporting": sum(each.state == ON for each in found.members),
        "off": [each.name for each in found.members if each.state == OFF],
        "upstream": [each.name for each in found.members if each.state == UPSTREAM],
        "failed": [{"name": each.name, "error": each.error} for each in found.members if each.state == UNREACHABLE],
    }


def _cursors(text: bytes | None) -> dict[str, str]:
    """Parse the `older` parameter. Raises ValueError."""
    found = json.loads(text or b"{}")
    if not isinstance(found, dict) or not all(isinstance(each, str) for each in found.values()):
        raise ValueError("older")
    return found


def _as_json(record: AuditRecord, member: str) -> dict[str, Any]:
    return {
        **{name: getattr(record, name) for name in _FIELDS},
        "at": record.unix_nanos / 1e9,
        "address": record.client,
        "member": member,
        "range": range_json(record.key, record.range_end),
        "truncated": record.truncated,
        "count": record.count,
    }
