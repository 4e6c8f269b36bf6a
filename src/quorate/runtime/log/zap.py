"""Formats the server log as etcd's zap logger does.

    {"level":"info","ts":"2026-11-21T00:21:09.666123Z","caller":"embed/etcd.go:131","msg":"...","key":"value"}

The key order is level, ts, [logger], caller, msg, the given fields, [stacktrace]. Every line is one JSON object, or
tab-separated columns in the console format. `install` turns tracebacks and warnings into log lines too, so that a log
parser never sees anything else.

Sampling is etcd's: of identical messages within one second, the first 100 are logged, and then every 100th.

Source: etcd's client/pkg/logutil/zap.go and server/embed/config_logging.go.
"""

import json
import logging
import sys
import threading
import time
from collections.abc import Sequence
from types import TracebackType
from typing import Final
lazy import warnings

from quorate.base.bugs import BugLog, stack_of
from quorate.base.units import SECOND
from quorate.interfaces import Log, Moment
from quorate.runtime.log.outputs import Output
from quorate.runtime.log.writer import QueuedWriter, Writer

LEVELS: Final = {"debug": 0, "info": 1, "warn": 2, "error": 3, "dpanic": 4, "panic": 5, "fatal": 6}

_SAMPLE_FIRST: Final = 100
_SAMPLE_EVERY: Final = 100
_SAMPLE_NAMES: Final = 4096


class ZapLog(Log):
    """The `Log` of a running process. It can be called from any thread.

    Underscores in field names become dashes, as in etcd's names: `data_dir=...` is logged as "data-dir".
    """

    def __init__(self, outputs: Sequence[Output] = (), level: str = "info", console: bool = False) -> None:
        self._writers = [Writer(output, self._dropped_line) for output in outputs or [Output(2)]]
        self.threshold = LEVELS[level]
        self.console = console
        self._lock = threading.Lock()
        self._second = 0  # the second that `_seen` counts messages for
        self._seen: dict[tuple[str, str], int] = {}

    def debug(self, caller: str, msg: str, **fields: object) -> None:
        if self.threshold <= 0:
            self._line("debug", caller, msg, fields)

    def info(self, caller: str, msg: str, **fields: object) -> None:
        if self.threshold <= 1:
            self._line("info", caller, msg, fields)

    def warn(self, caller: str, msg: str, **fields: object) -> None:
        if self.threshold <= 2:
            self._line("warn", caller, msg, fields)

    def error(self, caller: str, msg: str, **fields: object) -> None:
        if self.threshold <= 3:
            self._line("error", caller, msg, fields)

    def fatal(self, caller: str, msg: str, **fields: object) -> None:
        """Write a line at level fatal, and flush. The caller ends the process."""
        self._line("fatal", caller, msg, fields)
        self.flush()

    def stop_blocking(self) -> None:
        """From now on, queue lines for a slow reader and drop them when the queue is full. Call `flush` before exit."""
        with self._lock:
            for index, writer in enumerate(self._writers):
                if not isinstance(writer, QueuedWriter) and writer.output.may_block():
                    queued = QueuedWriter(writer.output, self._dropped_line)
                    queued.start()
                    self._writers[index] = queued

    def flush(self) -> None:
        """Wait, for a few seconds at most, until queued lines are written. Takes no lock, for signal handlers."""
        for writer in self._writers:
            writer.flush()

    def dropped(self) -> int:
        """Return how many lines were lost, summed over the outputs."""
        return sum(writer.dropped for writer in self._writers)

    def set_level(self, level: str) -> None:
        """Write lines of this level and above from now on."""
        self.threshold = LEVELS[level]

    def write(self, line: bytes) -> None:
        """Send a finished line to every output."""
        with self._lock:
            for writer in self._writers:
                writer.write(line)

    def close(self) -> None:
        with self._lock:
            for writer in self._writers:
                writer.close()
            self._writers = []

    def _line(self, level: str, caller: str, msg: str, fields: dict[str, object]) -> None:
        now_ns = time.time_ns()
        with self._lock:
            if level != "fatal" and not self._passes(level, msg, now_ns // SECOND):
                return
        self.write(self._format(level, caller, msg, fields, now_ns))

    def _dropped_line(self, count: int) -> bytes:
        text = "dropped log lines because the log output was blocked or failing"
        return self._format("warn", "runtime/log/writer.py", text, {"dropped-lines": count}, time.time_ns())

    def _format(self, level: str, caller: str, msg: str, fields: dict[str, object], now_ns: int) -> bytes:
        fields = {name.replace("_", "-"): value for name, value in fields.items()}
        logger = {"logger": fields.pop("logger")} if "logger" in fields else {}
        head = {"level": level, "ts": _time_text(now_ns), **logger, "caller": caller, "msg": msg}
        if self.console:
            text = self._console(head, fields)
        else:
            text = json.dumps(head | fields, ensure_ascii=False, separators=(",", ":"), default=self._plain)
        return (text + "\n").encode("utf-8", "replace")

    def _console(self, head: dict[str, object], fields: dict[str, object]) -> str:
        stack = fields.pop("stacktrace", None)
        level, stamp, *others = map(str, head.values())
        columns = [stamp, level, *others]
        if fields:
            columns.append(json.dumps(fields, ensure_ascii=False, default=self._plain))
        text = "\t".join(columns)
        return f"{text}\n{stack}" if stack else text

    def _plain(self, value: object) -> str:
        """Format a field value that JSON cannot represent."""
        return _time_text(value.time_ns) if isinstance(value, Moment) else str(value)

    def _passes(self, level: str, msg: str, second: int) -> bool:
        if second != self._second or len(self._seen) >= _SAMPLE_NAMES:
            self._second = second
            self._seen.clear()
        count = self._seen.get((level, msg), 0) + 1
        self._seen[level, msg] = count
        return count <= _SAMPLE_FIRST or (count - _SAMPLE_FIRST) % _SAMPLE_EVERY == 0


def _time_text(time_ns: int) -> str:
    second, rest = divmod(time_ns, SECOND)
    parts = time.localtime(second)
    zone = time.strftime("%z", parts) if parts.tm_gmtoff else "Z"
    return time.strftime("%Y-%m-%dT%H:%M:%S.", parts) + f"{rest // 1000:06d}{zone}"


class _Python(logging.Handler):
    """Forwards records of Python's `logging`, such as asyncio's report of an exception that was never retrieved."""

    def __init__(self, log: ZapLog) -> None:
        super().__init__(logging.WARNING)
        self.log = log

    def emit(self, record: logging.LogRecord) -> None:
        """Log the record at level warn."""
        fields: dict[str, object] = {}
        error = record.exc_info[1] if record.exc_info else None
        if error is not None:
            fields["error"] = f"{type(error).__name__}: {error}"
            fields["stacktrace"] = stack_of(error)
        self.log.warn(f"{record.name}/{record.filename}:{record.lineno}", record.getMessage(), **fields)


def install(log: ZapLog) -> None:
    """Send uncaught exceptions, Python warnings and the log records of libraries to `log`."""
    caller, bugs = "etcdmain/main.go", BugLog(log.error)

    def uncaught(kind: type[BaseException], error: BaseException, trace: TracebackType | None) -> None:
        if issubclass(kind, KeyboardInterrupt):
            return
        BugLog(log.fatal).report("core", "exiting", error.with_traceback(trace))

    def in_thread(args: threading.ExceptHookArgs) -> None:
        if args.exc_value is not None:
            bugs.report("thread", "a thread has ended", args.exc_value)

    def unraisable(args: sys.UnraisableHookArgs) -> None:
        if args.exc_value is not None:
            bugs.report("finalizer", "ignoring it", args.exc_value)

    def warning(message: object, category: type[Warning], *_: object, **__: object) -> None:
        if log.threshold <= LEVELS["debug"]:
            log._line("debug", caller, "warning", {"category": category.__name__, "text": str(message)})

    logging.root.handlers[:] = [_Python(log)]
    sys.excepthook = uncaught
    threading.excepthook = in_thread
    sys.unraisablehook = unraisable
    warnings.showwarning = warning
