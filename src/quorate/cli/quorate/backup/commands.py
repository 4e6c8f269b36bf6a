"""The declarations of `quorate backup` and `quorate restore`."""

from __future__ import annotations

from quorate.cli.framework.command import Command
from quorate.cli.framework.flags import number, seconds, strings, switch, text

_URL = """\
URL is a directory, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX. Credentials come from the \
provider's environment variables, such as AWS_ACCESS_KEY_ID. For an S3-compatible server, add ?endpoint=URL."""

IDENTITY_FLAG = text("identity", "file with the secret key of an encrypted archive")
HISTORY_FLAG = text("history", "name or number of the archive's history to use, if there are several")
WORK_DIR_FLAG = text("work-dir", "directory for temporary files (default: $TMPDIR, or /var/tmp)")
TO_FLAG = text("to", 'time to go back to, such as "10 minutes ago", 14:05:30 or 2026-12-21T14:05:30Z')
REVISION_FLAG = number("revision", "revision to go back to")

_RUN = Command(
    "run [options] <URL>",
    "Back up a cluster continuously",
    "backup.run:run",
    [
        strings("recipient", "age public key (age1...) to encrypt to; may be repeated"),
        text("keep", "retention policy (default: the archive's, or all:2d,hourly:7d,daily:30d,monthly:1y)"),
        text("listen-metrics", "HOST:PORT on which to serve Prometheus metrics at /metrics"),
        switch("new-history", "if the archive is another cluster's, keep its backups and add this cluster's"),
        seconds("snapshot-interval", "maximum time between full snapshots while keys change", 3600),
        seconds("verify-interval", "maximum time between test restores", 1800),
        WORK_DIR_FLAG,
    ],
    long="Upload a full snapshot, and then the cluster's changes every second, until interrupted. This works with any "
    "etcd from 3.4 on. If authentication is enabled, the user needs the root role. A Quorate member runs this by "
    f"itself if it has --backup-url.\n\n{_URL}",
    example="""\
# Back up to a directory
quorate backup run /var/backups/etcd

# Back up to S3, encrypted
quorate backup keygen backup.key
quorate backup run s3://backups/etcd --recipient=age1...""",
)
_LIST = Command(
    "list [options] <URL>",
    "Show what can be restored",
    "backup.listing:run",
    long=f"Show the restorable windows, the gaps, the sizes and the last verification. No key is needed.\n\n{_URL}",
    example="quorate backup list /var/backups/etcd\nquorate backup list s3://backups/etcd -w json",
)
_VERIFY = Command(
    "verify [options] <URL>",
    "Check that an archive restores",
    "backup.upkeep:verify",
    [IDENTITY_FLAG, WORK_DIR_FLAG],
    long="Download and check every object, look for missing ones, and restore the newest state into a temporary "
    "file. The exit status is 0 only if all of that succeeds. The archive is not changed.",
    example="quorate backup verify s3://backups/etcd --identity=backup.key",
)
_PRUNE = Command(
    "prune [options] <URL>",
    "Delete backups that the retention policy no longer needs",
    "backup.upkeep:prune",
    [text("keep", "retention policy (default: the agent's)"), switch("dry-run", "only show what would be deleted")],
    long="Apply a retention policy now. A running agent does so after each test restore. The newest intact snapshot "
    "and the changes after it are never deleted, nor are files that an agent did not write.\n\n"
    "A policy is a list of RULE:AGE. The rule all keeps every revision; hourly, daily, weekly, monthly and yearly keep "
    "one snapshot per period. AGE is forever, or a number with the unit s, m, h, d, w, mo or y.",
    example="quorate backup prune /var/backups/etcd --keep=all:12h,daily:14d --dry-run",
)
_KEYGEN = Command(
    "keygen [options] <file>",
    "Create a key pair for encrypting backups",
    "backup.upkeep:keygen",
    long="Write a new secret key to a file, and print its public key, as age-keygen does. Give the public key to the "
    "agent. Keep the file away from the cluster: a restore needs it, and it cannot be recovered.",
    example="quorate backup keygen backup.key",
)
BACKUP = Command(
    "backup <subcommand>",
    "Back up a cluster continuously, and manage the backups",
    commands=[_RUN, _LIST, _VERIFY, _PRUNE, _KEYGEN],
    long='Keep an archive of snapshots and changes, from which "quorate restore" restores any revision or second.',
    example="quorate backup run /var/backups/etcd\nquorate backup list /var/backups/etcd",
)
RESTORE = Command(
    "restore [options] <URL>",
    "Restore a backup as a data directory or a snapshot file",
    "backup.restore:run",
    [
        REVISION_FLAG,
        TO_FLAG,
        text("before-delete", "go back to just before this key was last deleted"),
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
        WORK_DIR_FLAG.replace(usage="directory for temporary files (default: beside the output)"),
    ],
    long="Restore the newest state in an archive, or an earlier one. --output writes an ordinary snapshot file. "
    "--data-dir creates one member of a new cluster, with a raised revision so that clients read their keys again. "
    "Members that were restored from different states refuse to form a cluster. With --data-dir, URL may also be a "
    f'snapshot file. To put back some keys while the cluster runs, use "quorate undo".\n\n{_URL}',
    example="""\
# Restore a single member to its state of ten minutes ago
quorate restore /var/backups/etcd --to="10 minutes ago" --data-dir=a.etcd

# Restore one of three members
quorate restore s3://backups/etcd --identity=backup.key --revision=48213 \\
  --data-dir=/var/lib/etcd --name=a --initial-cluster="$INITIAL_CLUSTER"

# Write a snapshot file from just before a deletion
quorate restore /var/backups/etcd --before-delete=/config/db --output=old.db""",
)
