"""The file `member/snap/history`: one line with the cluster ID, the member ID, the history ID and a checksum.

It is beside the database, so that a restore which replaces only `snap` and `wal` removes it. Upstream etcd ignores it.
If it is missing, corrupt or another member's, the history ID is unknown.

`member/snap/founded` has the same format. It names the history if this member knows that it began empty.
"""

import zlib

from quorate.interfaces import Disk
from quorate.server.history.evidence import parse_id
from quorate.storage.snapfile import HISTORY_FILE


def read_owner(disk: Disk, snap_dir: str) -> tuple[int, int, str]:
    """Return the cluster ID, member ID and history ID in the file, or (0, 0, "") if it is missing or corrupt."""
    try:
        cluster_id, member_id = (int(word, 16) for word in disk.read(f"{snap_dir}/{HISTORY_FILE}").split()[:2])
    except OSError, ValueError:
        return 0, 0, ""
    history = IdFile(disk, snap_dir, cluster_id, member_id).read()
    return (cluster_id, member_id, history) if history else (0, 0, "")


class IdFile:
    """One member's file. The methods block."""

    def __init__(self, disk: Disk, snap_dir: str, cluster_id: int, member_id: int, name: str = HISTORY_FILE) -> None:
        self.path = f"{snap_dir}/{name}"
        self._disk = disk
        self._directory = snap_dir
        self._owner = f"{cluster_id:x} {member_id:x}".encode()

    def read(self) -> str:
        """Return the stored history ID, or ""."""
        try:
            content = self._disk.read(self.path)
        except OSError:
            return ""
        words = content.split()
        history = parse_id(words[2]) if len(words) > 2 else ""
        return history if content == self._line(history) else ""

    def write(self, history: str) -> None:
        """Store an ID durably, or remove the file if the ID is "". Raises OSError."""
        disk = self._disk
        if disk.exists(self.path):
            disk.remove(self.path)
        if history:
            file = disk.open(self.path, create=True)
            try:
                file.write_at(self._line(history), 0)
                file.sync()
            finally:
                file.close()
        disk.sync_dir(self._directory)

    def _line(self, history: str) -> bytes:
        text = self._owner + b" " + history.encode()
        return text + f" {zlib.crc32(text):08x}\n".encode()
