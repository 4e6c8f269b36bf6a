"""The declarations of `quorate clients` and `quorate slow`."""

from __future__ import annotations

from quorate.cli.framework.command import Command
from quorate.cli.framework.flags import number, text

_NEEDS = "It needs Quorate members, and the root role if authentication is enabled."

CLIENTS = Command(
    "clients [options]",
    "List client connections and the load that they cause",
    "clients:clients",
    [
        text("sort", "sort by sent, received, requests, watches, backlog or lists", "sent").replace(
            completions=lambda: ("sent", "received", "requests", "watches", "backlog", "lists")
        ),
        number("limit", "number of clients to show, at most 1000", 20),
    ],
    long="List the client connections of all members, with their user, request rate, bytes, watches and unread "
    "backlog, and the large ranges that they read. Connections that closed in the last minute are added up by user "
    f"and host. {_NEEDS}",
    example="""\
# Which clients receive the most data?
quorate clients

# Which clients have stopped reading their watches?
quorate clients --sort backlog""",
    exact=0,
)

SLOW = Command(
    "slow [options]",
    "List recent slow requests and where their time went",
    "clients:slow",
    [
        text("sort", "sort by time (the latest first) or duration", "time").replace(
            completions=lambda: ("time", "duration")
        ),
        number("limit", "number of requests to show", 20),
    ],
    long="List the recent requests that took longer than the members' --warning-apply-duration (100 ms by default), "
    f"with their client, key range, size and time per phase: queue, consensus, fsync, apply and send. {_NEEDS}",
    example="""\
# The latest slow requests
quorate slow

# The five slowest that the members remember
quorate slow --sort duration --limit 5""",
    exact=0,
)
