"""The output formats: etcd's five (`simple`, `gojson`, `fields`, `table`, `protobuf`), and `yamltext`.

A command passes the kind of the response ("get", "member-list", ...) and the response. If the format cannot print that
kind, the command exits with status 4. As in upstream, the request has already taken effect by then.
"""

import sys
lazy from typing import Any

from quorate.cli.framework.program import BAD_FEATURE, ExitError

ALARMS = {0: "NONE", 1: "NOSPACE", 2: "CORRUPT"}


class Printer:
    """Prints responses in one format."""

    name = ""
    keys_only = False  # set by --keys-only: omit the values

    def __init__(self, hexadecimal: bool) -> None:
        self.hexadecimal = hexadecimal

    def show(self, kind: str, answer: Any, *extra: Any) -> None:
        """Print a response. `extra` holds the parts of the request that the simple format prints."""
        raise NotImplementedError

    def unsupported(self) -> ExitError:
        """Return the error for a kind that this format cannot print."""
        return ExitError(BAD_FEATURE, f"{self.name} not supported as output format")


def write(data: bytes) -> None:
    sys.stdout.buffer.write(data)
    sys.stdout.flush()
