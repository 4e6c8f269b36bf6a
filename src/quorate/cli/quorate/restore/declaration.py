"""The declaration of `quorate restore`."""

from __future__ import annotations

from quorate.cli.framework.command import Command
from quorate.cli.framework.flags import number, switch, text
from quorate.cli.quorate.shared.declarations import (
    BEFORE_DELETE_FLAG,
    HISTORY_FLAG,
    IDENTITY_FLAG,
    REVISION_FLAG,
    TO_FLAG,
    URL_HELP,
    WORK_DIR_FLAG,
)

RESTORE = Command(
    "restore [options] <URL>",
    "Restore a backup as a data directory or a snapshot file",
    "restore.command:run",
    [
        REVISION_FLAG,
        TO_FLAG,
        BEFORE_DELETE_FLAG,
        IDENTITY_FLAG,
        HISTORY_FLAG,
        text("output", "snapshot file to create"),
        text("data-dir", "data directory to create; it must be absent or empty"),
        text("wal-dir", "WAL directory to create, if the member has --wal-dir"),
        text("name", "name of the member", "default"),
        text("initial-cluster", "all members, as NAME=PEER_URL,... (default: only this member)"),
        text("initial-advertise-peer-urls", "peer URLs of the member (default: from --initial-cluster)"),
        text("initial-cluster-token", "token of the new cluster", "etcd-cluster"),
        number("bump-revision", "how much to raise the revision by; 0 keeps it (default: 1000000000, or a multiple)"),
        switch("skip-hash-check", "accept a file without a valid checksum, such as a copy of member/snap/db"),
        WORK_DIR_FLAG.replace(usage="directory for temporary files (default: beside the output)"),
    ],
    long="Restore the newest state in an archive, or an earlier one. --output writes an ordinary snapshot file. "
    "--data-dir creates one member of a new cluster, with a raised revision so that clients read their keys again. "
    "Members that were restored from different states refuse to form a cluster. With --data-dir, URL may also be a "
    "snapshot file or a copy of member/snap/db, plain or compressed with gzip, zstd or zip. "
    f'To put back some keys while the cluster runs, use "quorate undo".\n\n{URL_HELP}',
    example="""\
# Restore a single member to its state of ten minutes ago
quorate restore /var/backups/etcd --to="10 minutes ago" --data-dir=a.etcd

# Restore one of three members
quorate restore s3://backups/etcd --identity=backup.key --revision=48213 \\
  --data-dir=/var/lib/etcd --name=a --initial-cluster="$INITIAL_CLUSTER"

# Write a snapshot file from just before a deletion
quorate restore /var/backups/etcd --before-delete=/config/db --output=old.db""",
)
