"""What Go's runtime does for etcd's programs before they begin, for ours.

Descriptors 0 to 2 are open, on /dev/null at worst: else the first file or socket would get the number, and with it what
goes to stdout or stderr. Output that a full disk or the like refuses is dropped, for what the command did is done.
Signals that mean nothing to the program do not end it. And how os/exec speaks of programs that are started.

Source: Go's runtime/fds_unix.go, runtime/sigtab_linux_generic.go.
"""

from __future__ import annotations

import io
import os
import sys

from quorate._typing import TYPE_CHECKING, Callable, Final, NoReturn, Sequence, TextIO
from quorate.base.gotext import quote
from quorate.errors import reason_of

if TYPE_CHECKING:
    import signal

    from _typeshed import ReadableBuffer
else:
    import _signal as signal  # the public module makes enums of its constants first

STOP_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM)
IGNORED: Final = ("USR1", "USR2", "ALRM", "VTALRM", "PROF", "XCPU", "XFSZ", "IO", "PWR")


def run_process(run: Callable[[Sequence[str]], int]) -> NoReturn:
    """Run a command with the words of this process, and leave with its status."""
    prepare()
    # As in etcd's own, an interrupt simply ends the command; those that must clean up say so.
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
    """Make this process stand as one of Go's would. For the beginning of a command's `main`."""
    for number in range(3):
        try:
            os.fstat(number)
        except OSError:
            os.set_inheritable(os.open(os.devnull, os.O_RDWR), True)  # it gets the lowest free number, this one
    sys.stdin = sys.stdin or open(0, closefd=False)  # noqa: SIM115
    sys.stdout = _stream(1, sys.stdout, "strict")
    sys.stderr = _stream(2, sys.stderr, "backslashreplace")
    for name in IGNORED:
        if hasattr(signal, f"SIG{name}"):  # macOS has no SIGPWR
            # Not SIG_IGN, which commands that we start would inherit.
            signal.signal(getattr(signal, f"SIG{name}"), lambda *_: None)


def hold_signals(hold: bool) -> None:
    """Let SIGINT and SIGTERM wait, or come."""
    signal.pthread_sigmask(signal.SIG_BLOCK if hold else signal.SIG_UNBLOCK, STOP_SIGNALS)


def end_unread() -> int:
    """End the process, whose output nobody reads any more, by SIGPIPE; return the status that says so if that waits."""
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    signal.raise_signal(signal.SIGPIPE)
    return 128 + signal.SIGPIPE


def start_text(program: str, error: OSError) -> str:
    """Return why a program has not started, as os/exec says it."""
    if isinstance(error, FileNotFoundError) and "/" not in program:
        return f"exec: {quote(program)}: executable file not found in $PATH"
    return f"fork/exec {program}: {reason_of(error)}"


def end_text(status: int) -> str:
    """Return how a program has ended, as os/exec says it, "" for a good end. Below 0 the status is a signal."""
    if status < 0:
        return f"signal: {(signal.strsignal(-status) or str(-status)).lower()}"
    return f"exit status {status}" if status else ""


def _stream(number: int, present: TextIO | None, errors: str) -> TextIO:
    """Return a stream that writes to the descriptor as the present one does, None when it was closed."""
    encoding = "utf-8"
    if present is not None:
        encoding, errors = present.encoding, present.errors or errors
    raw = _Descriptor(number, "w", closefd=False)
    return io.TextIOWrapper(io.BufferedWriter(raw), encoding, errors, line_buffering=number == 2 or raw.isatty())


class _Descriptor(io.FileIO):
    """A descriptor that drops what it cannot take. Only that nobody reads any more is worth knowing."""

    def write(self, data: ReadableBuffer, /) -> int:
        """Write, and return how much is dealt with."""
        try:
            return super().write(data)
        except BrokenPipeError:
            raise
        except OSError:
            return memoryview(data).nbytes
