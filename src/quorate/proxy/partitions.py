"""Finds members that are partitioned from the quorum, so that the proxy's watches can leave them.

A member keeps a watch that does not require a leader open, but silent. The proxy could add that requirement, but every
loss of quorum would then break the watch, and resuming fails if its token has expired or its revision is compacted. So
a separate stream requires the leader, and watches move only if their member has none while another member has one.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Final, Protocol

from quorate.client import methods
from quorate.client.channel import REQUIRE_LEADER
from quorate.client.link import Stream
from quorate.client.target import Target
from quorate.errors import RpcError
from quorate.proto.rpc_pb2 import WatchCreateRequest, WatchRequest
from quorate.proxy.upstream import ENDPOINT_S, Upstream

CHECK_S: Final = 1.0

_EMPTY_WATCH: Final = WatchRequest(create_request=WatchCreateRequest(key=b"b", range_end=b"a")).SerializeToString()
"""A member refuses this watch for every user. Its response shows that it has accepted the stream."""


class Watch(Protocol):
    """An upstream watch."""

    def fail_over(self) -> None: ...


class Partitions:
    """Monitors the endpoints that have watches. `watches_on` returns those of an endpoint."""

    def __init__(self, upstream: Upstream, watches_on: Callable[[Target], Sequence[Watch]]) -> None:
        self._upstream = upstream
        self._watches_on = watches_on
        self._monitored: set[str] = set()  # by name, because syncing the endpoints replaces the objects

    def monitor(self, target: Target) -> None:
        """Start to monitor an endpoint that has a new watch, if there are others to fail over to."""
        if target.name not in self._monitored and self._others(target):
            self._monitored.add(target.name)
            self._upstream.spawn(self._monitor(target))

    def _others(self, target: Target) -> list[Target]:
        return [each for each in self._upstream.channel.targets if each.name != target.name]

    async def _monitor(self, target: Target) -> None:
        try:
            while self._watches_on(target):
                with suppress(OSError, RpcError):
                    async with self._leader_stream(target) as stream:
                        await stream.next()
                elsewhere = await asyncio.gather(*[self._has_leader(each) for each in self._others(target)])
                # The members of a cluster that has just regained quorum learn of their leader one after another.
                await asyncio.sleep(CHECK_S)
                if any(elsewhere) and not await self._has_leader(target):
                    for watch in self._watches_on(target):
                        watch.fail_over()
        finally:
            self._monitored.remove(target.name)

    async def _has_leader(self, target: Target) -> bool:
        try:
            async with self._leader_stream(target):
                return True
        except OSError, RpcError:
            return False

    @asynccontextmanager
    async def _leader_stream(self, target: Target) -> AsyncIterator[Stream]:
        """Open a stream that ends when the member has lost its leader. Raises OSError, RpcError."""
        link = await self._upstream.channel.connect(target)
        try:
            stream = Stream(link, methods.WATCH.path, REQUIRE_LEADER)
            stream.send(_EMPTY_WATCH)
            async with asyncio.timeout(ENDPOINT_S):
                await stream.next()
            yield stream
        finally:
            link.close()
