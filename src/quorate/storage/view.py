"""A pinned view of the committed data at one moment, and its hash.

A view shows only the file, without uncommitted batches. It is unaffected by later commits and by defragmentation. Its
pages cannot be reused while it is open, so it must be closed, on the event loop. To avoid blocking the loop, read large
amounts in steps: `scan` and `cursor` with a `ReadAhead`, and `chunks` in a thread.
"""

from collections.abc import Callable, Iterator

from google_crc32c import extend
from mypy_extensions import mypyc_attr

from quorate.interfaces import Disk
from quorate.storage.bolt.compact import DenseCopy
from quorate.storage.bolt.cursor import Cursor, ListCursor, TreeCursor
from quorate.storage.bolt.tree import Scan
from quorate.storage.bolt.tx import ReadTx
from quorate.storage.schema import KEY, META, VOLATILE_META
from quorate.storage.verification import verified_chunks


@mypyc_attr(allow_interpreted_subclasses=True)
class ReadView:
    """A pinned view. `closed` is called once, when it is closed."""

    def __init__(self, tx: ReadTx, closed: Callable[[], None]) -> None:
        self.tx: ReadTx = tx
        self._closed: Callable[[], None] | None = closed
        self.on_close: Callable[[], None] | None = None

    @property
    def size(self) -> int:
        """The length in bytes of what `chunks` yields."""
        return self.tx.size

    def get(self, bucket: bytes, key: bytes) -> bytes | None:
        """Return a value."""
        tree = self.tx.bucket(bucket)
        return None if tree is None else tree.get(key)

    def range(self, bucket: bytes, start: bytes, end: bytes, limit: int = 0) -> list[tuple[bytes, bytes]]:
        """Return the pairs with start <= key < end (b"": no end), ascending, at most `limit` of them (0: all)."""
        tree = self.tx.bucket(bucket)
        return [] if tree is None else tree.range(start, end or None, limit)

    def part(self, bucket: bytes, start: bytes, end: bytes, limit: int) -> tuple[list[tuple[bytes, bytes]], bytes]:
        """Return the first pairs of a range, and where the rest begins: see `Tree.part`."""
        tree = self.tx.bucket(bucket)
        return ([], b"") if tree is None else tree.part(start, end or None, limit)

    def cursor(self, bucket: bytes, start: bytes, end: bytes, limit: int) -> Cursor:
        """Like `part`, without an object for each key and value: see `bolt.cursor`."""
        tree = self.tx.bucket(bucket)
        return ListCursor([], b"") if tree is None else TreeCursor(tree, start, end, limit)

    def buckets(self) -> list[bytes]:
        """Return the names of all buckets, ascending."""
        return [name for name, _ in self.tx.buckets()]

    def scan(self, bucket: bytes, start: bytes = b"") -> Scan | None:
        """Return a walk through the leaf pages of a bucket, from the key `start` on."""
        tree = self.tx.bucket(bucket)
        return None if tree is None else Scan(tree, start, None)

    def last_key(self, bucket: bytes) -> bytes:
        """Return the highest key of a bucket, b"" when it is empty."""
        tree = self.tx.bucket(bucket)
        last = None if tree is None else tree.last()
        return b"" if last is None else last[0]

    def chunks(self, size: int = 32768) -> Iterator[bytes]:
        """Yield the view as the bytes of a database file, in chunks of at most `size`.

        If the view is damaged, this raises CorruptError before the last chunk.
        """
        return verified_chunks(self.tx, size)

    def dense_copy(self, disk: Disk, path: str) -> DenseCopy:
        """Start a copy of the view without free pages."""
        return DenseCopy(self.tx, disk, path)

    def close(self) -> None:
        """Release the view. Idempotent."""
        closed, self._closed = self._closed, None
        if closed is not None:
            self.tx.close()
            closed()
            if self.on_close is not None:
                self.on_close()


class ViewHash:
    """CRC-32C over each bucket's name, keys and values, in order (etcd: server/storage/backend Hash).

    It leaves out the keys of `meta` in which members with equal data differ, as Maintenance.Hash does.
    """

    def __init__(self, view: ReadView) -> None:
        self.value: int = 0
        self.size: int = 0  # bytes hashed
        self._view: ReadView = view
        self._names: list[bytes] = view.buckets()
        self._skipping: bool = False
        self._scan: Scan | None = None
        self._next: int = 0

    def position(self) -> bytes:
        """Return about where the bucket `key` is being read, for a `ReadAhead`."""
        scan = self._scan
        return scan.keys[-1] if scan is not None and scan.keys and self._names[self._next - 1] == KEY else b""

    def step(self) -> bool:
        """Hash one leaf page more; True when `value` is final."""
        scan = self._scan
        if scan is not None and scan.next_leaf():
            parts: list[bytes] = []
            for index, key in enumerate(scan.keys):
                if not (self._skipping and key in VOLATILE_META):
                    parts.append(key)
                    parts.append(scan.values[index])
            data = b"".join(parts)
            scan.values = []  # many hashes may be waiting for their next step
            self.size += len(data)
            self.value = extend(self.value, data)
            return False
        if self._next == len(self._names):
            return True
        name = self._names[self._next]
        self._next += 1
        self._skipping = name == META
        self._scan = self._view.scan(name)
        self.value = extend(self.value, name)
        return False
