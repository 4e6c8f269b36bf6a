"""IP addresses as Go treats them: an IPv4-mapped address is IPv4, and a wildcard listener accepts both families.

Source: Go's net/ipsock_posix.go (favoriteAddrFamily).
"""

import errno
import socket
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Any

Address = IPv4Address | IPv6Address


def parse_address(text: str) -> Address | None:
    """Return an IP address, an IPv4-mapped one as IPv4; None for any other text."""
    try:
        address = ip_address(text)
    except ValueError:
        return None
    return getattr(address, "ipv4_mapped", None) or address


def unmapped(host: str) -> str:
    """Return "10.0.0.1" for "::ffff:10.0.0.1", and any other host unchanged."""
    if ":" not in host:
        return host
    address = parse_address(host)
    return str(address) if isinstance(address, IPv4Address) else host


def bind_tcp(family: int, address: tuple[Any, ...], reuse_port: bool = False) -> socket.socket:
    """Return a TCP socket that is bound to a resolved address. Raises OSError.

    0.0.0.0 and :: both mean every address of both families, or of IPv4 alone on a machine without IPv6.
    """
    host, port = unmapped(address[0]), address[1]
    if host not in ("0.0.0.0", "::"):
        if host != address[0]:
            family, address = socket.AF_INET, (host, port)
        return _bind(socket.socket(family, socket.SOCK_STREAM), address, reuse_port)
    sock = _dual_stack_socket()
    if sock is not None:
        try:
            return _bind(sock, ("::", port), reuse_port)
        except OSError as error:
            if error.errno not in (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT):
                raise
    return _bind(socket.socket(socket.AF_INET, socket.SOCK_STREAM), ("0.0.0.0", port), reuse_port)


def _dual_stack_socket() -> socket.socket | None:
    if not socket.has_ipv6:
        return None
    try:
        sock = socket.socket(socket.AF_INET6, socket.SOCK_STREAM)
    except OSError:
        return None
    try:
        sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)  # the default depends on net.ipv6.bindv6only
    except OSError:
        sock.close()
        return None
    return sock


def _bind(sock: socket.socket, address: tuple[Any, ...], reuse_port: bool) -> socket.socket:
    try:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if reuse_port:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        sock.bind(address)
    except OSError:
        sock.close()
        raise
    return sock
