"""The cache of range responses, used for serializable reads.

An entry expires MAX_AGE_S after its request was sent, which bounds the effect of everything that bypasses this proxy,
such as writes and expired leases. It is invalidated earlier if this proxy forwards a write to its range.
Unlike etcd's cache, this one never stores a response that a concurrent write has made stale. It serves no call with a
token, because only a member knows whether that token still gives access.
Source: etcd's server/proxy/grpcproxy/cache/store.go.
"""

from collections import OrderedDict
from itertools import chain
from typing import Final, NamedTuple

from quorate.client.policy import clock_s
from quorate.proto.rpc_pb2 import RangeRequest

MAX_AGE_S: Final = 1.0
MAX_ENTRIES: Final = 2048
MAX_BYTES: Final = 256 << 20

Name = bytes
"""A cache key: the encoded request."""

Span = tuple[bytes, bytes]


def name_of(request: RangeRequest) -> Name:
    """Return the cache key of a request. Serializable and linearizable requests share a key."""
    plain = RangeRequest()
    plain.CopyFrom(request)
    plain.serializable = True
    return plain.SerializeToString(deterministic=True)


class _Entry(NamedTuple):
    answer: bytes
    span: Span | None  # None for a past revision, which no write changes
    expires_s: float


class Cache:
    """Encoded responses, of which the oldest are evicted first."""

    def __init__(self) -> None:
        self.hits = 0
        self.misses = 0
        self.changes = 0
        """The number of invalidations. A response must not be added if this changed while it was in flight."""

        self._bytes = 0  # total size of the responses and their requests
        self._entries: OrderedDict[Name, _Entry] = OrderedDict()
        self._points: dict[Span, set[Name]] = {}  # cache keys by requested key; `_spans` is the same for ranges
        self._spans: dict[Span, set[Name]] = {}

    def __len__(self) -> int:
        return len(self._entries)

    def add(self, name: Name, request: RangeRequest, answer: bytes, sent_s: float) -> None:
        """Store the response to a request that was sent at `sent_s`, a time of `clock_s`."""
        self._remove(name)
        span = None if request.revision > 0 else (request.key, request.range_end)
        self._entries[name] = _Entry(answer, span, sent_s + MAX_AGE_S)
        self._bytes += len(name) + len(answer)
        if span is not None:
            self._group(span).setdefault(span, set()).add(name)
        now_s = clock_s()
        while self._entries:
            oldest, entry = next(iter(self._entries.items()))
            if len(self._entries) <= MAX_ENTRIES and self._bytes <= MAX_BYTES and now_s < entry.expires_s:
                break
            self._remove(oldest)

    def get(self, name: Name) -> bytes | None:
        entry = self._entries.get(name)
        if entry is None or entry.expires_s <= clock_s():
            self.misses += 1
            return None
        self.hits += 1
        return entry.answer

    def clear(self) -> None:
        self.changes += 1
        for name in list(self._entries):
            self._remove(name)

    def invalidate(self, key: bytes, end: bytes) -> None:
        """Drop the entries that a write to a key or a range makes stale."""
        self.changes += 1
        gone = [*self._points.get((key, b""), ())]
        after = end or key + b"\0"
        for (start, stop), names in chain(self._spans.items(), self._points.items() if end else ()):
            if (after == b"\0" or start < after) and (stop == b"\0" or key < (stop or start + b"\0")):
                gone += names
        for name in gone:
            self._remove(name)

    def _group(self, span: Span) -> dict[Span, set[Name]]:
        return self._spans if span[1] else self._points

    def _remove(self, name: Name) -> None:
        entry = self._entries.pop(name, None)
        if entry is None:
            return
        answer, span, _ = entry
        self._bytes -= len(name) + len(answer)
        if span is not None:
            group = self._group(span)
            group[span].discard(name)
            if not group[span]:
                del group[span]
