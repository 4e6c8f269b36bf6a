"""The output formats of `snapshot status` and `hashkv` (etcd: etcdutl/etcdutl/printer*.go)."""

from json import dumps
from typing import NamedTuple

from quorate.base.units import human_bytes
from quorate.cli.framework.program import BAD_FEATURE, ExitError
from quorate.cli.framework.terminal import grid
from quorate.mvcc.hash import RevisionHash
from quorate.ops.offline.status import Status

FORMATS = ("simple", "fields", "json", "protobuf", "table")


class Cell(NamedTuple):
    """A value and its names in the table, fields and json formats. `shown` is its human-readable form."""

    column: str
    field: str
    member: str
    value: int | str
    shown: str = ""

    def __str__(self) -> str:
        return self.shown or str(self.value)


def check_format(name: str) -> None:
    """Raise ExitError for an unknown format."""
    if name not in FORMATS:
        raise ExitError(BAD_FEATURE, "unsupported output format")


def status_row(status: Status) -> list[Cell]:
    """Return the columns of `snapshot status`, as 3.6 prints them, or as 3.5 does if the file is older than 3.6.

    For "total keys", 3.6 counts the live keys, and 3.5 counts all entries of all buckets.
    """
    return [
        Cell("hash", "Hash", "hash", status.hash, f"{status.hash:x}"),
        Cell("revision", "Revision", "revision", status.revision),
        Cell("total keys", "Keys", "totalKey", status.live_keys if status.version else status.total_key),
        Cell("total size", "Size", "totalSize", status.total_size, human_bytes(status.total_size)),
        *([Cell("version", "Version", "version", status.version)] if status.version else []),
    ]


def hash_row(found: RevisionHash) -> list[Cell]:
    return [
        Cell("hash", "Hash", "hash", found.hash),
        Cell("hash revision", "Hash revision", "hashRevision", found.rev),
        Cell("compact revision", "Compact revision", "compactRevision", found.compact_rev),
    ]


def render(row: list[Cell], form: str) -> str:
    if form == "simple":
        return ", ".join([str(cell) for cell in row]) + "\n"
    if form == "fields":
        return "".join([f'"{cell.field}" : {cell.value}\n' for cell in row])
    if form == "json":
        return "{" + ",".join([f'"{cell.member}":{dumps(cell.value)}' for cell in row]) + "}\n"
    if form == "table":
        return grid([cell.column for cell in row], [[str(cell) for cell in row]])
    raise ExitError(BAD_FEATURE, f"{form} not supported as output format")
