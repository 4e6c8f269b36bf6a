"""Runs inside a member, through `sys.remote_exec`: makes the daily verification due, which no setting can do."""

import sys

frame = sys._getframe()
while frame.f_back is not None and not hasattr(frame.f_locals.get("self"), "member"):
    frame = frame.f_back
frame.f_locals["self"].member.server._daily_verification._due_ns = 0
