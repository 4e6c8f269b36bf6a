"""An archive directory as a member's agent uses it.

With --backup-restore-if-empty, a directory that the agent has created under a bare mount point would later be restored
in place of the archive. So the agent then creates it only if the member has never seen it. An empty file in the
member's directory remembers that for each path, with or without the flag.
"""

import hashlib
import os
from contextlib import suppress

from quorate.ops.backup.agent.settings import AgentSettings
from quorate.ops.backup.errors import AbsentError
from quorate.ops.backup.store import DirectoryStore, Store, atomic_file, open_store
from quorate.server.boot.dirs import BACKUP_DIRECTORY


def open_agent_store(settings: AgentSettings) -> Store:
    """Like `open_store`, for an agent."""
    store = open_store(settings.url, settings.member_dir)
    is_members = isinstance(store, DirectoryStore) and settings.supervised
    return MemberDirectory(store.url, settings.member_dir, settings.restore_if_empty) if is_members else store


class MemberDirectory(DirectoryStore):
    """Raises AbsentError if it must exist, and does not. Each start of an agent and each standby call `folders`."""

    def __init__(self, path: str, member_dir: str, must_stay: bool) -> None:
        super().__init__(path, member_dir)
        self.is_missing = False  # at the last look
        self._must_stay = must_stay
        self._mark = f"{member_dir}/{BACKUP_DIRECTORY}{hashlib.sha256(os.fsencode(self.url)).hexdigest()[:12]}"
        self._is_used = self._is_marked = os.path.exists(self._mark)

    def _is_present(self) -> bool:
        is_present = os.path.isdir(self.url)
        self._is_used |= is_present
        self.is_missing = self._must_stay and self._is_used and not is_present
        if self.is_missing:
            raise AbsentError(self.url)
        if is_present and not self._is_marked:
            with suppress(OSError):  # a full data volume must not stop the backups
                with atomic_file(self._mark, BACKUP_DIRECTORY):
                    pass
                self._is_marked = True
        return is_present

    def _create(self) -> None:
        if not self._is_present():
            super()._create()

    def folders(self) -> list[str]:
        return super().folders() if self._is_present() else []
