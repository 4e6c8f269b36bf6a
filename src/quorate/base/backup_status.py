"""The state of a backup agent, and its metrics. The agent reports them, and its member serves them."""

from dataclasses import dataclass
from typing import Final


@dataclass
class AgentStatus:
    """Times are Unix times, 0 for never. An agent on standby reports what it reads in the archive."""

    active: bool = False
    upload_s: float = 0.0
    revision: int = 0
    snapshot_s: float = 0.0
    window_start_s: float = 0.0
    verification_s: float = 0.0
    verification_failed: bool = False
    gaps: int = 0
    errors: int = 0
    problems: int = 0
    disagreements: int = 0
    shared: bool = False
    directory_missing: bool = False
    encrypted: bool = False
    error: str = ""  # what is failing now, if anything


METRICS: Final = (
    (
        "active",
        "quorate_backup_active",
        "gauge",
        "1 if this agent is uploading, 0 if it is on standby or cannot start.",
    ),
    (
        "upload_s",
        "quorate_backup_last_upload_timestamp_seconds",
        "gauge",
        "Time up to which all acknowledged writes can be restored from the archive. 0 before the first snapshot.",
    ),
    ("revision", "quorate_backup_revision", "gauge", "Last revision that was uploaded."),
    ("snapshot_s", "quorate_backup_last_snapshot_timestamp_seconds", "gauge", "Time of the newest full snapshot."),
    (
        "window_start_s",
        "quorate_backup_window_start_timestamp_seconds",
        "gauge",
        "Time at which the newest restorable window begins.",
    ),
    (
        "verification_s",
        "quorate_backup_last_verification_timestamp_seconds",
        "gauge",
        "Time of the last successful test restore. 0 before the first.",
    ),
    ("verification_failed", "quorate_backup_verification_failed", "gauge", "1 if the latest test restore failed."),
    ("gaps", "quorate_backup_gaps_total", "counter", "Times that a compaction overtook this agent."),
    ("errors", "quorate_backup_errors_total", "counter", "Failed operations of this agent. Each is retried."),
    (
        "problems",
        "quorate_backup_problems",
        "gauge",
        "Problems that this agent knows of, such as failing snapshots, failing retention or missing objects. "
        "Disagreements, a shared archive and a missing directory count too.",
    ),
    (
        "disagreements",
        "quorate_backup_disagreements",
        "gauge",
        "Times that the archive and the cluster had different data, and that nobody has acknowledged.",
    ),
    (
        "shared",
        "quorate_backup_shared",
        "gauge",
        "1 if another cluster writes to the archive or tries to, or a split is open.",
    ),
    (
        "directory_missing",
        "quorate_backup_directory_missing",
        "gauge",
        "1 if the archive directory is absent, and --backup-restore-if-empty keeps the agent from creating it again.",
    ),
    (
        "encrypted",
        "quorate_backup_encrypted",
        "gauge",
        "1 if the newest full snapshot is encrypted to a recipient. 0 if it is not, or if that is not known yet.",
    ),
)
"""For each metric: the field of `AgentStatus`, and the metric's name, type and help text."""

LEADER_CHANGED: Final = b"L"  # a member writes this to its agent's stdin
IDENTITY_WITHOUT_RECIPIENT: Final = "quorate_backup_identity_without_recipient"
"""A metric of the member itself, because an agent has no identity."""


def metrics_text(status: AgentStatus) -> str:
    """Return the metrics in Prometheus' text format."""
    return "".join(
        f"# HELP {name} {text}\n# TYPE {name} {kind}\n{name} {getattr(status, field) + 0}\n"
        for field, name, kind, text in METRICS
    )
