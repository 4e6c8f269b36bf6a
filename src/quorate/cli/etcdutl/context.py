"""The context of an etcdutl command: its flags, the disk and a log."""

import sys
from datetime import datetime
from functools import cached_property
from json import dumps

from quorate.cli.etcdutl.commands import LOCK_TIMEOUT_S
from quorate.cli.framework.program import Context as BaseContext
from quorate.interfaces import Log
from quorate.runtime.disk import OsDisk
lazy from quorate.cli.etcdutl.compressed import SnapshotDisk


class ConsoleLog(Log):
    """Writes the format of zap's console encoder: time, level, caller, message and fields, separated by tabs."""

    def debug(self, caller: str, msg: str, **fields: object) -> None: ...

    def info(self, caller: str, msg: str, **fields: object) -> None:
        self._write("info", caller, msg, fields)

    def warn(self, caller: str, msg: str, **fields: object) -> None:
        self._write("warn", caller, msg, fields)

    def error(self, caller: str, msg: str, **fields: object) -> None:
        self._write("error", caller, msg, fields)

    def _write(self, level: str, caller: str, msg: str, fields: dict[str, object]) -> None:
        parts = [datetime.now().astimezone().isoformat(timespec="seconds").replace("+00:00", "Z"), level, caller, msg]
        if fields:
            parts.append(dumps(fields, ensure_ascii=False))
        sys.stderr.write("\t".join(parts) + "\n")
        sys.stderr.flush()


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
