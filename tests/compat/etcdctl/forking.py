"""A fork server that starts Quorate's etcdctl as a process without Python's startup time.

`python -m tests.compat.etcdctl.forking SOCKET` listens. Each connection is one run. The client sends stdin, stdout and
stderr as file descriptors, and a JSON line {words, env, cwd}. It receives a line with the pid and, after the run, a
line with the exit status. Each run is a separate process with its own arguments, environment, signals and exit status.
"""

from __future__ import annotations

import atexit
import functools
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
from importlib import import_module
from pathlib import Path
from typing import IO, NoReturn

from tests.support.oracle import ROOT
from tests.support.waiting import until

PRELOADED = (
    "auth", "connect", "endpoint", "kv", "lease", "lock", "maintenance", "member", "offline", "printers.fields",
    "printers.gojson", "printers.simple", "printers.table", "session", "snapshot", "txn", "watch", "v2.members",
)  # fmt: skip


class Run:
    """A process that the fork server started, with the part of the subprocess.Popen interface that tests use."""

    def __init__(self, connection: socket.socket) -> None:
        self._replies = connection.makefile("r")
        self._connection = connection
        self.pid = int(self._replies.readline())
        self.returncode: int | None = None

    def poll(self) -> int | None:
        if self.returncode is None:
            self._connection.settimeout(0)
            try:
                waiting = self._connection.recv(1, socket.MSG_PEEK)
            except BlockingIOError:
                return None
            finally:
                self._connection.settimeout(None)
            assert waiting, "the fork server has died"
            self.wait()
        return self.returncode

    def wait(self, timeout: float = 60) -> int:
        if self.returncode is None:
            end_s = time.monotonic() + timeout
            self._connection.settimeout(timeout)
            try:
                self.returncode = int(self._replies.readline())
            except TimeoutError:
                raise subprocess.TimeoutExpired("etcdctl", timeout) from None
            assert time.monotonic() < end_s + 1
            self._replies.close()
            self._connection.close()
        return self.returncode

    def send_signal(self, sig: int) -> None:
        if self.poll() is None:
            os.kill(self.pid, sig)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


class ForkServer:
    """Starts the fork server and asks it to run commands."""

    def __init__(self) -> None:
        self._folder = tempfile.TemporaryDirectory(prefix="quorate-fork-")
        self._path = f"{self._folder.name}/s"
        env = {**os.environ, "PYTHONPATH": f"{ROOT / 'src'}{os.pathsep}{ROOT}"}
        command = [sys.executable, "-m", "tests.compat.etcdctl.forking", self._path]
        self._process = subprocess.Popen(command, env=env, cwd=ROOT, stdin=subprocess.DEVNULL)
        until(lambda: Path(self._path).exists() or self._process.poll() is not None)
        assert self._process.poll() is None

    def start(
        self, words: list[str], env: dict[str, str], cwd: str, stdin: IO[str] | int, stdout: IO[str], stderr: IO[str]
    ) -> Run:
        connection = socket.socket(socket.AF_UNIX)
        connection.connect(self._path)
        request = json.dumps({"words": words, "env": env, "cwd": cwd}).encode() + b"\n"
        handles = [each if isinstance(each, int) else each.fileno() for each in (stdin, stdout, stderr)]
        socket.send_fds(connection, [b"x"], handles)
        connection.sendall(request)
        return Run(connection)

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
        self._folder.cleanup()


@functools.cache
def fork_server() -> ForkServer:
    server = ForkServer()
    atexit.register(server.close)
    return server


def serve(path: str) -> NoReturn:
    """Serve until killed."""
    from quorate.cli.etcdctl import main as etcdctl

    for name in PRELOADED:
        import_module(f"quorate.cli.etcdctl.{name}")
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(path + ".new")
    listener.listen(64)
    os.rename(path + ".new", path)
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    while True:
        connection, _ = listener.accept()
        if os.fork() == 0:
            listener.close()
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            os._exit(run_request(connection, etcdctl.main))
        connection.close()


def run_request(connection: socket.socket, main: object) -> int:
    """Run one requested command in a child process, and report its pid and exit status. Returns 0."""
    _, handles, _, _ = socket.recv_fds(connection, 1, 3)
    with connection.makefile("rb") as lines:
        request = json.loads(lines.readline())
    pid = os.fork()
    if pid == 0:
        connection.close()
        for target, handle in enumerate(handles):
            os.dup2(handle, target)
        os.closerange(3, 256)
        os.chdir(request["cwd"])
        os.environ.clear()
        os.environ.update(request["env"])
        sys.argv = ["etcdctl", *request["words"]]
        assert callable(main)
        try:
            main()
        except BaseException:
            import traceback

            traceback.print_exc()
            os._exit(70)
    for handle in handles:
        os.close(handle)
    connection.sendall(b"%d\n" % pid)
    _, status = os.waitpid(pid, 0)
    connection.sendall(b"%d\n" % os.waitstatus_to_exitcode(status))
    return 0


if __name__ == "__main__":
    serve(sys.argv[1])
