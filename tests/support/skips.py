"""A pytest plugin: with QUORATE_STRICT_SKIPS=1, as in CI, a skip that is not listed here fails the run.

All unexpected skips are reported together at the end. To fix one, install what the test needs in .ci/install. If the
skip is deliberate, add a line to ALLOWED.
"""

import os
from collections import defaultdict
from typing import Any

import pytest

from tests.support import tiers

# The skips that are allowed. Each entry holds a prefix of the test's node ID and a substring of the skip reason.
ALLOWED = [
    ("tests/", tiers.SKIP_REASON),
    # Some tests cannot run against the compiled build. `make test` runs them against the Python source instead, so they
    # must have no `tier` marker.
    ("tests/", "which compiled classes do not permit"),
    # Upstream etcd cannot stream in both directions over HTTP/1.1, so this test runs only against Quorate.
    ("tests/compat/gateway/test_streams.py", "upstream streams in both directions only over HTTP/2"),
    # The deployment tests run in environments with a private /tmp, which hides a checkout in the host's /tmp.
    ("tests/e2e/deploy/", "the environment that would be installed is in /tmp"),
    # Containers often lack loop devices, the right to mount, or a file system's driver.
    ("tests/e2e/runtime/test_power_cuts.py", "cannot mount a loop device"),
    # This test needs a machine without journald, so it is skipped where journald is running.
    ("tests/compat/etcd/test_log_lines.py", "journald is running"),
    # Shell completion is always tested with bash. zsh, fish and PowerShell are tested only if they are installed.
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
        terminalreporter.line(
            "Install what these tests need in .ci/install, or allow the skip in tests/support/skips.py."
        )


def pytest_configure(config: pytest.Config) -> None:
    if os.environ.get("QUORATE_STRICT_SKIPS") == "1" and not hasattr(config, "workerinput"):
        config.pluginmanager.register(StrictSkips())
