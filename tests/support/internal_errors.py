"""Finds crashes and internal errors in the output of Quorate's processes. Every harness uses this check.

A member survives most of its own bugs, so its responses alone do not reveal them. In a script, the check raises
`InternalError`. Under pytest, `tests.support.strict_members` fails the test instead, so that no cleanup is interrupted.
"""

import builtins
import json
import re
import signal
import tempfile
import threading
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from io import FileIO
from pathlib import Path
from typing import IO

from quorate.base.bugs import HEADLINE

CRASH_SIGNALS = (signal.SIGABRT, signal.SIGBUS, signal.SIGFPE, signal.SIGILL, signal.SIGSEGV, signal.SIGSYS)
RECORDS_SHOWN = 3

_CONTAINER_PREFIX = re.compile(r"^\S+ std(?:out|err) [FP] ", re.MULTILINE)
_RELAYED = re.compile(r'\{"level":"warn",[^{\n]*"msg":"output of the \w+ process","text":("(?:[^"\\\n]|\\.)*")\}')
_SIGNAL_NUMBERS = "|".join(str(each.value) for each in CRASH_SIGNALS)
_PATTERNS = (
    rf'(?:"msg": ?"|\t){HEADLINE};',
    r"Traceback \(most recent call last\):\r?\n(?: .*\n)*",  # the next line names the exception
    r"Fatal Python error:",
    rf"exited, code=(?:killed|dumped), status=(?:{_SIGNAL_NUMBERS})/",  # systemd's report
    r'"error":"(?P<type>[A-Z]\w+): .*"stacktrace":"Traceback',  # a library, such as asyncio, has logged an exception
    rf'exited.*status"?:? ?-(?:{_SIGNAL_NUMBERS})\b',  # a member's report about a child process
)
_RECORD = re.compile(f"(?:{'|'.join(_PATTERNS)}).*")


class InternalError(AssertionError):
    """A process has crashed, or has logged an internal error that the test did not expect."""


# The state that the pytest plugin uses.
deferred: list[InternalError] | None = None  # if set, failures are appended here instead of being raised
expected_by_test: list[str] = []
open_logs: list[LogCheck] = []
closed_logs: list[tuple[str, bytes]] = []  # the names and contents of those that the current test has closed


def find(output: str) -> list[str]:
    """Return the records of internal errors and crashes, including those of child processes."""
    output = _RELAYED.sub(lambda line: json.loads(line[1]), _CONTAINER_PREFIX.sub("", output))
    found = [each for each in _RECORD.finditer(output) if not _is_io_error(each["type"] or "")]
    return [output[output.rfind("\n", 0, each.start()) + 1 : each.end()] for each in found]


def _is_io_error(name: str) -> bool:
    return name.startswith("SSL") or issubclass(getattr(builtins, name, object), OSError)


def check_output(name: str, output: str, *statuses: int | None) -> None:
    """Check the complete output of processes, and the exit status of each one that has exited."""
    if records := _unexpected([*find(output), *_crash(*statuses)], ()):
        _fail(name, records, output.encode(errors="replace"))


class LogCheck:
    """Checks a growing log file, and reports each record once. Under pytest, it also runs after each test."""

    def __init__(self, name: str, path: str | Path) -> None:
        self.expected: list[str] = []
        self._name = name
        self._path = path
        self._last_line = b""  # of those that are checked
        self._offset = 0  # of that line
        self._lock = threading.Lock()
        open_logs.append(self)

    def check(self, status: int | None = None) -> None:
        """Check the new lines, and the exit status of a process that has exited."""
        with self._lock:
            if self in open_logs:
                self.report(*find(self._new_lines()), *_crash(status))

    def report(self, *records: str) -> None:
        """Fail unless all of the records are expected."""
        if unexpected := _unexpected(records, self.expected):
            _fail(self._name, unexpected, self._read(0))

    def close(self, status: int | None = None) -> None:
        """Check for the last time. Call this before removing the file."""
        try:
            self.check(status)
        finally:
            with self._lock, suppress(ValueError):
                open_logs.remove(self)
                if deferred is not None:
                    closed_logs.append(self.named_contents())

    def named_contents(self) -> tuple[str, bytes]:
        return self._name, self._read(0)

    def _new_lines(self) -> str:
        data = self._read(self._offset)
        if not data.startswith(self._last_line):  # the test has emptied the log
            self._offset, self._last_line, data = 0, b"", self._read(0)
        data = data[: data.rfind(b"\n") + 1]
        lines, last = data[len(self._last_line) :], data.rfind(b"\n", 0, -1) + 1
        self._offset, self._last_line = self._offset + last, data[last:]
        return lines.decode(errors="replace")

    def _read(self, offset: int) -> bytes:
        with suppress(FileNotFoundError), FileIO(self._path) as file:  # the test may have replaced `open`
            file.seek(offset)
            return file.read()
        return b""


@contextmanager
def checked_log(name: str) -> Iterator[IO[bytes]]:
    """Provide a temporary file for the output of a process, and check it."""
    with tempfile.NamedTemporaryFile(prefix="quorate-test-") as file, closing(LogCheck(name, file.name)):
        yield file


def _crash(*statuses: int | None) -> list[str]:
    return [f"the process died of {each.name}" for each in CRASH_SIGNALS if -each in statuses]


def _unexpected(records: Sequence[str], expected: Sequence[str]) -> list[str]:
    return [record for record in records if not any(text in record for text in (*expected, *expected_by_test))]


def keep(log: bytes) -> str:
    """Write a log to a file that outlasts the tests, and return its path."""
    with tempfile.NamedTemporaryFile(prefix="quorate-failed-", suffix=".log", delete=False) as kept:
        kept.write(log)
    return kept.name


def _fail(name: str, records: list[str], log: bytes) -> None:
    shown = "\n".join(records[:RECORDS_SHOWN]).replace("\\n", "\n").replace('\\"', '"')
    error = InternalError(f"{name} crashed or logged an internal error; its log is kept in {keep(log)}\n{shown}")
    if deferred is None:
        raise error
    deferred.append(error)
