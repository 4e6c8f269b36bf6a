"""The cache of range responses, used for serializable reads.

An entry is invalidated when this proxy forwards a write to its range. Writes that bypass the proxy are not seen, which
a serializable read tolerates. Unlike etcd's cache, this one never serves one user's response to another, and never
stores a response that a concurrent write has made stale. Source: etcd's server/proxy/grpcproxy/cache/store.go.
"""

from __future__ import annotations

from collections import OrderedDict
from itertools import chain
from typing import Final

from quorate.proto.rpc_pb2 import RangeRequest

MAX_ENTRIES: Final = 2048
MAX_BYTES: Final = 256 << 20

Name = tuple[bytes, bytes]
"""A cache key: the caller's token and the encoded request."""

Span = tuple[bytes, bytes]


def name_of(token: bytes, request: RangeRequest) -> Name:
    """Return the cache key of a request. Serializable and linearizable requests share a key."""
    plain = RangeRequest()
    plain.CopyFrom(request)
    plain.serializable = True
    return token, plain.SerializeToString(deterministic=True)


class Cache:
    """An LRU cache of encoded responses."""

    def __init__(self, max_entries: int = MAX_ENTRIES) -> None:
        self.hits = 0
        self.misses = 0
        self.changes = 0
        """The number of invalidations. A response must not be added if this changed while it was in flight."""

        self.compacted_revision = -1
        self._max = max_entries
        self._bytes = 0  # total size of the responses and their requests
        self._answers: OrderedDict[Name, tuple[bytes, Span | None]] = OrderedDict()
        self._points: dict[Span, set[Name]] = {}  # cache keys by requested key; `_spans` is the same for ranges
        self._spans: dict[Span, set[Name]] = {}

    def __len__(self) -> int:
        return len(self._answers)

    def add(self, name: Name, request: RangeRequest, answer: bytes) -> None:
        if 0 < request.revision <= self.compacted_revision:
            return
        self._remove(name)
        span = None if request.revision else (request.key, request.range_end)
        self._answers[name] = (answer, span)
        self._bytes += len(name[1]) + len(answer)
        if span is not None:
            self._group(span).setdefault(span, set()).add(name)
        while len(self._answers) > self._max or self._bytes > MAX_BYTES:
            self._remove(next(iter(self._answers)))

    def get(self, name: Name) -> bytes | None:
        found = self._answers.get(name)
        if found is None:
            self.misses += 1
            return None
        self.hits += 1
        self._answers.move_to_end(name)
        return found[0]

    def compacted(self, request: RangeRequest) -> bool:
        """Tell whether the requested revision is known to be compacted."""
        if 0 < request.revision < self.compacted_revision:
            self.hits += 1
            return True
        return False

    def compact(self, revision: int) -> None:
        """Record that the revisions before `revision` are compacted."""
        self.compacted_revision = max(self.compacted_revision, revision)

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
        found = self._answers.pop(name, None)
        if found is None:
            return
        answer, span = found
        self._bytes -= len(name[1]) + len(answer)
        if span is not None:
            group = self._group(span)
            group[span].discard(name)
            if not group[span]:
                del group[span]
