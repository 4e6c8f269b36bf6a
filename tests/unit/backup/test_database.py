"""The helpers that rebuild a database in bounded memory, compared with a plain model."""

import random
from contextlib import closing
from types import SimpleNamespace

import pytest

from quorate.interfaces import NullLog
from quorate.mvcc.record import encode_key_value, encode_tombstone
from quorate.mvcc.revision import revision_key, tombstone_key
from quorate.ops.backup import database
from quorate.ops.backup.database import Database, hash_kv, live_records, write_snapshot
from quorate.ops.backup.scratch import Scratch
from quorate.ops.offline import hashkv
from quorate.ops.offline.files import reading
from quorate.runtime.disk import OsDisk
from quorate.storage.bolt.page import Pages

REVISIONS = 3000


def history(rng):
    """Generate random writes, and return their database records and the live records at each revision.

    A record is live if it holds the current value of a key. Live records are identified by their list positions.
    """
    keys, values, live, state = [], [], {}, {}
    for revision in range(2, REVISIONS + 1):
        key = b"key%d" % rng.randrange(300)
        if key in state and rng.random() < 0.3:
            del state[key]
            keys.append(tombstone_key(revision, 0))
            values.append(encode_tombstone(key))
        else:
            _, create, version = state.get(key, (0, revision, 0))
            state[key] = len(keys), create, version + 1
            keys.append(revision_key(revision, 0))
            values.append(encode_key_value(key, create, revision, version + 1, bytes(rng.choice([1, 90, 9000])), 0))
        live[revision] = {position for position, _, _ in state.values()}
    return [(keys[at : at + 70], values[at : at + 70]) for at in range(0, len(keys), 70)], live


@pytest.mark.parametrize("keys_in_memory", [100, 10**6])
def test_live_records_match_the_model(keys_in_memory, tmp_path, monkeypatch):
    monkeypatch.setattr(database, "KEYS_IN_MEMORY", keys_in_memory)
    batches, live = history(random.Random(1))
    for revision in (2, 71, 72, 1500, REVISIONS):
        flags = live_records(batches, revision, Scratch(str(tmp_path)))
        assert len(flags) == revision - 1
        assert {position for position, flag in enumerate(flags) if flag} == live[revision]


@pytest.mark.parametrize("page_size", [4096, 16384])
@pytest.mark.parametrize("compacted", [0, 1000, REVISIONS])
def test_written_file_is_valid_and_has_the_kv_hash_that_a_member_computes(page_size, compacted, tmp_path):
    batches, _ = history(random.Random(2))
    meta = [([b"scheduledCompactRev"], [revision_key(compacted, 0)])] if compacted else []
    like, path = SimpleNamespace(pages=Pages("", memoryview(b""), page_size, 0)), tmp_path / "db"
    with path.open("w+b") as file:
        write_snapshot(file, like, [(b"alarm", []), (b"key", batches), (b"meta", meta)])
        with closing(Database(file, "db")) as written:
            assert (written.revision, written.compact_revision) == (REVISIONS, compacted)
            found = hash_kv(written.records, written.revision, compacted, Scratch(str(tmp_path)))
    with reading(OsDisk(), str(path), NullLog()) as (db, _):
        assert list(db.check()) == []
    assert found == hashkv.hash_kv(OsDisk(), str(path), 0, NullLog()).hash


@pytest.mark.parametrize("put", [[b"a", b"b"], [b"b"], [b"b", b"new"], []])
def test_kv_hash_equals_a_members_after_a_transaction_replaces_all_keys(put, tmp_path):
    records = [(revision_key(2, sub), encode_key_value(key, 2, 2, 1, b"", 0)) for sub, key in enumerate([b"a", b"b"])]
    records += [(tombstone_key(3, sub), encode_tombstone(key)) for sub, key in enumerate([b"a", b"b"])]
    records += [(revision_key(3, sub), encode_key_value(key, 3, 3, 1, b"", 0)) for sub, key in enumerate(put, 2)]
    buckets = [(b"key", [([key], [value]) for key, value in records])]
    buckets.append((b"meta", [([b"scheduledCompactRev"], [revision_key(2, 0)])]))
    like, path = SimpleNamespace(pages=Pages("", memoryview(b""), 4096, 0)), tmp_path / "db"
    with path.open("w+b") as file:
        write_snapshot(file, like, buckets)
        with closing(Database(file, "db")) as written:
            found = hash_kv(written.records, written.revision, 2, Scratch(str(tmp_path)))
    assert found == hashkv.hash_kv(OsDisk(), str(path), 0, NullLog()).hash


@pytest.mark.parametrize("compacted", [1000, REVISIONS])
def test_kv_hash_does_not_depend_on_whether_compacted_records_are_present(compacted, tmp_path):
    batches, _ = history(random.Random(3))
    scratch = Scratch(str(tmp_path))
    kept = list(database.selected(batches, live_records(batches, compacted, scratch)))
    assert sum(len(keys) for keys, _ in kept) < REVISIONS - 100
    assert hash_kv(lambda: batches, REVISIONS, compacted, scratch) == hash_kv(
        lambda: kept, REVISIONS, compacted, scratch
    )
