"""The declarations of `quorate member replace` and `quorate maintain`."""

from __future__ import annotations

from quorate.cli.framework.command import Command
from quorate.cli.framework.flags import number, seconds, strings, switch

_REPLACE = Command(
    "replace [options] <name or ID>",
    "Replace a member, or add one",
    "repair.replace:run",
    [
        strings("peer-urls", "peer URLs of the new member (default: those of the old one)"),
        switch("learner", "keep the new member as a learner"),
        switch("no-wait", "exit after printing the settings; run the command again to promote"),
        seconds("timeout", "how long to wait for the new member (default: no limit)"),
        switch("dry-run", "only show the plan"),
        switch("yes", "do not ask for confirmation"),
    ],
    long="Remove a member, add its successor as a learner, print the settings to start it with, wait until it has "
    "caught up, and promote it. The command shows its plan and asks first. It refuses any step that could lose quorum. "
    "It is safe to interrupt and to run again, also to correct a mistyped URL. Only the settings go to stdout.\n\n"
    "If no member has the name, --peer-urls adds it. A running voter is replaced only if you give its ID, so running "
    "a finished command again changes nothing.\n\n"
    "This works with any etcd from 3.4 on. If authentication is enabled, the user needs the root role.",
    example="""\
# Replace a member that has lost its disk
quorate member replace etcd3

# Replace it with another machine, or add it if it is not a member
quorate member replace etcd3 --peer-urls=https://192.0.2.13:2380

# Replace a member that is still running
quorate member replace fd422379fda50e48""",
)
MEMBER = Command(
    "member <subcommand>",
    "Replace or add a member",
    long='Change the members of a cluster safely. For the single steps, see "quorate ctl member".',
    example="quorate member replace etcd3",
    commands=[_REPLACE],
)
MAINTAIN = Command(
    "maintain [options]",
    "Compact, defragment, and disarm NOSPACE",
    "repair.maintain:run",
    [
        seconds("keep", "keep the history of this period, such as 1h"),
        number("keep-revisions", "keep this many revisions of history"),
        switch("no-compact", "keep all history"),
        seconds("step-timeout", "time limit for one compaction or defragmentation", 600),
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
