"""Runs the console as a process, and sends it HTTP requests with or without a session."""

import http.client
import json
import os
import re
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Any
from urllib.parse import urlsplit

from tests.support.internal_errors import checked_log
from tests.support.oracle import QUORATE, Member, environment, start_process
from tests.support.waiting import until

ON_DEMAND = (
    "audit", "autopilot", "backups", "clients", "deleting", "diff", "download", "editor", "field", "from", "help",
    "history", "leases", "lists", "live", "member", "members", "review", "runbook", "signin", "space",
)  # fmt: skip
"""Static files that a browser loads only when it needs them. Each has its own size limit."""


class Console:
    """A running console process, with the cookie and the session key that authenticate requests to it."""

    def __init__(self, stdout: IO[str]) -> None:
        self._stdout = stdout
        self.address = self.next_address()
        self.port = urlsplit(self.address).port or 0
        self.cookie = self.key = ""

    def next_address(self) -> str:
        """Return the next one-time sign-in URL that the console prints."""
        line = self._stdout.readline().strip()
        assert re.fullmatch(r"http://127\.0\.0\.1:\d+/\?token=[\w-]{32}", line), line
        return line

    def stop_reading(self) -> None:
        """Close the pipe that the console prints into."""
        self._stdout.close()

    def enter(self) -> None:
        """Open the one-time sign-in URL, and store the cookie and the session key for later requests."""
        status, headers, _ = self.send("GET", self.address.partition(str(self.port))[2])
        assert status == 303
        self.cookie = headers["set-cookie"].partition(";")[0]
        self.key = headers["location"].partition("#key=")[2]

    def send(self, method: str, path: str, body: Any = None, **headers: str) -> tuple[int, dict[str, str], Any]:
        """Send a request, and return the response's status, headers and body.

        Keyword arguments become request headers, with underscores in their names replaced by hyphens.
        """
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=20)
        sent = {"Cookie": self.cookie, "X-Console-Key": self.key}
        sent |= {name.replace("_", "-"): value for name, value in headers.items()}
        try:
            connection.request(method, path, None if body is None else json.dumps(body), sent)
            response = connection.getresponse()
            data = response.read()
            received = {name.lower(): value for name, value in response.getheaders()}
            return response.status, received, json.loads(data) if "json" in received.get("content-type", "") else data
        finally:
            connection.close()

    def get(self, path: str) -> Any:
        """GET an API path and return the JSON body. The status must be 200."""
        status, _, found = self.send("GET", f"/api/{path}")
        assert status == 200, (path, status, found)
        return found

    def post(self, path: str, **body: Any) -> tuple[int, Any]:
        """POST to an API path, and return the status and the JSON body."""
        status, _, found = self.send("POST", f"/api/{path}", body, Origin=f"http://127.0.0.1:{self.port}")
        return status, found

    def delete(self, key: str, prefix: bool = False) -> tuple[int, Any]:
        """Preview a deletion and confirm it, as the Keys page does. Return the status and the JSON body."""
        return self.post("delete", **self.get(f"doomed?key={key}{prefix * '&prefix=1'}")["what"])


@contextmanager
def console(endpoint: str, *flags: str) -> Iterator[Console]:
    """Run `quorate console` during a with block, and start a session."""
    command = [*QUORATE, f"--endpoints={endpoint}", "console", "--no-browser"]
    read, write = os.pipe()
    with open(read) as stdout, checked_log("the console") as log:
        with open(write, "w") as pipe:
            process = start_process([*command, *flags], environment(), Path.cwd(), pipe, log)
        try:
            served = Console(stdout)
            served.enter()
            yield served
        finally:
            process.send_signal(signal.SIGTERM)
            process.wait(10)


def address_of(member: Member) -> str:
    """Read the console's URL from the file whose path the member logs, and assert that the file has mode 0600."""
    (path,) = until(lambda: re.findall(r"URL is in a file.*\"path\":\"(.+?)\"", member.log()))
    file = Path(path)
    address = until(lambda: file.exists() and file.read_text().strip(), why=member.log_tail)
    assert file.stat().st_mode & 0o777 == 0o600
    return str(address)
