"""`defrag`, `migrate`, `backup` and `check v2store`: the commands that work on a data directory."""

import time

from quorate.cli.etcdutl.context import Context
from quorate.cli.framework.program import BAD_ARGS, ERROR, ExitError
from quorate.errors import CorruptError
from quorate.ops.offline.files import BackupError, Paths, explain
lazy from quorate.ops.offline.defrag import defragment
lazy from quorate.ops.offline.legacy import backup as back_up_directory
lazy from quorate.ops.offline.migrate import migrate as migrate_directory
lazy from quorate.ops.offline.migrate import parse_target
lazy from quorate.ops.offline.v2content import check_v2_content


def defrag(context: Context) -> None:
    data_dir = context.text("data-dir")
    try:
        defragment(context.disk, data_dir, context.log, time.monotonic_ns)
    except (BackupError, CorruptError, OSError) as error:
        raise ExitError(ERROR, f"Failed to defragment etcd data[{data_dir}] ({explain(error)})") from None


def migrate(context: Context) -> None:
    try:
        target = parse_target(context.text("target-version"))
    except BackupError as error:
        raise ExitError(BAD_ARGS, str(error)) from None
    migrate_directory(context.disk, context.text("data-dir"), target, context.on("force"), context.log)


def backup(context: Context) -> None:
    """Copy a data directory, so that the copy starts as a separate cluster."""
    source = Paths(context.text("data-dir"), context.text("wal-dir"))
    target = Paths(context.text("backup-dir"), context.text("backup-wal-dir"))
    member_id = (time.time_ns() // 1_000_000 & (1 << 40) - 1) << 8 | 1
    back_up_directory(context.disk, source, target, context.on("with-v3"), member_id, context.log)


def check_v2store(context: Context) -> None:
    check_v2_content(context.disk, Paths(context.text("data-dir"), context.text("wal-dir")), context.log)
    context.print("No custom content found in both v2store and WAL records.\n")
