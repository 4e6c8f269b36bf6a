"""Stores the records of a history without ever overwriting one, because an immutable bucket forbids that.

    HISTORY/writers/WRITER.json                 a writer's first `Head`
    HISTORY/heads/STEADY-WRITER.json            its later ones, one per second
    HISTORY/checkpoints/STEADY-WRITER.json      a copy of one head per hour
    HISTORY/retention.json                      the first `Horizon`
    HISTORY/retention/NUMBER-RANDOM.json        the later ones
    HISTORY/refusals/STEADY-CLUSTER.json        a `RefusedCluster`; STEADY is `seen_us` of the head at that time
    HISTORY/disagreements/STEADY-WRITER.json    a `Disagreement`; the name is that of its snapshot
    HISTORY/splits/WRITER-WRITER.json           a `Split`
    HISTORY/acknowledgements/NUMBER-RANDOM.json an `Acknowledgement`

Superseded records are deleted, but a locked bucket can keep millions. So `heads` is listed from the last checkpoint.
"""

import hashlib
import io
import re
from collections.abc import Collection, Iterable, Iterator
from itertools import takewhile
from typing import Final, NamedTuple

from quorate.ops.backup.errors import DamagedError, MissingError
from quorate.ops.backup.objects import SECOND_US, WRITER, Snapshot
from quorate.ops.backup.records import (
    RECORD_BYTES_MAX,
    WRITERS,
    Acknowledgement,
    Disagreement,
    Head,
    Horizon,
    Record,
    RefusedCluster,
    Split,
    decode_record,
    encode_record,
    horizon_name,
)
from quorate.ops.backup.store import Store

HEADS: Final = "heads"
CHECKPOINTS: Final = "checkpoints"
RETENTION: Final = "retention"
REFUSALS: Final = "refusals"
DISAGREEMENTS: Final = "disagreements"
SPLITS: Final = "splits"
ACKNOWLEDGEMENTS: Final = "acknowledgements"
READERS: Final = 32
ATTEMPTS: Final = 3  # how many records of a series are tried, from the newest
OVERLAP_US: Final = 60 * SECOND_US  # how far the steady times of concurrent writers can be apart
REFUSAL_AGE_US: Final = 900 * SECOND_US
_FIRST_HEAD: Final = re.compile(rf".*/{WRITER}\.json")
_SPLIT: Final = re.compile(rf".*/({WRITER})-({WRITER})\.json")
_NUMBERED: Final = re.compile(rf".*/(\d{{19}})-({WRITER})\.json", re.ASCII)


class Numbered(NamedTuple):
    """A record in a listing."""

    number: int
    author: str
    name: str


def record_name(history: str, folder: str, number: int, author: str) -> str:
    """Return the name of a numbered record."""
    return f"{history}/{folder}/{number:019}-{author}.json"


def list_records(store: Store, history: str, folder: str, start: int = 0) -> Iterator[Numbered]:
    """Iterate in order over the records from a number on."""
    for entry in store.entries(f"{history}/{folder}", f"{start:019}" if start > 0 else ""):
        if found := _NUMBERED.fullmatch(entry.name):
            yield Numbered(int(found[1]), found[2], entry.name)


def write_record(store: Store, name: str, record: Record) -> None:
    """Upload a record."""
    store.put(name, io.BytesIO(encode_record(record)))


def read_record[R: Record](store: Store, kind: type[R], name: str) -> R:
    """Download and parse a record. Raises DamagedError or another ArchiveError."""
    content = b""
    for chunk in store.read(name):
        content += chunk
        if len(content) > RECORD_BYTES_MAX:
            raise DamagedError(name, f"is corrupt: it is larger than {RECORD_BYTES_MAX} bytes")
    return decode_record(kind, name, content)


def _read_newest[R: Record](
    store: Store, kind: type[R], series: list[list[str]], damaged: list[DamagedError]
) -> list[R]:
    """Return the last readable record of each series of names. Add the corrupt ones to `damaged`."""

    def read(names: list[str]) -> R | None:
        for name in reversed(names[-ATTEMPTS:]):
            try:
                return read_record(store, kind, name)
            except MissingError:  # deleted since the listing
                pass
            except DamagedError as error:
                damaged.append(error)
        return None

    with store.host.executor(READERS) as pool:
        return [each for each in (pool.map if store.page_size else map)(read, series) if each is not None]


def _by_author(records: Iterable[Numbered]) -> list[list[str]]:
    series: dict[str, list[str]] = {}
    for each in records:
        series.setdefault(each.author, []).append(each.name)
    return list(series.values())


def read_heads(store: Store, history: str, damaged: list[DamagedError], limit: int | None = None) -> list[Head]:
    """Return the last head of each recent writer, and the first head of all writers, or of the latest `limit`."""
    first = [each for each in store.entries(f"{history}/{WRITERS}") if _FIRST_HEAD.fullmatch(each.name)]
    first.sort(key=lambda each: -each.modified_s)
    checkpoint = list(list_records(store, history, CHECKPOINTS))[-1:]
    later = list(list_records(store, history, HEADS, checkpoint[0].number - OVERLAP_US if checkpoint else 0))
    if checkpoint and not later:
        damaged.append(MissingError(f"{history}/{HEADS}/*.json"))
    series = _by_author(sorted([*checkpoint, *later])) + [[each.name] for each in first[:limit]]
    return _read_newest(store, Head, series, damaged)


def read_heads_after(store: Store, history: str, steady_us: int, skipped: str = "") -> list[Head]:
    """Return the last head of each writer that has written one after a time, except for the writer `skipped`."""
    records = (each for each in list_records(store, history, HEADS, steady_us + 1) if each.author != skipped)
    return _read_newest(store, Head, _by_author(records), [])


def newest_head(heads: Iterable[Head]) -> Head:
    """Return the head that has got furthest, or an empty one."""
    return max(heads, key=lambda head: (head.revision, head.seen_us, head.steady_us), default=Head())


def read_horizon(store: Store, history: str, damaged: list[DamagedError]) -> Horizon:
    """Return the newest readable retention record, or an empty one. Add the others to `damaged`."""
    names = [horizon_name(history), *[each.name for each in list_records(store, history, RETENTION)]]
    before = len(damaged)
    for horizon in _read_newest(store, Horizon, [names], damaged):
        return horizon
    if len(damaged) == before:
        damaged.append(MissingError(names[-1]))
    return Horizon()


def write_horizon(store: Store, history: str, horizon: Horizon) -> None:
    """Add a retention record."""
    write_record(store, _next_name(store, history, RETENTION), horizon)


def _next_name(store: Store, history: str, folder: str) -> str:
    number = max((each.number for each in list_records(store, history, folder)), default=0) + 1
    return record_name(history, folder, number, store.host.random_id())


def disagreement_name(snapshot: Snapshot) -> str:
    """Return the name of the record for a snapshot and the changes after it. They can have only one."""
    return record_name(snapshot.name.partition("/")[0], DISAGREEMENTS, snapshot.steady_us, snapshot.writer)


def read_disagreements(store: Store, history: str, acknowledged: Collection[str]) -> dict[str, Disagreement]:
    """Return those that are not acknowledged, by name and oldest first. A corrupt record still counts."""
    names = [each.name for each in list_records(store, history, DISAGREEMENTS) if each.name not in acknowledged]
    return {name: next(iter(_read_newest(store, Disagreement, [[name]], [])), Disagreement()) for name in names}


def read_splits(store: Store, history: str) -> list[tuple[str, str]]:
    """Return the pairs of writers that have had different data. The names suffice, so a corrupt record counts."""
    matches = [_SPLIT.fullmatch(each.name) for each in store.entries(f"{history}/{SPLITS}")]
    return [(each[1], each[2]) for each in matches if each]


def write_split(store: Store, history: str, writers: tuple[str, str], split: Split) -> None:
    """Record that two writers have different data, unless that is recorded."""
    if not store.exists(name := f"{history}/{SPLITS}/{'-'.join(sorted(writers))}.json"):
        write_record(store, name, split)


def read_acknowledged(store: Store, history: str) -> set[str]:
    """Return the names in all acknowledgements. If one is corrupt, its findings are reported again."""
    return set(_acknowledged(store, history))


def read_choice(store: Store, history: str) -> str:
    """Return a writer of the side of a split that was chosen last, or ""."""
    names = [name.partition("/")[2] for name in _acknowledged(store, history)]
    return next((each for each in reversed(names) if re.fullmatch(WRITER, each)), "")


def _acknowledged(store: Store, history: str) -> list[str]:
    series = [[each.name] for each in list_records(store, history, ACKNOWLEDGEMENTS)]
    return [name for each in _read_newest(store, Acknowledgement, series, []) for name in each.names]


def write_acknowledgement(store: Store, history: str, names: list[str]) -> None:
    """Record that a person has dealt with some findings."""
    write_record(store, _next_name(store, history, ACKNOWLEDGEMENTS), Acknowledgement(names, store.host.now_us()))


def read_refusals(store: Store, history: str, tip: Head, damaged: list[DamagedError]) -> list[RefusedCluster]:
    """Return the clusters that were refused since the history was last written, or recently while it was written."""
    found = []
    for each in {r.author: r for r in list_records(store, history, REFUSALS, tip.seen_us - REFUSAL_AGE_US)}.values():
        for refusal in _read_newest(store, RefusedCluster, [[each.name]], damaged):
            if refusal.is_concurrent or each.number >= tip.seen_us:
                found.append(refusal)
    return found


def write_refusal(store: Store, history: str, refusal: RefusedCluster) -> None:
    """Record a refusal, unless that cluster has the same one at this tip."""
    cluster = hashlib.sha256(f"{refusal.cluster_id} {refusal.history_id} {refusal.address}".encode()).hexdigest()[:12]
    name = record_name(history, REFUSALS, refusal.seen_us, cluster)
    if not store.exists(name):
        write_record(store, name, refusal)


def superseded(store: Store, history: str, tip: Head) -> Iterator[Iterable[str]]:
    """Yield for each folder the records that no reader needs any more, oldest first."""

    def before(folder: str, number: int) -> Iterator[str]:
        return (each.name for each in takewhile(lambda r: r.number < number, list_records(store, history, folder)))

    yield before(HEADS, tip.steady_us - OVERLAP_US)
    yield before(REFUSALS, tip.seen_us - REFUSAL_AGE_US)
    yield [each.name for each in list_records(store, history, CHECKPOINTS)][:-1]
    # The last but one stays, for a reader that has listed the folder just before the last one was written.
    horizons = [each.name for each in list_records(store, history, RETENTION)]
    yield [horizon_name(history), *horizons][:-2]
