"""The one-machine cluster of docs/deploying.md, driven by the commands of the manual."""

from __future__ import annotations

import os
import random
import re
import shutil
import socket
import subprocess
import sys
import time
from pathlib import Path

from tests.e2e.deploy.page import commands
from tests.support.oracle import ROOT, environment

MEMBERS = ("etcd1", "etcd2", "etcd3")
SETUP, CREATE, START, HEALTH, STOP = commands("Three members on one machine")


def _free_port_prefix() -> int:
    """Return four digits that give a free port when 1, 2, 3 or 4 is appended, below the ephemeral range."""
    while True:
        prefix = random.randrange(1100, 2000)
        try:
            for digit in range(1, 5):
                with socket.socket() as probe:
                    probe.bind(("127.0.0.1", prefix * 10 + digit))
        except OSError:
            continue
        return prefix


class Lab:
    """A copy of deploy/local in a temporary home directory, with free ports in place of the documented ones."""

    def __init__(self, home: Path) -> None:
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        self._env = environment({"PATH": path, "HOME": str(home)})
        self.directory = home / "quorate-lab"
        subprocess.run(["bash", "-ec", SETUP], cwd=ROOT, env=self._env, check=True, timeout=60)
        client = peer = _free_port_prefix()
        while peer == client:
            peer = _free_port_prefix()
        script = self.directory / "operator.sh"
        script.write_text(script.read_text().replace(":2379", f":{client}").replace(":2380", f":{peer}"))

    def attempt(self, script: str, on: str = "etcd1") -> tuple[int, str]:
        """Run commands until one fails. Return the exit status, and stdout and stderr together."""
        done = subprocess.run(
            ["bash", "-ec", f". ./operator.sh; on {on}\n{script}"],
            cwd=self.directory,
            env=self._env,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=200,
            check=False,
        )
        print(f"[{on}] $ {script}\n{done.stdout}")  # pytest shows this transcript if the test fails
        return done.returncode, done.stdout

    def run(self, script: str, on: str = "etcd1") -> str:
        """Run commands that must succeed. Retry after `unhealthy cluster`, as the manual says."""
        deadline = time.monotonic() + 60
        while True:
            status, output = self.attempt(script, on)
            if status == 0:
                return output
            assert "unhealthy cluster" in output, output
            assert time.monotonic() < deadline, output
            time.sleep(2)

    def run_on_each(self, script: str) -> list[str]:
        """Run commands on one member after another."""
        return [self.run(script, member) for member in MEMBERS]

    def doctor(self, script: str) -> None:
        """Run commands that end with `quorate doctor`, which may warn about a busy test machine."""
        self.run(f"{script.rstrip()} || [ $? = 1 ]")

    def destroy(self, member: str) -> None:
        """Stop a member and delete its data."""
        self.run("stop_member", member)
        shutil.rmtree(self.directory / member / "data" / "member")

    def close(self) -> None:
        """Stop all members."""
        self.run(f"on etcd4; stop_member\n{STOP}")


def healthy_count(output: str) -> int:
    """Return how many different endpoints `etcdctl endpoint health` reported as healthy."""
    return len(set(re.findall(r"^(\S+) is healthy", output, re.MULTILINE)))
