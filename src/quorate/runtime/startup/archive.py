"""Runs the child process that reads the archive for a member without data (`quorate.ops.backup.self_restore`)."""

import json
import socket
import subprocess
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Final, NamedTuple

from quorate.interfaces import Log
from quorate.membership.member import format_initial_cluster
from quorate.runtime.backup import CALLER
from quorate.runtime.child import relay, spawn
from quorate.runtime.loop import UvLoop
from quorate.runtime.settings import MemberSettings

RESTORE_MODULE: Final = "quorate.ops.backup.self_restore"


class Result(NamedTuple):
    """What the child reports last, in the line `{"result": {"backup": ..., "error": ...}}`."""

    backup: str = ""  # of the task "find": as in `PeerReport.backup`, or "" if the archive has none
    error: str = ""


def spawn_restore(
    settings: MemberSettings, task: str, peer_urls: list[str], token: str
) -> tuple[subprocess.Popen[bytes], socket.socket]:
    """Start the child for `task`: "restore", "find" or "clean". Return it and its stdin. Raises OSError."""
    server = settings.server
    alone = format_initial_cluster({server.name: peer_urls})
    config = {
        "task": task,
        "url": settings.backup_url,
        "identity": settings.backup_identity,
        "encrypts": bool(settings.backup_recipients) or settings.backup_plaintext is False,
        "work_dir": settings.backup_work_dir,
        "client_urls": server.client_urls,
        "options": {
            "name": server.name,
            "data_dir": server.data_dir,
            "wal_dir": server.dedicated_wal_dir,
            "initial_cluster": alone if settings.auto_membership else settings.initial_cluster or alone,
            "initial_cluster_token": token,
            "peer_urls": peer_urls,
        },
    }
    return spawn(RESTORE_MODULE, config, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)


def read_result(process: subprocess.Popen[bytes], log_line: Callable[[bytes], object]) -> Result:
    """Pass on the child's log until it exits. No result is an error, because "no backup" forms an empty cluster."""
    result = None
    for line in process.stdout or ():
        try:
            fields = json.loads(line)["result"]
            result = Result(fields["backup"], fields["error"])
        except ValueError, LookupError, TypeError:
            log_line(line)
    status = process.wait()
    return result or Result(error=f"the process that reads the archive exited with status {status} and no result")


class ArchiveProcess:
    """Implements `auto_membership.empty.Backups` without blocking the loop."""

    def __init__(self, settings: MemberSettings, loop: UvLoop, log: Log, peer_urls: list[str]) -> None:
        self.may_restore = settings.backup_restore_if_empty
        self._settings = settings
        self._loop = loop
        self._log = log
        self._peer_urls = peer_urls
        self._process: subprocess.Popen[bytes] | None = None

    def find(self, then: Callable[[str, str], None]) -> None:
        self._run("find", "", then)

    def restore(self, token: str, then: Callable[[str], None]) -> None:
        self._run("restore", token, lambda _, error: then(error))

    def close(self) -> None:
        """End the child, if there is one. The next start cleans up after it."""
        if self._process is not None:
            self._process.kill()

    def _run(self, task: str, token: str, then: Callable[[str, str], None]) -> None:
        try:
            self._process, stdin = spawn_restore(self._settings, task, self._peer_urls, token)
        except OSError as error:
            then("", str(error))
        else:
            threading.Thread(target=self._follow, args=(self._process, stdin, then), daemon=True).start()

    def _follow(self, process: subprocess.Popen[bytes], stdin: socket.socket, then: Callable[[str, str], None]) -> None:
        on_loop = self._loop.aio.call_soon_threadsafe
        with suppress(RuntimeError), process, stdin:  # RuntimeError: the loop has been closed
            on_loop(then, *read_result(process, lambda line: on_loop(relay, self._log, CALLER, "backup", line)))
