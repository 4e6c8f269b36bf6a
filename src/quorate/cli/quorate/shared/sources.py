"""Opens what --from names, for `export`, `history`, `du`, `undo` and `console`.

A source is a snapshot file, which may be compressed, a stopped member's database, or a backup archive.
"""

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Final

from quorate.cli.framework.program import ERROR, ExitError, bad_args
from quorate.cli.framework.terminal import clean
from quorate.cli.shared.access import access_of
from quorate.cli.shared.context import Context
from quorate.ops.probe.access import Access
lazy from quorate.cli.quorate.shared.archive import ProgressLine, database_in, explained, opened, target_of, warn
lazy from quorate.ops.backup.archive import Archive
lazy from quorate.ops.backup.catalog import load_histories
lazy from quorate.ops.backup.compressed import is_snapshot
lazy from quorate.ops.backup.objects import HISTORY
lazy from quorate.ops.backup.reading.scope import Scope
lazy from quorate.ops.backup.reading.snapshot_file import SnapshotFile, open_snapshot_file
lazy from quorate.ops.backup.reading.view import View, ViewAccess, open_point
lazy from quorate.ops.backup.scratch import Scratch
lazy from quorate.ops.backup.target import locate

CLUSTER, FILE, ARCHIVE = "cluster", "file", "archive"
POINT_FLAGS: Final = ("revision", "at")
NAMED_SNAPSHOTS: Final = 10


def source_kind(context: Context, needs_source: tuple[str, ...] = ()) -> str:
    """Return what the command reads, and check the flags for it. Raises ExitError.

    `needs_source` are the command's own flags that do not apply to a cluster.
    """
    path = _path(context)
    if "from" not in context.changed:
        _refuse(context, ("identity", "history", *needs_source), "applies only together with --from")
        return CLUSTER
    if not path:
        raise bad_args("--from is empty; it needs a snapshot file, or an archive's directory or URL")
    if database := database_in(path):
        raise bad_args(clean(f"{path} holds a member's data; stop the member, and use --from={database}"))
    if os.path.isdir(path):
        _refuse_snapshot_folder(path)
        return ARCHIVE
    if not os.path.exists(path):
        if ":/" in path:
            return ARCHIVE
        raise ExitError(ERROR, clean(f"{path}: no such snapshot file or archive"))
    if not os.path.isfile(path):
        raise bad_args(clean(f"--from cannot read a pipe or a device such as {path}; save the snapshot in a file"))
    _refuse(
        context, ("to", "at", "before-delete"), "cannot be used with a snapshot file; leave it out, or use --revision"
    )
    _refuse(context, ("identity", "history"), f"applies only to a backup archive, but {path} is a file")
    return FILE


def _path(context: Context) -> str:
    return os.path.expanduser(context.text("from"))  # a shell does not expand the ~ of --from=~/backups


def _refuse(context: Context, names: tuple[str, ...], why: str) -> None:
    for name in names:
        if name in context.changed:
            raise bad_args(clean(f"--{name} {why}"))


def _refuse_snapshot_folder(path: str) -> None:
    """Name the snapshot files of a directory that is not an archive, newest first."""
    with explained():
        names = os.listdir(path)
        if any(map(HISTORY.fullmatch, names)):
            return
        files = sorted(filter(is_snapshot, [os.path.join(path, name) for name in names]))
        files = sorted(files, key=os.path.getmtime)[::-1]
    if files:
        lines = [f"  --from={clean(file)}" for file in files[:NAMED_SNAPSHOTS]]
        if len(files) > NAMED_SNAPSHOTS:
            lines.append(f"  and {len(files) - NAMED_SNAPSHOTS} older ones")
        raise bad_args(
            "\n".join([f"{clean(path)} is a directory of snapshot files; choose one (newest first):", *lines])
        )


@contextmanager
def opened_source(context: Context, revision: int = 0) -> Iterator[SnapshotFile | Archive | None]:
    """Open the source, and show progress. Errors become ExitError. A file ends at `revision`, unless that is 0."""
    kind, path, progress = source_kind(context), _path(context), ProgressLine()
    with explained(), ExitStack() as stack:
        stack.callback(progress.clear)
        if kind == FILE:
            scratch = Scratch(context.text("work-dir"))
            yield stack.enter_context(open_snapshot_file(path, revision, scratch, progress.show))
        else:
            yield stack.enter_context(opened(context, path)) if kind == ARCHIVE else None


@contextmanager
def opened_view(context: Context, scope: Scope) -> Iterator[View]:
    """Open the source at --revision or --at, and print its warnings. The command reads the keys of `scope`."""
    target = target_of(context)
    with opened_source(context, target.revision) as source, ExitStack() as stack:
        if isinstance(source, Archive):
            point = locate(source, load_histories(source.store, source.progress), target)
            view = stack.enter_context(open_point(source, point))
            view.warnings[:0] = point.warnings
        else:
            assert source is not None
            view = source
            if not target.revision:
                source.check_wal(scope)
        for text in view.warnings:
            warn(text)
        yield view


@contextmanager
def access_to_source(context: Context, scope: Scope) -> Iterator[Access]:
    """Like `access_of`, but with --from its client reads that source, as `opened_view` does."""
    if source_kind(context) == CLUSTER:
        yield access_of(context)
    else:
        with opened_view(context, scope) as view:
            yield ViewAccess([clean(view.name)], view=view)
