"""`quorate slow`: list the recent slow requests of all members."""

from collections.abc import Sequence
from datetime import datetime

from quorate.base.gotext import format_duration
from quorate.base.units import SECOND, human_bytes
from quorate.cli.framework.program import bad_args
from quorate.cli.framework.terminal import clean, columns
from quorate.cli.quorate.shared.hints import plural
from quorate.cli.quorate.shared.reports import as_json, fetch_reports, milliseconds, sort_order, warn_of_failures
from quorate.cli.shared.access import access_of, simple_or_json
from quorate.cli.shared.context import Context
from quorate.client.ranges import range_text
from quorate.ops.probe.clients import fetch_slow, phases, user_text
from quorate.proto.clients_pb2 import SlowCall, SlowResponse


def run(context: Context) -> None:
    """List the recent slow requests of all members."""
    wants_json = simple_or_json(context)
    order, limit = sort_order(context, ("time", "duration")), context.number("limit")
    if limit < 1:
        raise bad_args("--limit must be at least 1")
    reports = fetch_reports(context, fetch_slow(access_of(context)))
    responses = [each.response for each in reports if each.response]
    rows = [(each.name, call) for each in reports if each.response for call in each.response.calls]
    rows.sort(key=lambda row: row[1].start_unix_nanos if order == "time" else row[1].total_nanos, reverse=True)
    del rows[limit:]
    totals = {"total": sum(each.total for each in responses)}
    context.print(as_json("requests", rows, totals, reports) if wants_json else slow_text(rows, responses))
    warn_of_failures(reports)


def slow_text(rows: Sequence[tuple[str, SlowCall]], responses: Sequence[SlowResponse]) -> str:
    """Format the slow requests as a table with two lines each: the times, and below them the request."""
    threshold = format_duration(min(each.threshold_nanos for each in responses))
    if not rows:
        return f"No request has taken longer than {threshold} since the members started.\n"
    table = [["STARTED", "MEMBER", "TOTAL", *[phase.upper() for phase in phases(SlowCall())], "OUTCOME"]]
    for member, call in rows:
        started = datetime.fromtimestamp(call.start_unix_nanos // SECOND)
        times = [milliseconds(each) for each in (call.total_nanos, *phases(call).values())]
        table.append([f"{started:%m-%d %H:%M:%S}", clean(member), *times, clean(call.outcome)])
    head, *lines = columns(table, "<<>>>>>>><").splitlines()
    parts = [head]
    for line, (_, call) in zip(lines, rows, strict=True):
        keys = f" {range_text(call.key, call.range_end)}" if call.key else ""
        user = f" ({user_text(call)})" if user_text(call) else ""
        sizes = f"{human_bytes(call.request_bytes)} in, {human_bytes(call.response_bytes)} out"
        parts += [line, f"  {clean(call.method)}{keys} from {clean(call.address)}{user}: {sizes}"]
    total = plural(sum(each.total for each in responses), "request")
    return "\n".join(
        [*parts, "", f"Showing {len(rows)} of {total} slower than {threshold} since the members started.\n"]
    )
