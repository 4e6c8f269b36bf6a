"""Selects the keys of a command, and reads them from a cluster or a backup in pages.

Kubernetes stores a namespace's objects at ROOT/RESOURCE/NAMESPACE/NAME. Custom resources and services have one more
level: ROOT/GROUP/RESOURCE/NAMESPACE/NAME, where GROUP contains a dot or is "services". Names contain no slash.
"""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass
from functools import partial
from typing import Final

from quorate.client.aio import Client
from quorate.client.errors import PermissionDeniedError
from quorate.client.ranges import prefix_end, span
from quorate.ops.backup.progress import Progress
from quorate.ops.keys.paging import Pager
from quorate.proto import rpc_pb2 as pb
from quorate.proto.kv_pb2 import KeyValue

PAGE_KEYS_MAX: Final = 1000
BATCH_KEYS: Final = 64  # single keys that are read together
READ_TIMEOUT_S: Final = 60.0


@dataclass(frozen=True)
class Scope:
    """Either single `keys`, or those under `prefixes` and in the Kubernetes `namespaces`. `root` ends with a slash."""

    prefixes: tuple[bytes, ...] = ()
    namespaces: tuple[bytes, ...] = ()
    root: bytes = b"/registry/"
    keys: frozenset[bytes] = frozenset()

    def __contains__(self, key: bytes) -> bool:
        if key in self.keys or key.startswith(self.prefixes) or self.is_namespace(key):
            return True
        resource = self.resource_of(key) if self.namespaces else b""
        namespace, slash, _ = key[len(resource) :].partition(b"/")
        return bool(resource and slash) and namespace in self.namespaces

    @property
    def probe(self) -> bytes:
        """A key that a user who may read the scope may read too."""
        return (self.prefixes[0] or b"\0") if self.prefixes else min(self.keys, default=self.root)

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
    """Reads a scope at one revision. With `follow`, it may read later revisions, so a compaction does not stop it."""

    def __init__(self, client: Client, scope: Scope, revision: int, follow: bool = False) -> None:
        self._client = client
        self._scope = scope
        self._pager = Pager([], revision, follow, most=PAGE_KEYS_MAX)
        self._keys_revision = 0 if follow else revision

    def pages(self, stage: str, progress: Progress) -> AsyncIterator[list[KeyValue]]:
        """Iterate over the keys in ascending order. Raises EtcdError."""
        return self._key_pages(stage, progress) if self._scope.keys else self._prefix_pages(stage, progress)

    async def _key_pages(self, stage: str, progress: Progress) -> AsyncIterator[list[KeyValue]]:
        """Read each batch as one range, or key by key if the keys in between are many, or forbidden to the user."""
        keys = sorted(self._scope.keys)
        total, may_read_ranges = sum(map(len, keys)), True
        read = partial(self._client.range, revision=self._keys_revision, timeout_s=READ_TIMEOUT_S)
        for at in range(0, len(keys), BATCH_KEYS):
            batch, responses = keys[at : at + BATCH_KEYS], []
            if may_read_ranges and len(batch) > 1:
                try:
                    responses = [await read(batch[0], batch[-1] + b"\0", limit=len(batch))]
                except PermissionDeniedError:
                    may_read_ranges = False
            if not responses or responses[0].more:
                responses = await asyncio.gather(*map(read, batch))
            yield [pair for response in responses for pair in response.kvs if pair.key in self._scope]
            progress(stage, total * (at + len(batch)) // len(keys), total)

    async def _prefix_pages(self, stage: str, progress: Progress) -> AsyncIterator[list[KeyValue]]:
        pager = self._pager
        pager.rest = [span(prefix, None, prefix=True) for prefix in await self._prefixes()]
        total = sum([(await self._range(start, end, count_only=True)).count for start, end in pager.rest])
        keys, size = 0, 0
        while pager.rest:
            page = await pager.next_page(self._client, timeout_s=READ_TIMEOUT_S)
            yield [pair for pair in page.kvs if pair.key in self._scope]
            keys, size = keys + len(page.kvs), size + page.ByteSize()
            progress(stage, size, size * total // max(keys, 1))

    async def _prefixes(self) -> list[bytes]:
        """Return ascending, disjoint prefixes that cover the scope. One read finds each Kubernetes resource."""
        scope = self._scope
        found = [*scope.prefixes, *scope.namespace_keys]
        start, end = span(scope.root, None, prefix=True)
        while scope.namespaces and (pairs := (await self._range(start, end, limit=1)).kvs):
            resource = scope.resource_of(pairs[0].key)
            found += [resource + name + b"/" for name in scope.namespaces if resource]
            start = prefix_end(resource) if resource else pairs[0].key + b"\0"
        disjoint: list[bytes] = []
        for prefix in sorted(found):
            if not disjoint or not prefix.startswith(disjoint[-1]):
                disjoint.append(prefix)
        return disjoint

    async def _range(self, start: bytes, end: bytes, **options: int) -> pb.RangeResponse:
        return await self._pager.read(self._client, start, end, timeout_s=READ_TIMEOUT_S, **options)
