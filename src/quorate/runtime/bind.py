"""Creates listening sockets.

A member binds its ports before it does anything else. That way it detects a port in use before it writes to disk, and
early clients wait in the kernel's backlog instead of being refused. A `Listener` starts accepting when the member can
serve.
"""

import os
import socket
from typing import Any, Final

from quorate.base.addresses import bind_tcp, unmapped
from quorate.base.dns import join_host_port
from quorate.base.urls import Url
from quorate.errors import reason_of

BACKLOG: Final = 1024
KEEPALIVE_S: Final = 30
"""TCP keepalive: the idle time before the first probe, and the interval between probes."""

_NUMERIC: Final = socket.AI_NUMERICSERV


class ListenError(Exception):
    """A port cannot be bound. The text is that of Go's net package."""


def listen(url: Url, reuse_port: bool = False) -> socket.socket:
    """Return a socket that listens at a URL. Raises ListenError."""
    if url.is_unix:
        return _listen_unix(url.host)
    host, port = url.host_port()
    try:
        found = socket.getaddrinfo(host or "0.0.0.0", port or "0", 0, socket.SOCK_STREAM, 0, _NUMERIC)
    except OSError as error:
        raise ListenError(f"listen tcp: lookup {host}: {error.strerror or error}") from None
    # Like Go, use one of the name's addresses, and prefer IPv4.
    family, _, _, _, address = min(found, key=lambda each: each[0] != socket.AF_INET)
    shown = join_host_port(str(address[0]), int(address[1]))
    try:
        return listen_at(family, address, reuse_port)
    except OSError as error:
        raise ListenError(f"listen tcp {shown}: bind: {reason_of(error)}") from None


def listen_at(family: int, address: tuple[Any, ...], reuse_port: bool = False) -> socket.socket:
    """Return a TCP socket that listens at a resolved address. Raises OSError."""
    sock = bind_tcp(family, address, reuse_port)
    try:
        enable_tcp_keepalive(sock)  # accepted sockets inherit it
        sock.listen(BACKLOG)
    except OSError:
        sock.close()
        raise
    sock.setblocking(False)
    return sock


def enable_tcp_keepalive(sock: socket.socket) -> None:
    """Enable TCP keepalive, so that the kernel closes connections to hosts that have disappeared."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    idle = getattr(socket, "TCP_KEEPIDLE", None) or getattr(socket, "TCP_KEEPALIVE", None)  # the second is macOS's
    for option in (idle, getattr(socket, "TCP_KEEPINTVL", None)):
        if option is not None:
            sock.setsockopt(socket.IPPROTO_TCP, option, KEEPALIVE_S)


def _listen_unix(path: str) -> socket.socket:
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        if os.path.exists(path):
            os.remove(path)  # left behind by an earlier run; etcd does the same
        sock.bind(path)
        sock.listen(BACKLOG)
    except OSError as error:
        sock.close()
        raise ListenError(f"listen unix {path}: bind: {reason_of(error)}") from None
    sock.setblocking(False)
    return sock


def address_of(sock: socket.socket) -> str:
    """Return where a socket listens: "host:port", or the path."""
    return address_text(sock.getsockname())


def address_text(name: object) -> str:
    """Format a socket address. The result is empty for an unnamed Unix socket."""
    return join_host_port(host_text(name), name[1]) if isinstance(name, tuple) else str(name or "")


def host_text(name: object) -> str:
    """Return `address_text` without the port. An IPv4 client of a dual-stack listener gets its IPv4 address."""
    return unmapped(str(name[0])) if isinstance(name, tuple) else str(name or "")
