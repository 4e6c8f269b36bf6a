"""The declaration of `quorate clients`."""

from __future__ import annotations

from quorate.cli.framework.command import Command
from quorate.cli.framework.flags import number, text
from quorate.cli.quorate.shared.declarations import (
    REPORTS_HELP,
)

CLIENTS = Command(
    "clients [options]",
    "List client connections and the load that they cause",
    "clients.command:run",
    [
        text("sort", "sort by sent, received, requests, watches, backlog, lists or admission", "sent").replace(
            completions=lambda: ("sent", "received", "requests", "watches", "backlog", "lists", "admission")
        ),
        number("limit", "number of clients to show, at most 1000", 20),
    ],
    long="List the client connections of all members, with their user, request rate, bytes, watches and unread "
    "backlog, the large ranges that they read, and how long their writes wait for admission. Connections that closed "
    f"in the last minute are added up by user and host. {REPORTS_HELP}",
    example="""\
# Which clients receive the most data?
quorate clients

# Which clients have stopped reading their watches?
quorate clients --sort backlog

# Which clients write faster than the cluster can commit?
quorate clients --sort admission""",
    exact=0,
)
