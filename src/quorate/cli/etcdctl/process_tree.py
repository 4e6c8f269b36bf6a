"""Starts the command of `lock` or `watch`, and stops it with all its processes for `lock --stop-on-loss`.

The command stays in etcdctl's process group. In a group of its own, it could not prompt on the terminal, and would miss
Ctrl-C and a supervisor's signals to the group. So its descendants are found in /proc, and etcdctl adopts those whose
parents exit. On systems other than Linux, only the command itself is stopped.
"""

import os
import signal
import subprocess
import sys
import time
from contextlib import suppress
lazy import ctypes

GRACE_S = 2.0  # between SIGTERM and SIGKILL; short, because the next holder may already be running
POLL_INTERVAL_S = 0.02
PR_SET_CHILD_SUBREAPER = 36


def start_command(
    command: list[str], variables: dict[bytes, bytes], stdin: int | None = None
) -> subprocess.Popen[bytes]:
    """Start a command with the descriptors and environment that etcdctl was given, plus `variables`. Raises OSError.

    etcdctl's own sockets and files are not inherited, because Python opens them with close-on-exec.
    """
    env = os.environb.copy()
    # In the C locale, Python overwrites LC_CTYPE as it starts. Only Linux keeps the original value.
    with suppress(OSError), open("/proc/self/environ", "rb") as file:
        given = dict(each.partition(b"=")[::2] for each in file.read().split(b"\0"))
        env.pop(b"LC_CTYPE", None)
        if b"LC_CTYPE" in given:
            env[b"LC_CTYPE"] = given[b"LC_CTYPE"]
    # A shell ignores SIGQUIT in a background job. Upstream's command does not inherit that.
    if signal.getsignal(signal.SIGQUIT) == signal.SIG_IGN:
        signal.signal(signal.SIGQUIT, lambda *_: None)
    return subprocess.Popen(command, env=env | variables, stdin=stdin, close_fds=False)


class ProcessTree:
    """The descendants of this process. Create it before starting the command."""

    def __init__(self) -> None:
        if sys.platform == "linux":
            ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, *map(ctypes.c_ulong, (1, 0, 0, 0)))
        self._inherited = set(_children().get(os.getpid(), []))  # as after `helper & exec etcdctl ...`
        self._kill_s = 0.0

    def poll(self, command: subprocess.Popen[bytes]) -> int | None:
        """Like `command.poll`, but also reap adopted processes that have exited."""
        with suppress(ChildProcessError):
            while (exited := os.waitpid(-1, os.WNOHANG))[0]:
                if exited[0] == command.pid:
                    command.returncode = os.waitstatus_to_exitcode(exited[1])
                self._inherited.discard(exited[0])
        return command.returncode

    def terminate(self, command: subprocess.Popen[bytes]) -> None:
        """Send SIGTERM to all processes."""
        self._kill_s = time.monotonic() + GRACE_S
        self._send(command, signal.SIGTERM)

    def wait_or_kill(self, command: subprocess.Popen[bytes]) -> None:
        """After `terminate`, wait until all processes have exited. Kill those that outlast GRACE_S."""
        while self._send(command, signal.SIGKILL if time.monotonic() >= self._kill_s else 0):
            time.sleep(POLL_INTERVAL_S)

    def _send(self, command: subprocess.Popen[bytes], number: int) -> bool:
        """Send a signal to all processes, parents first. Return whether there were any."""
        running = [command.pid] if self.poll(command) is None else []
        children = _children()
        found = [pid for pid in children.get(os.getpid(), running) if pid not in self._inherited]
        for pid in found:
            found += children.pop(pid, [])
            with suppress(ProcessLookupError, PermissionError):  # another user's process can only be waited for
                os.kill(pid, number)
        return bool(found)


def _children() -> dict[int, list[int]]:
    """Return the IDs of all processes by the ID of their parent, or nothing without Linux's /proc."""
    children: dict[int, list[int]] = {}
    with suppress(FileNotFoundError):
        for name in filter(str.isdigit, os.listdir("/proc")):
            with suppress(OSError, IndexError), open(f"/proc/{name}/stat", "rb") as stat:  # it may have exited
                children.setdefault(int(stat.read().rpartition(b")")[2].split()[1]), []).append(int(name))
    return children
