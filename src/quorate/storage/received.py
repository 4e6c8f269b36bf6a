"""A database received with a snapshot from the leader, open for reading until the backend adopts it."""

from quorate.interfaces import Disk, Log, Loop
from quorate.storage.bolt.db import Db
from quorate.storage.view import ReadView


class ReceivedDb:
    """The file at `path`. It must be closed, to release its lock, before the backend adopts it."""

    def __init__(self, disk: Disk, path: str, log: Log) -> None:
        self.path = path
        self._disk = disk
        self._log = log
        self._db: Db | None = None
        self._view: ReadView | None = None

    def open(self) -> object:
        """Open the file; in the storage thread. Raises CorruptError, OSError."""
        self._db = Db.open(self._disk, self.path, self._log, read_only=True)
        return None

    def view(self) -> ReadView:
        """Return a view of the file, valid until `close`."""
        assert self._db is not None, self.path
        if self._view is None:
            self._view = ReadView(self._db.begin_read(), lambda: None)
        return self._view

    def close(self, loop: Loop) -> None:
        """Close the view now, and the file in the storage thread. Idempotent."""
        if self._view is not None:
            self._view.close()
            self._view = None
        if self._db is not None:
            loop.work(self._db.close, lambda _result, _error: None)
            self._db = None
