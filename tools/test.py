"""Run the test suite. Tests import the interpreted source tree, but server subprocesses use the compiled build.

python tools/test.py [PYTEST ARGUMENT ...]      `make test`: all but the long tests
python tools/test.py --long                     `make check`: the long tests, then the core packages' tests
                                                again with the compiled modules
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
BIN = ROOT / ".venv" / "bin"
CORES = ["wire", "raft", "storage", "mvcc", "lease", "auth", "server"]
WORKERS = (os.cpu_count() or 1) + 1  # many tests wait for timeouts, so one worker per core leaves cores idle


def main() -> int:
    words = sys.argv[1:]
    if words != ["--long"]:
        return pytest("-m", "not long", *words)
    failed = pytest("-m", "long")
    if os.environ.get("QUORATE_PURE") != "1":
        print("Running the core packages' tests with the compiled modules:", flush=True)
        paths = [f"tests/unit/{package}" for package in CORES]
        failed |= pytest("-o", "pythonpath=.", *paths)
    return failed


def pytest(*words: str) -> int:
    """Run pytest on all cores; return its status."""
    command = [str(BIN / "python"), "-m", "pytest", "-n", str(WORKERS), "--dist", "loadfile", *words]
    env = {**os.environ, "QUORATE_ETCD": str(BIN / "etcd"), "PYTHONHASHSEED": "random"}
    return subprocess.run(command, cwd=ROOT, env=env, check=False).returncode


if __name__ == "__main__":
    raise SystemExit(main())
