"""Clients for single members that stay open between requests.

Every new client has to log in. Without a pool, each refresh of a page would add logins to the audit log, and closed
connections to the list of clients.
"""

import asyncio
from collections.abc import Collection
from dataclasses import fields

from quorate.client import Client
from quorate.ops.probe.access import Access


class _PooledClient(Client):
    """A client that stays open after its `async with` block."""

    async def __aexit__(self, *_: object) -> None:
        pass


class Pool(Access):
    """The same settings as `access`, except that `client` returns the same client for the same endpoints."""

    def __init__(self, access: Access, earlier: Pool | None = None) -> None:
        """Share the clients of an `earlier` pool, which must have the same credentials."""
        super().__init__(**{each.name: getattr(access, each.name) for each in fields(Access)})
        self._access = access
        self._clients: dict[tuple[str, ...], Client] = earlier._clients if earlier else {}

    def client(self, *endpoints: str) -> Client:
        if endpoints not in self._clients:
            self._access.client(*endpoints)  # refuses to send credentials in plaintext; it does not connect
            self._clients[endpoints] = _PooledClient(**self._access.client_options(endpoints))
        return self._clients[endpoints]

    async def close(self, keep: Collection[str] = ()) -> None:
        """Close the clients, except those whose endpoints are all in `keep`."""
        unused = [each for each in self._clients if not all(endpoint in keep for endpoint in each or self.endpoints)]
        await asyncio.gather(*[self._clients.pop(each).close() for each in unused])
