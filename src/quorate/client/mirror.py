"""A dictionary that follows the keys under a prefix across reconnects, restarts and compactions.

The mirror reads the prefix page by page at one revision, then watches from the next. If that history has been
compacted, it reads the prefix again and reports the differences as changes. It applies whole revisions, so the
dictionary always equals the store at `revision`.

Revisions that changed only other keys produce no event, so `wait_for` compares with the store. If the store has the
same number of keys under the prefix, and none was written after the mirror's revision, the mirror is also valid at the
store's revision. Older events that arrive later are skipped.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterator, Mapping
from typing import Final

from quorate.client.errors import ClosedError, CompactedError, EtcdError
from quorate.client.keys import KeyClient
from quorate.client.policy import backoff_s
from quorate.client.ranges import Data, as_bytes, prefix_end
from quorate.client.retry import is_transient, retry_idempotent
from quorate.proto.kv_pb2 import Event

PAGE_KEYS: Final = 1000
Changes = dict[bytes, bytes | None]  # None: the key was deleted


class Mirror(Mapping[bytes, bytes]):
    """A read-only dictionary that follows the keys under a prefix. `Client.mirror` returns it.

    Use it as `async with client.mirror("config/") as live:`. It is a `Mapping[bytes, bytes]`, and keys may also be
    given as `str`. While the cluster is unreachable, it keeps its last state. Once it can no longer be updated, for
    example because the client is closed or a permission was revoked, reading it raises `EtcdError`.
    """

    def __init__(self, client: KeyClient, prefix: Data, on_change: Callable[[Changes], object] | None) -> None:
        self._client = client
        self._prefix = as_bytes(prefix)
        self._on_change = on_change
        self._values: dict[bytes, bytes] = {}
        self._revision = 0
        self._lock = threading.Lock()  # keeps values and revision consistent for readers in other threads
        self._failure: EtcdError | None = None
        self._advanced = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    @property
    def revision(self) -> int:
        """The store revision that the contents correspond to."""
        self._check()
        return self._revision

    def snapshot(self) -> tuple[int, dict[bytes, bytes]]:
        """Return the revision and a copy of the contents, consistent with each other."""
        self._check()
        with self._lock:
            return self._revision, dict(self._values)

    async def wait_for(self, revision: int, *, timeout_s: float | None = None) -> None:
        """Wait until the mirror has reached `revision`, such as that of a write. Raises `TimeoutError`, `EtcdError`."""
        attempt = 0
        async with asyncio.timeout(timeout_s):
            while self.revision < revision:
                self._advanced.clear()
                try:
                    async with asyncio.timeout(backoff_s(attempt)):
                        await self._advanced.wait()
                except TimeoutError:
                    attempt += 1
                    await self._compare()

    def __getitem__(self, key: Data) -> bytes:
        self._check()
        return self._values[as_bytes(key)]

    def get(self, key: Data, default: bytes | None = None) -> bytes | None:  # type: ignore[override]
        """Return a key's value, or `default`."""
        self._check()
        return self._values.get(as_bytes(key), default)

    def __iter__(self) -> Iterator[bytes]:
        self._check()
        return iter(list(self._values))

    def __len__(self) -> int:
        self._check()
        return len(self._values)

    async def __aenter__(self) -> Mirror:
        self._failure = None
        await self._read()
        self._task = self._client.channel.start_task(self._follow())
        return self

    async def __aexit__(self, *_: object) -> None:
        self._failure = self._failure or ClosedError()
        self._advanced.set()
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait({self._task})

    def _check(self) -> None:
        if self._failure is not None:
            raise self._failure.with_traceback(None)

    async def _follow(self) -> None:
        try:
            while True:
                try:
                    await self._watch()
                except CompactedError:
                    await retry_idempotent(self._read)
        except asyncio.CancelledError:
            if self._client.channel.closing:
                self._failure = ClosedError()
            raise
        except EtcdError as error:
            self._failure = error
        finally:
            self._advanced.set()

    async def _watch(self) -> None:
        watcher = self._client.watch(self._prefix, prefix=True, start_revision=self._revision + 1)
        try:
            async for batch in watcher:
                events = [event for event in batch.events if event.kv.mod_revision > self._revision]
                if events:
                    changes = {event.kv.key: event.kv.value if event.type == Event.PUT else None for event in events}
                    self._apply(changes, events[-1].kv.mod_revision)
        finally:
            await watcher.close()

    async def _read(self) -> None:
        """Read the whole prefix and apply the differences."""
        values: dict[bytes, bytes] = {}
        revision = 0
        start = self._prefix or b"\0"
        end = prefix_end(self._prefix)
        while True:
            try:
                page = await self._client.range(start, end, limit=PAGE_KEYS, revision=revision)
            except CompactedError:  # between two pages
                values, revision, start = {}, 0, self._prefix or b"\0"
                continue
            revision = revision or page.header.revision
            values.update({kv.key: kv.value for kv in page.kvs})
            if not page.more:
                break
            start = page.kvs[-1].key + b"\0"
        changes: Changes = dict.fromkeys(self._values.keys() - values.keys())
        changes.update({key: value for key, value in values.items() if self._values.get(key) != value})
        self._apply(changes, revision)

    async def _compare(self) -> None:
        """Advance to the store's revision if no key under the prefix has changed up to it."""
        revision = self._revision
        try:
            found = await self._client.range(
                self._prefix, prefix=True, min_mod_revision=revision + 1, keys_only=True, limit=1
            )
        except EtcdError as error:
            if not is_transient(error):
                raise
            return
        if self._revision == revision and not found.kvs and found.count == len(self._values):
            self._apply({}, found.header.revision)

    def _apply(self, changes: Changes, revision: int) -> None:
        with self._lock:
            for key, value in changes.items():
                if value is None:
                    self._values.pop(key, None)
                else:
                    self._values[key] = value
            self._revision = revision
        self._advanced.set()
        if changes and self._on_change is not None:
            try:
                self._on_change(changes)
            except Exception as error:
                # Report the user's exception as asyncio does for callbacks, and keep following.
                context = {"message": "exception in the on_change callback of a mirror", "exception": error}
                asyncio.get_running_loop().call_exception_handler(context)
