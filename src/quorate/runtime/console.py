"""Runs the web console as a child process of the member (--listen-console-url).

The child reads its configuration as one line of JSON from stdin. The pipe stays open while the member runs, so the
console exits when the member does, even after a crash.

The console's sign-in URL is a secret. It is written to a file in the data directory, so only users who can read the
member's data can read it. The server log, which may have more readers, gives only the file's path.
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
POLL_INTERVAL_NS = 2 * SECOND  # how often to check that the process is still running
_MAIN = "etcdmain/etcd.go"


class Console:
    """Supervises the console process, if one is configured."""

    def __init__(self, settings: MemberSettings, log: Log, loop: Loop) -> None:
        self._settings = settings
        self._log = log
        self._loop = loop
        self._address_file = f"{settings.server.member_dir}/console"
        self._timer: Timer | None = None

    def start(self) -> None:
        """Start the process, and monitor it until `stop_monitoring`."""
        if not self._settings.listen_console_urls:
            return
        try:
            self._process = _start(self._settings, self._address_file)
        except OSError as error:
            self._log.warn(_MAIN, "failed to start the console", error=str(error))
            return
        self._log.info(_MAIN, "starting the console; its sign-in URL is in a file", path=self._address_file)
        self._timer = self._loop.later(POLL_INTERVAL_NS, self._poll)

    def _poll(self) -> None:
        """Restart the process if a signal killed it. If it exited on its own, it has printed the reason."""
        status = self._process.poll()
        if status is None:
            self._timer = self._loop.later(POLL_INTERVAL_NS, self._poll)
            return
        with suppress(OSError):
            os.unlink(self._address_file)
        self._log.warn(_MAIN, "the console process exited", status=status)
        if status < 0:
            self.start()

    def stop_monitoring(self) -> None:
        """Stop restarting the process. It exits when the member does."""
        if self._timer is not None:
            self._timer.cancel()


def _start(settings: MemberSettings, address_file: str) -> subprocess.Popen[bytes]:
    """Start the console process. Raises OSError."""
    info = settings.client_tls
    config = {
        "address_file": address_file,
        "listen": settings.listen_console_urls[0].text,
        "endpoints": [*_own_endpoints(settings), *settings.server.client_urls],
        "advertised": settings.server.client_urls,
        "cert": info.cert_file,
        "key": info.key_file,
        "client_cert": info.client_cert_file or info.cert_file,
        "client_key": info.client_key_file or info.key_file,
        # Without a CA file, trust the member's own certificate.
        "ca": info.trusted_ca_file or info.cert_file,
    }
    # -P keeps the working directory out of sys.path, so that files in it cannot shadow modules.
    process = subprocess.Popen([sys.executable, "-P", "-m", MODULE], stdin=subprocess.PIPE)
    assert process.stdin is not None, "stdin is a pipe"
    process.stdin.write(json.dumps(config).encode() + b"\n")
    process.stdin.flush()
    return process


def _own_endpoints(settings: MemberSettings) -> list[str]:
    """Return the member's local client URLs. Its advertised URLs may not be reachable from this machine."""
    scheme = settings.server.client_urls[0].partition("//")[0]
    urls = [url.text for url in settings.listen_client_urls if url.text.startswith(scheme)]
    return [url.replace("//0.0.0.0:", "//127.0.0.1:").replace("//[::]:", "//[::1]:") for url in urls]
