"""Runs Quorate's or upstream's `etcd gateway` and `etcd grpc-proxy`."""

import shutil
import socket
import subprocess
import tempfile
import weakref
from pathlib import Path

from tests.support.internal_errors import LogCheck
from tests.support.oracle import environment, quorate_command, quorate_path, run, start_process, upstream_binary
from tests.support.ports import free_port
from tests.support.waiting import until


def command_of(kind: str) -> list[str]:
    """Return the `etcd` command line for "quorate" or "upstream"."""
    return [upstream_binary("etcd")] if kind == "upstream" else quorate_command()


def run_etcd(kind: str, *args: str, timeout: float = 30) -> subprocess.CompletedProcess[str]:
    """Run `etcd` with these arguments, and wait for it to exit."""
    return run(*command_of(kind), *args, timeout=timeout)


def on_free_ports(line: str) -> list[str]:
    """Split a command line. For `start`, use free ports instead of the defaults, which other programs may be using."""
    port = free_port()
    words = line.replace(":23790", f":{port}").split()
    if words[1:2] == ["start"]:
        ports = {"--listen-addr": port, "--endpoints": free_port()}
        words[2:2] = [f"{flag}=127.0.0.1:{number}" for flag, number in ports.items() if flag not in line]
    return words


def etcdctl(endpoint: str, *args: str, timeout: float = 30) -> subprocess.CompletedProcess[str]:
    """Run upstream etcdctl against an endpoint."""
    return run(upstream_binary("etcdctl"), f"--endpoints={endpoint}", *args, timeout=timeout)


def without_log(text: str) -> str:
    return "\n".join(line for line in text.splitlines() if not line.startswith("{"))


class Proxy:
    """A running proxy process. The first of `args` is the subcommand: "gateway" or "grpc-proxy"."""

    def __init__(self, kind: str, *args: str, port: int = 0, **env: str) -> None:
        self.kind = kind
        self.port = port or free_port()
        self.folder = tempfile.mkdtemp(prefix="quorate-proxy-")
        weakref.finalize(self, shutil.rmtree, self.folder, ignore_errors=True)  # tests read the log after `close`
        self.log_path = f"{self.folder}/log"
        self.errors = LogCheck(args[0], self.log_path)
        args = (args[0], "start", f"--listen-addr=127.0.0.1:{self.port}", *args[1:])
        with open(self.log_path, "wb") as log:
            full = environment({"PYTHONPATH": quorate_path(), **env})
            self.process = start_process([*command_of(kind), *args], full, self.folder, log, log)

    @property
    def endpoint(self) -> str:
        return f"127.0.0.1:{self.port}"

    def log(self) -> str:
        return Path(self.log_path).read_text(errors="replace")

    def wait_listening(self, timeout: float = 30) -> Proxy:
        def answers() -> bool:
            assert self.process.poll() is None, self.log()
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", self.port)) == 0

        until(answers, timeout, self.log)
        return self

    def wait_for_log(self, text: str, timeout: float = 30) -> None:
        until(lambda: text in self.log(), timeout, lambda: f"no {text!r} in {self.log()}")

    def __enter__(self) -> Proxy:
        return self.wait_listening()

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        if self.process.poll() is None:
            self.process.terminate()
        try:
            self.process.wait(10)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
        self.errors.close(self.process.returncode)
