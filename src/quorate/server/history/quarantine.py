"""The file `member/snap/quarantine`: a finding about this data directory that a restart must not forget.

Its first line is the kind of finding, and the rest is the explanation. It is in `snap`, so that a restore or a
recovery removes it. Upstream etcd ignores it. A file with an unknown kind counts as no finding.
"""

from typing import Final

from quorate.base.start_error import StartError
from quorate.interfaces import Disk
from quorate.storage.atomic_file import replace_file
from quorate.storage.snapfile import QUARANTINE_FILE

COPY: Final = "copy"  # another process has answered under this member's ID, at its registered address
REVERTED: Final = "reverted"  # the log lacks entries that were acknowledged under this member's ID
DIVERGED: Final = "diverged"  # the keys differ from those of a quorum
NEW: Final = "new"  # the keys were received from members that may not agree with each other
SECOND_CLUSTER: Final = "second-cluster"  # it was founded empty, beside an earlier cluster that has a leader

_KINDS: Final = (COPY, REVERTED, DIVERGED, NEW, SECOND_CLUSTER)


class CopyError(StartError):
    """The member must stay out of its cluster, because its data directory is a copy."""

    headline = "the data directory is a copy of a running member's; stopping the member"


class SecondClusterError(StartError):
    """The member must stay out, because it has founded an empty cluster beside its own."""

    headline = "this member has founded a second cluster beside its own; stopping the member"


class Quarantine:
    """One member's file. The methods block, and raise OSError."""

    def __init__(self, disk: Disk, snap_dir: str) -> None:
        self.path = f"{snap_dir}/{QUARANTINE_FILE}"
        self._disk = disk
        self._directory = snap_dir

    def read(self) -> tuple[str, str]:
        """Return the kind of finding and its explanation, or two empty strings."""
        content = self._disk.read(self.path) if self._disk.exists(self.path) else b""
        kind, _, reason = content.decode(errors="replace").partition("\n")
        return (kind, reason.strip()) if kind in _KINDS else ("", "")

    def copy_advice(self, found: str) -> str:
        """Return a finding of the kind COPY, with what a person can do."""
        return (
            f"its data directory is a copy: {found}. Keep it unless other members of its --initial-cluster serve the "
            "data. If they do, stop it and empty the directory to join them as a new member. To use the data in a "
            "separate cluster, start it at a new address, with --force-new-cluster and only itself in "
            "--initial-cluster. This one can take the other's place only if it has every write that the other has "
            f"acknowledged: then stop the other for good, and delete {self.path}"
        )

    def refusal(self, kind: str, found: str) -> StartError:
        """Return the error for a finding of the kind COPY or SECOND_CLUSTER."""
        if kind == COPY:
            return CopyError(self.copy_advice(found))
        instead = f"To continue with this member's data instead, stop the earlier cluster, and delete {self.path}"
        return SecondClusterError(f"{found}. {instead}")

    def check(self, force_new_cluster: bool) -> None:
        """Raise StartError if a finding keeps the member out. The bootstrap decides about a forced copy."""
        kind, found = self.read()
        if kind == SECOND_CLUSTER or (kind == COPY and not force_new_cluster):
            raise self.refusal(kind, found)

    def write(self, kind: str, reason: str) -> None:
        """Replace the finding atomically and durably, or remove it if `kind` is ""."""
        disk, temporary = self._disk, f"{self._directory}/tmp-{QUARANTINE_FILE}"
        if kind:
            replace_file(disk, self.path, temporary, f"{kind}\n{reason}\n".encode())
        elif disk.exists(self.path):
            disk.remove(self.path)
        disk.sync_dir(self._directory)
