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
        text("sort", "sort by sent, received, requests, watches, backlog or lists", "sent").replace(
            completions=lambda: ("sent", "received", "requests", "watches", "backlog", "lists")
        ),
        number("limit", "number of clients to show, at most 1000", 20),
    ],
    long="List the client connections of all members, with their user, request rate, bytes, watches and unread "
    "backlog, and the large ranges that they read. Connections that closed in the last minute are added up by user "
    f"and host. {REPORTS_HELP}",
    example="""\
# Which clients receive the most data?
quorate clients

# Which clients have stopped reading their watches?
quorate clients --sort backlog""",
    exact=0,
)
