"""Runs the manual's shell commands against the single-machine cluster that docs/start/tutorial.md describes."""

import json
import os
import re
import shutil
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.e2e.deploy.page import commands
from tests.support.internal_errors import LogCheck, check_output
from tests.support.oracle import ROOT, environment, quorate_command, quorate_path
from tests.support.ports import free_port
from tests.support.waiting import until

MEMBERS = ("etcd1", "etcd2", "etcd3")
SETUP, CREATE, START, HEALTH, _ = commands("Start three members", "start/tutorial.md")
(STOP,) = commands("Stop the members", "start/tutorial.md")
ENABLE_AUTH, AUTH_STATUS = commands("Enable authentication")
NEW_HISTORY, LIST_ARCHIVE = commands("Resume the backups", "recover/restore.md")
READ = "etcdctl get kept --print-value-only"


class Lab:
    """A copy of deploy/local in a temporary home directory, with free ports in place of the documented ones."""

    def __init__(self, home: Path) -> None:
        path = f"{Path(quorate_command()[0]).parent}:{Path(sys.executable).parent}:{os.environ['PATH']}"
        self._env = environment({"PATH": path, "HOME": str(home), "PYTHONPATH": quorate_path()})
        self._env["ETCD_BCRYPT_COST"] = "4"  # the manual's commands log in with the default timeouts
        self.directory = home / "quorate-lab"
        self._logs = [LogCheck(f"member etcd{each}", self.directory / f"etcd{each}/log") for each in range(1, 7)]
        self._logs.append(LogCheck("the backup agent", self.directory / "agent.log"))
        subprocess.run(["bash", "-ec", SETUP], cwd=ROOT, env=self._env, check=True, timeout=60)
        script = self.directory / "operator.sh"
        # Rewrite the script to use free ports: each documented port, such as 23791 or 2379${NAME#etcd}, becomes a
        # lookup in the bash array PORTS.
        ports = " ".join(f"[{prefix}{number}]={free_port()}" for prefix in (2379, 2380) for number in range(1, 7))
        text = re.sub(r":((?:2379|2380)(?:\d|\$\{NAME#etcd\}))", r":${PORTS[\1]}", script.read_text())
        script.write_text(f"PORTS=({ports})\n{text}")

    def attempt(self, script: str, on: str = "etcd1") -> tuple[int, str]:
        """Run commands until one fails. Return the exit status, and stdout and stderr together."""
        started = time.monotonic()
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
        # pytest shows this transcript if the test fails.
        print(f"[{on}, {time.monotonic() - started:.1f} s] $ {script}\n{done.stdout}")
        check_output("a command of the manual", done.stdout)
        for log in self._logs:
            log.check()
        return done.returncode, done.stdout

    def run(self, script: str, on: str = "etcd1") -> str:
        """Run commands that must succeed. If they fail with `unhealthy cluster`, retry them, as the manual advises."""
        deadline = time.monotonic() + 60
        while True:
            status, output = self.attempt(script, on)
            if status == 0:
                return output
            assert "unhealthy cluster" in output, output
            assert time.monotonic() < deadline, output
            time.sleep(0.5)

    def run_on_each(self, script: str) -> list[str]:
        """Run commands on one member after another."""
        return [self.run(script, member) for member in MEMBERS]

    def run_in_parallel(self, script: str) -> list[str]:
        """Run commands on all members at the same time."""
        with ThreadPoolExecutor() as pool:
            return list(pool.map(lambda member: self.run(script, member), MEMBERS))

    def doctor(self, script: str) -> str:
        """Run a script that ends with `quorate doctor`. Accept warnings, because a busy test machine can cause them."""
        return self.run(f"{script.rstrip()} || [ $? = 1 ]")

    def destroy(self, member: str) -> None:
        """Stop a member and delete its data."""
        self.run("stop_member", member)
        shutil.rmtree(self.directory / member / "data" / "member")

    def kill_all(self) -> None:
        """Kill all members and their backup agents with SIGKILL.

        SIGTERM would be slower, because the last member would spend seconds trying to transfer leadership.
        """
        kill = 'if member_is_running; then kill -KILL -- "-$(cat $NAME/pid)"; fi'
        self.attempt(f"set +e; for member in etcd{{1..6}}; do on $member; {kill}; stop_member; done")

    def close(self) -> None:
        """Stop all members as the manual says."""
        self.run(f"on etcd4; stop_member\n{STOP}")
        self.discard()

    def discard(self) -> None:
        """Kill what is still running, and check the logs for the last time."""
        self.kill_all()
        for log in self._logs:
            log.close()


def healthy_count(output: str) -> int:
    """Return how many different endpoints `etcdctl endpoint health` reported as healthy."""
    return len(set(re.findall(r"^(\S+) is healthy", output, re.MULTILINE)))


def _has_storage_version(lab: Lab) -> bool:
    """Return whether all members have set their storage version, which may take 4 s. etcd before 3.6 has none."""
    rows = [line.split(", ") for line in lab.run("etcdctl endpoint status").splitlines()]
    return all(storage[:3] == version[:3] for _, _, version, storage, *_ in rows if version[:3] not in ("3.4", "3.5"))


def start(lab: Lab) -> None:
    """Start the members, enable authentication, and write a key that every procedure must keep."""
    lab.run(START)
    assert healthy_count(lab.run(HEALTH)) == 3
    until(lambda: _has_storage_version(lab), 60, "a member has no storage version")  # `snapshot save` prints it
    assert "Authentication Enabled" in lab.run(ENABLE_AUTH)
    lab.run("etcdctl put kept yes")


def put_and_wait_until_archived(lab: Lab, key: str) -> None:
    revision = json.loads(lab.run(f"etcdctl put {key} yes -w json"))["header"]["revision"]
    # Wait a second before listing the archive, because the backup agent uploads changes once a second.
    listing = f"sleep 1; ARCHIVE=archive\n{LIST_ARCHIVE}"
    until(lambda: re.search(rf"restorable .*\b{revision} ", lab.attempt(listing)[1]), 60, f"{key} was not archived")


def documented_paths(output: str) -> str:
    """Replace the members' data directories by the one that the manual's samples show."""
    return re.sub(r"/\S+/quorate-lab/etcd\d/data", "/var/lib/etcd", output)
