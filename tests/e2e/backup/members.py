"""Helpers for members that write a backup archive or restore from one."""

from contextlib import suppress
from pathlib import Path

from quorate.client import BlockingClient
from quorate.client.errors import EtcdError
from quorate.ops.backup.catalog import history_names
from quorate.ops.backup.store import open_store
from tests.support.oracle import Member
from tests.support.waiting import until

RESTORE = "--backup-restore-if-empty"


def histories(archive: Path) -> list[str]:
    return [name[:4] for name in history_names(open_store(str(archive)))]


def put(member: Member, key: str, lease_ttl_s: int = 0) -> int:
    """Put a key, retrying during an election, and return the revision."""

    def attempt() -> int:
        with suppress(EtcdError), BlockingClient(member.endpoint, timeout_s=10) as client:
            lease = client.lease_grant(lease_ttl_s).ID if lease_ttl_s else 0
            return client.put(key, "value", lease=lease).header.revision
        return 0

    return until(attempt, why=member.log_tail)


def has_archived(member: Member, revision: int) -> bool:
    """Return whether the member's agent is active, and has uploaded a snapshot and all changes up to `revision`."""
    names = ("active", "last_snapshot_timestamp_seconds", "revision")
    active, snapshot_s, archived = member.metric_values(*(f"quorate_backup_{name}" for name in names))
    return bool(active and snapshot_s and archived >= revision)


def wait_archived(member: Member, revision: int) -> None:
    until(lambda: has_archived(member, revision), 60, member.log_tail)


def refusal(member: Member) -> str:
    """Start a member that must refuse to start, and return what it logged."""
    Path(member.log_path).write_text("")
    member.start(wait=False)
    assert member.process is not None
    assert member.process.wait(60) == 1, member.log_tail()
    assert "Traceback" not in member.log()
    return member.log()
