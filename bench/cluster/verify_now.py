"""Runs inside a member, through `sys.remote_exec`: makes the daily verification due, which no setting can do."""

import sys
import traceback

from quorate.runtime.process import Process

selves = (frame.f_locals.get("self") for frame, _ in traceback.walk_stack(sys._getframe()))
next(each for each in selves if isinstance(each, Process)).member.server._daily_verification._due_ns = 0
