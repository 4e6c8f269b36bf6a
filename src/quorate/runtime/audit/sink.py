"""Writes the audit log in one thread and searches it in another, so that its disk never blocks the member.

Batches wait in a bounded queue. If the queue is full or a write fails, the lines are dropped and counted, and a gap
line takes their place as soon as the file can be written again.

The database commits only after the lines of its entries are written, so that a restart can make any lost line again
from the Raft log. A commit waits for this at most COMMIT_WAIT_S, and not at all while the file is stuck.
"""

import errno
import os
import queue
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from quorate.base.start_error import StartError
from quorate.errors import INTERNAL, RESOURCE_EXHAUSTED, RpcError, reason_of
from quorate.interfaces import DISK_FULL, Log
from quorate.proto.audit_pb2 import AuditSearchRequest
from quorate.runtime.audit.files import AuditFiles
from quorate.runtime.audit.search import newest, search
from quorate.runtime.loop import UvLoop
from quorate.runtime.settings import MemberSettings, member_has_data
from quorate.server.audit.lines import BUG, Position, gap_line
from quorate.server.audit.recorder import Batch, Recorder, Sink
from quorate.server.audit.rules import Rule, parse_rules, rule_warnings
from quorate.server.core import Server
from quorate.server.shared.components import ServerComponents

QUEUE_BYTES = 32 << 20
COMMIT_WAIT_S = 0.05
RETRY_S = 1.0  # between attempts to write a gap line
STUCK_S = 5.0  # a write that takes longer counts as failing
SEARCHES_MAX: Final = 16  # waiting
TOTAL_BYTES_MIN: Final = 4 << 20

FAMILIES: Final = {
    "quorate_audit_records_total": ("counter", "Lines written to the audit log."),
    "quorate_audit_dropped_total": ("counter", "Lines dropped because the audit log's disk was full, failed or slow."),
    "quorate_audit_queued_bytes": ("gauge", "Bytes that wait to be written to the audit log."),
    "quorate_audit_failing": ("gauge", "1 while the audit log cannot be written, otherwise 0."),
    "quorate_audit_last_drop_timestamp_seconds": ("gauge", "When a line was last dropped, or 0."),
}

_CALLER: Final = "runtime/audit/sink.py"
_DRAIN_S: Final = 1.0  # how long a search or a shutdown waits for the queue
_TOO_SLOW: Final = "the file could not be written fast enough"
_BUSY: Final = RpcError(RESOURCE_EXHAUSTED, "quorate: too many searches of the audit log are waiting; try again later")


class AuditStartError(StartError):
    """The audit log cannot be used with these settings."""

    headline = "failed to open the audit log"


@dataclass
class _Loss:
    """Consecutive lines that were dropped."""

    count: int
    first_revision: int
    last: Position
    reason: str

    def extend(self, later: Batch | _Loss) -> None:
        self.count += later.count
        self.first_revision = min(self.first_revision, later.first_revision)
        self.last = later.last


class FileSink(Sink):
    """The queue and the threads of an audit log. Its public methods are called on the loop."""

    def __init__(self, files: AuditFiles, loop: UvLoop, log: Log) -> None:
        self._files = files
        self._loop = loop
        self._log = log
        self._changed = threading.Condition()  # guards the following, and is never held during I/O
        self._queue: deque[Batch | _Loss] = deque()
        self._queued_bytes = 0
        self._accepted = 0  # batches
        self._finished = 0  # batches, whether written or dropped
        self._overdue = 0  # a commit has stopped waiting for this batch
        self._written = 0  # lines
        self._dropped = 0  # lines
        self._dropped_s = 0.0  # the Unix time of the last one
        self._loss: _Loss | None = None  # the gap that the file does not have yet
        self._writing: tuple[float, Batch | _Loss] | None = None  # since when the thread has been writing what
        self._closing = False
        self._searches: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self._writer = threading.Thread(target=self._keep_writing, name="audit", daemon=True)

    def start(self) -> None:
        self._writer.start()
        threading.Thread(target=self._search_all, name="audit search", daemon=True).start()

    def metrics(self) -> dict[str, float]:
        """Return the values of FAMILIES."""
        writing = self._writing
        failing = self._loss is not None or (writing is not None and time.monotonic() - writing[0] >= STUCK_S)
        values = (self._written, self._dropped, self._queued_bytes, int(failing), self._dropped_s)
        return dict(zip(FAMILIES, values, strict=True))

    def write(self, batch: Batch) -> None:
        with self._changed:
            if self._queued_bytes < QUEUE_BYTES:
                self._queue.append(batch)
                self._queued_bytes += len(batch.data) + 256  # with the objects that hold it
                self._accepted += 1
            else:
                self._dropped += batch.count
                self._dropped_s = time.time()
                if self._queue and isinstance(self._queue[-1], _Loss):
                    self._queue[-1].extend(batch)
                else:
                    self._queue.append(_Loss(batch.count, batch.first_revision, batch.last, _TOO_SLOW))
                    self._warn(_TOO_SLOW)
            self._changed.notify_all()

    def before_commit(self) -> None:
        if self._overdue <= self._finished < self._accepted:
            # The storage thread runs its jobs in order, and the commit is the next one.
            self._loop.work(partial(self._delay_commit, self._accepted), lambda _, error: self._report(error))

    def search(self, request: AuditSearchRequest, done: Callable[[object], None]) -> None:
        if self._searches.qsize() >= SEARCHES_MAX:
            done(_BUSY)
        else:
            self._searches.put(partial(self._search, request, self._accepted, done))

    def close(self) -> None:
        """Write what is queued, unless the file is stuck, and end the threads."""
        with self._changed:
            self._closing = True
            self._changed.notify_all()
        self._searches.put(None)
        self._writer.join(_DRAIN_S)

    def _warn(self, reason: str) -> None:
        text = "dropping audit records; free space on the audit log's disk, or move --audit-log to a faster one"
        self._log.warn(_CALLER, text, path=self._files.path, error=reason)

    # -- In other threads

    def _on_loop(self, call: Callable[[], Any]) -> None:
        with suppress(RuntimeError):  # the loop is closed
            self._loop.aio.call_soon_threadsafe(self._loop.soon, call)

    def _report(self, error: BaseException | None, effect: str = "audit records may be lost") -> None:
        """Pass an error to the supervisor if it is a bug."""
        if error is not None and not isinstance(error, OSError):
            self._on_loop(partial(self._loop.supervisor.failed, "audit", effect, error))

    def _wait_for(self, batches: int, timeout_s: float) -> bool:
        with self._changed:
            return self._changed.wait_for(lambda: self._finished >= batches, timeout_s)

    def _delay_commit(self, batches: int) -> None:
        if not self._wait_for(batches, COMMIT_WAIT_S):
            self._overdue = batches

    def _keep_writing(self) -> None:
        """After a bug, replace the unwritten lines with a gap, and open the file again."""
        while True:
            try:
                self._write_all()
            except Exception as error:
                self._report(error)
            else:
                return
            self._drop_unwritten()
            self._files.close()
            with self._changed:
                if self._closing:
                    return
                self._changed.wait_for(lambda: self._closing, RETRY_S)

    def _drop_unwritten(self) -> None:
        with self._changed:
            self._dropped += sum(each.count for each in self._pending() if isinstance(each, Batch))
            self._dropped_s = time.time()
            self._loss = self._unwritten(BUG)
            self._queue.clear()
            self._writing, self._queued_bytes, self._finished = None, 0, self._accepted
            self._changed.notify_all()

    def _write_all(self) -> None:
        while True:
            loss = self._loss
            with self._changed:
                self._changed.wait_for(lambda: self._queue or self._closing, RETRY_S if loss else None)
                item = self._queue.popleft() if self._queue else None
                self._writing = None if item is None else (time.monotonic(), item)
                closing = self._closing
            if isinstance(item, _Loss):
                if loss is not None:
                    loss.extend(item)
                loss, item = loss or item, None
            elif item is None and closing:
                self._append(None, loss)
                self._files.close(sync=True)
                return
            loss = self._loss = self._append(item, loss)
            self._writing = None
            if item is not None:
                with self._changed:
                    self._queued_bytes -= len(item.data) + 256
                    self._finished += 1
                    if loss is None:
                        self._written += item.count
                    else:
                        self._dropped += item.count
                        self._dropped_s = time.time()
                    self._changed.notify_all()

    def _append(self, batch: Batch | None, loss: _Loss | None) -> _Loss | None:
        """Write a gap line and a batch, of which either may be missing. Return the loss that remains to be written."""
        data = b"" if batch is None else batch.data
        if loss is not None:
            data = gap_line(time.time_ns() // 1_000_000, loss.first_revision, loss.last, loss.reason, loss.count) + data
        try:
            if data:
                self._files.append(data)
        except OSError as error:
            if batch is not None and loss is not None:
                loss.extend(batch)
            elif batch is not None:
                loss = _Loss(batch.count, batch.first_revision, batch.last, reason_of(error))
                self._on_loop(partial(self._warn, loss.reason))
            return loss
        if loss is not None:
            self._on_loop(partial(self._log.info, _CALLER, "writing audit records again", dropped=loss.count))
        return None

    def _search_all(self) -> None:
        for job in iter(self._searches.get, None):
            job()

    def _pending(self) -> list[Batch | _Loss]:
        with self._changed:
            writing = self._writing
            return [each for each in (self._loss, writing[1] if writing else None, *self._queue) if each is not None]

    def _unwritten(self, reason: str) -> _Loss | None:
        """Return the revisions of all lines that are not in the file yet."""
        items = self._pending()
        if not items:
            return None
        first = min(each.first_revision for each in items)
        return _Loss(sum(each.count for each in items), first, items[-1].last, reason)

    def _search(self, request: AuditSearchRequest, batches: int, done: Callable[[object], None]) -> None:
        answer: object
        try:
            loss = self._loss if self._wait_for(batches, _DRAIN_S) else self._unwritten("its disk is slow or stuck")
            answer = search(self._files, request)
            if loss is not None and not isinstance(answer, RpcError):
                reason = f"the audit log cannot be written: {loss.reason}"
                answer.gaps.add(first_revision=loss.first_revision, last_revision=loss.last.revision, reason=reason)
        except Exception as error:
            self._report(error, "failing the search")
            reason = reason_of(error) if isinstance(error, OSError) else BUG
            answer = RpcError(INTERNAL, f"quorate: failed to read the audit log: {reason}")
        self._on_loop(partial(done, answer))


class AuditLog:
    """The audit log of a member that starts. It is opened first, so that wrong settings leave no data directory."""

    def __init__(self, settings: MemberSettings, loop: UvLoop, log: Log) -> None:
        """Check the settings and open the file. Raises StartError."""
        self._rules = _checked_rules(settings)
        for warning in rule_warnings(self._rules):
            log.warn(_CALLER, "--audit-log-rules may not select the intended records", detail=warning)
        self._recorder: Recorder | None = None
        self._newest: tuple[Position | None, int] = (None, 0)
        files = AuditFiles(_checked_path(settings.audit_log), settings.audit_log_max_bytes)
        try:
            files.open()
            self._newest = newest(files)
        except OSError as error:
            files.close()
            # A member that retried a locked file would take it over when its owner restarts.
            if error.errno == errno.EBUSY or (error.errno not in DISK_FULL and not member_has_data(settings)):
                raise AuditStartError(f"--audit-log={settings.audit_log}: {reason_of(error)}") from None
            log.warn(_CALLER, "failed to open the audit log; retrying", path=files.path, error=reason_of(error))
            with suppress(OSError):
                self._newest = newest(files)
            if self._newest[0] is None:  # the end of the log is unknown, so any earlier revision may be missing
                self._newest = Position(0, 0, 1), 0
        self.sink = FileSink(files, loop, log)

    def attach(self, components: ServerComponents, server: Server) -> None:
        """Start recording. Call this before the server starts."""
        recorder = Recorder(components, server.auth, server.access, server.applier.position, self._rules, self.sink)
        recorder.start(*self._newest)
        server.applier.start_audit(recorder)
        server.authorizer.on_refused = lambda *refusal: recorder.run(recorder.refused_call, *refusal)
        self._recorder = recorder

    def close(self) -> None:
        if self._recorder is not None:
            self._recorder.run(self._recorder.stop)
        self.sink.close()


def open_audit_log(settings: MemberSettings, loop: UvLoop, log: Log) -> AuditLog | None:
    """Return the member's audit log, or None if it has none. Raises StartError."""
    if settings.audit_log:
        audit = AuditLog(settings, loop, log)
        audit.sink.start()
        return audit
    if settings.audit_log_rules:
        raise AuditStartError("--audit-log-rules requires --audit-log; without it, nothing is recorded")
    return None


def _checked_path(path: str) -> str:
    if path in ("-", "stdout", "stderr"):
        raise AuditStartError(f"--audit-log={path}: give the path of a file, which blame can search")
    if os.path.exists(path):  # a log that is in use continues, whatever its name
        return path
    if path.lower() in ("true", "false", "yes", "no", "on", "off", "1", "0"):
        raise AuditStartError(f"--audit-log={path}: give the path of a file, or remove the setting for no audit log")
    if path.startswith(("'", '"')):
        raise AuditStartError(f"--audit-log={path}: give the path without quotes")
    return os.path.expanduser(path)


def _checked_rules(settings: MemberSettings) -> list[Rule]:
    if settings.audit_log_max_bytes < TOTAL_BYTES_MIN:
        raise AuditStartError(f"--audit-log-max-bytes must be at least {TOTAL_BYTES_MIN}")
    try:
        return parse_rules(settings.audit_log_rules)
    except ValueError as error:
        raise AuditStartError(f"invalid --audit-log-rules: {error}") from None
