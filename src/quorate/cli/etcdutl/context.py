"""The context of an etcdutl command: its flags, the disk and a log."""

from functools import cached_property

from quorate.cli.etcdutl.commands import LOCK_TIMEOUT_S
from quorate.cli.framework.program import Context as BaseContext
from quorate.cli.shared.console_log import ConsoleLog
from quorate.interfaces import Log
from quorate.runtime.disk import OsDisk
lazy from quorate.ops.backup.compressed import SnapshotDisk


class Context(BaseContext):
    """One run of one command."""

    log: Log = ConsoleLog()

    @cached_property
    def disk(self) -> OsDisk:
        """The file system. Waits up to --timeout for a file lock."""
        return OsDisk(self._lock_timeout_s())

    @cached_property
    def snapshot_disk(self) -> OsDisk:
        """Like `disk`, for commands whose argument is a snapshot file, which may be compressed."""
        return SnapshotDisk(self.args[0], self._lock_timeout_s())

    def _lock_timeout_s(self) -> float:
        return self.seconds("timeout") if "timeout" in self.flags else float(LOCK_TIMEOUT_S)
