"""Runs a command on a pseudo-terminal."""

from __future__ import annotations

import os
import pty
import signal
import subprocess
from pathlib import Path

from tests.support.internal_errors import check_output
from tests.support.waiting import until


class TerminalProcess:
    """A process on a pseudo-terminal, as etcd's pkg/expect runs it."""

    def __init__(self, command: list[str], folder: Path, env: dict[str, str] | None = None) -> None:
        self.terminal, end = pty.openpty()
        scrubbed = {"PATH": "/usr/bin:/bin", **(env or {})}
        self.process = subprocess.Popen(
            command, stdin=end, stdout=end, stderr=end, cwd=folder, env=scrubbed, start_new_session=True
        )
        os.close(end)
        os.set_blocking(self.terminal, False)
        self.text = ""
        self.endpoint = ""
        self.metrics = ""
        self.bin = Path(command[0]).parent

    def read(self) -> str:
        """Return all output of the process so far."""
        while True:
            try:
                more = os.read(self.terminal, 65536)
            except OSError:  # no output is available yet, or the process has closed the terminal
                return self.text
            if not more:
                return self.text
            self.text += more.decode()

    def expect(self, text: str, timeout_s: float = 60) -> None:
        """Wait until the process has printed the text."""
        until(lambda: text in self.read() or self.process.poll() is not None, timeout_s, lambda: self.text[-3000:])
        assert text in self.read(), self.text[-3000:]

    def stop(self, sig: signal.Signals) -> int:
        """Send a signal and return the exit status."""
        self.process.send_signal(sig)
        status = self.process.wait(30)
        self.read()
        return status

    def close(self) -> None:
        """Kill the process if it is still running, and close the terminal."""
        if self.process.poll() is None:
            self.process.kill()
            self.process.wait()
        check_output("the command", self.read(), self.process.returncode)
        os.close(self.terminal)
