"""The names of snapshots and segments. A name holds all that is needed to plan a restore, and the object's checksum.

    HISTORY/snapshots/REVISION-TIME-REASON-STEADY-WRITER-CHECKSUM.db.zst[.age]
    HISTORY/changes/FIRST-LAST-START-END-WRITER-CHECKSUM.log.zst[.age]

Each name contains the random ID of its writer. Two agents therefore never write the same object, and the store needs no
conditional writes. STEADY is the archive's steady time (see `clock`); in format 1, TIME stands for it.
"""

import re
import time
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Final

from quorate.ops.backup.times import SteadyUs, WallUs

SECOND_US: Final = 1_000_000
HOUR_US: Final = 3600 * SECOND_US
DAY_US: Final = 24 * HOUR_US
FOREVER: Final = 1 << 62  # above every time and every revision
CHECKSUM_DIGITS: Final = 16
SNAPSHOTS: Final = "snapshots"
CHANGES: Final = "changes"
ENCRYPTED: Final = ".age"

HISTORY: Final = re.compile(r"\d{4,}-[0-9a-f]{16}", re.ASCII)
WRITER: Final = "[0-9a-f]{12}"
_TIME: Final = r"\d{8}T\d{6}\.\d{6}Z"
_TAIL: Final = rf"({WRITER})-[0-9a-f]{{{CHECKSUM_DIGITS}}}"
_SNAPSHOT: Final = re.compile(
    rf"{HISTORY.pattern}/{SNAPSHOTS}/(\d{{19}})-({_TIME})-([a-z]+)(?:-(\d{{19}}))?-{_TAIL}\.db\.zst(?:\.age)?",
    re.ASCII,
)
SEGMENT: Final = re.compile(
    rf"{HISTORY.pattern}/{CHANGES}/(\d{{19}})-(\d{{19}})-({_TIME})-({_TIME})-{_TAIL}\.log\.zst(?:\.age)?", re.ASCII
)
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND: Final = timedelta(microseconds=1)


@dataclass(frozen=True, slots=True, order=True)
class Snapshot:
    """A full snapshot. Snapshots sort from the oldest state to the newest."""

    revision: int
    steady_us: SteadyUs
    time_us: WallUs
    name: str
    reason: str  # why the agent took it
    writer: str
    size: int


@dataclass(frozen=True, slots=True, order=True)
class Segment:
    """The changes of revisions `first` to `last`. If it has only lease or other records, `last` is `first` - 1."""

    first: int
    start_us: WallUs
    last: int
    end_us: WallUs
    name: str
    writer: str
    size: int

    @property
    def revision(self) -> int:
        """The revision at which it ends."""
        return self.last

    def follows(self, snapshot: Snapshot) -> bool:
        """Return whether the segment may hold something that the snapshot lacks."""
        return (self.last, self.end_us) >= (snapshot.revision, snapshot.time_us)


def parse_name(name: str, size: int = 0) -> Snapshot | Segment | None:
    """Return the object that a name describes, or None if the name is not that of a snapshot or a segment."""
    try:
        if found := SEGMENT.fullmatch(name):
            first, last, start, end, writer = found.groups()
            return Segment(int(first), _parse_time(start), int(last), _parse_time(end), name, writer, size)
        if found := _SNAPSHOT.fullmatch(name):
            revision, taken, reason, steady, writer = found.groups()
            time_us = _parse_time(taken)
            return Snapshot(int(revision), SteadyUs(steady or time_us), time_us, name, reason, writer, size)
    except ValueError:
        pass
    return None


def objects_named(names: Iterable[str]) -> list[Snapshot | Segment]:
    """Like `parse_name`, for several fields, some of which may be empty."""
    return [item for item in map(parse_name, names) if item]


def snapshot_named(name: str) -> Snapshot | None:
    """Like `parse_name`, for a field that holds the name of a snapshot or is empty."""
    found = parse_name(name)
    return found if isinstance(found, Snapshot) else None


def snapshot_name(history: str, revision: int, time_us: int, reason: str, tail: str) -> str:
    """Return the name of a snapshot. `tail` is STEADY-WRITER-CHECKSUM. The name lacks the suffix for encryption."""
    return f"{history}/{SNAPSHOTS}/{revision:019}-{_format_time(time_us)}-{reason}-{tail}.db.zst"


def segment_name(history: str, revisions: tuple[int, int], times_us: tuple[int, int], tail: str) -> str:
    """Like `snapshot_name`, for a segment. `tail` is WRITER-CHECKSUM."""
    first, last = revisions
    start, end = map(_format_time, times_us)
    return f"{history}/{CHANGES}/{first:019}-{last:019}-{start}-{end}-{tail}.log.zst"


def checksum_of(name: str) -> str:
    """Return the start of the SHA-256 digest that the stored bytes of an object must have."""
    return name.rpartition("-")[2][:CHECKSUM_DIGITS]


def history_name(number: int, cluster_id: int) -> str:
    """Return the name of a history. It has no random part, so two agents that start together choose the same one."""
    return f"{number:04}-{cluster_id:016x}"


def history_number(name: str) -> int:
    """Return the position of a history in its archive, starting at 1."""
    return int(name.partition("-")[0])


def history_cluster(name: str) -> int:
    """Return the ID of the cluster that a history belongs to."""
    return int(name.partition("-")[2], 16)


def now_us() -> WallUs:
    """Return the current time."""
    return WallUs(time.time_ns() // 1000)


def to_datetime(time_us: int) -> datetime:
    """Return a time in UTC."""
    return _EPOCH + time_us * _MICROSECOND


def from_datetime(moment: datetime) -> int:
    """Return a time that has a time zone as microseconds."""
    return (moment - _EPOCH) // _MICROSECOND


def show_time(time_us: int, timespec: str = "seconds") -> str:
    """Format a time in RFC 3339, in the local time zone. `--to` accepts the result."""
    return to_datetime(time_us).astimezone().isoformat(timespec=timespec).replace("+00:00", "Z")


def show_revisions(first: int, last: int) -> str:
    """Format a range of revisions."""
    return f"revision {first}" if first == last else f"revisions {first} to {last}"


def show_duration(duration_us: float) -> str:
    """Format a duration roughly, in the largest unit of which it has two."""
    units = ((DAY_US, "days"), (HOUR_US, "hours"), (60 * SECOND_US, "minutes"))
    size, unit = next((each for each in units if duration_us >= 2 * each[0]), (SECOND_US, "seconds"))
    return f"{duration_us / size:.0f} {unit}"


def json_time(time_us: int) -> str:
    """Format a time for JSON output: RFC 3339 in UTC, with microseconds."""
    return to_datetime(time_us).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


def _format_time(time_us: int) -> str:
    return to_datetime(time_us).strftime("%Y%m%dT%H%M%S.%fZ")


def _parse_time(text: str) -> WallUs:
    return WallUs(from_datetime(datetime.fromisoformat(text)))
