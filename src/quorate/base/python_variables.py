"""Names the environment variables that can make Quorate load another program's Python modules.

etcd ignores them, so a parent program that is written in Python may pass them on without anyone noticing.
This module imports only what Python has already loaded, because it is used after an import has failed.
"""

import os

VARIABLES = ("PYTHONHOME", "PYTHONPATH", "PYTHONPLATLIBDIR", "PYTHONUSERBASE", "PYTHONWARNINGS",
             "PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION")  # fmt: skip


def crash_advice() -> str:
    """Return what to try after an unexpected exception, or "" if none of the variables is set."""
    values = {name: os.environ[name] for name in VARIABLES if os.environ.get(name)}
    if "PYTHONPATH" in values and os.path.abspath(values["PYTHONPATH"]) == os.path.abspath(f"{__file__}/../../.."):
        del values["PYTHONPATH"]  # it only locates Quorate itself
    if not values:
        return ""
    settings = " and ".join([f"{name}={value}" for name, value in values.items()])
    return (
        f"Quorate is a Python program, so this error may be caused by {settings} in its environment. "
        f"Try `env -u {' -u '.join(values)} COMMAND`."
    )
