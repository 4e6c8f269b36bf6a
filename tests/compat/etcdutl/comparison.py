"""Runs Quorate's etcdutl and upstream's side by side, in separate directories with the same files."""

import json
import os
import re
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

from tests.compat.etcdctl.output import as_printed_by_3_5
from tests.compat.members import copy_sparse
from tests.compat.offline.history import saved
from tests.support.forking import start_forked
from tests.support.oracle import REFERENCE, ROOT, upstream_binary, upstream_release

TIMEOUT = (
    "      --timeout duration   time to wait to obtain a file lock on db file, 0 to block indefinitely (default 10s)\n"
)
"""The help line of --timeout, which etcdutl 3.5 does not have."""

ETCDUTL = [sys.executable, "-m", "quorate.cli.etcdutl.main"]


@dataclass
class Outcome:
    """A command's output and exit code. `log` has the level, message and fields of each log line."""

    stdout: bytes
    code: int
    errors: str
    log: list[tuple[str, str, str]]


def run(command: list[str], folder: Path, *args: str) -> Outcome:
    """Run a tool in a folder."""
    done = subprocess.run(
        [*command, *args],
        capture_output=True,
        timeout=60,
        check=False,
        cwd=folder,
        env={**os.environ, "PYTHONPATH": str(ROOT / "src")},
    )
    return _outcome(done.returncode, done.stdout, done.stderr)


def _outcome(code: int, stdout: bytes, stderr: bytes) -> Outcome:
    errors, log = [], []
    for line in stderr.decode("utf-8", "surrogateescape").splitlines():
        parts = line.split("\t")
        if re.match(r"\d{4}-\d\d-\d\dT", line) and len(parts) >= 4:
            if parts[2] != "bbolt":  # Skip the log lines of upstream's bbolt library.
                log.append((parts[1], parts[3], _fields(parts[4] if parts[-1][:1] == "{" else "{}")))
        else:
            errors.append(line)
    return Outcome(stdout, code, "\n".join(errors), log)


def _fields(text: str) -> str:
    fields = json.loads(text)
    # Drop the log fields that vary between runs or versions. Database sizes are masked too, because they depend on how
    # each implementation fills its pages.
    for name in ("stack", "initial-memory-map-size", "added-peer-is-learner", "took"):
        fields.pop(name, None)
    return json.dumps({name: "SIZE" if "size" in name else value for name, value in fields.items()})


def quorate(folder: Path, *args: str) -> Outcome:
    with open(os.devnull) as stdin, tempfile.TemporaryFile() as stdout, tempfile.TemporaryFile() as stderr:
        process = start_forked("etcdutl", list(args), dict(os.environ), str(folder), stdin, stdout, stderr)
        try:
            code = process.wait()
        finally:
            process.kill()
        stdout.seek(0)
        stderr.seek(0)
        return _outcome(code, stdout.read(), stderr.read())


def upstream(folder: Path, *args: str) -> Outcome:
    return run([upstream_binary("etcdutl")], folder, *args)


class Pair:
    """Runs Quorate's etcdutl and upstream's, each in its own working directory with the same input files."""

    def __init__(self, base: Path) -> None:
        self.base = base
        self.folders = {"quorate": base / "quorate", "upstream": base / "upstream"}
        for folder in self.folders.values():
            folder.mkdir()

    def put(self, name: str, content: bytes) -> None:
        for folder in self.folders.values():
            (folder / name).write_bytes(content)

    def snapshot(self, name: str = "snap.db", kind: str = "upstream") -> bytes:
        content = saved(kind)[0].read_bytes()
        self.put(name, content)
        return content

    def directory(self, name: str = "data") -> None:
        """Create a data directory by restoring the snapshot with upstream's etcdutl."""
        self.snapshot()
        assert upstream(self.folders["upstream"], "snapshot", "restore", "snap.db", f"--data-dir={name}").code == 0
        copy_sparse(self.folders["upstream"] / name, self.folders["quorate"] / name)

    def run(self, *args: str) -> tuple[Outcome, Outcome]:
        """Run both tools; return Quorate's outcome and upstream's."""
        return quorate(self.folders["quorate"], *args), upstream(self.folders["upstream"], *args)

    def compare(self, *args: str, code: int | None = None, log: bool = True, version: str = REFERENCE) -> Outcome:
        """Run both tools and compare stdout, stderr, the exit status and the log.

        `version` selects an older upstream etcdutl, for commands that 3.7 has removed.
        """
        actual = quorate(self.folders["quorate"], *args)
        expected = run([upstream_release(version, "etcdutl")], self.folders["upstream"], *args)
        found, errors = actual.stdout.decode(), actual.errors
        if version == "3.5":
            found, errors = as_printed_by_3_5(found).replace(TIMEOUT, ""), errors.replace(TIMEOUT, "")
        assert (found, errors, actual.code) == (expected.stdout.decode(), expected.errors, expected.code), args
        if log:
            assert actual.log == expected.log, args
        if code is not None:
            assert expected.code == code, args
        return actual
