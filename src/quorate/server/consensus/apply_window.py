"""Bounds the committed entries that wait to be applied, in a follower with a memory limit.

Raft's flow control ends at the WAL. If a follower applies more slowly than its cluster commits, or is loading a
snapshot, its log grows without limit. Such a follower therefore ignores appends until it has caught up. The leader
treats them as lost, and sends them again after a heartbeat. A leader's own backlog counts in `max_uncommitted_size`.
"""

from quorate.raft.storage import MemoryStorage
from quorate.raft.types import MSG_APP, Message


class ApplyWindow:
    """Divides the log into windows of `size` bytes. A window may end only when the previous one has been applied."""

    def __init__(self, storage: MemoryStorage, size: int) -> None:
        self._storage = storage
        self._size = size
        self._start_index = 0  # the last entry of the previous window
        self._start_bytes = 0  # the log's `appended_bytes` at that entry

    def admits(self, message: Message, applied_index: int, committed_index: int) -> bool:
        """Return whether Raft may get this message."""
        storage = self._storage
        if storage.appended_bytes - self._start_bytes <= self._size:
            return True
        if applied_index < min(self._start_index, committed_index):  # uncommitted entries need more messages
            return message.type != MSG_APP
        self._start_index = storage.last_index()
        self._start_bytes = storage.appended_bytes
        return True
