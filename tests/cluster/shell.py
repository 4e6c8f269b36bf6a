"""Runs shell scripts on the workstation."""

import os
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

TIMEOUT_S = 600


def sh(
    script: str,
    *,
    fails: bool = False,
    cwd: Path | None = None,
    env: Mapping[str, str] | None = None,
    prefix: Sequence[str] = (),
) -> str:
    """Run a script, and return its stdout, or its stderr if it must fail. `prefix` is a command that starts bash."""
    done = subprocess.run(
        ["timeout", str(TIMEOUT_S), *prefix, "bash", "-ec", script],
        cwd=cwd,
        env={**os.environ, **(env or {})},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        errors="replace",
        check=False,
    )
    report = f"exit status {done.returncode}:\n{script}\n{done.stdout[-4000:]}{done.stderr[-4000:]}"
    assert done.returncode != 124, f"timed out; {report}"
    assert bool(done.returncode) == fails, report
    return done.stderr if fails else done.stdout
