"""Opens the snapshot file that --from of `undo` and `export` names."""

import os
from collections.abc import Iterator
from contextlib import contextmanager

from quorate.cli.framework.program import bad_args
from quorate.cli.framework.terminal import clean
from quorate.cli.quorate.shared.archive import ProgressLine, database_in
from quorate.cli.shared.context import Context
from quorate.ops.backup.undo.snapshot_file import SnapshotFile, open_snapshot_file
from quorate.runtime.disk import OsDisk


def snapshot_path(context: Context) -> str:
    """Return the file that --from names, or "" if it names none. Raises ExitError."""
    path = context.text("from")
    if database := database_in(path):
        raise bad_args(clean(f"{path} holds a member's data; stop the member, and use --from={database}"))
    if not os.path.exists(path) or os.path.isdir(path):
        return ""
    if not os.path.isfile(path):
        raise bad_args(clean(f"--from cannot read a pipe or a device such as {path}; save the snapshot in a file"))
    for name in ("to", "at", "before-delete"):
        if name in context.changed:
            raise bad_args(f"--{name} cannot be used with a snapshot file; leave it out, or use --revision")
    for name in ("identity", "history"):
        if name in context.changed:
            raise bad_args(clean(f"--{name} applies only to a backup archive, but {path} is a file"))
    return path


@contextmanager
def opened_snapshot(path: str) -> Iterator[SnapshotFile]:
    """Open a file, and show progress. Raises ArchiveError and OSError."""
    progress = ProgressLine()
    try:
        with open_snapshot_file(OsDisk(), path, progress.show) as file:
            yield file
    finally:
        progress.clear()
