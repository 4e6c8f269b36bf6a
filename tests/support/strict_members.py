"""A pytest plugin that fails a test if `tests.support.internal_errors` finds something, or if a thread raises.

It also checks every member that runs in a thread of the test process, and keeps the members' logs if a test fails.
The tests of users do not load it.
"""

from collections.abc import Callable, Iterator
from contextlib import closing
from unittest.mock import patch

import pytest

from quorate.runtime.embedded import MemberThread
from tests.support import internal_errors
from tests.support.internal_errors import LogCheck

_failures: list[internal_errors.InternalError] = []


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers", "expect_errors(*texts): allows the internal errors that contain one of the texts"
    )
    config.addinivalue_line("filterwarnings", "error::pytest.PytestUnhandledThreadExceptionWarning")
    internal_errors.deferred = _failures


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    internal_errors.expected_by_test[:] = [text for mark in item.iter_markers("expect_errors") for text in mark.args]


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(call: pytest.CallInfo[None]):
    """Check the members that still run too, so that the bug of a shared member fails the test that has caused it."""
    report = yield
    if call.when != "setup":
        for log in list(internal_errors.open_logs):
            log.check()
    if report.failed:
        logs = [*internal_errors.closed_logs, *(log.named_contents() for log in list(internal_errors.open_logs))]
        if kept := [f"{name}: {internal_errors.keep(contents)}" for name, contents in logs if contents]:
            report.sections.append(("kept logs", "\n".join(kept)))
    if call.when == "teardown":
        internal_errors.closed_logs.clear()
    if _failures:
        text = "\n\n".join(str(_failures.pop(0)) for _ in range(len(_failures)))
        if report.failed:
            report.sections.append(("internal errors", text))
        else:
            report.outcome, report.longrepr = "failed", text
            vars(report).pop("wasxfail", None)
    return report


class _EmbeddedCheck(LogCheck):
    """Checks a copy of a log in memory, because an embedded member's log may go anywhere."""

    def __init__(self, write: Callable[[bytes], None]) -> None:
        self._write = write
        self._copy = bytearray()
        super().__init__("an embedded member", "")

    def write(self, line: bytes) -> None:
        self._copy += line
        self._write(line)

    def _read(self, offset: int) -> bytes:
        return bytes(self._copy[offset:])


@pytest.fixture(scope="session", autouse=True)
def _check_embedded_members() -> Iterator[None]:
    run = MemberThread._run

    def run_checked(thread: MemberThread) -> None:
        log = thread.loop.log
        with closing(_EmbeddedCheck(log.write)) as check, patch.object(log, "write", check.write):
            run(thread)

    with patch.object(MemberThread, "_run", run_checked):
        yield
