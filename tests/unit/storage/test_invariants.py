"""If a caller's bug would lose durable data, storage stops before it changes the disk."""

import pytest

from quorate.raft.types import ENTRY_NORMAL, ConfState, Entry, HardState
from quorate.storage.backend import Backend
from quorate.storage.bolt.db import Db
from quorate.storage.defrag import CLOSED, REPLACED
from quorate.storage.schema import KEY
from quorate.storage.wal import Wal
from quorate.storage.wal_record import WalSnapshot
from tests.support.backend import LOG, committed, rev, start
from tests.support.fakes.disk import SimDisk
from tests.support.fakes.loop import FakeLoop


def entry(index: int) -> Entry:
    return Entry(ENTRY_NORMAL, term=2, index=index, data=b"x")


@pytest.fixture(params=["created", "reopened"])
def wal(request: pytest.FixtureRequest) -> Wal:
    """A WAL with three entries, of which two are committed."""
    disk = SimDisk()
    wal = Wal.create(disk, "d/wal", b"metadata", LOG)
    wal.save(HardState(2, 7, 2), [entry(1), entry(2), entry(3)])
    wal.sync()
    if request.param == "created":
        return wal
    wal.close()
    return Wal.open(disk, "d/wal", WalSnapshot(), LOG)[0]


def test_only_uncommitted_entries_are_overwritten(wal: Wal) -> None:
    wal.save(None, [entry(3)])
    with pytest.raises(AssertionError, match="entry 2 is already committed"):
        wal.save(None, [entry(2)])


@pytest.mark.parametrize("state", [(1, 7, 2), (2, 8, 2), (2, 0, 2), (3, 7, 1)], ids=str)
def test_term_vote_and_commit_index_are_never_taken_back(wal: Wal, state: tuple[int, int, int]) -> None:
    with pytest.raises(AssertionError, match="cannot follow"):
        wal.save(HardState(*state), [])


def test_segments_are_released_only_up_to_a_durable_snapshot(wal: Wal) -> None:
    wal.save_snapshot(WalSnapshot(1, 2, ConfState([7])))
    wal.release_to(1)
    with pytest.raises(AssertionError, match="no durable snapshot covers index 2"):
        wal.release_to(2)


def new_db(disk: SimDisk) -> Db:
    disk.make_dirs("d")
    return Db.open(disk, "d/db", LOG)


@pytest.mark.parametrize(("pgid", "text"), [(1, "overwrite a meta page"), (99, "beyond the high-water mark")])
def test_misplaced_page_is_not_written(pgid: int, text: str) -> None:
    disk = SimDisk()
    tx = new_db(disk).begin_write()
    tx.create_bucket(KEY)
    commit, before = tx.prepare(), disk.read("d/db")
    commit.images[0].pgid = pgid
    with pytest.raises(AssertionError, match=text):
        commit.write()
    assert disk.read("d/db") == before


def test_pages_that_an_abandoned_transaction_freed_are_not_reused() -> None:
    db = new_db(SimDisk())
    assert db.freelist is not None
    db.freelist.free(db.meta.txid + 1, db.meta.root, 1)
    with pytest.raises(AssertionError, match="pages of the current state"):
        db.begin_write()


def defragment_until(job: str, disk: SimDisk, loop: FakeLoop, outcome: list[Exception | None]) -> Backend:
    """Start a defragmentation, and pause it before a job of the storage thread."""
    backend = start(disk, loop)
    committed(backend, loop)
    backend.defragment(outcome.append)
    loop.run_until(lambda: job in loop.next_job())
    return backend


def test_copy_that_lacks_a_commit_does_not_replace_the_database() -> None:
    disk, loop = SimDisk(), FakeLoop()
    backend = defragment_until("_sync_copy", disk, loop, [])
    backend.release()
    backend.append_revision(rev(2), b"late")
    backend.commit()
    loop.run_ready()
    with pytest.raises(AssertionError, match="the copy lacks it"):
        loop.settle()
    assert len(disk.list_dir("d")) == 2


def test_failed_assertion_in_a_defragmentation_job_stops_the_member() -> None:
    loop = FakeLoop(on_fatal="continue")
    backend = defragment_until("_write", SimDisk(), loop, [])
    backend._defrag._commit.started = True  # type: ignore[union-attr]
    loop.run_until(lambda: loop.fatal_error)
    assert "a commit is written once" in str(loop.fatal_error)


@pytest.mark.parametrize("callers", [1, 2])
@pytest.mark.parametrize("job", ["_begin_copy", "_compact", "_open_copy", "_write", "_sync_copy", "_rename"])
def test_giving_up_a_defragmentation_loses_no_later_commit(job, callers):
    disk, loop, outcome = SimDisk(), FakeLoop(), []
    backend = defragment_until(job, disk, loop, outcome)
    if callers == 2:
        backend.defragment(outcome.append)
    backend.give_up_defrag("not now")
    loop.run_until(lambda: outcome)
    finishes = callers == 2 or job in ("_sync_copy", "_rename")
    assert [each and str(each) for each in outcome] == [None if finishes else "not now"] * callers
    backend.append_revision(rev(2), b"a later commit")
    committed(backend, loop)
    loop.settle()
    assert disk.list_dir("d") == ["db"]
    assert b"a later commit" in disk.read("d/db")


@pytest.mark.parametrize("closes", [False, True])
@pytest.mark.parametrize("job", ["_begin_copy", "_compact", "_open_copy", "_write"])
def test_defragmentation_that_is_requested_while_another_is_given_up_starts_anew(job, closes):
    disk, loop, outcome = SimDisk(), FakeLoop(), []
    backend = defragment_until(job, disk, loop, [])
    backend.give_up_defrag("not now")
    backend.defragment(outcome.append)
    if closes:
        backend.close()
    loop.run_until(lambda: outcome)
    loop.settle()
    assert [each and str(each) for each in outcome] == [CLOSED if closes else None]
    assert disk.list_dir("d") == ["db"]


@pytest.mark.parametrize("job", ["_begin_copy", "_compact", "_open_copy", "_write", "_sync_copy", "_rename"])
def test_defragmentation_that_is_requested_while_a_snapshot_cancels_another_applies_to_the_new_file(job):
    disk, loop, outcome = SimDisk(), FakeLoop(), []
    disk.make_dirs("received")
    received = Backend(loop, disk, "received/db", LOG)
    received.create_bucket(KEY)
    received.append_revision(rev(2), b"from the leader")
    committed(received, loop)
    received.close()
    backend = defragment_until(job, disk, loop, outcome)
    backend.adopt("received/db", lambda: None)
    backend.defragment(outcome.append)
    loop.run_until(lambda: len(outcome) == 2)
    assert [each and str(each) for each in outcome] == [REPLACED, None]
    assert backend.defragmented
    assert b"from the leader" in disk.read("d/db")


def test_damaged_copy_only_aborts_the_defragmentation() -> None:
    disk, loop = SimDisk(), FakeLoop()
    outcome: list[Exception | None] = []
    defragment_until("_open_copy", disk, loop, outcome)
    disk.write(f"d/{disk.list_dir('d')[1]}", bytes(8192))
    loop.settle()
    assert "the copy's meta page is invalid" in str(outcome[0])
    assert disk.list_dir("d") == ["db"]
