"""What `backup`, `restore` and `undo` share: their arguments and flags, their errors, and progress on stderr."""

import os
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from typing import Final, NoReturn

from quorate.base.gotext import encode
from quorate.base.units import human_bytes
from quorate.cli.framework.process import STOP_SIGNALS
from quorate.cli.framework.program import ERROR, ExitError, bad_args
from quorate.cli.framework.terminal import clean
from quorate.cli.shared.context import Context
from quorate.cli.shared.timespec import parse_time_flag
from quorate.errors import CorruptError, reason_of
from quorate.ops.backup.archive import Archive
from quorate.ops.backup.codec import read_identities
from quorate.ops.backup.errors import ArchiveError
from quorate.ops.backup.objects import from_datetime
from quorate.ops.backup.scratch import Scratch
from quorate.ops.backup.store import open_store
from quorate.ops.backup.target import Target

QUIET_S: Final = 1.0  # work that ends sooner shows no progress
QUIET_BYTES: Final = 100_000  # nor does a smaller stage
REDRAW_S: Final = 0.2
LINE_S: Final = 5.0  # the time between lines if stderr is not a terminal
_TARGET_FLAGS: Final = ("revision", "to", "at", "before-delete")


class ProgressLine:
    """Shows the current stage on stderr: as one line that is redrawn on a terminal, and otherwise every few seconds."""

    def __init__(self) -> None:
        self._next_s = time.monotonic() + QUIET_S
        self._is_terminal = sys.stderr.isatty()
        self._width = 0

    def show(self, stage: str, done: int, total: int) -> None:
        if self._is_terminal and done >= total:  # output may follow
            self.clear()
        elif total >= QUIET_BYTES and time.monotonic() >= self._next_s:
            self._next_s = time.monotonic() + (REDRAW_S if self._is_terminal else LINE_S)
            line = f"{stage}: {min(100 * done // max(total, 1), 100)}% of {human_bytes(total)}"
            sys.stderr.write(f"\r{line.ljust(self._width)}" if self._is_terminal else f"{line}\n")
            sys.stderr.flush()
            self._width = len(line) if self._is_terminal else 0

    def clear(self) -> None:
        if self._width:
            sys.stderr.write(f"\r{' ' * self._width}\r")
            sys.stderr.flush()
            self._width = 0


def url_of(context: Context) -> str:
    """Return the command's one argument. Raises ExitError."""
    name = " ".join(each.name for each in context.path[1:])
    return context.expect(1, f"{name} needs exactly one argument, the archive's directory or URL")[0]


def target_of(context: Context) -> Target:
    """Return the point that --revision, --to, --at or --before-delete ask for. Raises ExitError."""
    given = [name for name in _TARGET_FLAGS if name in context.changed]
    if len(given) > 1:
        raise bad_args(f"--{given[0]} and --{given[1]} cannot be combined")
    history = context.text("history")
    if given == ["revision"]:
        if context.number("revision") < 1:
            raise bad_args("--revision must be at least 1")
        return Target(revision=context.number("revision"), history=history)
    if given == ["before-delete"]:
        if not context.text("before-delete"):
            raise bad_args("--before-delete needs a key")
        return Target(before_delete=encode(context.text("before-delete")), history=history)
    if not given:
        return Target(history=history)
    when = parse_time_flag(given[0], context.text(given[0]), datetime.now().astimezone())
    return Target(time_us=from_datetime(when), history=history)


def database_in(url: str) -> str:
    """Return the path of the database if `url` is a data directory or its `member` directory, and otherwise ""."""
    paths = [os.path.join(url, name) for name in ("member/snap/db", "snap/db") if url]
    return next(filter(os.path.isfile, paths), "")


def refuse_data_dir(url: str) -> None:
    """Raise ExitError if a member's data is given instead of an archive."""
    if path := database_in(url):
        raise bad_args(
            f"{clean(url)} holds a member's data, not a backup archive; to restore its database, stop the member "
            f"and run `quorate restore {clean(path)} --skip-hash-check --data-dir NEW_DIR`"
        )


@contextmanager
def opened(context: Context, url: str, work_dir: str = "") -> Iterator[Archive]:
    """Open an archive with the command's flags, and show progress. Errors and signals become ExitError."""
    progress = ProgressLine()
    scratch = Scratch((context.text("work-dir") if "work-dir" in context.flags else "") or work_dir)
    try:
        with explained(), _interruptible():
            has_identity = "identity" in context.changed
            identities = read_identities(context.text("identity")) if has_identity else []
            try:
                yield Archive(open_store(url), identities, scratch, progress.show)
            except OSError as error:
                if error.filename is None and not isinstance(error, BrokenPipeError):
                    raise scratch.failure(error) from None
                raise
    finally:
        progress.clear()


@contextmanager
def explained() -> Iterator[None]:
    """Turn the errors of backup operations into ExitError."""
    try:
        yield
    except (ArchiveError, CorruptError) as error:
        raise ExitError(ERROR, clean(str(error))) from None
    except MemoryError:
        raise ExitError(ERROR, "not enough memory") from None
    except BrokenPipeError:
        raise
    except OSError as error:
        raise ExitError(ERROR, clean(f"{error.filename or 'a file'}: {reason_of(error)}")) from None


@contextmanager
def _interruptible() -> Iterator[None]:
    """Turn SIGINT and SIGTERM into an exception, so that partial output is removed."""

    def stop(number: int, _: object) -> NoReturn:
        raise _Interrupted(number)

    before = [signal.signal(number, stop) for number in STOP_SIGNALS]
    try:
        yield
    except _Interrupted as interrupted:
        raise ExitError(128 + interrupted.args[0], "interrupted") from None
    finally:
        for number, handler in zip(STOP_SIGNALS, before, strict=True):
            signal.signal(number, handler)


class _Interrupted(KeyboardInterrupt):
    """A stop signal arrived. The argument is its number."""


def warn(text: str) -> None:
    """Print a warning on stderr."""
    sys.stderr.write(f"Warning: {clean(text)}\n")
