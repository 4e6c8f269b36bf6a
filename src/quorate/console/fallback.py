"""Choose the members that the console uses while none of the user's endpoints responds.

An address can lead to another cluster at any time, as when a port-forward moves. So a member counts only if its latest
sample had the cluster ID that was last seen at the user's endpoints, and those endpoints win as soon as they respond.
The members behind a gRPC proxy never count, because it may confine its clients to a namespace.
"""

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from http import HTTPStatus

from quorate.ops.probe.access import Access
from quorate.ops.probe.ports import TLS_TIMEOUT_S
from quorate.ops.probe.scrape import scrape


class Fallback:
    """What all sessions know of the cluster. With authentication, only a signed-in user can list its members."""

    def __init__(self) -> None:
        self.members: list[str] = []  # the endpoints of the voters that responded last
        self._cluster = 0
        self._is_proxy = False

    async def choose(self, access: Access, sampled: Mapping[str, int]) -> list[str] | None:
        """Return the members to use, or None if the user's endpoints respond. `sampled` is `Recorder.clusters`."""
        given = access.given_endpoints()
        direct = next((each for each in given if sampled.get(each)), None)
        if direct is not None and sampled[direct] != self._cluster:
            self.members, self._cluster = [], 0
            with suppress(OSError):  # the next sample tries again
                self._is_proxy, self._cluster = await _is_proxy(access, direct), sampled[direct]
        if self._cluster and not self._is_proxy:
            self.members = [each for each, cluster in sampled.items() if cluster == self._cluster] or self.members
        if not self.members or not sampled.keys().isdisjoint(given):
            return None
        for endpoint in given:  # a tunnel accepts connections also if nothing is behind it
            with suppress(OSError, ValueError):
                await _get(access, endpoint, "/version", TLS_TIMEOUT_S)
                return None
        return [each for each in self.members if sampled.get(each) in (0, self._cluster)]


async def _get(access: Access, endpoint: str, path: str, timeout_s: float) -> int:
    """Return the status of an HTTP request. Raises OSError, or ValueError if the response is not HTTP."""
    async with asyncio.timeout(timeout_s):
        return (await scrape(access.target(endpoint), access.tls, path)).status


async def _is_proxy(access: Access, endpoint: str) -> bool:
    """Tell a gRPC proxy by a route of its own, because it can forward the member list and /metrics. Raises OSError."""
    try:
        status = await _get(access, endpoint, "/proxy/health", access.timeout_s)
    except ValueError:
        return False  # a member with --listen-client-http-urls speaks only gRPC here
    return status in (HTTPStatus.OK, HTTPStatus.SERVICE_UNAVAILABLE)
