"""Runs the console on a port of its own until a signal ends it."""

from __future__ import annotations

import asyncio
import logging
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import uvicorn

from quorate.base.addresses import bind_tcp
from quorate.console.app import make_app
from quorate.console.security import Sessions, Strangers
from quorate.ops.probe.access import Access
from quorate.tls import TlsError

LEAVING_S = 1  # what open pages get when the console ends
STRANGERS_MAX, BACKLOG = 200, 100  # connections, which fit into the 1024 descriptors that processes usually have


class Listener(socket.socket):
    """Ends the oldest connections of strangers where there are too many, so that nobody locks others out."""

    def __init__(self, bound: socket.socket) -> None:
        super().__init__(fileno=bound.detach())
        self.strangers: Strangers = {}

    def accept(self) -> tuple[socket.socket, Any]:
        """Return the next connection and its address."""
        connection, address = super().accept()
        self.strangers.pop(address[:2], None)  # that of a connection that has ended
        self.strangers[address[:2]] = connection
        if len(self.strangers) > STRANGERS_MAX:
            oldest = self.strangers.pop(next(iter(self.strangers)))
            with suppress(OSError):  # it has ended
                oldest.shutdown(socket.SHUT_RDWR)
        return connection, address


@dataclass
class Site:
    """Where the console is, and what it may do."""

    listener: Listener
    host: str
    write: bool = False
    """Let browsers change the cluster."""

    command: str = "etcdctl"
    """What stands before the commands that people copy."""

    cert_file: str = ""
    """With `key_file`, for https."""

    key_file: str = ""

    @property
    def address(self) -> str:
        host = f"[{self.host}]" if ":" in self.host else self.host or "localhost"
        return f"{'https' if self.cert_file else 'http'}://{host}:{self.listener.getsockname()[1]}/"

    def tls_context(self) -> ssl.SSLContext:
        """Return a context with the files as they are now. Raises OSError or TlsError."""
        from quorate.tls.pem import KeyPair, read_file

        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        KeyPair(read_file(self.cert_file), read_file(self.key_file)).load_into(context, self.cert_file, self.key_file)
        return context

    def show_latest(self, connection: ssl.SSLObject, *_: object) -> None:
        """Give a new connection the certificate that the files have by now, unless only one of them is renewed yet."""
        with suppress(OSError, TlsError):
            connection.context = self.tls_context()


def listen(host: str, port: int) -> Listener:
    """Return a listening socket; port 0 takes any that is free. Raises OSError."""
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
    """Serve the console; `announce` gets each address that lets one browser in, and "" when none does any more."""

    def tell(token: str) -> None:
        with suppress(OSError):  # whoever read the addresses may have gone; browsers that are in have not
            announce(token and f"{site.address}?token={token}")

    async def run() -> None:
        sessions = Sessions(access, tell)
        config = uvicorn.Config(
            make_app(sessions, site.listener.strangers, site.host, site.write, site.command),
            backlog=BACKLOG,
            log_config=None,
            log_level="error",
            access_log=False,
            server_header=False,
            ws="none",
            proxy_headers=False,
            timeout_graceful_shutdown=LEAVING_S,
        )
        config.load()
        if site.cert_file:
            config.ssl = site.tls_context()
            config.ssl.sni_callback = site.show_latest
        logging.getLogger("uvicorn.error").addFilter(_is_news)
        sessions.start()
        await uvicorn.Server(config).serve([site.listener])

    asyncio.run(run())


def _is_news(record: logging.LogRecord) -> bool:
    """Leave out that pages were open when the console ended."""
    error = record.exc_info[1] if record.exc_info else None
    return not isinstance(error, asyncio.CancelledError) and "graceful shutdown" not in record.getMessage()
