"""Reads the file of `import` and `undo --import`."""

from __future__ import annotations

import os
from contextlib import suppress
from typing import Final

from quorate.base.gotext import encode
from quorate.cli.etcdctl.context import Context
from quorate.cli.framework.program import ERROR, ExitError, bad_args
from quorate.cli.framework.terminal import clean
from quorate.errors import reason_of
from quorate.ops.keys.export import BYTES_MAX, Export, ExportError, read_export

STDIN: Final = "-"
TERMINAL = "/dev/tty"
PREFIX_FLAGS: Final = ("source-prefix", "dest-prefix")


def load_export(context: Context, path: str) -> Export:
    """Read a file, and apply the PREFIX_FLAGS. Raises ExitError."""
    if not path:
        raise bad_args("the file name is empty; give a file, or - for standard input")
    if path == STDIN and os.isatty(0):
        raise bad_args("- reads standard input, which is a terminal; pipe the export into this command")
    source = destination = encode(context.text("source-prefix"))
    if "dest-prefix" in context.changed:
        if "source-prefix" not in context.changed:
            raise bad_args("--dest-prefix needs --source-prefix, the prefix that it replaces")
        destination = encode(context.text("dest-prefix"))
    try:
        return read_export(_read(path), source, destination)
    except OSError as error:
        raise file_error(path, reason_of(error)) from None
    except MemoryError:
        raise file_error(path, "not enough memory to check the file") from None
    except ExportError as error:
        raise file_error(path, str(error)) from None


def _read(path: str) -> bytes:
    with open(0 if path == STDIN else path, "rb", closefd=path != STDIN) as file:
        data = file.read(BYTES_MAX + 1)
    if path == STDIN:  # a password and the confirmation now come from the terminal, if there is one
        with suppress(OSError), open(TERMINAL, "rb") as terminal:
            os.dup2(terminal.fileno(), 0)
    return data


def is_saved(path: str) -> bool:
    """Return whether a later command can read the same input again."""
    return path != STDIN and os.path.isfile(path)


def file_name(path: str) -> str:
    """Return the name of a file for messages."""
    return "standard input" if path == STDIN else path


def file_error(path: str, problem: str) -> ExitError:
    """Return the error for a file that cannot be used."""
    return ExitError(ERROR, clean(f"{file_name(path)}: {problem}"))
