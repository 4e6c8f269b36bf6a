"""Runs Quorate's commands inside the test process, which saves up to half a second of imports per command.

A command must exit on its own. Its stdin is empty.
"""

import io
import os
import signal
import sys
from collections.abc import Callable, Mapping, Sequence
from subprocess import CompletedProcess
from unittest.mock import patch

import pytest

from quorate.cli.etcdctl import main as etcdctl_main
from quorate.cli.framework.process import STOP_SIGNALS
from quorate.cli.main import program as quorate_main
from tests.support.oracle import Member, environment


def _run(main: Callable[[], int], words: Sequence[str], env: Mapping[str, str]) -> CompletedProcess[str]:
    """Call `main` with its own arguments, streams and environment. Restore the signal handlers afterwards."""
    stdin, stdout, stderr = (io.TextIOWrapper(io.BytesIO(), "utf-8", write_through=True) for _ in range(3))
    handlers = {number: signal.getsignal(number) for number in STOP_SIGNALS}
    try:
        with (
            patch.multiple(sys, argv=list(words), stdin=stdin, stdout=stdout, stderr=stderr),
            pytest.MonkeyPatch.context() as monkeypatch,
        ):
            for name in os.environ.keys() - environment().keys():
                monkeypatch.delenv(name)
            for name, value in env.items():
                monkeypatch.setenv(name, value)
            status = main()
    finally:
        for number, handler in handlers.items():
            if signal.getsignal(number) != handler:
                signal.signal(number, handler)
    return CompletedProcess(words, status, *[each.buffer.getvalue().decode() for each in (stdout, stderr)])


def etcdctl(member: Member, *args: str) -> CompletedProcess[str]:
    """Run an etcdctl command against a member."""
    words = ["etcdctl", f"--endpoints={member.endpoint}", *args]
    return _run(lambda: etcdctl_main.run(words[1:]), words, {})


def inspect(member: Member, *args: str) -> CompletedProcess[str]:
    """Run a `quorate` command against a member."""
    return quorate(f"--endpoints={member.endpoint}", *args)


def quorate(*args: str, env: Mapping[str, str] | None = None) -> CompletedProcess[str]:
    """Run a `quorate` command, with the extra environment variables in `env`."""

    def run_process(program: Callable[[Sequence[str]], int]) -> None:
        sys.exit(program(sys.argv[1:]))

    def main() -> int:
        with (
            patch.object(quorate_main, "run_process", run_process),
            patch("quorate.cli.certs.command.run_process", run_process),
            pytest.raises(SystemExit) as exited,
        ):
            quorate_main.main()
        return int(exited.value.code or 0)

    return _run(main, ["quorate", *args], env or {})
