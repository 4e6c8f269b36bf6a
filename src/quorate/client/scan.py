"""Reads a large range page by page."""

from collections import deque
from collections.abc import Sequence
from typing import Final

from quorate.client import methods
from quorate.client.channel import Channel
from quorate.client.errors import RestoredError
from quorate.client.watch import SeenCluster
from quorate.proto import kv_pb2
from quorate.proto import rpc_pb2 as pb

FIRST_PAGE_KEYS: Final = 16
PAGE_BYTES: Final = 4 << 20
GROWTH: Final = 8


def next_page_size(page: pb.RangeResponse, most: int) -> int:
    """Return how many keys like those of `page` fit into PAGE_BYTES: at least 1, and at most `most`."""
    return max(1, min(PAGE_BYTES * len(page.kvs) // page.ByteSize(), most))


class Pages:
    """The position in a paged read, without I/O. While `more` is true, send `request` and pass the response to `take`.

    The request's `limit` is the largest page size.
    """

    def __init__(self, request: pb.RangeRequest) -> None:
        self.request = request
        self.more = True
        self.history = SeenCluster()
        self._page_size, request.limit = request.limit, min(request.limit, FIRST_PAGE_KEYS)

    def take(self, page: pb.RangeResponse) -> Sequence[kv_pb2.KeyValue]:
        """Advance `request` past a page, and return the page's keys. Raises RestoredError."""
        if self.history.is_other_cluster(page.header):
            raise RestoredError
        self.history.record(page.header)
        self.more = page.more
        request = self.request
        request.revision = request.revision or page.header.revision
        if page.more:
            request.key = page.kvs[-1].key + b"\0"
            request.limit = next_page_size(page, min(GROWTH * request.limit, self._page_size))
        return page.kvs


class Scan:
    """An asynchronous iterator of `KeyValue`, in key order and at one revision.

    Raises `CompactedError` if that revision is compacted before the last page is read. After any other error, the
    iteration can be continued.
    """

    def __init__(self, channel: Channel, request: pb.RangeRequest, timeout_s: float | None) -> None:
        self._channel = channel
        self._pages = Pages(request)
        self._timeout_s = timeout_s
        self._page: deque[kv_pb2.KeyValue] = deque()
        self._more = True  # cleared only after the last page is in `_page`, because other threads read both

    @property
    def revision(self) -> int:
        """The revision that is read. Unless one was given, it is 0 until the first page has arrived."""
        return self._pages.request.revision

    def __aiter__(self) -> Scan:
        return self

    async def __anext__(self) -> kv_pb2.KeyValue:
        await self._fill()
        if not self._page:
            raise StopAsyncIteration
        return self._page.popleft()

    async def _fill(self) -> None:
        """Read the next page, if the current one is used up."""
        request = self._pages.request
        while self._more and not self._page:
            key = request.key
            answer = await self._channel.unary(methods.RANGE, request, self._timeout_s)
            if key != request.key or not self._more:  # another reader has got this page first
                continue
            self._page.extend(self._pages.take(answer))
            self._more = self._pages.more
