"""Applies random transactions to a database and to a model of it."""

from __future__ import annotations

import random

from quorate.storage.bolt import Bucket, ReadTx, WriteTx
from tests.support.bolt import Model, assert_clean, new_db, plain, plain_db, reopen

NAMES = [b"a", b"b", b"c"]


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
