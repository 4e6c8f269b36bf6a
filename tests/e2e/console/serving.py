"""A console as a process, and requests to it as a browser or a stranger sends them."""

from __future__ import annotations

import http.client
import json
import re
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from urllib.parse import urlsplit

from tests.support.oracle import QUORATE_ETCDCTL, environment

ON_DEMAND = ("audit", "autopilot", "backups", "clients", "leases", "lists", "space")
"""Static files that a browser loads only when it needs them. Each has its own size limit."""


class Console:
    """One console, and what its first browser has."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process
        self.address = self.next_address()
        self.port = urlsplit(self.address).port or 0
        self.cookie = self.key = ""

    def next_address(self) -> str:
        """Return the next address that the console prints."""
        assert self._process.stdout is not None
        line = self._process.stdout.readline().strip()
        assert re.fullmatch(r"http://127\.0\.0\.1:\d+/\?token=[\w-]{32}", line), line
        return line

    def stop_reading(self) -> None:
        """Close the pipe that the console prints into."""
        assert self._process.stdout is not None
        self._process.stdout.close()

    def enter(self) -> None:
        """Take the cookie and the key that the address gives."""
        status, headers, _ = self.send("GET", self.address.partition(str(self.port))[2])
        assert status == 303
        self.cookie = headers["set-cookie"].partition(";")[0]
        self.key = headers["location"].partition("#key=")[2]

    def send(self, method: str, path: str, body: Any = None, **headers: str) -> tuple[int, dict[str, str], Any]:
        """Return status, headers and body of an answer; header names have _ for -."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=20)
        sent = {"Cookie": self.cookie, "X-Console-Key": self.key}
        sent |= {name.replace("_", "-"): value for name, value in headers.items()}
        try:
            connection.request(method, path, None if body is None else json.dumps(body), sent)
            answer = connection.getresponse()
            data = answer.read()
            told = {name.lower(): value for name, value in answer.getheaders()}
            return answer.status, told, json.loads(data) if "json" in told.get("content-type", "") else data
        finally:
            connection.close()

    def get(self, path: str) -> Any:
        """Return what a page gets."""
        status, _, found = self.send("GET", f"/api/{path}")
        assert status == 200, (path, status, found)
        return found

    def post(self, path: str, **body: Any) -> tuple[int, Any]:
        """Return what a page gets for something that may change the cluster."""
        status, _, found = self.send("POST", f"/api/{path}", body, Origin=f"http://127.0.0.1:{self.port}")
        return status, found

    def delete(self, key: str, prefix: bool = False) -> tuple[int, Any]:
        """Delete what there is, as a page does, and return what that gets."""
        return self.post("delete", **self.get(f"doomed?key={key}{prefix * '&prefix=1'}")["what"])


@contextmanager
def console(endpoint: str, *flags: str) -> Iterator[Console]:
    """Run `etcdctl console` for the length of a with block, and enter."""
    command = [*QUORATE_ETCDCTL, f"--endpoints={endpoint}", "console", "--no-browser"]
    with subprocess.Popen([*command, *flags], stdout=subprocess.PIPE, text=True, env=environment()) as process:
        try:
            served = Console(process)
            served.enter()
            yield served
        finally:
            process.send_signal(signal.SIGTERM)
            process.wait(10)
