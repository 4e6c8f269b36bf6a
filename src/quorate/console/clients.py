"""Data for the Clients page: the connections and the slow requests of all members."""

from collections.abc import Sequence
from typing import Any

from starlette.exceptions import HTTPException

from quorate.client import PermissionDeniedError
from quorate.console.urls import range_json
from quorate.errors import PERMISSION_DENIED
from quorate.ops.probe.access import Access
from quorate.ops.probe.clients import (
    NEEDS_ROOT,
    ORDERS,
    UNSUPPORTED,
    MemberResponse,
    fetch_clients,
    fetch_slow,
    merged,
    phases,
)
from quorate.proto.clients_pb2 import ClientActivity, SlowCall

ROWS = 100  # of all members together


async def connections(access: Access, order: str) -> dict[str, Any]:
    """Return the first clients in one of the ORDERS, for JSON. Raises EtcdError or HTTPException."""
    if order not in ORDERS:
        raise HTTPException(400, f"unknown sort order; use one of {', '.join(ORDERS)}")
    reports = await fetch_clients(access, order, ROWS)
    responses = [each.response for each in reports if each.response]
    rows = merged(reports, order)
    return {
        **_members(reports),
        "rows": [_client(member, each) for member, each in rows[:ROWS]],
        "connections": sum(each.connections for each in responses),
        "omitted": len(rows[ROWS:]) + sum(each.omitted for each in responses),
    }


async def slow_requests(access: Access) -> dict[str, Any]:
    """Return the latest slow requests, for JSON. Raises EtcdError."""
    reports = await fetch_slow(access)
    responses = [each.response for each in reports if each.response]
    rows = [(each.name, call) for each in reports if each.response for call in each.response.calls]
    rows.sort(key=lambda row: -row[1].start_unix_nanos)
    return {
        **_members(reports),
        "rows": [_call(member, each) for member, each in rows[:ROWS]],
        "total": sum(each.total for each in responses),
        "threshold_s": min([each.threshold_nanos for each in responses], default=0) / 1e9,
    }


def _members(reports: Sequence[MemberResponse[Any]]) -> dict[str, Any]:
    """Return which members did not report, and why. Raises PermissionDeniedError."""
    if any(each.error == NEEDS_ROOT for each in reports):
        raise PermissionDeniedError(PERMISSION_DENIED, NEEDS_ROOT)
    return {
        "reporting": sum(not each.error for each in reports),
        "upstream": [each.name for each in reports if each.error == UNSUPPORTED],
        "failed": [{"name": each.name, "error": each.error} for each in reports if each.error not in ("", UNSUPPORTED)],
    }


def _client(member: str, client: ClientActivity) -> dict[str, Any]:
    return {
        "member": member,
        "user": client.user,
        "cert": client.common_name,
        "address": client.address,
        "protocol": client.protocol,
        "closed": client.closed,
        "request_rate": client.request_rate,
        "sent_rate": client.sent_rate,
        "received_rate": client.received_rate,
        "requests": client.requests,
        "sent_bytes": client.sent_bytes,
        "received_bytes": client.received_bytes,
        "waiting_writes": client.waiting_writes,
        "delayed_write_rate": client.delayed_write_rate,
        "mean_admission_s": client.mean_admission_nanos / 1e9,
        "watches": client.watches,
        "backlog_bytes": client.backlog_bytes,
        "lag_revisions": client.lag_revisions,
        "stalled_s": client.stalled_nanos / 1e9,
        "watched": range_json(client.watch_key, client.watch_range_end),
        "lists": [
            {"range": range_json(each.key, each.range_end), "count": each.count, "size": each.size}
            for each in client.lists
        ],
    }


def _call(member: str, call: SlowCall) -> dict[str, Any]:
    return {
        "member": member,
        "at": call.start_unix_nanos / 1e9,
        "user": call.user,
        "cert": call.common_name,
        "address": call.address,
        "method": call.method,
        "range": range_json(call.key, call.range_end),
        "request_bytes": call.request_bytes,
        "response_bytes": call.response_bytes,
        "outcome": call.outcome,
        "total_s": call.total_nanos / 1e9,
        "phases": {name: time_ns / 1e9 for name, time_ns in phases(call).items()},
    }
