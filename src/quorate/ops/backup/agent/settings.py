"""The settings of an agent, and its intervals."""

import socket
from dataclasses import dataclass, field
from typing import Final

TICK_S: Final = 1.0  # how often the agent polls the cluster and uploads
STALE_S: Final = 5.0  # a writer whose head does not change for this long has stopped
ABSENCE_S: Final = 30.0  # how long an agent waits for its archive to return, before it uses what is in its place
LAG_S: Final = 30  # how late a bucket may list or serve a new object
LAST_CHECK_S: Final = 1.0  # how long a stop waits for a check
SNAPSHOT_INTERVAL_S: Final = 3600
VERIFY_INTERVAL_S: Final = 1800
START: Final = "start backing up"  # an activity that the agent reports on
CALLER: Final = "backup/agent"  # the caller field of log lines


@dataclass(frozen=True)
class AgentSettings:
    """What to back up to, and how."""

    url: str
    recipients: list[str] = field(default_factory=list)
    plaintext: bool | None = None
    """Whether a new archive may be unencrypted. None: only in a directory. See `codec.wants_plaintext`."""
    keep: str = ""
    """The retention rules to change. See `policy.changed_policy`."""
    work_dir: str = ""
    snapshot_interval_s: float = SNAPSHOT_INTERVAL_S
    verify_interval_s: float = VERIFY_INTERVAL_S
    name: str = field(default_factory=socket.gethostname)
    """Identifies the agent in `backup list`."""
    new_history: bool = False
    """Start a new history if the cluster does not continue one of the archive."""
    member_dir: str = ""
    """The `member` directory of the member that runs the agent. See `admission` for its file `restored-from`."""
    peer_urls: list[str] = field(default_factory=list)
    client_urls: list[str] = field(default_factory=list)
    """The URLs in that member's flags. After a restore, the member list can have other peer URLs."""
    restore_if_empty: bool = False
    """That member would restore itself from the archive. See `directory`."""
    supervised: bool = False
    """The agent belongs to the member that it connects to. It never exits, and uploads only while that member is the
    leader or while no other agent does."""
