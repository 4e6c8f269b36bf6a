"""Starts the command of `lock` or `watch`, and stops it with all its processes if the lock is lost.

The command stays in etcdctl's process group. In a group of its own, it could not prompt on the terminal, and would miss
Ctrl-C and a supervisor's signals to the group. So its descendants are found in /proc, and etcdctl adopts those whose
parents exit. On systems other than Linux, only the command itself is stopped.
"""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
lazy import ctypes

GRACE_S = 2.0  # the most between SIGTERM and SIGKILL; short, because the next holder may already be running
POLL_INTERVAL_S = 0.02
PR_SET_PDEATHSIG = 1
PR_SET_CHILD_SUBREAPER = 36


def start_command(
    command: list[str],
    variables: dict[bytes, bytes],
    stdin: int | None = None,
    prepare: Callable[[], None] | None = None,
) -> subprocess.Popen[bytes]:
    """Start a command with the descriptors and environment that etcdctl was given, plus `variables`. Raises OSError.

    etcdctl's own sockets and files are not inherited, because Python opens them with close-on-exec. `prepare`
    runs in the new process, before the command, so it must take no lock.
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
    if signal.getsignal(signal.SIGCHLD) == signal.SIG_IGN:  # the kernel would discard the command's status
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    return subprocess.Popen(command, env=env | variables, stdin=stdin, close_fds=False, preexec_fn=prepare)  # noqa: PLW1509


class ProcessTree:
    """The descendants of this process. Create it before starting the command."""

    def __init__(self) -> None:
        self._prctl = ctypes.CDLL(None).prctl if sys.platform == "linux" else None
        self._set(PR_SET_CHILD_SUBREAPER, 1)
        self._inherited = set(_children().get(os.getpid(), []))  # as after `helper & exec etcdctl ...`

    def _set(self, option: int, value: int) -> None:
        if self._prctl is not None:
            self._prctl(option, *map(ctypes.c_ulong, (value, 0, 0, 0)))

    def end_with_parent(self) -> None:
        """In the command's process, ask for SIGTERM if etcdctl is killed, because nothing then renews the lease."""
        self._set(PR_SET_PDEATHSIG, signal.SIGTERM)

    def poll(self, command: subprocess.Popen[bytes]) -> int | None:
        """Like `command.poll`, but also reap adopted processes that have exited."""
        with suppress(ChildProcessError):
            while (exited := os.waitpid(-1, os.WNOHANG))[0]:
                if exited[0] == command.pid:
                    command.returncode = os.waitstatus_to_exitcode(exited[1])
                self._inherited.discard(exited[0])
        return command.returncode

    def stop(self, command: subprocess.Popen[bytes], limit_s: float) -> None:
        """Send SIGTERM to all processes, and SIGKILL to those that outlast `limit_s` or GRACE_S."""
        kill_s = time.monotonic() + min(limit_s, GRACE_S)
        running = self._send(command, signal.SIGTERM)
        while running and time.monotonic() + POLL_INTERVAL_S < kill_s:
            time.sleep(POLL_INTERVAL_S)
            running = self._send(command, 0)
        self._send(command, signal.SIGKILL)

    def wait(self, command: subprocess.Popen[bytes]) -> None:
        """After `stop`, wait until all processes have exited. Kill those that were started meanwhile."""
        while self._send(command, signal.SIGKILL):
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
