"""Notices that the database or the WAL was deleted or moved, and decides when the member may exit.

The member could go on writing to its open files, but would lose those writes at its next start. So it detaches from its
cluster (`Server.detach`). It does not exit at once, as etcd does, because its open files may be the only copy of the
data: it may be the sole voter, or the same job may have deleted the files of all members.

    state      event                                                     next state
    ---------  --------------------------------------------------------  ----------
    checking   the same open file has no name in two consecutive checks  detached
    checking   a write fails because its directory is gone               detached
    detached   a heartbeat arrives EXIT_NS or more after that            exit

A leader has every committed entry. If it still sends heartbeats by then, it has passed several checks of its own files.

Source: etcd's client/pkg/fileutil/purge.go, whose failure to list the directory stops the member.
"""

import errno
from collections.abc import Callable
from functools import partial
from typing import Final

from quorate.base.units import SECOND
from quorate.interfaces import File
from quorate.server.consensus.raft_loop import RaftLoop
from quorate.server.shared.components import ServerComponents
from quorate.server.shared.state import FILES_GONE

CHECK_NS: Final = SECOND
EXIT_NS: Final = 10 * SECOND


class LostFiles:
    """Checks the names of the member's open files in the storage thread. `detach` gets the path that is gone."""

    def __init__(self, components: ServerComponents, raft: RaftLoop, detach: Callable[[str], None]) -> None:
        self._loop = components.loop
        self._backend = components.backend
        self._wal = components.wal
        self._data_dir = components.config.data_dir
        self._raft = raft
        self._state = components.state
        self._detach = detach
        self._checking = False
        self._due_ns = 0
        self._exit_ns = 0
        self._suspect: File | None = None  # a defragmentation or a new segment leaves a file without a name briefly

    def tick(self) -> None:
        if self._state.phase == FILES_GONE:
            self._exit_ns = self._exit_ns or self._loop.monotonic_ns() + EXIT_NS
            if self._raft.heartbeat_ns >= self._exit_ns:
                text = "the member's files were deleted or moved while it ran; the other members have the data"
                self._loop.fatal(FileNotFoundError(errno.ENOENT, text, self._data_dir))
        elif not self._checking and not self._state.is_stopping() and self._loop.monotonic_ns() >= self._due_ns:
            self._checking = True
            self._loop.work(partial(_first_unnamed, [self._backend.tx.file, self._wal.tail()]), self._checked)

    def _checked(self, file: File | None, _error: BaseException | None) -> None:
        """Handle a check's result. An error proves nothing: for example, the file may have been closed meanwhile."""
        self._checking = False
        self._due_ns = self._loop.monotonic_ns() + CHECK_NS
        previous, self._suspect = self._suspect, file
        if previous is not None and previous is file:
            self._detach(previous.path)


def _first_unnamed(files: list[File]) -> File | None:
    return next((file for file in files if not file.named()), None)
