"""Checks that a snapshot file is an earlier state of the cluster, and that its keys are intact.

Clusters with the same names and peer URLs have the same IDs, so the keys are compared too. A key's revisions say what
every earlier state of its cluster holds: the key exists from its create revision on, and has its value from its mod
revision on.

A cluster that was restored from an older snapshot shares only the beginning of its history with the file. So the file
is read at the last revision that the cluster's keys vouch for. If the file has compacted that revision, its keys may be
newer than the cluster's, but only if another key shows that the two have a common past.
"""

import zlib
from collections.abc import Iterable, Iterator
from contextlib import closing, suppress
from itertools import zip_longest
from typing import Final, NamedTuple

from quorate.client.aio import Client
from quorate.client.errors import CompactedError, PermissionDeniedError
from quorate.ops.backup.reading.scope import READ_TIMEOUT_S, Scan, Scope
from quorate.ops.backup.reading.snapshot_file import SnapshotFile
from quorate.ops.backup.scratch import Scratch
from quorate.ops.backup.undo.sorter import Sorter
from quorate.ops.backup.undo.source import show_members

LISTED_KEYS, SAMPLED_KEYS = 1000, 64  # of the other keys, if the selected keys do not decide

_Row = tuple[bytes, int, int, int]
"""A key, its create revision, its mod revision, and the CRC-32 of its value."""
_ABSENT: Final = (b"", 0, 0, 0)


class _Finding(NamedTuple):
    """The result of comparing some keys."""

    contradicting: bytes = b""  # a key that no history explains
    newer: bytes = b""  # a key that only a restore of the cluster explains
    has_equal: bool = False  # a key has the same revisions and value
    allows_newer: bool = False  # the file has compacted the last revision that the keys vouch for


async def file_mismatch(client: Client, scope: Scope, file: SnapshotFile, revision: int, scratch: Scratch) -> str:
    """Return why a file, at a revision (0: its newest), is no earlier state of the cluster, or "".

    Raises EtcdError and ArchiveError.
    """
    header = (await client.range(scope.probe, count_only=True)).header
    # A proxy lists no member with an ID.
    listed = {(each.ID, each.name) for each in await client.members() if each.ID}
    if not listed and header.member_id not in file.member_names:
        return f"the endpoint is a proxy, and {file.name} lacks the member behind it, {header.member_id:x}"
    if listed and listed.isdisjoint(file.member_names.items()):
        return f"the cluster has none of the members of {file.name}, by name and ID: {show_members(file)}"
    if header.revision < file.revision:
        return f"the cluster is at revision {header.revision}, but {file.name} is already at revision {file.revision}"
    revision = file.check_revision(revision or file.revision)
    found = other = await _compare(client, scope, file, revision, scratch)
    if not (found.contradicting or found.has_equal) and (sample := await _old_keys(client, revision)):
        other = await _compare(client, Scope(keys=sample), file, revision, scratch)
    key = found.contradicting or other.contradicting
    if not (other.has_equal and other.allows_newer):
        key = key or found.newer or other.newer
    if not key:
        return ""
    shown = repr(key.decode(errors="backslashreplace"))
    return f"{file.name} is another cluster's, or is corrupt: its key {shown} contradicts this cluster's history"


async def _old_keys(client: Client, revision: int) -> frozenset[bytes]:
    """Return some keys that existed at a revision."""
    with suppress(PermissionDeniedError):
        page = await client.range(b"", prefix=True, limit=LISTED_KEYS, keys_only=True, timeout_s=READ_TIMEOUT_S)
        return frozenset([pair.key for pair in page.kvs if pair.create_revision <= revision][:SAMPLED_KEYS])
    return frozenset()


async def _compare(client: Client, scope: Scope, file: SnapshotFile, revision: int, scratch: Scratch) -> _Finding:
    """Compare the file with the cluster's state at a revision, or with its current keys if that is compacted."""
    with suppress(CompactedError), closing(Sorter[_Row](scratch)) as then, closing(Sorter[_Row](scratch)) as stored:
        has_keys = bool(await _read_keys(Scan(client, scope, revision), file, revision, then))
        await _read_keys(Scan(file, scope, revision), file, revision, stored)
        return _Finding(_first_difference(then, stored), has_equal=has_keys)
    with closing(Sorter[_Row](scratch)) as live, closing(Sorter[_Row](scratch)) as stored:
        shared = await _read_keys(Scan(client, scope, 0, follow=True), file, revision, live)
        if not shared:
            return _Finding()
        readable = max(shared, file.oldest_revision)
        await _read_keys(Scan(file, scope, readable), file, readable, stored)
        return _compare_live(live, stored, shared, file)


async def _read_keys(scan: Scan, file: SnapshotFile, revision: int, rows: Sorter[_Row]) -> int:
    """Add the keys that existed at a revision. Return the last revision up to it that wrote one of them."""
    last = 0
    async for page in scan.pages("Checking the keys", file.progress):
        for pair in page:
            key, created, modified = pair.key, pair.create_revision, pair.mod_revision
            if created <= revision:
                rows.add((key, created, modified, zlib.crc32(pair.value)), len(key))
                last = max(last, modified if modified <= revision else created)
    return last


def _first_difference(then: Iterable[_Row], stored: Iterable[_Row]) -> bytes:
    """Compare two states of one revision."""
    differing = (pair for pair in zip_longest(then, stored) if pair[0] != pair[1])
    return next((min(row[0] for row in pair if row) for pair in differing), b"")


def _compare_live(live: Iterable[_Row], stored: Iterable[_Row], shared: int, file: SnapshotFile) -> _Finding:
    """Compare the current keys with the file's state at the revision `shared`, or else at its oldest one."""
    revision = max(shared, file.oldest_revision)
    allows_newer = shared < revision and file.has_checksum  # without a checksum, corruption can look the same
    newer, has_equal = b"", False
    for row, old in _joined(live, stored):
        key, created, modified, _ = row
        if row == old:
            has_equal = True
        elif old[1] == created and modified > revision:  # the cluster has changed it since
            continue
        elif allows_newer and (old is _ABSENT or old[1] > shared or (old[1] == created and old[2] > shared)):
            newer = newer or key
        else:
            return _Finding(key)
    return _Finding(b"", newer, has_equal, allows_newer)


def _joined(live: Iterable[_Row], stored: Iterable[_Row]) -> Iterator[tuple[_Row, _Row]]:
    """Yield each live key with the file's, or with `_ABSENT`."""
    rest = iter(stored)
    old = next(rest, None)
    for row in live:
        while old is not None and old[0] < row[0]:
            old = next(rest, None)
        yield row, old if old is not None and old[0] == row[0] else _ABSENT
