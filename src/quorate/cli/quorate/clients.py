"""`quorate clients` and `quorate slow`: list the client connections and the slow requests of all members."""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import Collection, Coroutine, Sequence
from datetime import datetime
from typing import Any, TypeVar

from google.protobuf.message import Message

from quorate.base.gotext import format_duration
from quorate.base.units import MILLISECOND, SECOND, human_bytes
from quorate.cli.etcdctl.access import access_of, simple_or_json
from quorate.cli.etcdctl.context import Context
from quorate.cli.framework.program import ERROR, ExitError, bad_args
from quorate.cli.framework.terminal import clean, columns
from quorate.client.errors import EtcdError
from quorate.ops.probe.clients import ORDERS, Report, fetch_clients, fetch_slow, merged, range_text, user_text
from quorate.proto.clients_pb2 import ClientActivity, ClientsResponse, SlowCall, SlowResponse

R = TypeVar("R")

LIMIT_MAX = 1000
PHASES = ("queue", "consensus", "fsync", "apply", "send")


def clients(context: Context) -> None:
    """List the clients of all members."""
    wants_json, order, limit = simple_or_json(context), _order(context, ORDERS), context.number("limit")
    if not 1 <= limit <= LIMIT_MAX:
        raise bad_args(f"--limit must be between 1 and {LIMIT_MAX}")
    reports = _fetch(context, fetch_clients(access_of(context), order, limit))
    responses = [each.response for each in reports if each.response]
    rows = merged(reports, order)[:limit]
    totals = {
        "connections": sum(each.connections for each in responses),
        "omitted": sum(len(each.clients) + each.omitted for each in responses) - len(rows),
    }
    context.print(_as_json("clients", rows, totals, reports) if wants_json else clients_text(rows, responses))
    _warn(reports)


def slow(context: Context) -> None:
    """List the recent slow requests of all members."""
    wants_json, order, limit = simple_or_json(context), _order(context, ("time", "duration")), context.number("limit")
    if limit < 1:
        raise bad_args("--limit must be at least 1")
    reports = _fetch(context, fetch_slow(access_of(context)))
    responses = [each.response for each in reports if each.response]
    rows = [(each.name, call) for each in reports if each.response for call in each.response.calls]
    rows.sort(key=lambda row: row[1].start_unix_nanos if order == "time" else row[1].total_nanos, reverse=True)
    del rows[limit:]
    totals = {"total": sum(each.total for each in responses)}
    context.print(_as_json("requests", rows, totals, reports) if wants_json else slow_text(rows, responses))
    _warn(reports)


def _order(context: Context, orders: Collection[str]) -> str:
    order = context.text("sort")
    if order not in orders:
        raise bad_args(f'unknown --sort "{clean(order)}"; use one of {", ".join(orders)}')
    return order


def _fetch(context: Context, fetching: Coroutine[Any, Any, list[Report[R]]]) -> list[Report[R]]:
    """Return the members' reports. Raises ExitError if none of them has a response."""
    try:
        reports = asyncio.run(fetching)
    except EtcdError as error:
        raise ExitError(ERROR, f"{clean(error.text)} (endpoints: {','.join(context.endpoints())})") from None
    if all(each.response is None for each in reports):
        raise ExitError(ERROR, "\n".join(_failures(reports)))
    return reports


def _failures(reports: Sequence[Report[R]]) -> list[str]:
    names: dict[str, list[str]] = {}
    for each in reports:
        if each.response is None:
            names.setdefault(each.error, []).append(each.name)
    return [clean(f"{', '.join(members)}: {error}") for error, members in names.items()]


def _warn(reports: Sequence[Report[R]]) -> None:
    sys.stdout.flush()
    sys.stderr.writelines([f"not included: {line}\n" for line in _failures(reports)])


def clients_text(rows: Sequence[tuple[str, ClientActivity]], responses: Sequence[ClientsResponse]) -> str:
    """Format the clients as a table, followed by their stalled watches and their large lists."""
    table: list[tuple[str, ...]] = [
        ("MEMBER", "ADDRESS", "USER", "VIA", "REQ/S", "IN/S", "OUT/S", "WATCHES", "BACKLOG", "LAG")
    ]
    stalled = [("STALLED", "ADDRESS", "WATCH")]
    lists = [("LISTS", "SIZE", "ADDRESS", "USER", "RANGE")]
    for member, each in rows:
        address = clean(f"{each.address} ({each.closed} closed)" if each.closed else each.address)
        user = user_text(each) or "-"
        sizes = [human_bytes(round(rate)) for rate in (each.received_rate, each.sent_rate)]
        state = [str(each.watches), human_bytes(each.backlog_bytes), str(each.lag_revisions)]
        rate = f"{each.request_rate:.{int(each.request_rate < 10)}f}"
        table.append((clean(member), address, user, clean(each.protocol), rate, *sizes, *state))
        if each.stalled_nanos:
            stalled.append(
                (f"{each.stalled_nanos // SECOND} s", address, range_text(each.watch_key, each.watch_range_end))
            )
        for one in each.lists:
            lists.append((str(one.count), human_bytes(one.size), address, user, range_text(one.key, one.range_end)))
    parts = [columns(table, "<<<<>>>>>>")]
    if len(stalled) > 1:
        parts.append("Watches that are not being read:\n" + columns(stalled, "><<"))
    if len(lists) > 1:
        parts.append("Large lists in the last minute:\n" + columns(lists, ">><<<"))
    omitted = sum(len(each.clients) + each.omitted for each in responses) - len(rows)
    connections = sum(each.connections for each in responses)
    summary = f"{_counted(connections, 'open connection')} on {_counted(len(responses), 'member')}"
    parts.append(summary + (f"; {_counted(omitted, 'row')} not shown (see --limit)\n" if omitted else "\n"))
    return "\n".join(parts)


def slow_text(rows: Sequence[tuple[str, SlowCall]], responses: Sequence[SlowResponse]) -> str:
    """Format the slow requests as a table with two lines each: the times, and below them the request."""
    threshold = format_duration(min(each.threshold_nanos for each in responses))
    if not rows:
        return f"No request has taken longer than {threshold} since the members started.\n"
    table = [["STARTED", "MEMBER", "TOTAL", *[phase.upper() for phase in PHASES], "OUTCOME"]]
    for member, call in rows:
        started = datetime.fromtimestamp(call.start_unix_nanos // SECOND)
        times = [_milliseconds(getattr(call, f"{phase}_nanos")) for phase in ("total", *PHASES)]
        table.append([f"{started:%m-%d %H:%M:%S}", clean(member), *times, clean(call.outcome)])
    head, *lines = columns(table, "<<>>>>>><").splitlines()
    parts = [head]
    for line, (_, call) in zip(lines, rows, strict=True):
        keys = f" {range_text(call.key, call.range_end)}" if call.key else ""
        user = f" ({user_text(call)})" if user_text(call) else ""
        sizes = f"{human_bytes(call.request_bytes)} in, {human_bytes(call.response_bytes)} out"
        parts += [line, f"  {clean(call.method)}{keys} from {clean(call.address)}{user}: {sizes}"]
    total = _counted(sum(each.total for each in responses), "request")
    return "\n".join(
        [*parts, "", f"Showing {len(rows)} of {total} slower than {threshold} since the members started.\n"]
    )


def _milliseconds(duration_ns: int) -> str:
    return f"{duration_ns / MILLISECOND:.0f}ms"


def _counted(count: int, noun: str) -> str:
    return f"{count} {noun}{'s' * (count != 1)}"


def _as_json(
    name: str, rows: Sequence[tuple[str, Message]], totals: dict[str, int], reports: Sequence[Report[R]]
) -> str:
    listed = [{"member": member, **_fields(each)} for member, each in rows]
    failed = [{"member": each.name, "error": each.error} for each in reports if each.response is None]
    return json.dumps({name: listed, **totals, "errors": failed}) + "\n"


def _fields(message: Message) -> dict[str, object]:
    """Return all fields of a message. Unlike in protobuf's JSON, integers stay numbers and keys are text."""
    fields: dict[str, object] = {}
    for field in message.DESCRIPTOR.fields:
        value = getattr(message, field.name)
        if isinstance(value, bytes):
            value = value.decode(errors="backslashreplace")
        elif field.message_type is not None:
            value = [_fields(each) for each in value]
        fields[field.json_name] = value
    return fields
