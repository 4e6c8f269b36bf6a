"""Helpers that run the `quorate` command from the source tree."""

import subprocess
from pathlib import Path

from tests.support.internal_errors import check_output
from tests.support.oracle import QUORATE, environment


def run(
    *command: str, env: dict[str, str] | None = None, stdin: str = "", cwd: Path | None = None
) -> tuple[int, str, str]:
    """Return the exit status, stdout and stderr of a command."""
    full = environment({"COLUMNS": "80", **(env or {})})
    done = subprocess.run(
        command, input=stdin, env=full, cwd=cwd, capture_output=True, text=True, check=False, timeout=100
    )
    check_output("the command", done.stderr, done.returncode)
    return done.returncode, done.stdout, done.stderr


def output(*words: str, env: dict[str, str] | None = None, stdin: str = "", cwd: Path | None = None) -> str:
    """Return the stdout of a `quorate` command that must succeed."""
    status, stdout, stderr = run(*QUORATE, *words, env=env, stdin=stdin, cwd=cwd)
    assert status == 0, stderr
    return stdout
