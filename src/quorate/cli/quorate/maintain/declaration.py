"""The declaration of `quorate maintain`."""

from __future__ import annotations

from quorate.cli.framework.command import Command
from quorate.cli.framework.flags import number, period, switch

MAINTAIN = Command(
    "maintain [options]",
    "Compact, defragment, and disarm NOSPACE",
    "maintain.command:run",
    [
        period("keep", "keep the history of this period, such as 1h or 7d"),
        number("keep-revisions", "keep this many revisions of history"),
        switch("no-compact", "keep all history"),
        period("step-timeout", "time limit for one compaction or defragmentation", 600),
        switch("dry-run", "only show what would be done"),
        switch("quiet", "print only warnings and problems"),
    ],
    long="Compact the history, defragment the members that gain enough from it, and disarm NOSPACE if every member has "
    "room. Members are defragmented one at a time, the leader last, and only while all are healthy. Keys are never "
    "deleted, and CORRUPT is never disarmed.\n\n"
    "By default the last 10,000 revisions are kept, or fewer if they nearly fill the quota. What --keep or "
    "--keep-revisions asks for is always kept, and so are the last 5 seconds.\n\n"
    "The exit status is 0 on success, 1 if a problem remains, and 2 if the cluster is unavailable. This works with any "
    "etcd from 3.4 on. If authentication is enabled, the user needs the root role.",
    example="""\
# Recover from NOSPACE
quorate maintain

# From cron, on one machine
quorate maintain --quiet --keep-revisions=100000

# Only defragment, for example if Kubernetes compacts
quorate maintain --no-compact""",
)
