"""The verification that follows a snapshot, and the count of pages without checksums."""

import random

import pytest

from quorate.errors import LocalDamageError
from quorate.storage.bolt.page import Pages
from quorate.storage.verification import verified_chunks
from tests.support.bolt import (
    commit,
    copy_of,
    fill_revisions,
    new_db,
    open_bytes,
    pages_in_use,
    revision,
    sample_db,
    without_sums,
)
from tests.support.node import interpreted_only

PAGE = 1024


def content_of(db):
    tx = db.begin_read()
    content = b"".join(tx.stream())
    tx.close()
    return content


@pytest.mark.parametrize("size", [700, 16 * PAGE, 1 << 30])
def test_damage_in_any_page_in_use_withholds_the_last_chunk(size):
    content = content_of(sample_db()[1])
    assert b"".join(verified_chunks(open_bytes(content, True).begin_read(), size)) == content
    for pgid in pages_in_use(content):
        damaged, sent = bytearray(content), []
        damaged[pgid * PAGE + 24] ^= 1
        with pytest.raises(LocalDamageError):
            sent.extend(verified_chunks(open_bytes(bytes(damaged), True).begin_read(), size))
        assert sum(map(len, sent)) < len(content)


@interpreted_only
@pytest.mark.parametrize("layout", ["dense", "scattered"])
def test_pages_are_verified_once_and_nearly_all_right_after_they_are_read(layout, monkeypatch):
    _, db = new_db()
    rng, size = random.Random(1), 16 * PAGE
    for turn in range(10):
        tx = db.begin_write()
        bucket = tx.create_bucket(b"key")
        for number in rng.sample(range(turn * 400), 100 * bool(turn)):
            bucket.put(revision(number), bytes(300))
        fill_revisions(bucket, turn * 400, 400)
        commit(db, tx)
    content = content_of(copy_of(db, 1000) if layout == "dense" else db)
    expected, tx = pages_in_use(content), open_bytes(content, True).begin_read()
    visited, head, near = [], Pages.head, 0
    monkeypatch.setattr(Pages, "head", lambda self, pgid: visited.append(pgid) or head(self, pgid))
    before = 0
    for number, _ in enumerate(verified_chunks(tx, size)):
        near += sum(pgid * PAGE // size == number for pgid in visited[before:])
        assert len(visited) - before <= 2 * size // PAGE
        before = len(visited)
    assert sorted(visited) == expected
    assert near > len(expected) // 3


def test_the_count_of_unprotected_bytes_follows_commits():
    _, db = new_db()
    tx = db.begin_write()
    fill_revisions(tx.create_bucket(b"key"), 0, 50)
    fill_revisions(tx.create_bucket(b"large"), 0, 5, 3000)
    commit(db, tx)
    assert db.unprotected == 0
    db = open_bytes(without_sums(content_of(db)))
    assert db.unprotected == db.size_in_use - 2 * PAGE
    for name, count in ((b"key", 50), (b"large", 5)):
        for number in range(count):
            tx = db.begin_write()
            tx.create_bucket(name).put(revision(number), b"new")
            commit(db, tx)
            assert db.unprotected == open_bytes(content_of(db)).unprotected
    assert db.unprotected == 0
