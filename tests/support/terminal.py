"""Runs a command in a pseudo-terminal, and emulates the screen with pyte so that tests can read it."""

import fcntl
import os
import pty
import select
import signal
import struct
import subprocess
import termios
import time
from collections.abc import Callable, Sequence
from pathlib import Path

import pyte

from tests.support.internal_errors import check_output


class Terminal:
    """Runs a command in a pseudo-terminal during a `with` block.

    `text` and `lines` show the screen. `output` is everything that the command has printed, and `raw` is its bytes.
    """

    def __init__(
        self,
        command: Sequence[str],
        env: dict[str, str],
        columns: int = 80,
        rows: int = 24,
        cwd: str | Path | None = None,
        term: str = "xterm-256color",
    ) -> None:
        self.raw = b""
        self.screen = pyte.Screen(columns, rows)
        self._stream = pyte.ByteStream(self.screen)
        self._controller, self.device = pty.openpty()
        self._set_size(columns, rows)
        self.modes = termios.tcgetattr(self.device)
        self.process = subprocess.Popen(
            command,
            stdin=self.device,
            stdout=self.device,
            stderr=self.device,
            env={**env, "TERM": term} if term else env,
            cwd=cwd,
            preexec_fn=self._acquire_terminal,  # noqa: PLW1509 - nothing else runs in this process
        )

    def _acquire_terminal(self) -> None:
        os.setsid()
        fcntl.ioctl(0, termios.TIOCSCTTY, 0)
        for number in (signal.SIGINT, signal.SIGHUP, signal.SIGTERM):
            signal.signal(number, signal.SIG_DFL)  # the test runner may have been started with these signals ignored

    def __enter__(self) -> Terminal:
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        status = self.end()
        check_output("the command", self.output, status)
        os.close(self._controller)
        os.close(self.device)

    def _set_size(self, columns: int, rows: int) -> None:
        fcntl.ioctl(self._controller, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))

    def resize(self, columns: int, rows: int) -> None:
        self.screen.resize(rows, columns)
        self._set_size(columns, rows)

    @property
    def lines(self) -> list[str]:
        return [line.rstrip() for line in self.screen.display]

    @property
    def text(self) -> str:
        return "\n".join(self.lines)

    @property
    def output(self) -> str:
        return self.raw.decode(errors="replace").replace("\r\n", "\n")

    def type(self, keys: str) -> None:
        os.write(self._controller, keys.encode())

    def read(self, seconds: float = 0.05) -> None:
        """Wait up to `seconds` for output, and feed it to the screen."""
        if select.select([self._controller], [], [], seconds)[0]:
            data = os.read(self._controller, 1 << 16)
            self.raw += data
            self._stream.feed(data)

    def until(self, condition: Callable[[], object], limit_s: float = 30) -> None:
        """Read output until the condition is true."""
        deadline = time.monotonic() + limit_s
        while not condition():
            assert time.monotonic() < deadline, self.text
            self.read()

    def expect(self, text: str, limit_s: float = 60) -> None:
        """Read output until it contains the text. Fails at once if the command exits without printing the text."""
        self.until(lambda: text in self.output or self.process.poll() is not None, limit_s)
        if text not in self.output:
            self.end()
        assert text in self.output, self.output[-3000:]

    def end(self, limit_s: float = 30) -> int:
        """Wait for the command to exit, read its remaining output, and return its exit status."""
        self.until(lambda: self.process.poll() is not None, limit_s)
        while select.select([self._controller], [], [], 0)[0]:
            self.read()
        return self.process.returncode
