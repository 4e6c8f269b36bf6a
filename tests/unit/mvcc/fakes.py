"""Fakes for the MVCC tests: the storage backend, the leases, and a receiver of watch responses."""

from bisect import bisect_left, insort
from collections.abc import Callable

from quorate.base.protowire import FieldScanner
from quorate.interfaces import NullLog
from quorate.mvcc.loading import Loading
from quorate.mvcc.record import decode_event, key_value_fields
from quorate.mvcc.store import KeyLeases, Store, StoreOptions
from quorate.mvcc.watch.hub import WatchHub
from quorate.mvcc.watch.watcher import WatchSink
from quorate.sched.budget import Budgets
from quorate.storage.backend import Backend
from quorate.storage.bolt.cursor import Cursor, ListCursor
from quorate.storage.bolt.db import Db
from quorate.storage.bolt.residency import Residency
from quorate.storage.view import ReadView
from quorate.wire.pieces import Piece
from tests.support.fakes.disk import SimDisk
from tests.support.fakes.loop import FakeLoop

Rows = list[tuple[bytes, bytes]]
EMPTY_FILE = Db.open(SimDisk(), "empty", NullLog()).begin_read()  # has no pages to read ahead


class Buckets:
    """In-memory buckets with sorted keys. They stand in for the database file plus the uncommitted batch."""

    def __init__(self) -> None:
        self.tx = EMPTY_FILE
        self.values: dict[bytes, dict[bytes, bytes]] = {}
        self.order: dict[bytes, list[bytes]] = {}
        self.rows_read = 0  # number of rows read from the `key` bucket

    def put(self, bucket: bytes, key: bytes, value: bytes) -> None:
        values = self.values.setdefault(bucket, {})
        if key not in values:
            insort(self.order.setdefault(bucket, []), key)
        values[key] = value

    def delete(self, bucket: bytes, key: bytes) -> None:
        if self.values.setdefault(bucket, {}).pop(key, None) is not None:
            order = self.order[bucket]
            del order[bisect_left(order, key)]

    def get(self, bucket: bytes, key: bytes) -> bytes | None:
        self.rows_read += bucket == b"key"
        return self.values.get(bucket, {}).get(key)

    def range(self, bucket: bytes, start: bytes, end: bytes, limit: int = 0) -> Rows:
        order = self.order.get(bucket, [])
        low = bisect_left(order, start)
        high = bisect_left(order, end) if end else len(order)
        if limit:
            high = min(high, low + limit)
        values = self.values.get(bucket, {})
        return [(key, values[key]) for key in order[low:high]]

    def part(self, bucket: bytes, start: bytes, end: bytes, limit: int) -> tuple[Rows, bytes]:
        rows = self.range(bucket, start, end, limit)
        self.rows_read += len(rows)
        return rows, rows[-1][0] + b"\x00" if len(rows) == limit else b""

    def cursor(self, bucket: bytes, start: bytes, end: bytes, limit: int) -> Cursor:
        return ListCursor(*self.part(bucket, start, end, limit))

    def copy(self) -> Buckets:
        other = Buckets()
        other.values = {bucket: dict(values) for bucket, values in self.values.items()}
        other.order = {bucket: list(order) for bucket, order in self.order.items()}
        return other


class FakeView(Buckets, ReadView):
    """A read view of the data that was committed when the view was created."""

    def __init__(self, content: Buckets) -> None:
        super().__init__()
        self.values, self.order = content.values, content.order

    def close(self) -> None:
        pass


class FakeBackend(Buckets, Backend):
    """An in-memory backend. `committed` holds the data as of the last commit. Callbacks run on the fake loop."""

    def __init__(self, loop: FakeLoop, content: Buckets | None = None) -> None:
        super().__init__()
        if content is not None:
            self.values, self.order = content.values, content.order
        self.loop = loop
        self.committed: Buckets = self.copy()
        self.suspended = False

    def suspend(self) -> None:
        self.suspended = True

    def resume(self) -> None:
        self.suspended = False

    def size(self) -> int:
        return 0

    def size_in_use(self) -> int:
        return 0

    def added_after_views(self, end: bytes) -> int:
        return 0

    def residency(self) -> Residency:
        return Residency(self.tx.file, reused=True)

    def search_free(self, reach: object) -> None:
        pass

    def evict_map(self) -> None:
        pass

    def get_many(self, bucket: bytes, keys: list[bytes], residency: object = None) -> list[bytes | None]:
        assert keys == sorted(keys)
        return [self.get(bucket, key) for key in keys]

    def append_revision(self, key: bytes, value: bytes) -> None:
        order = self.order.setdefault(b"key", [])
        assert not order or key > order[-1], "revisions must ascend"
        order.append(key)
        self.values.setdefault(b"key", {})[key] = value

    def append_revisions(self, keys: list[bytes], values: list[bytes]) -> None:
        for key, value in zip(keys, values, strict=True):
            self.append_revision(key, value)

    def commit(self, done: Callable[[], None] | None = None) -> None:
        self.committed = self.copy()
        if done is not None:
            self.loop.soon(done)

    def read_view(self, done: Callable[[ReadView], None]) -> None:
        def pin() -> None:
            self.committed = self.copy()
            done(FakeView(self.committed.copy()))

        self.loop.soon(pin)


class FakeLeases(KeyLeases):
    def __init__(self) -> None:
        self.by_key: dict[bytes, int] = {}
        self.known: set[int] = set(range(1, 100))

    def lease_of(self, key: bytes) -> int:
        return self.by_key.get(key, 0)

    def attach(self, lease: int, key: bytes) -> None:
        assert lease in self.known
        assert key not in self.by_key
        self.by_key[key] = lease

    def detach(self, lease: int, key: bytes) -> None:
        assert self.by_key.pop(key) == lease

    def exists(self, lease: int) -> bool:
        return lease in self.known


class Member:
    """An MVCC store with a fake backend, loop and leases. It can be restarted."""

    def __init__(
        self, options: StoreOptions | None = None, content: Buckets | None = None, hub: WatchHub | None = None
    ) -> None:
        self.options = options or StoreOptions()
        self.loop = FakeLoop()
        self.backend = FakeBackend(self.loop, content)
        self.leases = FakeLeases()
        self.hub = hub or WatchHub(Budgets())
        self.store = Store(self.backend, self.leases, self.hub, self.options, self.loop, NullLog())
        self.hub.attach(self.store)
        self.store.restore()

    def receive(self, content: Buckets) -> None:
        """Replace the store's data with another member's, as installing a snapshot does."""
        backend = FakeBackend(self.loop, content)
        loading = Loading(backend, self.leases)
        while loading.step(100):
            pass
        self.store.restore_from(backend, loading)

    def restart(self) -> Member:
        """Simulate a crash that loses no writes, and return the restarted member."""
        return Member(self.options, self.backend.copy())


class Sink(WatchSink):
    """Records the responses of a watch stream.

    `capacity` is the number of further responses that the sink accepts before it blocks; -1 means unlimited.
    """

    def __init__(self) -> None:
        self.calls: list[tuple[int, int, list[bytes]]] = []
        self.parts: list[list[Piece]] = []  # the encoded chunks of each response
        self.ended: list[tuple[int, int]] = []
        self.capacity = -1
        self.waiting = 0
        self._over_capacity = False

    def ready(self) -> bool:
        self._over_capacity = self._over_capacity and self.capacity == 0
        return self.capacity != 0

    def _check_capacity(self) -> None:
        """Check that at most one more response arrives after the sink is full.

        One response is allowed, because the sender may already have been building it.
        """
        assert self.capacity != 0 or not self._over_capacity
        self._over_capacity = self.capacity == 0

    def waiting_bytes(self) -> int:
        return self.waiting

    def events(self, watch_id: int, rev: int, parts: list[Piece]) -> None:
        self._check_capacity()
        events, fields = [], FieldScanner(b"".join(part.data for part in parts))
        while fields.next():
            events.append(fields.content())
        self.parts.append(parts)
        assert events
        self.capacity -= self.capacity > 0
        self.calls.append((watch_id, rev, events))

    def compacted(self, watch_id: int, compact_rev: int) -> None:
        self._check_capacity()
        self.ended.append((watch_id, compact_rev))

    def seen(self, watch_id: int) -> list[ParsedEvent]:
        return [parse_event(event) for call in self.calls if call[0] == watch_id for event in call[2]]


Fields = tuple[bytes, int, int, int, bytes, int]
ParsedEvent = tuple[str, Fields, Fields | None]


def parse_event(event: bytes) -> ParsedEvent:
    """Return an event as ("put" or "delete", its KeyValue's fields, the previous KeyValue's fields)."""
    deleted, record, prev = decode_event(event)
    fields = key_value_fields(record)
    return "delete" if deleted else "put", fields, None if prev is None else key_value_fields(prev)
