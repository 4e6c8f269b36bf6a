"""Resolves peer URLs for a restore, which compares them."""

from quorate.base.dns import LookupFailedError, Names
from quorate.server.boot.url_compare import ResolveError


def resolve_host(host_port: str) -> list[str]:
    """Look up the addresses of a peer URL's host."""
    try:
        return Names().tcp_addresses(host_port)
    except LookupFailedError as error:
        raise ResolveError(str(error)) from None
