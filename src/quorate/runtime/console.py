"""Runs the web console as a child process of the member (--listen-console-url).

The console's sign-in URL is a secret. It is written to a file in the data directory, so only users who can read the
member's data can read it. The server log, which may have more readers, gives only the file's path.
"""

import os
import socket
import subprocess
from contextlib import suppress
from dataclasses import asdict

from quorate.interfaces import Log
from quorate.runtime.child import CALLER, Child, spawn
from quorate.runtime.loop import UvLoop
from quorate.runtime.settings import MemberSettings
from quorate.runtime.tls.ciphers import policy_of

MODULE = "quorate.console.sidecar"


class Console(Child):
    """Supervises the console process."""

    def __init__(self, settings: MemberSettings, log: Log, loop: UvLoop) -> None:
        super().__init__("console", "console", log, loop)
        self._settings = settings
        self._address_file = f"{settings.server.member_dir}/console"

    def spawn(self) -> tuple[subprocess.Popen[bytes], socket.socket]:
        process, stdin = spawn(MODULE, _config(self._settings, self._address_file), stderr=subprocess.PIPE)
        assert process.stderr is not None, "stderr is a pipe"
        os.set_blocking(process.stderr.fileno(), False)
        self.log.info(CALLER, "starting the console; its sign-in URL is in a file", path=self._address_file)
        return process, stdin

    def poll(self, _waited_ns: int) -> None:
        if self.process is not None and self.process.stderr is not None:
            for line in self.read_lines(self.process.stderr):
                self.log_line(CALLER, line)

    def exited(self, status: int) -> bool:
        """Restart the process after a signal or a bug. Otherwise it has printed why it cannot run."""
        self.log.warn(CALLER, "the console process exited", status=status)
        return status < 0 or self.bugs > 0

    def release(self) -> None:
        super().release()
        with suppress(OSError):
            os.unlink(self._address_file)


def _config(settings: MemberSettings, address_file: str) -> dict[str, object]:
    info = settings.client_tls
    return {
        "address_file": address_file,
        "listen": settings.listen_console_urls[0].text,
        "endpoints": [*_own_endpoints(settings), *settings.server.client_urls],
        "advertised": settings.server.client_urls,
        "cert": info.cert_file,
        "key": info.key_file,
        # Go's default suites include some with SHA-1, which browsers do not need.
        "tls_policy": asdict(policy_of(info, default_ciphers="")),
        "client_cert": info.client_cert_file or info.cert_file,
        "client_key": info.client_key_file or info.key_file,
        # Without a CA file, trust the member's own certificate.
        "ca": info.trusted_ca_file or info.cert_file,
        "backup_url": settings.backup_url,
    }


def _own_endpoints(settings: MemberSettings) -> list[str]:
    """Return the member's local client URLs. Its advertised URLs may not be reachable from this machine."""
    scheme = settings.server.client_urls[0].partition("//")[0]
    urls = [url.text for url in settings.listen_client_urls if url.text.startswith(scheme)]
    return [url.replace("//0.0.0.0:", "//127.0.0.1:").replace("//[::]:", "//[::1]:") for url in urls]
