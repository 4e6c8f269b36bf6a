"""A program whose commands use a cluster."""

import sys

from quorate.cli.framework.program import Program
from quorate.cli.shared.context import Context
lazy from quorate.cli.shared.hints import hint


class ClusterProgram(Program):
    """Gives its commands a cluster's context, and follows errors with advice."""

    context = Context

    def print_error(self, text: str) -> None:
        """Print an error on stderr. On a terminal, also print a hint."""
        super().print_error(text)
        if sys.stderr.isatty() and (advice := hint(text)):
            sys.stderr.write(f"  Try: {advice}\n")
