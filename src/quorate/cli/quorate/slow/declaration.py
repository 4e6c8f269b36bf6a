"""The declaration of `quorate slow`."""

from __future__ import annotations

from quorate.cli.framework.command import Command
from quorate.cli.framework.flags import number, text
from quorate.cli.quorate.shared.declarations import (
    REPORTS_HELP,
)

SLOW = Command(
    "slow [options]",
    "List recent slow requests and where their time went",
    "slow.command:run",
    [
        text("sort", "sort by time (the latest first) or duration", "time").replace(
            completions=lambda: ("time", "duration")
        ),
        number("limit", "number of requests to show", 20),
    ],
    long="List the recent requests that took longer than the members' --warning-apply-duration (100 ms by default), "
    "with their client, key range, size and time per phase: queue, admission, consensus, fsync, apply and send. "
    f"{REPORTS_HELP}",
    example="""\
# The latest slow requests
quorate slow

# The five slowest that the members remember
quorate slow --sort duration --limit 5""",
    exact=0,
)
