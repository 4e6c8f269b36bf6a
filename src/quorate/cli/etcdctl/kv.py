"""The `put`, `get`, `del` and `compaction` commands."""

import sys
import time

from quorate.base.gotext import encode, quote
from quorate.cli.etcdctl.context import Context
from quorate.cli.framework.flags import FlagSet, parse_int64
from quorate.cli.framework.program import BAD_FEATURE, ERROR, ExitError, bad_args
from quorate.client.kv_codec import DELETE_RANGE_FIELDS, PUT_FIELDS, RANGE_FIELDS, Request
from quorate.client.ranges import span
lazy from quorate.cli.etcdctl.printers.simple import SimplePrinter
lazy from quorate.cli.shared.timespec import revision_then
lazy from quorate.client import methods
lazy from quorate.proto import rpc_pb2 as pb

WARNING_S = 2
NEEDS_VALUE = "put command needs 1 argument and input from stdin or 2 arguments"
# RangeRequest's SortOrder and SortTarget
_ORDERS = {"": 0, "ASCEND": 1, "DESCEND": 2}
_TARGETS = {"KEY": 0, "VERSION": 1, "CREATE": 2, "MODIFY": 3, "VALUE": 4}


def hex_id(word: str, text: str) -> int:
    """Parse a hexadecimal lease ID. `text` is the format of the error."""
    try:
        return parse_int64(word, 16)
    except ValueError as error:
        raise bad_args(text.format(error)) from None


def put_request(flags: FlagSet, stdin: bytes | None) -> Request:
    """Build a put request. A missing value is taken from `stdin`, or from the process's stdin if that is None."""
    args = flags.args
    if not args:
        raise bad_args(NEEDS_VALUE)
    ignore_value = flags.on("ignore-value")
    if ignore_value and len(args) > 1:
        raise bad_args("put command needs only 1 argument when 'ignore-value' is set")
    value = b""
    if not ignore_value:
        if len(args) > 1:
            value = encode(args[1])
        else:
            value = sys.stdin.buffer.read() if stdin is None else stdin
            if not value:
                raise bad_args(NEEDS_VALUE)
    return Request(
        PUT_FIELDS,
        key=encode(args[0]),
        value=value,
        lease=hex_id(flags.text("lease"), "bad lease ID ({}), expecting ID in Hex"),
        prev_kv=flags.on("prev-kv"),
        ignore_value=ignore_value,
        ignore_lease=flags.on("ignore-lease"),
    )


def serializable(consistency: str) -> bool:
    """Return whether a --consistency value asks for a serializable read."""
    if consistency not in ("s", "l"):
        raise ExitError(BAD_FEATURE, f"unknown consistency flag {quote(consistency)}")
    return consistency == "s"


def get_request(flags: FlagSet) -> Request:
    args = flags.args
    if not args:
        raise bad_args("get command needs one argument as key and an optional argument as range_end")
    prefix, from_key = flags.on("prefix"), flags.on("from-key")
    if prefix and from_key:
        raise bad_args("`--prefix` and `--from-key` cannot be set at the same time, choose one")
    if flags.on("keys-only") and flags.on("count-only"):
        raise bad_args("`--keys-only` and `--count-only` cannot be set at the same time, choose one")
    is_serializable = serializable(flags.text("consistency"))
    if len(args) > 1 and (prefix or from_key):
        raise bad_args("too many arguments, only accept one argument when `--prefix` or `--from-key` is set")
    order, target = _sorting(flags.text("order"), flags.text("sort-by"))
    start, end = span(encode(args[0]), encode(args[1]) if len(args) > 1 else None, prefix, from_key)
    bounds = {}
    for kind in ("Create", "Mod"):
        low, high = (max(flags.number(f"{side}-{kind.lower()}-rev"), 0) for side in ("min", "max"))
        if 0 < high < low:
            raise ExitError(BAD_FEATURE, f"getMin{kind}Rev(={low}) > getMax{kind}Rev(={high})")
        bounds[kind] = (low, high)
    return Request(
        RANGE_FIELDS,
        key=start,
        range_end=end,
        limit=flags.number("limit"),
        revision=max(flags.number("rev"), 0),
        sort_order=order,
        sort_target=target,
        serializable=is_serializable,
        keys_only=flags.on("keys-only"),
        count_only=flags.on("count-only"),
        min_create_revision=bounds["Create"][0],
        max_create_revision=bounds["Create"][1],
        min_mod_revision=bounds["Mod"][0],
        max_mod_revision=bounds["Mod"][1],
    )


def _sorting(order: str, target: str) -> tuple[int, int]:
    chosen = _ORDERS.get(order.upper())
    if chosen is None:
        raise ExitError(BAD_FEATURE, f"bad sort order {order}")
    by = _TARGETS.get(target.upper() or "KEY")
    if by is None:
        raise ExitError(BAD_FEATURE, f"bad sort target {target}")
    # Keys are returned in ascending order anyway, so etcd's client omits this sort.
    if by == _TARGETS["KEY"] and chosen == _ORDERS["ASCEND"]:
        chosen = _ORDERS[""]
    return chosen, by


def delete_request(flags: FlagSet) -> Request:
    """Build a delete request. For a range without --range, first warn and wait, as upstream does."""
    args = flags.args
    if not args or len(args) > 2:
        raise bad_args("del command needs one argument as key and an optional argument as range_end")
    prefix, from_key = flags.on("prefix"), flags.on("from-key")
    if prefix and from_key:
        raise bad_args("`--prefix` and `--from-key` cannot be set at the same time, choose one")
    if len(args) > 1:
        if prefix or from_key:
            raise bad_args("too many arguments, only accept one argument when `--prefix` or `--from-key` is set")
        if not flags.on("range"):
            sys.stderr.write(
                f"Warning: Keys between {quote(args[0])} and {quote(args[1])} will be deleted. Please interrupt the "
                "command within next 2 seconds to cancel. You can provide `--range` flag to avoid the delay.\n"
            )
            sys.stderr.flush()
            time.sleep(WARNING_S)
    start, end = span(encode(args[0]), encode(args[1]) if len(args) > 1 else None, prefix, from_key)
    return Request(DELETE_RANGE_FIELDS, key=start, range_end=end, prev_kv=flags.on("prev-kv"))


def put(context: Context) -> None:
    request = put_request(context, None)
    context.answer("put", context.method("PUT"), request)


def get(context: Context) -> None:
    request = get_request(context)
    if context.text("at"):
        if request.fields["revision"]:
            raise bad_args("`--at` and `--rev` cannot be set at the same time, choose one")
        request.fields["revision"] = revision_then(context, context.text("at"))
    answer = context.call(context.method("RANGE_STREAM" if context.on("stream") else "RANGE"), request)
    printer = context.printer
    if context.on("count-only") and printer.name != "fields":
        raise bad_args("--count-only is only for `--write-out=fields`")
    if context.on("print-value-only"):
        if not isinstance(printer, SimplePrinter):
            raise bad_args("print-value-only is only for `--write-out=simple`")
        printer.value_only = True
    printer.keys_only = context.on("keys-only")
    printer.show("get", answer)


def delete(context: Context) -> None:
    context.answer("delete", context.method("DELETE_RANGE"), delete_request(context))


def compaction(context: Context) -> None:
    context.expect(1, "compaction command needs 1 argument")
    try:
        revision = parse_int64(context.args[0], 10)
    except ValueError as error:
        raise ExitError(ERROR, str(error)) from None
    physical = context.on("physical")
    context.call(methods.COMPACT, pb.CompactionRequest(revision=revision, physical=physical), limited=not physical)
    context.print(f"compacted revision {revision}\n")
