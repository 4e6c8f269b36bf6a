"""Parse the time of `get --at`, such as "10 minutes ago", 90m, 14:05 or 2026-12-21T14:05:00Z."""

from __future__ import annotations

import re
import sys
from datetime import UTC, datetime, time, timedelta

from quorate.cli.etcdctl.access import ask
from quorate.cli.etcdctl.context import Context
from quorate.cli.framework.program import ERROR, ExitError, bad_args
from quorate.ops.keys.times import UnknownTimeError, revision_at

FORMS = '"10 minutes ago", 90m, 14:05, "2026-12-21 14:05" or 2026-12-21T14:05:00Z'
_UNITS = {"s": 1, "m": 60, "h": 3600, "d": 86400}
_PART = re.compile(r"(\d+)\s*(seconds?|minutes?|mins?|hours?|days?|[smhd])(?=\W|\d|$)\s*")
_CLOCK = re.compile(r"(\d{1,2}):(\d\d)(?::(\d\d))?(Z?)")
_UTC = re.compile(r"(?<=\d) *(UTC|GMT|Z)$", re.IGNORECASE)
_WRITTEN = re.compile(r"(^|[ T])\d{1,2}:\d\d(?P<second>:\d\d)?(?P<fraction>[.,]\d)?")  # finds a time's precision


def parse_when(text: str, now: datetime, exact: bool = False) -> datetime:
    """Parse a time, in the local zone unless the text has one. Raises ValueError or OverflowError.

    A time of day means today, or yesterday if that would be in the future. A time given to the second, as `history`
    prints it, means the end of that second, and a time given to the minute means the end of that minute. This rounding
    never moves a time past `now`. With `exact` there is no rounding, so that a restore includes no later change.
    """
    text = _UTC.sub("Z", text.strip())
    if text == "now":
        return now
    ago = text.removesuffix("ago").strip()
    parts = _PART.findall(ago)
    if parts and not _PART.sub("", ago):
        return now - timedelta(seconds=sum(int(number) * _UNITS[unit[0]] for number, unit in parts))
    clock = _CLOCK.fullmatch(text)
    if clock:
        hour, minute, second = [int(each or 0) for each in clock.groups()[:3]]
        zone = UTC if clock[4] else None
        today = datetime.combine(now.astimezone(zone), time(hour, minute, second), zone)
        found = today.astimezone()
        if found > now:
            found = (today - timedelta(days=1)).astimezone()
    else:
        found = datetime.fromisoformat(text)
        found = found if found.tzinfo else found.astimezone()
    written = _WRITTEN.search(text)
    if exact or written is None or written["fraction"]:
        return found
    end = found + timedelta(seconds=1 if written["second"] else 60) - datetime.resolution
    return max(found, min(end, now))


def revision_then(context: Context, text: str) -> int:
    """Return the revision that was current at a time, and print it on stderr. Raises ExitError."""
    now = datetime.now().astimezone()
    try:
        when = parse_when(text, now)
    except (ValueError, OverflowError):
        raise bad_args(f"invalid --at {text!r}: expected a time such as {FORMS}") from None
    if when > now:
        raise bad_args(f"invalid --at: {show_time(when.timestamp())} is in the future")
    try:
        found = ask(context, lambda client: revision_at(client, when.timestamp()))
    except UnknownTimeError as error:
        raise ExitError(ERROR, str(error)) from None
    sys.stderr.write(f"revision {found.revision}, written at {show_time(found.at)} (according to {found.by})\n")
    return found.revision


def show_time(time_s: float) -> str:
    """Format a Unix time as local time, to the second."""
    return datetime.fromtimestamp(time_s).isoformat(" ", "seconds")
