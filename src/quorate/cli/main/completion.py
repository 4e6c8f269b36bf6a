"""`quorate completion`."""

from quorate.cli.framework.completion import SHELLS
from quorate.cli.framework.program import Context
from quorate.cli.main.commands import Passthrough


def run(context: Context) -> None:
    """Print a script that also covers the programs to which `quorate` passes its arguments."""
    root = context.path[0]
    commands = [each.declaration() if isinstance(each, Passthrough) else each for each in root.commands]
    context.print(SHELLS[context.args[0]](root.replace(commands=commands)))
