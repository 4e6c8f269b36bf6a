"""Compares two lists of peer URLs, first as text and then with their hosts resolved to addresses.

The host "localhost" and Unix sockets are not resolved. If a host has an IPv4 and an IPv6 address, etcd uses the one
that the system prefers. Quorate accepts both.

Source: etcd's pkg/netutil/netutil.go (URLStringsEqual), whose error texts are used.
"""

import ipaddress
from collections.abc import Callable, Sequence

from quorate.base.gotext import quote, quote_all

Resolve = Callable[[str], list[str]]
"""Maps "host:port" to an "address:port" for each of the host's address families, IPv4 first. Raises ResolveError."""


class ResolveError(Exception):
    """A host has no address."""


def no_address(host_port: str) -> list[str]:
    """A resolver that accepts only IP addresses."""
    host = host_port.rpartition(":")[0].strip("[]")
    try:
        ipaddress.ip_address(host)
    except ValueError:
        raise ResolveError(f"lookup {host}: no such host") from None
    return [host_port]


def difference(first: Sequence[str], second: Sequence[str], resolve: Resolve) -> str:
    """Return etcd's text for how two lists of URLs differ, or "" if they are equal."""
    a, b = sorted(first), sorted(second)
    if len(a) != len(b):
        return f"len({quote_all(first)}) != len({quote_all(second)})"
    if sorted(_normalized(url) for url in a) == sorted(_normalized(url) for url in b):
        return ""
    try:
        resolved = [[_resolved(url, resolve) for url in urls] for urls in (a, b)]
    except ResolveError as error:
        return str(error)
    ipv4, ipv6 = ([sorted(_normalized(each[at]) for each in urls) for urls in resolved] for at in (0, -1))
    if ipv6[0] == ipv6[1]:
        return ""
    for one, other in zip(*ipv4, strict=True):
        if one != other:
            return f"resolved urls: {quote(one)} != {quote(other)}"
    return ""


def _normalized(url: str) -> str:
    """Return a URL with its IP address and port in canonical form. An IPv4-mapped address becomes IPv4."""
    scheme, _, place = url.partition("://")
    host, _, port = place.rpartition(":")
    if scheme in ("unix", "unixs"):
        return url
    try:
        address = ipaddress.ip_address(host.strip("[]"))
    except ValueError:
        return url
    if isinstance(address, ipaddress.IPv6Address):
        host = f"[{address}]" if address.ipv4_mapped is None else str(address.ipv4_mapped)
    return f"{scheme}://{host}:{port.lstrip('0') or '0'}"


def _resolved(url: str, resolve: Resolve) -> list[str]:
    scheme, _, place = url.partition("://")
    if scheme in ("unix", "unixs") or place.rpartition(":")[0] == "localhost":
        return [url]
    try:
        return [f"{scheme}://{address}" for address in resolve(place)]
    except ResolveError as error:
        raise ResolveError(f"failed to resolve {quote(url)} ({error})") from None
