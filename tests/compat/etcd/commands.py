"""Runs the `etcd` command, writes its configuration file, and reads its errors."""

import json
import subprocess
from pathlib import Path

from tests.support import oracle
from tests.support.oracle import quorate_path


def run(
    command: list[str], words: list[str], folder: Path, env: dict[str, str] | None = None
) -> subprocess.CompletedProcess[str]:
    return oracle.run(*command, *words, timeout=20, env={"PYTHONPATH": quorate_path(), **(env or {})}, cwd=folder)


def lines(text: str) -> list[dict[str, object]]:
    return [json.loads(line) for line in text.splitlines() if line.startswith("{")]


def failure(done: subprocess.CompletedProcess[str]) -> tuple[int, list[object]]:
    """Return the exit status of a failed start, and the log messages that give the reason."""
    found: list[object] = []
    for line in lines(done.stderr):
        if line["level"] in ("fatal", "panic") or line["msg"] == "failed to verify flags":
            found.append((line["level"], line["msg"], line.get("error", line.get("environment-variable"))))
    if not found:
        found = [done.stderr.splitlines()[0]]
    return done.returncode, found


def write(folder: Path, text: str) -> str:
    path = folder / "etcd.yaml"
    path.write_text(text)
    return str(path)
