"""Selects the keys of an undo, and reads them from a cluster in pages.

Kubernetes stores a namespace's objects at ROOT/RESOURCE/NAMESPACE/NAME. Custom resources and services have one more
level: ROOT/GROUP/RESOURCE/NAMESPACE/NAME, where GROUP contains a dot or is "services". Names contain no slash.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from typing import Final

from quorate.client.aio import Client
from quorate.client.errors import CompactedError
from quorate.client.ranges import prefix_end, span
from quorate.ops.keys.space import FIRST, behind, next_limit
from quorate.proto import rpc_pb2 as pb
from quorate.proto.kv_pb2 import KeyValue

PAGE_KEYS_MAX: Final = 1000
READ_TIMEOUT_S: Final = 60.0

Progress = Callable[[str, int, int], None]
"""Called with a stage, the bytes that are done, and the total bytes."""


@dataclass(frozen=True)
class Scope:
    """The keys under `prefixes`, and those of the Kubernetes `namespaces`. `root` ends with a slash."""

    prefixes: tuple[bytes, ...] = ()
    namespaces: tuple[bytes, ...] = ()
    root: bytes = b"/registry/"

    def __contains__(self, key: bytes) -> bool:
        if key.startswith(self.prefixes) or self.is_namespace(key):
            return True
        resource = self.resource_of(key) if self.namespaces else b""
        namespace, slash, _ = key[len(resource) :].partition(b"/")
        return bool(resource and slash) and namespace in self.namespaces

    @property
    def probe(self) -> bytes:
        """A key that a user who may read the scope may read too."""
        return (self.prefixes[0] or b"\0") if self.prefixes else self.root

    @property
    def namespace_keys(self) -> list[bytes]:
        """The keys of the Namespace objects themselves."""
        return [self.root + b"namespaces/" + name for name in self.namespaces]

    def is_namespace(self, key: bytes) -> bool:
        """Return whether a key is one of `namespace_keys`."""
        return bool(self.namespaces) and key in self.namespace_keys

    def resource_of(self, key: bytes) -> bytes:
        """Return the prefix of a key's Kubernetes resource, such as /registry/pods/, or b"" if it has none."""
        if not key.startswith(self.root):
            return b""
        parts = key[len(self.root) :].split(b"/", 2)
        levels = 2 if b"." in parts[0] or parts[0] == b"services" else 1
        return self.root + b"/".join(parts[:levels]) + b"/" if len(parts) > levels else b""


class Scan:
    """Reads a scope at one revision. With `follow`, it continues at the current revision if that one is compacted."""

    def __init__(self, client: Client, scope: Scope, revision: int, follow: bool = False) -> None:
        self._client = client
        self._scope = scope
        self._revision = revision
        self._follow = follow

    async def pages(self, stage: str, progress: Progress) -> AsyncIterator[list[KeyValue]]:
        """Iterate over the keys in ascending order. Raises EtcdError."""
        rest = [span(prefix, None, prefix=True) for prefix in reversed(await self._prefixes())]
        total = sum([(await self._range(start, end, count_only=True)).count for start, end in rest])
        limit, keys, size = FIRST, 0, 0
        while rest:
            start, end = rest.pop()
            page = await self._range(start, end, limit)
            yield [pair for pair in page.kvs if pair.key in self._scope]
            rest += reversed(behind(page, end))
            if page.more:
                limit = next_limit(limit, page, PAGE_KEYS_MAX)
            keys, size = keys + len(page.kvs), size + page.ByteSize()
            progress(stage, size, size * total // max(keys, 1))

    async def _prefixes(self) -> list[bytes]:
        """Return ascending, disjoint prefixes that cover the scope. One read finds each Kubernetes resource."""
        scope = self._scope
        found = [*scope.prefixes, *scope.namespace_keys]
        start, end = span(scope.root, None, prefix=True)
        while scope.namespaces and (pairs := (await self._range(start, end, 1)).kvs):
            resource = scope.resource_of(pairs[0].key)
            found += [resource + name + b"/" for name in scope.namespaces if resource]
            start = prefix_end(resource) if resource else pairs[0].key + b"\0"
        disjoint: list[bytes] = []
        for prefix in sorted(found):
            if not disjoint or not prefix.startswith(disjoint[-1]):
                disjoint.append(prefix)
        return disjoint

    async def _range(self, start: bytes, end: bytes, limit: int = 0, count_only: bool = False) -> pb.RangeResponse:
        while True:
            try:
                return await self._client.range(
                    start, end, limit=limit, revision=self._revision, count_only=count_only, timeout_s=READ_TIMEOUT_S
                )
            except CompactedError:
                if not self._follow or not self._revision:
                    raise
                self._revision = 0
