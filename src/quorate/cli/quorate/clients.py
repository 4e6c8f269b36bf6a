"""`quorate clients`: list the client connections of all members."""

from collections.abc import Sequence

from quorate.base.units import SECOND, human_bytes
from quorate.cli.framework.program import bad_args
from quorate.cli.framework.terminal import clean, columns
from quorate.cli.quorate.shared.hints import plural
from quorate.cli.quorate.shared.reports import as_json, fetch_reports, milliseconds, sort_order, warn_of_failures
from quorate.cli.shared.access import access_of, simple_or_json
from quorate.cli.shared.context import Context
from quorate.client.ranges import range_text
from quorate.ops.probe.clients import ORDERS, fetch_clients, merged, user_text
from quorate.proto.clients_pb2 import ClientActivity, ClientsResponse

LIMIT_MAX = 1000


def run(context: Context) -> None:
    """List the clients of all members."""
    wants_json = simple_or_json(context)
    order, limit = sort_order(context, ORDERS), context.number("limit")
    if not 1 <= limit <= LIMIT_MAX:
        raise bad_args(f"--limit must be between 1 and {LIMIT_MAX}")
    reports = fetch_reports(context, fetch_clients(access_of(context), order, limit))
    responses = [each.response for each in reports if each.response]
    rows = merged(reports, order)[:limit]
    totals = {
        "connections": sum(each.connections for each in responses),
        "omitted": sum(len(each.clients) + each.omitted for each in responses) - len(rows),
    }
    context.print(as_json("clients", rows, totals, reports) if wants_json else clients_text(rows, responses))
    warn_of_failures(reports)


def clients_text(rows: Sequence[tuple[str, ClientActivity]], responses: Sequence[ClientsResponse]) -> str:
    """Format the clients as a table, followed by their delayed writes, stalled watches and large lists."""
    table: list[tuple[str, ...]] = [
        ("MEMBER", "ADDRESS", "USER", "VIA", "REQ/S", "IN/S", "OUT/S", "WATCHES", "BACKLOG", "LAG")
    ]
    delayed = [("WAITING", "DELAYED/S", "MEAN WAIT", "ADDRESS", "USER")]
    stalled = [("STALLED", "ADDRESS", "WATCH")]
    lists = [("LISTS", "SIZE", "ADDRESS", "USER", "RANGE")]
    for member, each in rows:
        address = clean(f"{each.address} ({each.closed} closed)" if each.closed else each.address)
        user = user_text(each) or "-"
        sizes = [human_bytes(round(rate)) for rate in (each.received_rate, each.sent_rate)]
        state = [str(each.watches), human_bytes(each.backlog_bytes), str(each.lag_revisions)]
        rate = _rate(each.request_rate)
        table.append((clean(member), address, user, clean(each.protocol), rate, *sizes, *state))
        if each.waiting_writes or each.delayed_write_rate:
            wait = milliseconds(each.mean_admission_nanos) if each.delayed_write_rate else "-"
            delayed.append((str(each.waiting_writes), _rate(each.delayed_write_rate), wait, address, user))
        if each.stalled_nanos:
            stalled.append(
                (f"{each.stalled_nanos // SECOND} s", address, range_text(each.watch_key, each.watch_range_end))
            )
        for one in each.lists:
            lists.append((str(one.count), human_bytes(one.size), address, user, range_text(one.key, one.range_end)))
    parts = [columns(table, "<<<<>>>>>>")]
    if len(delayed) > 1:
        parts.append("Writes that wait for admission:\n" + columns(delayed, ">>><<"))
    if len(stalled) > 1:
        parts.append("Watches that are not being read:\n" + columns(stalled, "><<"))
    if len(lists) > 1:
        parts.append("Large lists in the last minute:\n" + columns(lists, ">><<<"))
    omitted = sum(len(each.clients) + each.omitted for each in responses) - len(rows)
    connections = sum(each.connections for each in responses)
    summary = f"{plural(connections, 'open connection')} on {plural(len(responses), 'member')}"
    parts.append(summary + (f"; {plural(omitted, 'row')} not shown (see --limit)\n" if omitted else "\n"))
    return "\n".join(parts)


def _rate(per_second: float) -> str:
    return f"{per_second:.{int(per_second < 10)}f}"
