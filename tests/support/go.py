"""Builds Go programs that use etcd's libraries."""

import os
import subprocess
from pathlib import Path


def go_build(executable: Path, *sources: Path, module: Path) -> Path:
    """Build the given files, or else the module's package, with the versions that the module pins."""
    environment = {**os.environ, "CGO_ENABLED": "0", "GOTMPDIR": str(executable.parent)}
    subprocess.check_call(["go", "build", "-C", module, "-trimpath", "-o", executable, *sources], env=environment)
    return executable
