"""Applies random transactions to a database and to a model of it."""

import random
from contextlib import closing

from quorate.storage.bolt import Bucket, Db, ReadTx, Tree, WriteTx
from quorate.storage.bolt.compact import DenseWriter
from quorate.storage.bolt.page import is_branch
from tests.support.bolt import Model, assert_clean, commit, new_db, open_bytes, plain, plain_db, reopen

NAMES = [b"a", b"b", b"c"]

Changes = dict[bytes, bytes | None]  # None deletes


def assert_balanced(db: Db) -> None:
    """Check what bbolt assumes when it changes a tree. `Db.check` accepts violations, because old files have them."""

    def first_key_and_height(pgid: int) -> tuple[bytes, int]:
        page = read.pages.head(pgid)
        if not is_branch(page):
            leaf = read.pages.leaf(page, pgid)
            return leaf.key(0) if leaf.count else b"", 1
        keys, heights = zip(*map(first_key_and_height, read.pages.children(page, 0)), strict=True)
        assert len(keys) >= 2, f"branch page {pgid} has one child"
        assert list(keys) == read.pages.branch_keys(page, 0)
        assert len(set(heights)) == 1
        return keys[0], heights[0] + 1

    def visit(tree: Tree) -> None:
        if tree.root:
            first_key_and_height(tree.root)
        for _, child in tree.buckets():
            visit(child)

    with closing(db.begin_read()) as read:
        visit(read.root)


def random_key(rng: random.Random) -> bytes:
    kind = rng.randrange(10)
    if kind == 0:
        return bytes(rng.choices(range(256), k=rng.choice([1, 2, 200])))
    return b"k%03d" % rng.randrange(200)


def random_value(rng: random.Random) -> bytes:
    size = rng.choice([0, 1, 10, 10, 60, 60, 200, 900, 2500])
    return bytes([rng.randrange(256)]) * size


def change_bucket(rng: random.Random, bucket: Bucket, model: Model, depth: int) -> None:
    bucket.fill = rng.choice([0.5, 0.5, 0.9, 1.0, 0.1])
    for _ in range(rng.choice([1, 3, 30])):
        plain_keys = [k for k, v in model.entries.items() if isinstance(v, bytes)]
        names = [k for k, v in model.entries.items() if isinstance(v, Model)]
        action = rng.randrange(20)
        if action < 8:
            key = random_key(rng)
            if key not in names:
                value = random_value(rng)
                bucket.put(key, value)
                model.entries[key] = value
        elif action < 13 and plain_keys:
            key = rng.choice(plain_keys)
            bucket.delete(key)
            del model.entries[key]
        elif action == 13:
            key = random_key(rng)
            if key not in names:
                bucket.delete(key)
                model.entries.pop(key, None)
        elif action == 14:
            low, high = sorted([random_key(rng), random_key(rng)])
            for key in sorted(plain_keys):
                if low <= key < high:
                    bucket.delete(key)
                    del model.entries[key]
        elif action in (15, 16):
            last = max(model.entries, default=b"")[:190]
            count = rng.choice([1, 5, 60])
            keys = [last + b"~%04d" % n for n in range(count)]
            if rng.randrange(4) == 0:
                rng.shuffle(keys)
            keys = [key for key in keys if key not in names]
            values = [random_value(rng)[:300] for _ in keys]
            bucket.append(keys, values)
            model.entries.update(zip(keys, values, strict=True))
        elif action == 17 and depth < 2:
            change_children(rng, bucket, model, depth + 1)
        elif action == 18:
            model.sequence = rng.randrange(100)
            bucket.sequence = model.sequence
        else:
            key = random_key(rng)
            found = model.entries.get(key)
            assert bucket.get(key) == (found if isinstance(found, bytes) else None)


def change_children(rng: random.Random, parent: Bucket | WriteTx, model: Model, depth: int) -> None:
    name = rng.choice(NAMES)
    found = model.entries.get(name)
    if isinstance(found, bytes):
        return
    if found is not None and rng.randrange(4) == 0:
        assert parent.delete_bucket(name)
        del model.entries[name]
        if rng.randrange(2):
            return
        found = None
    if found is None:
        assert parent.bucket(name) is None
        found = model.entries[name] = Model()
        child = parent.create_bucket(name)
    else:
        opened = parent.bucket(name)
        assert opened is not None
        child = opened
    change_bucket(rng, child, found, depth)


class Run:
    def __init__(self, seed: int, page_size: int) -> None:
        self.rng = random.Random(seed)
        self.disk, self.db = new_db(page_size)
        self.model = Model()
        self.readers: list[tuple[ReadTx, object]] = []

    def transaction(self) -> None:
        rng = self.rng
        tx = self.db.begin_write()
        if rng.randrange(10) == 0:
            change_children(rng, tx, self.model.copy(), 0)
            tx.rollback()
            return
        before = plain_db(self.db)
        for _ in range(rng.randrange(4)):
            change_children(rng, tx, self.model, 0)
        done = tx.prepare()
        assert plain_db(self.db) == before, "reads before finish see the old state"
        if rng.randrange(3) == 0:
            self.readers.append((self.db.begin_read(), before))
        done.write()
        self.db.finish(done)

    def verify(self) -> None:
        rng = self.rng
        assert plain_db(self.db) == self.model.plain()
        assert_clean(self.db)
        assert_balanced(self.db)
        for read, expected in self.readers:
            assert plain(read.root) == expected
        if self.readers and rng.randrange(3) == 0:
            self.readers.pop(rng.randrange(len(self.readers)))[0].close()
        if not self.readers and rng.randrange(3) == 0:
            self.reopen()
        elif rng.randrange(2):
            read = self.db.begin_read()
            self.readers.append((read, plain(read.root)))

    def reopen(self) -> None:
        free = None if self.db.freelist is None else self.db.freelist.free_count + self.db.freelist.waiting_count
        self.db = reopen(self.disk, self.db)
        assert self.db.freelist is not None
        assert self.db.freelist.free_count == free
        assert plain_db(self.db) == self.model.plain()
        assert_clean(self.db)


class DeepTree:
    """The bucket "key" and its model. Long keys on small pages give it many levels."""

    KEYS = 400

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.keys = [b"%04d" % number + b"k" * self.rng.randrange(60, 200) for number in range(self.KEYS)]
        self.pairs: dict[bytes, bytes] = {}
        self.db = new_db()[1]

    def next_changes(self) -> Changes:
        """Fill the tree, or delete nearly all of a range, as a compaction does. Only the model is changed."""
        rng = self.rng
        refills = len(self.pairs) < self.KEYS // 4 and rng.randrange(2)
        puts = self.keys if refills or not self.pairs else rng.sample(self.keys, rng.choice([0, 0, 3, 40]))
        low, high = sorted(max(rng.randrange(-100, self.KEYS + 100), 0) for _ in range(2))
        changes: Changes = {key: None for key in self.keys[low:high] if rng.randrange(40)}
        changes |= {key: b"v" * rng.choice([0, 10, 100, 100, 700]) for key in puts}
        self.pairs = {key: value for key, value in (self.pairs | changes).items() if value is not None}
        return changes

    def commit(self, changes: Changes) -> None:
        tx = self.db.begin_write()
        bucket = tx.create_bucket(b"key")
        bucket.fill = self.rng.choice([0.1, 0.5, 0.9, 1.0])
        for key, value in changes.items():
            if value is None:
                bucket.delete(key)
            else:
                bucket.put(key, value)
        commit(self.db, tx)

    def restored(self) -> Db:
        """Return a new database with the model's pairs, built as a restore from an archive builds it."""
        with closing(self.db.begin_read()) as read:
            writer = DenseWriter(read.pages)
            pages = [writer.add([key], [value]) for key, value in sorted(self.pairs.items())]
            pages.append(writer.end_bucket(b"key"))
            last, metas = writer.finish()
        return open_bytes(b"".join([metas, *pages, last]))

    def verify(self) -> None:
        assert plain_db(self.db) == (0, [(b"key", (0, sorted(self.pairs.items())))])
        assert_clean(self.db)
