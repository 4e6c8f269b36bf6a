"""`quorate version`."""

import platform
lazy import json

from quorate.cli.framework.program import Context
from quorate.version import ETCD_VERSION, VERSION


def run(context: Context) -> None:
    python = platform.python_version()
    if context.text("write-out") == "json":
        context.print(json.dumps({"quorate": VERSION, "etcd": ETCD_VERSION, "python": python}) + "\n")
    else:
        context.print(f"Quorate version: {VERSION}\nCompatible with etcd: {ETCD_VERSION}\nPython version: {python}\n")
