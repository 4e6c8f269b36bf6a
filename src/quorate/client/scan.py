"""Reads a large range page by page."""

from __future__ import annotations

from collections import deque
from typing import Final

from quorate.client import methods
from quorate.client.channel import Channel
from quorate.client.errors import RestoredError
from quorate.client.watch import History
from quorate.proto import kv_pb2
from quorate.proto import rpc_pb2 as pb

FIRST_PAGE_KEYS: Final = 16
PAGE_BYTES: Final = 4 << 20  # what the next page would have if its values were like those of the last one
GROWTH: Final = 8


class Scan:
    """An asynchronous iterator of `KeyValue`, in key order and at one revision.

    Raises `CompactedError` if that revision is compacted before the last page is read. After any other error, the
    iteration can be continued.
    """

    def __init__(self, channel: Channel, request: pb.RangeRequest, timeout_s: float | None) -> None:
        self._channel = channel
        self._request = request
        self._timeout_s = timeout_s
        self._page_size, request.limit = request.limit, min(request.limit, FIRST_PAGE_KEYS)
        self._page: deque[kv_pb2.KeyValue] = deque()
        self._more = True
        self._history = History()

    @property
    def revision(self) -> int:
        """The revision that is read. Unless one was given, it is 0 until the first page has arrived."""
        return self._request.revision

    def __aiter__(self) -> Scan:
        return self

    async def __anext__(self) -> kv_pb2.KeyValue:
        await self._fill()
        if not self._page:
            raise StopAsyncIteration
        return self._page.popleft()

    async def _fill(self) -> None:
        """Read the next page, if the current one is used up."""
        request = self._request
        while self._more and not self._page:
            key = request.key
            answer = await self._channel.unary(methods.RANGE, request, self._timeout_s)
            if key != request.key or not self._more:  # another reader has got this page first
                continue
            if self._history.is_other_cluster(answer.header):
                raise RestoredError
            self._history.record(answer.header)
            self._page.extend(answer.kvs)
            self._more = answer.more
            request.revision = request.revision or answer.header.revision
            if answer.more:
                fitting = PAGE_BYTES * len(answer.kvs) // answer.ByteSize()
                request.key = answer.kvs[-1].key + b"\0"
                request.limit = max(min(fitting, GROWTH * request.limit, self._page_size), 1)
