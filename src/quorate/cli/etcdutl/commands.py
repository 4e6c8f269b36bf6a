"""The declarations of etcdutl's commands: names, flags, help texts, and the function that runs each."""

from quorate.cli.etcdutl.flags import restore_flags
from quorate.cli.framework.command import COMPLETION, Command
from quorate.cli.framework.flags import number, seconds, switch, text
from quorate.cli.shared.flags import WRITE_OUT_FLAG

LOCK_TIMEOUT_S = 10

_STATUS = Command("status <filename>", "Gets backend snapshot status of a given file", "snapshot:status")
_RESTORE = Command(
    "restore <filename> --data-dir {output dir} [options]",
    "Restores an etcd member snapshot to an etcd directory",
    "snapshot:restore",
    restore_flags("output data"),
)
_SAVE = Command(
    "save <filename>",
    "Stores an etcd node backend snapshot to a given file",
    "snapshot:save",
    hidden=True,
    deprecated="Use `etcdctl snapshot save` to download snapshot",
    plain=True,
)
_HASHKV = Command(
    "hashkv <filename>",
    "Prints the KV history hash of a given file",
    "snapshot:hashkv",
    [number("rev", "maximum revision to hash (default: latest revision)")],
    exact=1,
)
_BACKUP = Command(
    "backup",
    "[legacy] offline backup of etcd directory",
    "directory:backup",
    [
        text("backup-dir", "Path to the backup dir"),
        text("backup-wal-dir", "Path to the backup wal dir"),
        text("data-dir", "Path to the etcd data dir"),
        text("wal-dir", "Path to the etcd wal dir"),
        switch("with-v3", "Backup v3 backend data", True),
    ],
    required=("data-dir", "backup-dir"),
)
_CHECK = Command(
    "check <subcommand>",
    "commands for checking properties",
    commands=[
        Command(
            "v2store",
            "Check custom content in v2store",
            "directory:check_v2store",
            [
                text("data-dir", "Required. A data directory not in use by etcd."),
                text("wal-dir", "Optional. A dedicated WAL directory."),
            ],
            required=("data-dir",),
        )
    ],
)
_DEFRAG = Command(
    "defrag",
    "Defragments the storage of the etcd",
    "directory:defrag",
    [text("data-dir", "Required. Defragments a data directory not in use by etcd.")],
    required=("data-dir",),
)
_MIGRATE = Command(
    "migrate",
    "Migrates schema of etcd data dir files to make them compatible with different etcd version",
    "directory:migrate",
    [
        text("data-dir", "Path to the etcd data dir"),
        switch("force", "Ignore migration failure and forcefully override storage version. Not recommended."),
        text(
            "target-version",
            'Target etcd version to migrate contents of data dir. Minimal value 3.5. Format "X.Y" for example 3.6.',
        ),
    ],
    required=("data-dir", "target-version"),
)
_VERIFY = Command(
    "verify [filename]",
    "Checks a stopped member's data directory or a snapshot file for corruption",
    "verify:verify",
    [
        text("data-dir", "Path to the data directory of a stopped member"),
        text("wal-dir", "Path to the WAL directory (use --data-dir if none given)"),
    ],
)
ROOT = Command(
    "etcdutl",
    "An administrative command line tool for etcd3.",
    flags=[
        seconds("timeout", "time to wait to obtain a file lock on db file, 0 to block indefinitely", LOCK_TIMEOUT_S),
        WRITE_OUT_FLAG,
    ],
    commands=[
        _BACKUP,
        _CHECK,
        COMPLETION,
        _DEFRAG,
        _HASHKV,
        Command("help [command]", "Help about any command"),
        _MIGRATE,
        Command("snapshot", "Manages etcd node snapshots", commands=[_RESTORE, _SAVE, _STATUS]),
        _VERIFY,
        Command("version", "Prints the version of etcdutl", ".framework.builtin:version"),
    ],
)
