"""The console in the browser as a process of its own beside the member (--listen-console-url).

It gets what it must know as a line on its stdin, which stays open for as long as the member lives: when that ends, in
whatever way, so does the console. The address that lets a browser in is for those who may read the member's data: it
is in a file beside them, and the log, which others may read, names that file.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from contextlib import suppress

from quorate.base.units import SECOND
from quorate.interfaces import Log, Loop, Timer
from quorate.runtime.settings import MemberSettings

MODULE = "quorate.console.sidecar"
LOOK_NS = 2 * SECOND  # how often somebody looks whether the process is there
_MAIN = "etcdmain/etcd.go"


class Console:
    """The console beside a member, if there is to be one."""

    def __init__(self, settings: MemberSettings, log: Log, loop: Loop) -> None:
        self._settings = settings
        self._log = log
        self._loop = loop
        self._address_file = f"{settings.server.member_dir}/console"
        self._timer: Timer | None = None

    def start(self) -> None:
        """Start the process, and look after it until `leave`."""
        if not self._settings.listen_console_urls:
            return
        try:
            self._process = _start(self._settings, self._address_file)
        except OSError as error:
            self._log.warn(_MAIN, "failed to start the console", error=str(error))
            return
        self._log.info(_MAIN, "starting the console; its address is in a file", path=self._address_file)
        self._timer = self._loop.later(LOOK_NS, self._look)

    def _look(self) -> None:
        """Start the process again if something has killed it. One that ends by itself has said why."""
        status = self._process.poll()
        if status is None:
            self._timer = self._loop.later(LOOK_NS, self._look)
            return
        with suppress(OSError):
            os.unlink(self._address_file)
        self._log.warn(_MAIN, "the console has ended", status=status)
        if status < 0:
            self.start()

    def leave(self) -> None:
        """Let the process end with the member."""
        if self._timer is not None:
            self._timer.cancel()


def _start(settings: MemberSettings, address_file: str) -> subprocess.Popen[bytes]:
    """Return the console's process. Raises OSError."""
    info = settings.client_tls
    told = {
        "address_file": address_file,
        "listen": settings.listen_console_urls[0].text,
        "endpoints": [*_own_endpoints(settings), *settings.server.client_urls],
        "advertised": settings.server.client_urls,
        "cert": info.cert_file,
        "key": info.key_file,
        "client_cert": info.client_cert_file or info.cert_file,
        "client_key": info.client_key_file or info.key_file,
        # A certificate can be trusted by itself, where nobody says who has signed it.
        "ca": info.trusted_ca_file or info.cert_file,
    }
    # -P: what lies in the folder that the member was started in is no module of ours.
    process = subprocess.Popen([sys.executable, "-P", "-m", MODULE], stdin=subprocess.PIPE)
    assert process.stdin is not None, "asked for"
    process.stdin.write(json.dumps(told).encode() + b"\n")
    process.stdin.flush()
    return process


def _own_endpoints(settings: MemberSettings) -> list[str]:
    """Return where this machine reaches the member: what it advertises is for others, and may not lead back here."""
    scheme = settings.server.client_urls[0].partition("//")[0]
    urls = [url.text for url in settings.listen_client_urls if url.text.startswith(scheme)]
    return [url.replace("//0.0.0.0:", "//127.0.0.1:").replace("//[::]:", "//[::1]:") for url in urls]
