"""Moves a damaged member's files aside, so that it can join as an empty one. Nothing is deleted or copied.

    DATA_DIR/member/*   ->  DATA_DIR/damaged-TIME-ID/member/*     except the file `auto-membership`
    WAL_DIR/*           ->  WAL_DIR/damaged-TIME-ID/*             with --wal-dir, which may be another volume

The first of these directories is made only after the cluster has removed the ID. So if it exists, an interrupted move
continues without asking the peers again.
"""

from __future__ import annotations

import re
from typing import Final

from quorate.base.units import HOUR, SECOND, human_bytes
from quorate.interfaces import Disk
from quorate.membership.member import hex_id
from quorate.server.boot.dirs import MEMBERSHIP_STATE, make_path_durable
from quorate.server.shared.config import ServerConfig
from quorate.storage.wal_record import SEGMENT_BYTES, parse_wal_name

REPEAT_NS: Final = 24 * HOUR  # damage that comes back sooner suggests a faulty disk
WAL_BYTES: Final = 3 * SEGMENT_BYTES

_KEPT: Final = re.compile(r"damaged-([0-9]{1,12})-([0-9a-f]+)")


class DamagedFiles:
    """One member's directories. The methods block, and raise OSError."""

    def __init__(self, disk: Disk, config: ServerConfig) -> None:
        self._disk = disk
        self._config = config

    def _kept(self) -> list[re.Match[str]]:
        return [found for name in self._disk.list_dir(self._config.data_dir) if (found := _KEPT.fullmatch(name))]

    def obstacle(self, now_ns: int, database_bytes: int) -> str:
        """Return why the member should not be replaced now, with the next step, or ""."""
        config = self._config
        for kept in self._kept():
            if abs(now_ns - int(kept[1]) * SECOND) < REPEAT_NS:
                return (
                    "it was already replaced within the last day, so check its disk; to replace it again, move "
                    f"{config.data_dir}/{kept[0]} elsewhere"
                )
        needs = {config.data_dir: database_bytes + WAL_BYTES}
        if config.dedicated_wal_dir:
            needs[config.dedicated_wal_dir] = WAL_BYTES
        for path, needed in needs.items():
            if self._disk.free_space(path) < needed:
                return f"it keeps its old files, so it needs {human_bytes(needed)} of free space in {path}; make room"
        return ""

    def is_moving(self, member_id: int) -> bool:
        """Return whether a move of this ID's files has begun."""
        return bool(member_id) and any(kept[2] == hex_id(member_id) for kept in self._kept())

    def move_aside(self, member_id: int, now_ns: int) -> str:
        """Begin or continue the move, and return the directory that has the database now."""
        config = self._config
        begun = [kept[0] for kept in self._kept() if kept[2] == hex_id(member_id)]
        name = begun[0] if begun else f"damaged-{now_ns // SECOND}-{hex_id(member_id)}"
        others = [each for each in self._disk.list_dir(config.member_dir) if not each.startswith(MEMBERSHIP_STATE)]
        self._move(config.member_dir, others, f"{config.data_dir}/{name}/member")
        if wal_dir := config.dedicated_wal_dir:
            files = [each for each in self._disk.list_dir(wal_dir) if parse_wal_name(each.removesuffix(".broken"))]
            self._move(wal_dir, files, f"{wal_dir}/{name}")
        return f"{config.data_dir}/{name}"

    def _move(self, source: str, names: list[str], target: str) -> None:
        disk = self._disk
        disk.make_dirs(target)
        make_path_durable(disk, target)
        for name in names:
            disk.rename(f"{source}/{name}", f"{target}/{name}")
        disk.sync_dir(target)
        disk.sync_dir(source)
