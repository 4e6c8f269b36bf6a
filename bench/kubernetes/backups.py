"""Turns on a cluster's continuous backup, and checks that it keeps running.

A backup that has stopped costs nothing, so it would flatter Quorate.
"""

import time
from collections.abc import Sequence
from pathlib import Path

from quorate.ops.backup.catalog import history_names, read_tip
from quorate.ops.backup.store import open_store
from tests.support.oracle import Member

URL = "ETCD_BACKUP_URL"
TIMEOUT_S = 120
POLL_S = 0.05
FAULTS = tuple(f"quorate_backup_{name}" for name in ("errors_total", "gaps_total", "problems", "verification_failed"))


def enable(members: Sequence[Member], recipient: str = "") -> None:
    """Give Quorate's members one archive in a directory, before they start. With a recipient, it is encrypted."""
    archive = Path(members[0].owned, "archive")
    archive.mkdir()
    for member in members:
        member.env |= {URL: str(archive)} | ({"ETCD_BACKUP_RECIPIENT": recipient} if recipient else {})


def is_enabled(members: Sequence[Member]) -> bool:
    return URL in members[0].env


def reaches(members: Sequence[Member], revision: int) -> bool:
    """Wait until the archive has a snapshot and the revision, and return False on a timeout.

    This reads the archive, because requests for metrics would add to the members' CPU time.
    """
    store, deadline = open_store(members[0].env[URL]), time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline:
        tips = (read_tip(store, history) for history in history_names(store))
        if any(tip.snapshot and tip.revision >= revision for tip in tips):
            return True
        time.sleep(POLL_S)
    return False


def faults(members: Sequence[Member]) -> list[str]:
    """Describe the faults that the agents report. An agent that has exited counts as an error."""
    found, active = [], 0.0
    for member in members:
        is_active, *values = member.metric_values("quorate_backup_active", *FAULTS)
        active += is_active
        found += [f"{name} is {value:g} on {member.name}" for name, value in zip(FAULTS, values, strict=True) if value]
    return found if active else [*found, "no agent is active"]
