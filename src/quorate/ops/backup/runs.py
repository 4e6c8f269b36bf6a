"""Lists the segments of a history quickly and in little memory. The default policy keeps up to 172,800 of them."""

from collections.abc import Iterable, Iterator, Sequence
from compression import zstd
from dataclasses import dataclass
from itertools import pairwise, takewhile
from typing import Final

from quorate.ops.backup.objects import CHANGES, ENCRYPTED, FOREVER, SEGMENT, Segment, parse_name
from quorate.ops.backup.progress import Progress, no_progress
from quorate.ops.backup.store import Entry, Store
from quorate.ops.backup.times import NO_WALL, WallUs

RUN_SEGMENTS: Final = 1000
LISTERS: Final = 10  # each holds about 3 MB
NEAR_REVISIONS: Final = 1000  # most segments have fewer revisions
FAR_REVISIONS: Final = 50_000  # nearly all segments have fewer revisions


@dataclass(frozen=True, slots=True)
class Run:
    """Segments that together have all revisions from `first` to `last`."""

    first: int
    last: int
    end_us: WallUs
    count: int
    size: int
    unencrypted: int
    packed: bytes  # the compressed lines "NAME SIZE"

    def segments(self) -> list[Segment]:
        """Return the segments, in order."""
        lines = (line.split() for line in zstd.decompress(self.packed).decode().splitlines())
        return [item for name, size in lines if isinstance(item := parse_name(name, int(size)), Segment)]


def runs_of(entries: Iterable[Entry | Segment]) -> Iterator[Run]:
    """Group the segments of a sorted listing."""
    held: list[Entry | Segment] = []
    first = last = 0
    furthest = ""
    for entry in entries:
        if (found := SEGMENT.fullmatch(entry.name)) is None:
            continue
        low, high = int(found[1]), int(found[2])
        if held and (low > last + 1 or len(held) == RUN_SEGMENTS):
            yield _pack(first, last, furthest, held)
            held = []
        if not held:
            first, last = low, high
        if high >= last:
            last, furthest = high, entry.name
        held.append(entry)
    if held:
        yield _pack(first, last, furthest, held)


def _pack(first: int, last: int, furthest: str, entries: list[Entry | Segment]) -> Run:
    text = "".join([f"{each.name} {each.size}\n" for each in entries])
    end = parse_name(furthest)
    return Run(
        first,
        last,
        end.end_us if isinstance(end, Segment) else NO_WALL,
        len(entries),
        sum(each.size for each in entries),
        len(entries) - text.count(ENCRYPTED),
        zstd.compress(text.encode(), 1),
    )


def entries_between(store: Store, history: str, start: int, stop: int = FOREVER) -> Iterator[Entry]:
    """List the segments whose first revision is at least `start`, and below `stop`."""
    folder = f"{history}/{CHANGES}"
    end = f"{folder}/{stop:019}"
    return takewhile(lambda each: each.name < end, store.entries(folder, f"{start:019}" if start > 0 else ""))


def start_for(store: Store, history: str, revision: int) -> int:
    """Return from where to list for the segment that has a revision. Names sort by their first revision."""
    near = revision - NEAR_REVISIONS
    if near <= 0 or any(entries_between(store, history, near, revision + 1)):
        return near
    return revision - FAR_REVISIONS


def list_runs(
    store: Store, history: str, start: int, stop: int, splits: Sequence[int] = (), progress: Progress = no_progress
) -> list[Run]:
    """Like `entries_between`. A long listing is divided at some of the revisions `splits`, to run in parallel."""
    splits = sorted({each for each in splits if start < each < stop})
    if not store.page_size or not splits or splits[-1] - start < 2 * store.page_size:
        return list(runs_of(entries_between(store, history, start, stop)))
    bounds = [start, *splits]
    ranges = list(pairwise([*sorted({bounds[at * len(bounds) // LISTERS] for at in range(LISTERS)}), stop]))
    runs: list[Run] = []
    with store.host.executor(LISTERS) as pool:
        for done, part in enumerate(pool.map(lambda each: list_runs(store, history, *each), ranges), 1):
            runs += part
            size = sum(each.size for each in runs)
            progress("Listing the changes", size, size * len(ranges) // done)
    return runs
