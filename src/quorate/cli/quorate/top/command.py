"""The entry point of `quorate top`: a live view on a terminal, or one line of JSON per interval in a pipe.

The first frame is drawn before the client modules are imported, because that import dominates the start-up time.
"""

import os
import signal
import sys
lazy import asyncio

from quorate.cli.framework.program import bad_args
from quorate.cli.framework.terminal import DIM, is_ansi_terminal, restoring
from quorate.cli.quorate.top.screen import Screen
from quorate.cli.shared.context import Context
lazy from quorate.cli.quorate.top.live import Live, print_lines
lazy from quorate.cli.shared.access import access_of, simple_or_json

SHORTEST_S = 0.1


def run(context: Context) -> None:
    """Show the cluster until the user presses `q` or a signal arrives."""
    context.expect(0, "top command accepts no arguments")
    interval_s = context.seconds("interval")
    if interval_s < SHORTEST_S:
        raise bad_args("--interval must be at least 100ms")
    screen = Screen()
    may_prompt = context.text("user") or os.environ.get("ETCDCTL_USER")  # a password prompt may follow
    with restoring(screen.close):
        if is_ansi_terminal(sys.stdout) and context.text("write-out") == "simple" and not may_prompt:
            screen.open()
            screen.draw([[("connecting to the cluster", DIM)]])
        ended_by = _follow(context, screen, interval_s)
    if ended_by:
        signal.signal(ended_by, signal.SIG_DFL)
        os.kill(os.getpid(), ended_by)


def _follow(context: Context, screen: Screen, interval_s: float) -> int:
    """Run the live view or the JSON output. Return the signal that ended it, or 0."""
    wants_json = simple_or_json(context) or not is_ansi_terminal(sys.stdout)
    access = access_of(context)
    if wants_json:
        asyncio.run(print_lines(access, interval_s))
        return 0
    screen.open()
    return asyncio.run(Live(access, screen, interval_s).run())
