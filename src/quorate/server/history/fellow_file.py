"""The file `member/snap/rejoining`: the ID of the other voter, while an emptied member catches up. See `newcomer`.

A part of the log would look like the member's own data after a restart. Upstream etcd ignores the file.
"""

from quorate.interfaces import Disk
from quorate.membership.member import hex_id, parse_hex_id
from quorate.storage.atomic_file import replace_file
from quorate.storage.snapfile import REJOINING_FILE


def read_fellow(disk: Disk, snap_dir: str) -> int:
    """Return the stored ID, or 0 if the file is missing or corrupt. Raises OSError."""
    try:
        return parse_hex_id(disk.read(f"{snap_dir}/{REJOINING_FILE}").decode().strip())
    except FileNotFoundError, ValueError:
        return 0


def write_fellow(disk: Disk, snap_dir: str, member_id: int) -> None:
    """Store an ID durably, or remove the file if the ID is 0. Blocks, and raises OSError."""
    path = f"{snap_dir}/{REJOINING_FILE}"
    if member_id:
        replace_file(disk, path, f"{snap_dir}/tmp-{REJOINING_FILE}", f"{hex_id(member_id)}\n".encode())
    elif disk.exists(path):
        disk.remove(path)
    disk.sync_dir(snap_dir)
