"""The declaration of `quorate top`."""

from __future__ import annotations

from quorate.cli.framework.command import Command
from quorate.cli.framework.flags import period

TOP = Command(
    "top [options]",
    "Show live cluster activity",
    "top.command:run",
    [period("interval", "time between updates", 2)],
    long="Show each member's role, lag, request rate, latency and size, updated live. Press q to quit.\n\n"
    "With -w json, or if the output is not a terminal, print one line of JSON per interval.",
    example="""\
# Watch the cluster
quorate top

# Record a sample every 10 seconds
quorate top --interval=10s > samples.jsonl""",
)
