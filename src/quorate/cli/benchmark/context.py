"""The context of a benchmark: its flags, its connections and its reports."""

import sys
from collections.abc import Sequence

from quorate.base.protowire import varint
from quorate.cli.benchmark.pool import Pool
from quorate.cli.benchmark.report import LatencyReport
from quorate.cli.framework.command import Command
from quorate.cli.framework.program import Context as BaseContext

DIAL_TIMEOUT_S = 5.0


class RefusedError(Exception):
    """The flags are invalid, or the run cannot continue. The text goes to stderr, and the exit status is 1."""


class ShowUsageError(Exception):
    """The arguments are invalid. The usage goes to stderr, and the exit status is 1."""


class Context(BaseContext):
    """One run of a benchmark."""

    pool: Pool

    def __init__(self, path: Sequence[Command]) -> None:
        super().__init__(path)
        self.as_json = False  # if set, `print` is silent, and the results are printed as one JSON object at the end
        self.reports: list[LatencyReport] = []  # the finished ones
        self.json_fields: dict[str, object] = {}  # results other than the reports

    def print(self, text: str) -> None:
        if not self.as_json:
            super().print(text)

    @property
    def dial_timeout_s(self) -> float:
        return (self.seconds("dial-timeout") if "dial-timeout" in self.values else 0) or DIAL_TIMEOUT_S

    @property
    def clients(self) -> int:
        """The number of concurrent requests."""
        return self.number("clients")

    def report(self, operation: str = "") -> LatencyReport:
        return LatencyReport(operation or self.path[-1].name, self.on("precise"), self.on("sample"))

    def finished(self, report: LatencyReport) -> str:
        """Finish a report, and return its text."""
        report.finish()
        self.reports.append(report)
        if self.on("report-perfdash"):
            self.print(f"Successfully created a JSON perf report at {report.write_perfdash()}\n")
        return report.text()

    def warn(self, text: str) -> None:
        sys.stderr.write(f"{text}\n")

    def check_key_space(self) -> int:
        """Return --key-space-size. Raises RefusedError."""
        size = self.number("key-space-size")
        if size <= 0:
            raise RefusedError(f"expected positive --key-space-size, got ({size})")
        if len(numbered_key(size - 1, 0)) > self.number("key-size"):
            raise RefusedError(f"--key-size={self.number('key-size')} is too small for --key-space-size={size}")
        return size

    def consistency(self) -> bool:
        """Print the read consistency, and return whether it is serializable. Raises ShowUsageError."""
        word = self.text("consistency")
        if word not in ("l", "s"):
            raise ShowUsageError
        self.print(f"bench with {'serializable' if word == 's' else 'linearizable'} range\n")
        return word == "s"


def numbered_key(number: int, size: int) -> bytes:
    """Return the key for a number: its encoding by Go's binary.PutVarint (zigzag), padded with zero bytes."""
    return varint(number << 1).ljust(size, b"\0")
