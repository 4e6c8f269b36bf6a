"""A pytest plugin: with QUORATE_STRICT_SKIPS=1, as in CI, a skip that is not listed here fails the run.

All unexpected skips are reported together at the end. To fix one, install what the test needs in .ci/run. If the skip
is deliberate, add a line to ALLOWED.
"""

from __future__ import annotations

import os
from collections import defaultdict
from typing import Any

import pytest

# The start of the test's node ID, and a part of the skip's reason.
ALLOWED = [
    ("tests/", "QUORATE_SLOW=1 (make slow) runs it"),
    # `make test` runs these interpreted, so they must not be marked `long`.
    ("tests/", "which compiled classes do not permit"),
    # Upstream cannot do this over HTTP/1.1; the test still runs against Quorate.
    ("tests/compat/gateway/test_streams.py", "upstream streams in both directions only over HTTP/2"),
    # The test machines have their own /tmp, so they cannot see a checkout that is there.
    ("tests/e2e/deploy/", "the environment that would be installed is in /tmp"),
    # It tests a machine without journald, and cannot stop a running one.
    ("tests/compat/etcd/test_log_lines.py", "journald is running"),
    # Completion is always tested with bash; zsh, fish and PowerShell are optional.
    ("tests/e2e/cli/test_completion.py", "is not installed"),
]


class StrictSkips:
    """Collects the unexpected skips of a run, including those of xdist workers."""

    def __init__(self) -> None:
        self.unexpected: dict[str, list[str]] = defaultdict(list)

    def _record(self, report: pytest.TestReport | pytest.CollectReport) -> None:
        if not report.skipped or hasattr(report, "wasxfail"):
            return
        reason = str(report.longrepr[2] if isinstance(report.longrepr, tuple) else report.longrepr)
        if not any(report.nodeid.startswith(start) and part in reason for start, part in ALLOWED):
            self.unexpected[reason.removeprefix("Skipped: ")].append(report.nodeid)

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        self._record(report)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._record(report)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if self.unexpected and session.exitstatus == pytest.ExitCode.OK:
            session.exitstatus = pytest.ExitCode.TESTS_FAILED

    def pytest_terminal_summary(self, terminalreporter: Any) -> None:
        if not self.unexpected:
            return
        terminalreporter.section("unexpected skips", red=True)
        for reason, tests in sorted(self.unexpected.items()):
            terminalreporter.line(reason)
            for test in sorted(set(tests)):
                terminalreporter.line(f"    {test}")
        terminalreporter.line("Install what these tests need in .ci/run, or allow the skip in tests/support/skips.py.")


def pytest_configure(config: pytest.Config) -> None:
    if os.environ.get("QUORATE_STRICT_SKIPS") == "1" and not hasattr(config, "workerinput"):
        config.pluginmanager.register(StrictSkips())
