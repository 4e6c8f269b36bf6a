"""The entry point of `etcdutl`. Usage errors are printed twice, because upstream's cobra and main both print them."""

from collections.abc import Callable
from typing import NoReturn

from quorate.cli.etcdutl.commands import ROOT
from quorate.cli.etcdutl.context import Context
from quorate.cli.framework.command import Command
from quorate.cli.framework.process import run_process
from quorate.cli.framework.program import ERROR, ExitError, Program
from quorate.errors import CorruptError
lazy from quorate.ops.offline.files import BackupError, explain


class Etcdutl(Program):
    """The commands that work on files, without a server."""

    package = "quorate.cli.etcdutl"
    context = Context
    explains = False
    repeats = "Error: {}\n"

    def start(self, command: Command, context: Context) -> None:
        with_errors_explained(command.load(self.package), context)


def with_errors_explained(function: Callable[[Context], None], context: Context) -> None:
    """Run a command's function, and turn file errors into ExitError."""
    try:
        function(context)
    except (BackupError, CorruptError, OSError) as error:
        raise ExitError(ERROR, explain(error)) from None


def main() -> NoReturn:
    run_process(Etcdutl(ROOT).run)


if __name__ == "__main__":
    main()
