"""`make demo`: three members survive a killed leader, a lost disk and a mistaken deletion.

Each step runs and prints the commands that an operator would use, and checks their effect through the client library.
"""

import json
import os
import shlex
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from quorate.client import BlockingClient, EtcdError
from quorate.testing.ports import free_port

NAMES = ("etcd1", "etcd2", "etcd3")
SETTINGS = {"/config/db": "postgres", "/config/replicas": "3"}
PUTS, PUTS_PER_S = 1000, 200
TIMEOUT_S = 90
SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
# The installed commands are not used, because `make run` replaces them when it has compiled the package.
QUORATE = [sys.executable, "-m", "quorate"]
PROGRAMS = {"quorate": QUORATE, "etcd": [*QUORATE, "server"], "etcdctl": [*QUORATE, "ctl"]}


class DemoError(Exception):
    """A step did not have the effect that the demonstration claims."""


def require(condition: bool, problem: str) -> None:
    if not condition:
        raise DemoError(problem)


class Cluster:
    """Three members in a directory, and the commands that run against them."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.endpoints = {name: f"127.0.0.1:{free_port()}" for name in NAMES}
        self.members: dict[str, subprocess.Popen[bytes]] = {}
        self._peers = {name: f"http://127.0.0.1:{free_port()}" for name in NAMES}
        self._processes: list[subprocess.Popen[bytes]] = []
        # The user's variables may name a real cluster or archive.
        self._env = {name: value for name, value in os.environ.items() if not name.startswith("ETCD")}
        self._env["ETCDCTL_COMMAND_TIMEOUT"] = self._env["ETCDCTL_DIAL_TIMEOUT"] = "30s"

    def _spawn(self, command: str, output: str) -> subprocess.Popen[bytes]:
        program, *arguments = shlex.split(command.replace("\\\n", ""))
        words = [*PROGRAMS.get(program, [program]), *arguments]
        with open(self.folder / output, "w") as file:
            self._processes.append(subprocess.Popen(words, cwd=self.folder, env=self._env, stdout=file, stderr=file))
        return self._processes[-1]

    def background(self, command: str, output: str) -> subprocess.Popen[bytes]:
        print(f"$ {command} &>{output} &")
        return self._spawn(command, output)

    def finish(self, process: subprocess.Popen[bytes], output: str) -> str:
        """Wait for a command that must succeed, and return what it wrote to the file `output`."""
        status, text = process.wait(TIMEOUT_S), (self.folder / output).read_text()
        require(status == 0, f"the command exited with status {status}:\n{text}")
        return text

    def run(self, command: str) -> None:
        print(f"$ {command}")
        print(self.finish(self._spawn(command, "output"), "output"), end="")

    def connect_to(self, names: list[str]) -> None:
        """Send the following commands to these members."""
        endpoints = self._env["ETCDCTL_ENDPOINTS"] = ",".join(self.endpoints[name] for name in names)
        print(f"$ export ETCDCTL_ENDPOINTS={endpoints}")

    def start(self, name: str) -> None:
        (self.folder / f"{name}.yaml").write_text(
            f"name: {name}\n"
            f"listen-client-urls: http://{self.endpoints[name]}\n"
            f"advertise-client-urls: http://{self.endpoints[name]}\n"
            f"listen-peer-urls: {self._peers[name]}\n"
            f"initial-advertise-peer-urls: {self._peers[name]}\n"
            f"initial-cluster: {','.join(map('='.join, self._peers.items()))}\n"
            "auto-membership: true\n"
        )
        self.members[name] = self.background(f"etcd --config-file={name}.yaml", f"{name}.log")

    def client(self, name: str) -> BlockingClient:
        return BlockingClient(self.endpoints[name], timeout_s=15)

    def read(self, name: str, prefix: str) -> dict[bytes, bytes]:
        with self.client(name) as client:
            return {pair.key: pair.value for pair in client.range(prefix, prefix=True).kvs}

    def role(self, name: str) -> str:
        with self.client(name) as client:
            status = client.status()
        return "learner" if status.isLearner else "leader" if status.leader == status.header.member_id else "follower"

    def leader(self) -> str:
        return self.wait("a leader", lambda: [name for name in self.members if self.role(name) == "leader"])[0]

    def wait[Found](self, what: str, find: Callable[[], Found]) -> Found:
        """Return the first result of `find` that is true. Fail at once if a member exits."""
        deadline = time.monotonic() + TIMEOUT_S
        while time.monotonic() < deadline:
            for name, process in self.members.items():
                require(process.poll() is None, f"{name} exited with status {process.returncode}")
            with suppress(EtcdError):
                if found := find():
                    return found
            time.sleep(0.2)
        raise DemoError(f"waited {TIMEOUT_S} s for {what}")

    def log_tails(self) -> str:
        logs = {log.name: log.read_text().splitlines(keepends=True) for log in sorted(self.folder.glob("*.log"))}
        return "".join(f"\nThe end of {name}:\n{''.join(lines[-5:])}" for name, lines in logs.items())

    def close(self) -> None:
        for process in self._processes:
            process.kill()
            process.wait()


def start_members(cluster: Cluster) -> str:
    """Return the leader."""
    print("1. Start three members with automatic membership, and store two settings.")
    for name in NAMES:
        cluster.start(name)
    leader = cluster.leader()
    print(f"=> {leader} is the leader. Clients connect to the other two members.")
    cluster.connect_to([name for name in NAMES if name != leader])
    for key, value in SETTINGS.items():
        cluster.run(f"etcdctl put {key} {value}")
    return leader


def kill_leader(cluster: Cluster, leader: str) -> None:
    print("\n2. Kill the leader under load. The clients never retry a request.")
    load = cluster.background(
        f"quorate benchmark put --clients=16 --rate={PUTS_PER_S} --total={PUTS} --prefix=/load/ \\\n"
        f"    --sequential-keys --key-space-size={PUTS} -w json",
        "load.log",
    )
    cluster.wait("the first puts", lambda: cluster.read(leader, "/load/"))
    if (elected := cluster.leader()) != leader:  # a stall of the machine has caused an election
        with cluster.client(elected) as client:
            client.move_leader(next(member.ID for member in client.members() if member.name == leader))
    process = cluster.members.pop(leader)
    print(f"$ kill -KILL {process.pid}  # {leader}")
    process.kill()
    process.wait()
    require(load.poll() is None, "the load ended before the leader was killed")
    (report,) = json.loads(cluster.finish(load, "load.log"))["reports"]
    require(report["succeeded"] == PUTS, f"puts failed: {report['errors']}")
    successor = cluster.leader()
    require(len(cluster.read(successor, "/load/")) == PUTS, "acknowledged puts are missing")
    print(f"=> {successor} is the new leader. All {PUTS} puts succeeded, and are stored.")


def lose_disk(cluster: Cluster, name: str) -> None:
    print(f"\n3. Delete the data directory of {name}, and start it with the same command.")
    expected = cluster.read(cluster.leader(), "/")
    cluster.run(f"rm -r {name}.etcd")
    cluster.start(name)
    cluster.wait(f"{name} to rejoin as a voter", lambda: cluster.role(name) != "learner" and cluster.read(name, "/"))
    require(cluster.read(name, "/") == expected, f"{name} has rejoined with different keys or values")
    print(f"=> {name} has rejoined automatically. It is a voter again, and has all {len(expected)} keys.")


def undo_deletion(cluster: Cluster) -> None:
    print("\n4. Delete the settings by mistake, and undo that while the cluster runs.")
    expected = cluster.read(NAMES[0], "/")
    cluster.run("etcdctl del --prefix /config/")
    require(not cluster.read(NAMES[0], "/config/"), "the settings were not deleted")
    cluster.run("quorate undo --prefix=/config/ --before-delete=/config/db --yes")
    for name in NAMES:
        require(cluster.read(name, "/") == expected, f"{name} has different keys or values than before the deletion")
    print("=> Every member has the same keys and values as before the deletion.")


def ignore_signals() -> None:
    """Keep a further Ctrl-C from interrupting the cleanup."""
    for number in SIGNALS:
        signal.signal(number, signal.SIG_IGN)


def interrupt(number: int, _frame: object) -> None:
    ignore_signals()
    sys.exit(128 + number)


def main() -> None:
    for number in SIGNALS:
        signal.signal(number, interrupt)
    with tempfile.TemporaryDirectory(prefix="quorate-demo-") as folder:
        cluster = Cluster(Path(folder))
        try:
            leader = start_members(cluster)
            kill_leader(cluster, leader)
            lose_disk(cluster, leader)
            undo_deletion(cluster)
        except (DemoError, EtcdError, subprocess.TimeoutExpired) as error:
            sys.exit(f"{cluster.log_tails()}\nThe demonstration failed: {error}")
        finally:
            ignore_signals()
            cluster.close()
    print("\nAll checks passed. The members are stopped, and their data is deleted.")


if __name__ == "__main__":
    main()
