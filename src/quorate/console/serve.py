"""Run the console's HTTP server until a signal stops it."""

import asyncio
import logging
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from types import FrameType
from typing import Any

import uvicorn

from quorate.base.addresses import bind_tcp
from quorate.console.app import Backup, make_app
from quorate.console.security import Sessions, Unauthenticated
from quorate.ops.probe.access import Access
from quorate.tls import TlsError
from quorate.tls.policy import TlsPolicy
lazy from quorate.tls.pem import KeyPair, read_file

SHUTDOWN_GRACE_S = 1  # grace period for open requests at shutdown
UNAUTHENTICATED_MAX, BACKLOG = 200, 100  # connections; together they fit in the usual limit of 1024 file descriptors


class Listener(socket.socket):
    """A listening socket that closes the oldest unauthenticated connection when there are too many.

    This keeps idle connections from locking out legitimate users.
    """

    def __init__(self, bound: socket.socket) -> None:
        super().__init__(fileno=bound.detach())
        self.unauthenticated: Unauthenticated = {}

    def accept(self) -> tuple[socket.socket, Any]:
        """Return the next connection and its address."""
        connection, address = super().accept()
        self.unauthenticated.pop(address[:2], None)  # a closed connection may have had the same address
        self.unauthenticated[address[:2]] = connection
        if len(self.unauthenticated) > UNAUTHENTICATED_MAX:
            oldest = self.unauthenticated.pop(next(iter(self.unauthenticated)))
            with suppress(OSError):  # already closed
                oldest.shutdown(socket.SHUT_RDWR)
        return connection, address


@dataclass
class Site:
    """Where the console listens, and its options."""

    listener: Listener
    host: str
    write: bool = False
    """Whether browsers may change the cluster."""

    command: str = "etcdctl"
    """The prefix of the commands that users copy."""

    cert_file: str = ""
    """The certificate for HTTPS, used with `key_file`."""

    key_file: str = ""
    backup_url: str = ""
    """The archive that the Backups page shows."""

    backup: Backup | None = None
    """The backup that the console shows instead of a cluster."""

    tls_policy: TlsPolicy | None = None
    """The TLS versions and cipher suites for HTTPS. The default is that of the `ssl` module."""

    @property
    def address(self) -> str:
        host = f"[{self.host}]" if ":" in self.host else self.host or "localhost"
        return f"{'https' if self.cert_file else 'http'}://{host}:{self.listener.getsockname()[1]}/"

    def tls_context(self) -> ssl.SSLContext:
        """Load the certificate and key into a new context. Raises OSError or TlsError."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        if self.tls_policy:
            self.tls_policy.apply(context)
        KeyPair(read_file(self.cert_file), read_file(self.key_file)).load_into(context, self.cert_file, self.key_file)
        return context

    def reload_certificate(self, connection: ssl.SSLObject, *_: object) -> None:
        """Reload the certificate for a new connection. If the files do not match, keep the one loaded at startup."""
        with suppress(OSError, TlsError):
            connection.context = self.tls_context()


class _Server(uvicorn.Server):
    """Wakes once a second for the Date header, and on a signal. uvicorn would poll ten times a second."""

    def __init__(self, config: uvicorn.Config) -> None:
        super().__init__(config)
        self._loop = asyncio.get_running_loop()
        self._wake = asyncio.Event()

    async def main_loop(self) -> None:
        while not await self.on_tick(0):
            timer = self._loop.call_later(1, self._wake.set)
            await self._wake.wait()
            self._wake.clear()
            timer.cancel()

    def handle_exit(self, sig: int, frame: FrameType | None) -> None:
        super().handle_exit(sig, frame)
        self._loop.call_soon_threadsafe(self._wake.set)


def listen(host: str, port: int) -> Listener:
    """Return a listening socket. Port 0 selects a free port. Raises OSError."""
    found = socket.getaddrinfo(host or None, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    family, _, _, _, address = found[0]
    listener = Listener(bind_tcp(family, address))
    try:
        listener.listen()
    except OSError:
        listener.close()
        raise
    return listener


def serve(access: Access, site: Site, announce: Callable[[str], None]) -> None:
    """Serve the console. `announce` is called with each single-use sign-in URL, and with "" at shutdown."""

    def announce_token(token: str) -> None:
        with suppress(OSError):  # stdout may have been closed; keep serving the signed-in browsers
            announce(token and f"{site.address}?token={token}")

    async def run() -> None:
        sessions = Sessions(access, announce_token)
        config = uvicorn.Config(
            make_app(
                sessions,
                site.listener.unauthenticated,
                site.host,
                site.write,
                site.command,
                site.backup_url,
                site.backup,
            ),
            backlog=BACKLOG,
            log_config=None,
            log_level="error",
            access_log=False,
            server_header=False,
            http="h11",  # by default, the parser and its limits depend on the installed packages
            ws="none",
            proxy_headers=False,
            timeout_graceful_shutdown=SHUTDOWN_GRACE_S,
        )
        config.load()
        if site.cert_file:
            config.ssl = site.tls_context()
            config.ssl.sni_callback = site.reload_certificate
        logging.getLogger("uvicorn.error").addFilter(_is_worth_logging)
        sessions.start(monitors=site.backup is None)
        await _Server(config).serve([site.listener])

    asyncio.run(run())


def _is_worth_logging(record: logging.LogRecord) -> bool:
    """Filter out the errors that uvicorn logs for requests that were open at shutdown."""
    error = record.exc_info[1] if record.exc_info else None
    return not isinstance(error, asyncio.CancelledError) and "graceful shutdown" not in record.getMessage()
