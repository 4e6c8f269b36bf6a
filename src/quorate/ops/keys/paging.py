"""Read key ranges page by page, in a way that costs upstream etcd little."""

from typing import Any

from quorate.client.aio import Client
from quorate.client.errors import CompactedError
from quorate.client.ranges import prefix_end
from quorate.client.scan import next_page_size
from quorate.proto import rpc_pb2 as pb

FIRST, MOST = 10, 100  # keys per page, initially and at most; every value could have the maximum size, usually 1.5 MB
PAGES = 20  # split a range with more pages, because the member counts all remaining keys for each page

Ranges = list[tuple[bytes, bytes]]


class Pager:
    """Reads ranges in their order, at one revision. Call `next_page` until `rest` is empty.

    A `revision` of 0 selects the current one. With `follow`, a compacted revision is replaced with the current one too.
    """

    def __init__(
        self, ranges: Ranges, revision: int = 0, follow: bool = False, first: int = 0, most: int = MOST
    ) -> None:
        self.rest = ranges
        self.revision = revision
        self.limit = first or FIRST  # of the next page
        self._follow = follow
        self._most = most

    async def next_page(self, client: Client, **options: Any) -> pb.RangeResponse:
        """Read a page, with these options of `Client.range`. Raises EtcdError, after which it can be called again."""
        start, end = self.rest[0]
        page = await self.read(client, start, end, limit=self.limit, **options)
        self.rest = [*_remaining(page, end), *self.rest[1:]]
        if page.more:
            self.limit = next_page_size(page, min(2 * self.limit, self._most))
        return page

    async def read(self, client: Client, start: bytes, end: bytes, **options: Any) -> pb.RangeResponse:
        """Read any range at the revision of the pages. Raises EtcdError."""
        try:
            response = await client.range(start, end, revision=self.revision, **options)
        except CompactedError:
            if not self._follow or not self.revision:
                raise
            self.revision = 0
            return await self.read(client, start, end, **options)
        self.revision = self.revision or response.header.revision
        return response


def _remaining(page: pb.RangeResponse, end: bytes) -> Ranges:
    """Return the ranges that remain after a page, up to `end`, in key order.

    If many keys remain, they are split by the prefix that they share with the page's last key. The first range shares
    one byte more than the page's keys share with each other, and each further range shares one byte less.
    """
    if not page.more:
        return []
    first, last = page.kvs[0].key, page.kvs[-1].key
    start, found = last + b"\0", []
    if page.count > PAGES * len(page.kvs):
        for length in range(len(last), 0, -1):
            near = prefix_end(last[:length])
            if first.startswith(last[: length - 1]) and start < near and (near < end or end == b"\0"):
                found.append((start, near))
                start = near
    return [*found, (start, end)]
