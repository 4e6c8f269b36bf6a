"""Reads key ranges page by page, in a way that costs upstream etcd little. The client and the tools share it."""

from collections.abc import Sequence
from typing import Final

from quorate.client.errors import RestoredError
from quorate.client.ranges import prefix_end, shared_length
from quorate.client.watch import SeenCluster
from quorate.proto import kv_pb2
from quorate.proto import rpc_pb2 as pb

FIRST_PAGE_KEYS: Final = 16
PAGE_BYTES: Final = 4 << 20
PAGES: Final = 20  # split a range with more pages, because the member counts all remaining keys for each page
SPLITS: Final = 64  # at most, for one page; each costs a request, and a copy of the shared prefix

Ranges = list[tuple[bytes, bytes]]


class Pages:
    """The position in a read of ranges, in their order and at one revision, without I/O.

    Until `rest` is empty, read its first range with `limit` and `revision`, and pass the response to `take`. A page has
    at most `most` keys, and may have none. A `revision` of 0 selects the current one.
    """

    growth = 8  # of the limit, from page to page

    def __init__(self, ranges: Ranges, revision: int, most: int, first: int = 0) -> None:
        self.rest = ranges
        self.revision = revision
        self.limit = min(first or FIRST_PAGE_KEYS, most)
        self.history = SeenCluster()
        self._most = most
        self._last = b""  # the previous page's last key

    def request(self, options: pb.RangeRequest) -> pb.RangeRequest:
        """Return the request for the next page, with the other fields of `options`."""
        request = pb.RangeRequest()
        request.CopyFrom(options)
        (request.key, request.range_end), request.limit, request.revision = self.rest[0], self.limit, self.revision
        return request

    def take(self, page: pb.RangeResponse) -> Sequence[kv_pb2.KeyValue]:
        """Advance past a page, and return its keys. Raises RestoredError."""
        if self.history.is_other_cluster(page.header):
            raise RestoredError
        self.history.record(page.header)
        self.revision = self.revision or page.header.revision
        following: Ranges = []
        if page.more:
            fitting = max(1, min(PAGE_BYTES * len(page.kvs) // page.ByteSize(), self._most))
            self.limit = min(self.growth * self.limit, fitting)
            first, last, end = page.kvs[0].key, page.kvs[-1].key, self.rest[0][1]
            first = self._last if first == last else first  # one key does not show where the keys differ
            following = _split(first, last, end) if page.count > PAGES * fitting else [(last + b"\0", end)]
        if page.kvs:
            self._last = page.kvs[-1].key
        self.rest = [*following, *self.rest[1:]]
        return page.kvs


def _split(first: bytes, last: bytes, end: bytes) -> Ranges:
    """Return the ranges after a page's `last` key, up to `end`, by the prefix that they share with that key.

    The first range shares one byte more than the page's keys share with each other, and each further one a byte less.
    """
    shared = shared_length(first, last)
    start, found = last + b"\0", []
    for length in range(min(shared + 1, len(last)), max(shared + 1 - SPLITS, 0), -1):
        near = prefix_end(last[:length])
        if start < near and (near < end or end == b"\0"):
            found.append((start, near))
            start = near
    return [*found, (start, end)]
