"""Tests that a crash during a commit leaves either the old or the new database state.

Any 512-byte sector that was not fsynced may be lost. The write of the meta page is also interrupted at every byte.
"""

import random
from collections.abc import Callable

import pytest

from quorate.interfaces import NullLog
from quorate.storage.bolt import Db, WriteTx
from tests.support.bolt import (
    PATH,
    MemoryDisk,
    assert_clean,
    commit,
    fill_revisions,
    open_bytes,
    plain_db,
    revision,
    sample_db,
    value_of,
)

SECTOR = 512
Operation = tuple[str, int, bytes]


def append(tx: WriteTx) -> None:
    key = tx.bucket(b"key")
    assert key is not None
    fill_revisions(key, 500, 150, 120)
    tx.create_bucket(b"meta").put(b"consistent_index", b"12345678")


def scattered(tx: WriteTx) -> None:
    key = tx.bucket(b"key")
    nested = tx.bucket(b"nested")
    assert key is not None
    assert nested is not None
    for number in range(3, 170, 4):
        key.delete(revision(number))
    nested.delete_bucket(b"inner")
    nested.create_bucket(b"other").put(b"k", value_of(9, 700))
    tx.create_bucket(b"big").put(b"one", value_of(8, 3000))


def no_change(tx: WriteTx) -> None:
    """Leave the transaction empty, so that its commit writes only a meta page."""


def apply(content: bytearray, operation: Operation) -> None:
    kind, number, data = operation
    if kind == "truncate":
        # Here, truncate only extends the file with zeros, so it can be skipped. `RecordedCommit.image` tracks the file
        # length separately.
        return
    if kind == "write":
        if len(content) < number + len(data):
            content += bytes(number + len(data) - len(content))
        content[number : number + len(data)] = data


def torn(operation: Operation, keep: Callable[[], bool]) -> list[Operation]:
    """Simulate a torn write: split the write into sectors, and return only the sectors that `keep` selects."""
    kind, number, data = operation
    if kind != "write":
        return [operation]
    return [("write", number + at, data[at : at + SECTOR]) for at in range(0, len(data), SECTOR) if keep()]


class RecordedCommit:
    """Records the disk operations of one commit, the original file, and the database content before and after."""

    def __init__(self, change: Callable[[WriteTx], None], grow: bool) -> None:
        disk, db = sample_db()
        if grow:
            # Truncate the file to its last used page, so that the commit must grow it.
            disk.put(PATH, disk.files[PATH].content()[: db.size])
            db = Db.open(disk, PATH, NullLog())
        file = disk.files[PATH]
        self.before = bytes(db.pages.view[: db.size])
        self.length = db.file_size
        self.old = plain_db(db)
        tx = db.begin_write()
        change(tx)
        done = tx.prepare()
        file.operations.clear()
        done.write()
        db.finish(done)
        self.operations: list[Operation] = list(file.operations)
        self.new = plain_db(db)
        self.grows = done.grow_to > 0

    def image(self, operations: list[Operation]) -> tuple[bytes, int]:
        content = bytearray(self.before)
        length = self.length
        for operation in operations:
            apply(content, operation)
            length = max(length, len(content))
            if operation[0] == "truncate":
                length = operation[1]
        return bytes(content), length

    def survivors(self, cut: int, keep: Callable[[], bool]) -> list[Operation]:
        """Return the disk operations that survive a crash just before operation number `cut`.

        All fsynced operations survive, but only some of the later ones do.
        """
        synced = max((i + 1 for i in range(cut) if self.operations[i][0] == "sync"), default=0)
        kept = list(self.operations[:synced])
        for operation in self.operations[synced:cut]:
            if operation[0] == "write" or keep():
                kept += torn(operation, keep)
        return kept


def recovered(recorded: RecordedCommit, operations: list[Operation]) -> object:
    content, length = recorded.image(operations)
    db = open_bytes(content, length=length)
    state = plain_db(db)
    assert_clean(db)
    # The recovered database must accept further commits.
    tx = db.begin_write()
    tx.create_bucket(b"after").put(b"k", bytes(2000))
    commit(db, tx)
    assert_clean(db)
    return state


@pytest.mark.parametrize("change", [append, scattered, no_change])
@pytest.mark.parametrize("grow", [False, True])
def test_a_crash_leaves_the_old_or_the_new_state(change: Callable[[WriteTx], None], grow: bool) -> None:
    recorded = RecordedCommit(change, grow)
    kinds = [operation[0] for operation in recorded.operations]
    assert kinds[-3:] == (["sync", "write", "sync"] if change is not no_change else ["write", "sync"])
    assert recorded.grows == (grow and change is not no_change)
    rng = random.Random(5)
    meta_write = len(kinds) - 2
    for cut in range(len(kinds) + 1):
        keeps: list[Callable[[], bool]] = [lambda: True, lambda: False]
        keeps += [lambda: rng.random() < 0.5] * 4
        for keep in keeps:
            state = recovered(recorded, recorded.survivors(cut, keep))
            assert state in (recorded.old, recorded.new)
            if cut <= meta_write:
                assert state == recorded.old
            if cut == len(kinds):
                assert state == recorded.new


@pytest.mark.tier("ci")
def test_meta_page_torn_at_any_byte_leaves_the_old_or_the_new_state() -> None:
    recorded = RecordedCommit(append, False)
    kind, number, data = recorded.operations[-2]
    assert kind == "write"
    seen = []
    for size in range(100):
        operations = [*recorded.operations[:-2], ("write", number, data[:size])]
        state = recovered(recorded, operations)
        assert state in (recorded.old, recorded.new)
        seen.append(state == recorded.new)
    assert seen == sorted(seen)
    assert seen[0] is False
    assert seen[-1] is True


def test_database_refuses_further_commits_after_a_failed_write() -> None:
    for at in range(len(RecordedCommit(append, False).operations)):
        check_failed_write(at)


def check_failed_write(at: int) -> None:
    disk, db = sample_db()
    old = plain_db(db)
    tx = db.begin_write()
    append(tx)
    done = tx.prepare()
    file = disk.files["db"]
    file.operations.clear()
    file.fail_at = at
    with pytest.raises(OSError, match="Input/output"):
        done.write()
    file.fail_at = -1
    with pytest.raises(AssertionError, match="not written"):
        db.finish(done)
    with pytest.raises(AssertionError, match="once"):
        done.write()
    with pytest.raises(AssertionError, match="in flight"):
        db.begin_write()
    assert plain_db(db) == old


@pytest.mark.tier("ci")
def test_database_stays_consistent_over_many_interrupted_commits() -> None:
    """Each commit is interrupted at a random point, and the next commit runs on the recovered file."""
    rng = random.Random(11)
    disk, db = sample_db()
    for _ in range(60):
        old = plain_db(db)
        tx = db.begin_write()
        rng.choice([append, scattered_puts(rng), deletes(rng)])(tx)
        done = tx.prepare()
        file = disk.files["db"]
        before = bytes(file.buffer[: db.size])
        length = file.length
        file.operations.clear()
        done.write()
        db.finish(done)
        new = plain_db(db)
        assert_clean(db)
        recorded = RecordedCommit.__new__(RecordedCommit)
        recorded.before, recorded.length, recorded.operations = before, length, list(file.operations)
        cut = rng.randrange(len(recorded.operations) + 1)
        content, length = recorded.image(recorded.survivors(cut, lambda: rng.random() < 0.5))
        db.close()
        disk = MemoryDisk()
        disk.put("db", content, length)
        db = open_again(disk)
        assert plain_db(db) in (old, new)
        assert_clean(db)


def open_again(disk: MemoryDisk) -> Db:
    return Db.open(disk, "db", NullLog())


def scattered_puts(rng: random.Random) -> Callable[[WriteTx], None]:
    def change(tx: WriteTx) -> None:
        bucket = tx.create_bucket(b"scattered")
        for _ in range(30):
            bucket.put(b"%05d" % rng.randrange(3000), bytes(rng.randrange(300)))

    return change


def deletes(rng: random.Random) -> Callable[[WriteTx], None]:
    def change(tx: WriteTx) -> None:
        bucket = tx.create_bucket(b"scattered")
        for number in range(3000):
            if rng.random() < 0.2:
                bucket.delete(b"%05d" % number)

    return change
