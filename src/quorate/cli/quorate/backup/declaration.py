"""The declarations of `quorate backup` and its subcommands."""

from __future__ import annotations

from quorate.cli.framework.command import Command
from quorate.cli.framework.flags import period, strings, switch, text
from quorate.cli.quorate.shared.declarations import (
    HISTORY_FLAG,
    IDENTITY_FLAG,
    URL_HELP,
    WORK_DIR_FLAG,
)

_YES_FLAG = switch("yes", "do not ask before a shorter --keep deletes backups")
_RUN = Command(
    "run [options] <URL>",
    "Back up a cluster continuously",
    "backup.command:run_agent",
    [
        strings("recipient", "age public key (age1...) to encrypt to; may be repeated"),
        text("keep", "retention policy (default: the archive's, or all:2d,hourly:7d,daily:30d,monthly:1y)"),
        text("listen-metrics", "HOST:PORT on which to serve Prometheus metrics at /metrics"),
        switch("new-history", "if the archive is another cluster's, keep its backups and add this cluster's"),
        period("snapshot-interval", "maximum time between full snapshots while keys change", 3600),
        period("verify-interval", "maximum time between test restores", 1800),
        WORK_DIR_FLAG,
        _YES_FLAG,
    ],
    long="Upload a full snapshot, and then the cluster's changes every second, until interrupted. This works with any "
    "etcd from 3.4 on. If authentication is enabled, the user needs the root role. A Quorate member runs this "
    f"automatically if it has --backup-url.\n\n{URL_HELP}",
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
    "backup.command:run_list",
    long=f"Show the restorable windows, the gaps, the sizes and the last verification. No key is needed.\n\n{URL_HELP}",
    example="quorate backup list /var/backups/etcd\nquorate backup list s3://backups/etcd -w json",
)
_VERIFY = Command(
    "verify [options] <URL>",
    "Check that an archive restores",
    "backup.command:run_verify",
    [HISTORY_FLAG, IDENTITY_FLAG, WORK_DIR_FLAG],
    long="Download and check every object, look for missing ones, and restore the newest state into a temporary "
    "file. The exit status is 0 only if all of that succeeds. The archive is not changed.",
    example="quorate backup verify s3://backups/etcd --identity=backup.key",
)
_PRUNE = Command(
    "prune [options] <URL>",
    "Delete backups that the retention policy no longer needs",
    "backup.command:run_prune",
    [
        text("keep", "retention policy (default: the agent's)"),
        switch("dry-run", "only show what would be deleted"),
        _YES_FLAG,
    ],
    long="Apply a retention policy now. A running agent does so after each test restore. The newest intact snapshot "
    "and the changes after it are never deleted, nor are files that an agent did not write.\n\n"
    "A policy is a list of RULE:AGE. The rule all keeps every revision; hourly, daily, weekly, monthly and yearly keep "
    "one snapshot per period. AGE is forever, or a number with the unit s, m, h, d, w, mo or y. --keep "
    "replaces the whole policy. On a terminal, a shorter one shows what it would delete, and asks.",
    example="quorate backup prune /var/backups/etcd --keep=all:12h,daily:14d --dry-run",
)
_ACKNOWLEDGE = Command(
    "acknowledge [options] <URL>",
    "Stop reporting disagreements and lost snapshots, or end a split",
    "backup.command:run_acknowledge",
    [
        switch("dry-run", "only show what would be acknowledged"),
        text("history", "only this history; for a split one, HISTORY/WRITER names the cluster to keep"),
    ],
    long="Record that you have dealt with the disagreements between the archive and the cluster, and with the "
    "snapshots that are missing. Later ones are reported again. The command deletes nothing, but the archive's version "
    "of the disputed data is no longer protected: restore what you need from it first.\n\n"
    "If two clusters have written different data to one history, --history chooses one of them. A restore then uses "
    "that side, and its agent begins a new history. The split history stays until you delete its folder.",
    example="quorate backup acknowledge /var/backups/etcd --dry-run",
)
_KEYGEN = Command(
    "keygen [options] <file>",
    "Create a key pair for encrypting backups",
    "backup.command:run_keygen",
    long="Write a new secret key to a file, and print its public key, as age-keygen does. Give the public key to the "
    "agent. Keep the file away from the cluster: a restore needs it, and it cannot be recovered.",
    example="quorate backup keygen backup.key",
)
BACKUP = Command(
    "backup <subcommand>",
    "Back up a cluster continuously, and manage the backups",
    commands=[_RUN, _LIST, _VERIFY, _PRUNE, _ACKNOWLEDGE, _KEYGEN],
    long='Keep an archive of snapshots and changes, from which "quorate restore" restores any revision or second.',
    example="quorate backup run /var/backups/etcd\nquorate backup list /var/backups/etcd",
)
