"""top: the cluster live, in a terminal; in a pipe a line of JSON an interval.

The first frame is drawn before what asks the cluster is loaded, which takes longer than all the rest.
"""

from __future__ import annotations

import os
import signal
import sys

from quorate.cli.etcdctl.context import Context
from quorate.cli.framework.program import bad_args
from quorate.cli.framework.terminal import DIM, lively, restoring
from quorate.cli.quorate.top.screen import Screen

SHORTEST_S = 0.1


def run(context: Context) -> None:
    """Show the cluster until `q`, or until a signal ends the process."""
    context.expect(0, "top command accepts no arguments")
    interval_s = context.seconds("interval")
    if interval_s < SHORTEST_S:
        raise bad_args("--interval must be at least 100ms")
    screen = Screen()
    may_ask = context.text("user") or os.environ.get("ETCDCTL_USER")  # for the password
    with restoring(screen.close):
        if lively(sys.stdout) and context.text("write-out") == "simple" and not may_ask:
            screen.open()
            screen.draw([[("asking the cluster", DIM)]])
        ended_by = _follow(context, screen, interval_s)
    if ended_by:
        signal.signal(ended_by, signal.SIG_DFL)
        os.kill(os.getpid(), ended_by)


def _follow(context: Context, screen: Screen, interval_s: float) -> int:
    """Show what the cluster does; return the signal that has ended it, 0 for none."""
    import asyncio

    from quorate.cli.etcdctl.access import access_of, simple_or_json
    from quorate.cli.quorate.top.live import Live, print_lines

    as_program = simple_or_json(context) or not lively(sys.stdout)
    access = access_of(context)
    if as_program:
        asyncio.run(print_lines(access, interval_s))
        return 0
    screen.open()
    return asyncio.run(Live(access, screen, interval_s).run())
