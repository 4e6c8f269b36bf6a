"""In-memory disks for the bolt tests, and helpers that compare the content of a database file with a model."""

import random
import struct

from quorate.interfaces import NullLog
from quorate.storage.bolt import Bucket, Commit, Db, DenseCopy, Scan, Tree, WriteTx
from quorate.storage.bolt.reach import Reach
from tests.support.fakes import memory


class MemoryFile(memory.MemoryFile):
    """An in-memory file that records its writes, fsyncs and truncations."""

    def __init__(self, path: str, content: bytes = b"") -> None:
        super().__init__(path, content)
        self.operations: list[tuple[str, int, bytes]] = []
        self.fail_at = -1  # index of the operation that fails with EIO, or -1 for none
        self.locked = False

    def _record(self, kind: str, number: int, data: bytes = b"") -> None:
        if len(self.operations) == self.fail_at:
            raise OSError(5, "Input/output error", self.path)
        self.operations.append((kind, number, data))

    def write_at(self, data: bytes, offset: int) -> None:
        self._record("write", offset, data)
        super().write_at(data, offset)

    def sync(self) -> None:
        self._record("sync", 0)

    def truncate(self, length: int) -> None:
        self._record("truncate", length)
        super().truncate(length)

    def lock(self, kind: int, wait: bool) -> bool:
        if self.locked:
            return False
        self.locked = True
        return True

    def close(self) -> None:
        self.locked = False


class MemoryDisk(memory.MemoryDisk):
    file = MemoryFile

    def put(self, path: str, content: bytes, length: int | None = None) -> None:
        self.files[path] = self.file(path, content)
        self.files[path].length = len(content) if length is None else length


PATH = "db"


def new_db(page_size: int = 1024) -> tuple[MemoryDisk, Db]:
    disk = MemoryDisk()
    return disk, Db.open(disk, PATH, NullLog(), page_size=page_size)


def reopen(disk: MemoryDisk, db: Db, read_only: bool = False) -> Db:
    db.close()
    return Db.open(disk, PATH, NullLog(), read_only=read_only)


def open_bytes(content: bytes, read_only: bool = False, length: int | None = None) -> Db:
    disk = MemoryDisk()
    disk.put(PATH, content, length)
    return Db.open(disk, PATH, NullLog(), read_only=read_only)


def commit(db: Db, tx: WriteTx) -> Commit:
    done = tx.prepare()
    done.write()
    db.finish(done)
    return done


def assert_clean(db: Db) -> None:
    assert list(db.check()) == []


def verify(db: Db) -> Reach:
    """Verify all checksums. Return the finished traversal, which counts the bytes with and without them."""
    reach = Reach(db.pages, db.meta, verifies=True)
    while reach.step(8):
        pass
    return reach


# A model of a bucket. It maps each key to a value or to a nested bucket.
class Model:
    def __init__(self) -> None:
        self.sequence = 0
        self.entries: dict[bytes, bytes | Model] = {}

    def copy(self) -> Model:
        clone = Model()
        clone.sequence = self.sequence
        clone.entries = {k: v.copy() if isinstance(v, Model) else v for k, v in self.entries.items()}
        return clone

    def plain(self) -> object:
        return self.sequence, [(k, v.plain() if isinstance(v, Model) else v) for k, v in sorted(self.entries.items())]


def plain(tree: Tree) -> object:
    """Return a bucket's content as nested lists, in the same format as `Model.plain`."""
    found: list[tuple[bytes, object]] = []
    # This iterator is lazy, so it costs no second scan if the bucket has no nested buckets.
    children = tree.buckets()
    scan = Scan(tree, b"", None)
    while scan.next_leaf():
        for index, key in enumerate(scan.keys):
            if scan.flags and scan.flags[index] & 1:
                name, child = next(children)
                assert name == key
                found.append((key, plain(child)))
            else:
                found.append((key, scan.values[index]))
    return tree.sequence, found


def plain_db(db: Db) -> object:
    read = db.begin_read()
    try:
        return plain(read.root)
    finally:
        read.close()


def revision(number: int) -> bytes:
    return struct.pack(">Q", number) + b"_" + bytes(8)


def fill_revisions(bucket: Bucket, first: int, count: int, size: int = 300) -> None:
    bucket.fill = 0.9
    keys = [revision(number) for number in range(first, first + count)]
    bucket.append(keys, [value_of(number, size) for number in range(first, first + count)])


def value_of(number: int, size: int) -> bytes:
    return (b"%d," % number * (size // 2 + 1))[:size]


def sample_db(page_size: int = 1024, seed: int = 1) -> tuple[MemoryDisk, Db]:
    """Return a file with every kind of page: branches, overflow, nested and inline buckets, free pages."""
    disk, db = new_db(page_size)
    rng = random.Random(seed)
    tx = db.begin_write()
    fill_revisions(tx.create_bucket(b"key"), 2, 150, 120)
    tx.create_bucket(b"empty")
    meta = tx.create_bucket(b"meta")
    meta.put(b"consistent_index", bytes(8))
    nested = tx.create_bucket(b"nested")
    nested.put(b"plain", b"value")
    inner = nested.create_bucket(b"inner")
    inner.sequence = 7
    for number in range(60):
        inner.put(b"k%03d" % number, value_of(number, rng.randrange(60)))
    nested.create_bucket(b"inline").put(b"a", b"b")
    big = tx.create_bucket(b"big")
    big.put(b"one", value_of(1, 5000))
    big.put(b"two", value_of(2, 100))
    commit(db, tx)
    tx = db.begin_write()
    key = tx.bucket(b"key")
    assert key is not None
    for number in range(2, 120, 3):
        key.delete(revision(number))
    fill_revisions(key, 152, 20, 120)
    commit(db, tx)
    return disk, db


def pages_in_use(content: bytes) -> list[int]:
    """Return the IDs of the branch and leaf pages that the current state uses, without their overflow pages."""
    db = open_bytes(content)
    found, pgid = [], 2
    while pgid < db.meta.high_water:
        _, flags, _, overflow = struct.unpack_from("<QHHI", content, pgid * db.meta.page_size)
        is_used = db.freelist.state[pgid] == 0
        found += [pgid] * (is_used and flags in (1, 2))
        pgid += 1 + overflow * is_used
    return found


def without_sums(content: bytes) -> bytes:
    """Return a file as bbolt would have written it: the data of each page follows its element table."""
    result, pages = bytearray(content), open_bytes(content).pages
    for pgid in pages_in_use(content):
        page = bytearray(pages.load(pgid))
        flags, count = struct.unpack_from("<HH", page, 8)
        positions = range(16 + 4 * (flags == 2), 16 + 16 * count, 16)
        gap = struct.unpack_from("<I", page, positions[0])[0] - 16 * count if count else 11
        for at in positions:
            struct.pack_into("<I", page, at, struct.unpack_from("<I", page, at)[0] - gap)
        del page[16 + 16 * count : 16 + 16 * count + gap]
        result[pgid * pages.page_size : pgid * pages.page_size + len(page) + gap] = page + bytes(gap)
    return bytes(result)


def copy_of(db: Db, step: int) -> Db:
    disk = MemoryDisk()
    read = db.begin_read()
    copy = DenseCopy(read, disk, "db")
    while copy.step(step):
        pass
    copy.finish()
    read.close()
    return Db.open(disk, "db", NullLog())
