"""`quorate version` and `quorate completion`."""

from __future__ import annotations

import json
import platform

from quorate.cli.framework.completion import SHELLS
from quorate.cli.framework.program import Context
from quorate.cli.quorate.commands import Passthrough
from quorate.version import ETCD_VERSION, VERSION


def version(context: Context) -> None:
    python = platform.python_version()
    if context.text("write-out") == "json":
        context.print(json.dumps({"quorate": VERSION, "etcd": ETCD_VERSION, "python": python}) + "\n")
    else:
        context.print(f"Quorate version: {VERSION}\nCompatible with etcd: {ETCD_VERSION}\nPython version: {python}\n")


def completion(context: Context) -> None:
    """Print a script that also covers the programs to which `quorate` passes its arguments."""
    root = context.path[0]
    commands = [each.declaration() if isinstance(each, Passthrough) else each for each in root.commands]
    context.print(SHELLS[context.args[0]](root.replace(commands=commands)))
