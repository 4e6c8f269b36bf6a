"""Makes a backup agent poll and upload more often, and take a snapshot for each change of users.

The agent also does not yield to other processes, because then a busy machine would delay it longer than a test waits.
The intervals have no command-line flags, so tests put this directory on the agent's PYTHONPATH to patch them.
"""

import os
import sys

# The second name is the argument of the agents' fork server.
if {"quorate.ops.backup.agent.sidecar", "quorate run"} & set(sys.orig_argv) or sys.orig_argv[3:5] == ["backup", "run"]:
    from quorate.ops.backup.agent import settings

    # Set TICK_S before the agent's other modules are imported, because they copy its value on import.
    if not os.environ.get("TEST_DEFAULT_TICK"):
        settings.TICK_S = 0.2

    from quorate.ops.backup.agent import snapshot_limit, standby, upkeep

    snapshot_limit.AUTH_INTERVAL_S = 0
    upkeep.VERIFY_REST = 0
    if os.environ.get("TEST_NO_STANDBY_POLLS"):
        standby.ARCHIVE_POLL_S = standby.CALM_POLL_S = 3600

if "quorate.ops.backup.agent.maintenance" in sys.orig_argv:
    os.nice = lambda _increment: 0
