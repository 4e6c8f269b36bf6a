"""The log of the offline tools and of a separate backup agent."""

import sys
from datetime import datetime
from json import dumps

from quorate.interfaces import Log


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
