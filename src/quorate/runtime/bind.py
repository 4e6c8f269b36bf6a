"""Listening sockets made before anybody serves on them.

A member binds its ports first of all, so that a port in use is found before anything is written, and so that clients
who come early wait in the kernel's queue instead of being turned away. A `Listener` accepts later, when there is an
answer.
"""

from __future__ import annotations

import os
import socket
from typing import Any, Final

from quorate.base.addresses import bind_tcp, unmapped
from quorate.base.dns import join_host_port
from quorate.base.urls import Url
from quorate.errors import reason_of

BACKLOG: Final = 1024
KEEPALIVE_S: Final = 30
"""After so long in silence, and then as often, the kernel asks whether the other machine is still there."""

_NUMERIC: Final = socket.AI_NUMERICSERV


class ListenError(Exception):
    """A port cannot be had; the text is that of Go's net package."""


def listen(url: Url, reuse_port: bool = False) -> socket.socket:
    """Return a socket that listens at a URL. Raises ListenError."""
    if url.is_unix:
        return _listen_unix(url.host)
    host, port = url.host_port()
    try:
        found = socket.getaddrinfo(host or "0.0.0.0", port or "0", 0, socket.SOCK_STREAM, 0, _NUMERIC)
    except OSError as error:
        raise ListenError(f"listen tcp: lookup {host}: {error.strerror or error}") from None
    # As Go: of a name's addresses one, preferably of IPv4.
    family, _, _, _, address = min(found, key=lambda each: each[0] != socket.AF_INET)
    shown = join_host_port(str(address[0]), int(address[1]))
    try:
        return listen_at(family, address, reuse_port)
    except OSError as error:
        raise ListenError(f"listen tcp {shown}: bind: {reason_of(error)}") from None


def listen_at(family: int, address: tuple[Any, ...], reuse_port: bool = False) -> socket.socket:
    """Return a TCP socket that listens at an address that was looked up. Raises OSError."""
    sock = bind_tcp(family, address, reuse_port)
    try:
        notice_vanishing(sock)  # accepted sockets inherit it
        sock.listen(BACKLOG)
    except OSError:
        sock.close()
        raise
    sock.setblocking(False)
    return sock


def notice_vanishing(sock: socket.socket) -> None:
    """Have the kernel end a connection whose other machine is gone without a word."""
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
    """Return what the system calls an end of a connection as text; empty for a socket of the machine without a path."""
    return join_host_port(host_text(name), name[1]) if isinstance(name, tuple) else str(name or "")


def host_text(name: object) -> str:
    """Return `address_text` without the port. An IPv4 client of a dual-stack listener gets its IPv4 address."""
    return unmapped(str(name[0])) if isinstance(name, tuple) else str(name or "")
