"""Runs `quorate certs` in the test's process."""

from collections.abc import Sequence

from quorate.cli.certs.command import ROOT, Options, options_of
from quorate.cli.framework.program import Context


def parse(words: Sequence[str]) -> Options:
    context = Context([ROOT])
    context.parse(words)
    return options_of(context)
