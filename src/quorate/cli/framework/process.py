"""Set up the process as Go's runtime does for etcd's programs.

- Descriptors 0 to 2 are opened on /dev/null if they are closed. Otherwise the first file or socket would get such a
  number, and would receive what is written to stdout or stderr.
- Output that cannot be written, for example to a full disk, is dropped, so that it cannot stop a command halfway.
  Unlike in Go, `write_failure` reports it afterwards.
- Signals that the program does not use do not terminate it.

The module also has the error texts of Go's os/exec for child processes. Source: Go's runtime/fds_unix.go and
runtime/sigtab_linux_generic.go.
"""

import io
import os
import sys
lazy from collections.abc import Buffer, Callable, Sequence
lazy from typing import Final, NoReturn, TextIO

from quorate.base.gotext import quote
from quorate.errors import reason_of

TYPE_CHECKING = False
if TYPE_CHECKING:
    import signal
else:
    import _signal as signal  # avoids the enums that `signal` builds at import

STOP_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM)
IGNORED: Final = ("USR1", "USR2", "ALRM", "VTALRM", "PROF", "XCPU", "XFSZ", "IO", "PWR")


def run_process(run: Callable[[Sequence[str]], int]) -> NoReturn:
    """Run a command with this process's arguments, and exit with its status."""
    prepare()
    # As in upstream, SIGINT terminates the command. Commands that must clean up install their own handler.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    if os.getpid() == 1:  # in a container: the kernel delivers to PID 1 only the signals that have a handler
        for number in STOP_SIGNALS:
            signal.signal(number, lambda received, _: os._exit(128 + received))
    try:
        status = run(sys.argv[1:])
        sys.stdout.flush()
    except BrokenPipeError:
        status = end_unread()
    os._exit(status)


def prepare() -> None:
    """Set up the standard streams and the signals as Go does. Call this at the start of a command's `main`."""
    for number in range(3):
        try:
            os.fstat(number)
        except OSError:
            os.set_inheritable(os.open(os.devnull, os.O_RDWR), True)  # open() takes the lowest free number
    sys.stdin = sys.stdin or open(0, closefd=False)  # noqa: SIM115
    sys.stdout = _stream(1, sys.stdout, "strict")
    sys.stderr = _stream(2, sys.stderr, "backslashreplace")
    for name in IGNORED:
        if hasattr(signal, f"SIG{name}"):  # macOS has no SIGPWR
            # Not SIG_IGN, which child processes would inherit.
            signal.signal(getattr(signal, f"SIG{name}"), lambda *_: None)


def write_failure(stream: TextIO) -> str:
    """Flush a standard stream. If any of its output was dropped, return the reason, and otherwise ""."""
    stream.flush()
    raw = getattr(getattr(stream, "buffer", None), "raw", None)
    return raw.failure if isinstance(raw, _Descriptor) else ""


def hold_signals(hold: bool) -> None:
    """Block or unblock SIGINT and SIGTERM."""
    signal.pthread_sigmask(signal.SIG_BLOCK if hold else signal.SIG_UNBLOCK, STOP_SIGNALS)


def end_unread() -> int:
    """Terminate the process with SIGPIPE because its output pipe is closed. If the process survives, return 141."""
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    signal.raise_signal(signal.SIGPIPE)
    return 128 + signal.SIGPIPE


def start_text(program: str, error: OSError) -> str:
    """Return the text of Go's os/exec for a program that failed to start."""
    if isinstance(error, FileNotFoundError) and "/" not in program:
        return f"exec: {quote(program)}: executable file not found in $PATH"
    return f"fork/exec {program}: {reason_of(error)}"


def end_text(status: int) -> str:
    """Return the text of Go's os/exec for an exit status, or "" for success. A negative status is a signal."""
    if status < 0:
        return f"signal: {(signal.strsignal(-status) or str(-status)).lower()}"
    return f"exit status {status}" if status else ""


def _stream(number: int, present: TextIO | None, errors: str) -> TextIO:
    """Return a stream for the descriptor, with the encoding of `present`, which is None if it was closed at start."""
    encoding = "utf-8"
    if present is not None:
        encoding, errors = present.encoding, present.errors or errors
    raw = _Descriptor(number, "w", closefd=False)
    return io.TextIOWrapper(io.BufferedWriter(raw), encoding, errors, line_buffering=number == 2 or raw.isatty())


class _Descriptor(io.FileIO):
    """A file descriptor that records the first write error instead of raising it, except for a broken pipe."""

    failure = ""

    def write(self, data: Buffer, /) -> int:
        """Write, and return the number of bytes that were written or dropped."""
        try:
            return super().write(data)
        except BrokenPipeError:
            raise
        except OSError as error:
            self.failure = self.failure or reason_of(error)
            return memoryview(data).nbytes
