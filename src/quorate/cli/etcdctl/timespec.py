"""Times as people write them: "10 minutes ago", 90m, 14:05, 2026-12-21T14:05:00Z."""

from __future__ import annotations

import re
import sys
from datetime import datetime, time, timedelta

from quorate.cli.etcdctl.access import ask
from quorate.cli.etcdctl.context import Context
from quorate.cli.framework.program import ERROR, ExitError, bad_args
from quorate.ops.keys.times import UnknownTimeError, revision_at

FORMS = '"10 minutes ago", 90m, 14:05, "2026-12-21 14:05" or 2026-12-21T14:05:00Z'
_UNITS = {"s": 1, "m": 60, "h": 3600, "d": 86400}
_PART = re.compile(r"(\d+)\s*(seconds?|minutes?|mins?|hours?|days?|[smhd])(?=\W|\d|$)\s*")
_CLOCK = re.compile(r"(\d{1,2}):(\d\d)(?::(\d\d))?")
_WRITTEN = re.compile(r"(^|[ T])\d{1,2}:\d\d(?P<second>:\d\d)?(?P<fraction>[.,]\d)?")  # how exact a time is


def parse_when(text: str, now: datetime) -> datetime:
    """Return the time that is meant, in this machine's zone where the text has none. Raises ValueError, OverflowError.

    A time of day is the last one: today's, or yesterday's when that is still to come. One to the second, as `history`
    shows it, means the end of that second, and one to the minute the end of that minute, but none after `now`.
    """
    text = text.strip()
    ago = text.removesuffix("ago").strip()
    parts = _PART.findall(ago)
    if parts and not _PART.sub("", ago):
        return now - timedelta(seconds=sum(int(number) * _UNITS[unit[0]] for number, unit in parts))
    clock = _CLOCK.fullmatch(text)
    if clock:
        hour, minute, second = [int(each or 0) for each in clock.groups()]
        today = datetime.combine(now.astimezone(), time(hour, minute, second))
        found = today.astimezone()
        if found > now:
            found = (today - timedelta(days=1)).astimezone()
    else:
        found = datetime.fromisoformat(text)
        found = found if found.tzinfo else found.astimezone()
    written = _WRITTEN.search(text)
    if written is None or written["fraction"]:
        return found
    end = found + timedelta(seconds=1 if written["second"] else 60) - datetime.resolution
    return max(found, min(end, now))


def revision_then(context: Context, text: str) -> int:
    """Return the revision that was current at a time, and say on stderr which one that is. Raises ExitError."""
    now = datetime.now().astimezone()
    try:
        when = parse_when(text, now)
    except (ValueError, OverflowError):
        raise bad_args(f"--at wants a time, like {FORMS}, not {text!r}") from None
    if when > now:
        raise bad_args(f"--at wants a time that has been; {show_time(when.timestamp())} is still to come")
    try:
        found = ask(context, lambda client: revision_at(client, when.timestamp()))
    except UnknownTimeError as error:
        raise ExitError(ERROR, str(error)) from None
    sys.stderr.write(f"revision {found.revision}, of {show_time(found.at)} (as {found.by} has it)\n")
    return found.revision


def show_time(time_s: float) -> str:
    """Return a time as people here read it, to the second."""
    return datetime.fromtimestamp(time_s).isoformat(" ", "seconds")
