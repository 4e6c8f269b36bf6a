"""Parse the time of `--at` and `--to`, such as "10 minutes ago", 90m, 14:05 or 2026-12-21T14:05:00Z."""

import re
import sys
from datetime import UTC, datetime, time, timedelta

from quorate.cli.framework.program import ERROR, ExitError, bad_args
from quorate.cli.shared.access import ask
from quorate.cli.shared.context import Context
from quorate.ops.keys.times import UnknownTimeError, revision_at

FORMS = '"10 minutes ago", 90m, 14:05, "2026-12-21 14:05" or 2026-12-21T14:05:00Z'
_UNITS = {"s": 1, "m": 60, "h": 3600, "d": 86400}
_PART = re.compile(r"(\d+)\s*(seconds?|minutes?|mins?|hours?|days?|[smhd])(?=\W|\d|$)\s*")
_CLOCK = re.compile(r"(\d{1,2}):(\d\d)(?::(\d\d))?(Z?)")
_UTC = re.compile(r"(?<=\d) *(UTC|GMT|Z)$", re.IGNORECASE)
# ISO 8601 reads the dot in 14.05 as a fraction, and the hyphen in 14-05 as a time zone.
_SEPARATED = re.compile(
    r"(?:(?P<date>\d{4}-?\d\d-?\d\d)\D)?(?P<clock>\d\d?[-.,]\d\d(?:[-.,]\d\d)?|\d\d?:\d\d[.,]\d\d)"
    r"(?P<zone>Z| ?[-+]\d\d:?\d\d)?"
)
_MISREAD = re.compile(r"\d{4}-?\d\d-?\d\d(\+|\D\d\d(:?\d\d)?[.,])")  # a zone without a time; a fraction without seconds


class AmbiguousTimeError(ValueError):
    """A time has several meanings. The text gives the choices."""


def parse_when(text: str, now: datetime) -> datetime:
    """Parse a time, in the local zone unless the text has one. Raises ValueError or OverflowError.

    A time of day means today, or yesterday if that would be in the future. A time given to the minute or
    the second means its start, so that no later write is included.
    """
    text = _UTC.sub("Z", text.strip())
    if text == "now":
        return now
    ago = text.removesuffix("ago").strip()
    parts = _PART.findall(ago)
    if parts and not _PART.sub("", ago):
        return now - timedelta(seconds=sum(int(number) * _UNITS[unit[0]] for number, unit in parts))
    _check_separators(text)
    clock = _CLOCK.fullmatch(text)
    if clock:
        hour, minute, second = [int(each or 0) for each in clock.groups()[:3]]
        zone = UTC if clock[4] else None
        found = datetime.combine(now.astimezone(zone), time(hour, minute, second), zone)
        if _instants(found)[0] > now:
            found -= timedelta(days=1)
    else:
        found = datetime.fromisoformat(text)
    return _only_instant(found, now)


def _check_separators(text: str) -> None:
    if typed := _SEPARATED.fullmatch(text):
        numbers = [each.zfill(2) for each in re.split(r"\D", typed["clock"])]
        clock, day = ":".join(numbers), f"{typed['date']}T" if typed["date"] else ""
        time.fromisoformat(clock)
        choices = f"for the time of day, write {day}{clock}{(typed['zone'] or '').strip()}"
        if not day:
            choices += "; for a date, write YYYY-MM-DD"
        elif re.fullmatch(r"\d\d-(0\d|1[0-2])", typed["clock"]) and not typed["zone"]:
            choices += f"; for the time zone UTC-{numbers[1]}, write {day}{numbers[0]}:00-{numbers[1]}:00"
        raise AmbiguousTimeError(f"{typed['clock']} is ambiguous; {choices}")
    if _MISREAD.match(text):
        raise ValueError(text)


def _instants(when: datetime) -> list[datetime]:
    """Return what a time can mean: two instants if a change of the local clocks repeats or skips it."""
    return sorted({when.replace(fold=fold).astimezone() for fold in (0, 1)})


def _only_instant(when: datetime, now: datetime) -> datetime:
    first, *others = _instants(when)
    is_repeated = first.replace(tzinfo=None) == when
    if not others or (is_repeated and others[0] > now):
        return first
    why = "occurs twice, because the clocks go back" if is_repeated else "does not exist, because the clocks go forward"
    raise AmbiguousTimeError(f"this local time {why}; write {first.isoformat()} or {others[0].isoformat()}")


def parse_time_flag(name: str, text: str, now: datetime) -> datetime:
    """Like `parse_when`, for the value of a flag. Raises ExitError."""
    try:
        return parse_when(text, now)
    except AmbiguousTimeError as error:
        raise bad_args(f"invalid --{name} {text!r}: {error}") from None
    except ValueError, OverflowError:
        raise bad_args(f"invalid --{name} {text!r}: expected a time such as {FORMS}") from None


def revision_then(context: Context, text: str) -> int:
    """Return the revision that was current at a time, and print it on stderr. Raises ExitError."""
    now = datetime.now().astimezone()
    when = parse_time_flag("at", text, now)
    if when > now:
        raise bad_args(f"invalid --at: {show_time(when.timestamp())} is in the future")
    try:
        found = ask(context, lambda client: revision_at(client, when.timestamp()))
    except UnknownTimeError as error:
        raise ExitError(ERROR, str(error)) from None
    sys.stderr.write(f"revision {found.revision}, written at {show_time(found.at)} (according to {found.by})\n")
    return found.revision


def show_time(time_s: float) -> str:
    """Format a Unix time as local time, to the second. A time in a repeated hour gets its offset."""
    local = datetime.fromtimestamp(time_s)
    return (local.astimezone() if len(_instants(local)) > 1 else local).isoformat(" ", "seconds")
