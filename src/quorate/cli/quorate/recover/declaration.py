"""The declaration of `quorate recover`."""

from __future__ import annotations

from quorate.cli.framework.command import Command
from quorate.cli.framework.flags import UINT, Flag, Kind, number, strings, switch, text

_PATHS = Kind(" string", lambda value: [value])  # not split at commas, which a path may contain

RECOVER = Command(
    "recover --data-dir DIR",
    "Restart a cluster that has permanently lost quorum",
    "recover.command:run",
    [
        Flag("data-dir", _PATHS, [], "data directory of a stopped member; may be repeated"),
        Flag("wal-dir", _PATHS, [], "the member's --wal-dir, if it has one; give one for each --data-dir"),
        text("write-report", "only write a report on the directories to this file (- for stdout)"),
        Flag("report", _PATHS, [], "report on a member of another machine; may be repeated"),
        number(
            "bump-revision",
            "raise the revision by this much and compact the history, so that watchers read their keys again; 0 keeps "
            "both (default 1000000000 if writes may be lost or the survivors are a majority, otherwise 0)",
            kind=UINT,
        ),
        text("copy-dir", "where to keep the copy of the old data (default: DIR/member)"),
        strings("peer-urls", "the recovered member's peer URLs, if they change or it had been removed"),
        switch("dry-run", "only show the plan"),
        switch("force", "do not check whether the cluster still runs; if it does, the recovered member can stop it"),
        switch("yes", "do not ask for confirmation"),
    ],
    long="Turn the intact survivor with the most complete Raft log into a one-member cluster. Use this only if a "
    "majority of the voters is permanently lost. If you can start them again, do that instead: it loses no writes."
    "\n\nIf a survivor's files are damaged, the command saves what they still hold. If the only survivor given has a "
    "database that is just older than its WAL, it replays the WAL and leaves the membership as it is."
    "\n\nStop all surviving members first. The command works on the files of Quorate and of upstream etcd. It shows "
    "what may be lost, asks, keeps a copy of the old data, and then prints how to add the other members again. It is "
    "safe to interrupt and to run again. With -w json it prints one JSON object."
    "\n\nThe command refuses if the cluster still has a leader and lists the recovered member's peer URL. It asks the "
    "members' client URLs and any --endpoints, with the global TLS, user and timeout flags. If it cannot ask, it warns "
    "and continues.",
    example="""\
# One member has survived
quorate recover --data-dir=/var/lib/etcd

# Two have survived: make a report on one machine, and use it on the other
quorate recover --data-dir=/var/lib/etcd --write-report=etcd2.json
quorate recover --data-dir=/var/lib/etcd --report=etcd2.json""",
)
