"""Shortens the intervals of a backup agent that has this directory on its PYTHONPATH. They have no flags."""

import sys

if "quorate.ops.backup.agent.sidecar" in sys.orig_argv or sys.orig_argv[3:5] == ["backup", "run"]:
    from quorate.ops.backup.agent import settings

    settings.TICK_S = 0.2  # the agent's other modules copy this value when they are imported

    from quorate.ops.backup.agent import upkeep

    upkeep.CHECK_S = 0.04
