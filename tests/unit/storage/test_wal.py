"""Tests that the WAL uses etcd's file format, and handles crashes, truncation and flipped bits correctly."""

import errno
import os
import random
import threading
import tracemalloc
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import google_crc32c
import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.base.protowire import varint
from quorate.errors import CorruptError
from quorate.interfaces import LOCK_OFD
from quorate.proto import raft_pb2, wal_pb2
from quorate.raft.types import ConfState, Entry, HardState, Snapshot
from quorate.runtime.disk import OsDisk
from quorate.server.consensus.received_snapshot import save_received
from quorate.storage import wal_record, wal_tail
from quorate.storage.snapfile import SaveTimes
from quorate.storage.wal import Wal, WalOptions, has_segments
from quorate.storage.wal_reader import END, RecordReader, WalContents, valid_snapshots
from quorate.storage.wal_record import ENTRY, Framer, WalSnapshot, decode_wal_snapshot, encode_wal_snapshot
from tests.support.fakes.disk import PowerCut, SimDisk
from tests.support.fakes.memory import MemoryDisk, MemoryFile
from tests.unit.raft.group import encode_entry
from tests.unit.storage.log_lines import Lines
from tests.unit.storage.wal_files import LOG, META, entry, purge

START = WalSnapshot()
SMALL = 4096


def options(segment_bytes: int = SMALL) -> WalOptions:
    return WalOptions(segment_bytes=segment_bytes)


def key(e: Entry) -> tuple[int, int, int, bytes | None]:
    return (e.type, e.term, e.index, e.data)


def keys(entries: list[Entry]) -> list[tuple[int, int, int, bytes | None]]:
    return [key(e) for e in entries]


def new_wal(disk: SimDisk, segment_bytes: int = SMALL) -> Wal:
    disk.make_dirs("d")
    disk.sync_dir("")
    return Wal.create(disk, "d/wal", META, LOG, options(segment_bytes))


def reopen(disk: SimDisk, start: WalSnapshot = START, segment_bytes: int = SMALL):
    return Wal.open(disk, "d/wal", start, LOG, options(segment_bytes))


def save_and_sync(wal: Wal, *entries: Entry) -> None:
    wal.save(None, list(entries))
    wal.sync()


def open_or_error(disk: SimDisk, segment_bytes: int) -> WalContents | CorruptError:
    try:
        wal, contents = reopen(disk, segment_bytes=segment_bytes)
    except CorruptError as error:
        return error
    wal.close()
    return contents


def segments(disk: SimDisk) -> list[str]:
    return [name for name in disk.list_dir("d/wal") if name.endswith(".wal")]


def tail_path(disk: SimDisk) -> str:
    return "d/wal/" + segments(disk)[-1]


# Tests of the WAL file format


def test_new_wal_starts_with_the_same_bytes_as_in_etcd() -> None:
    disk = SimDisk()
    wal = new_wal(disk, wal_record.SEGMENT_BYTES)
    first = Entry(1, 1, 1, bytes.fromhex("0800100018b3ffbff3b0879df39701224d") + (
        b'{"id":10945563741364682675,"peerURLs":["http://127.0.0.1:24701"],"name":"m1"}'
    ))  # fmt: skip
    wal.save(None, [first])
    wal.sync()
    handle = disk.open("d/wal/0000000000000000-0000000000000000.wal", read_only=True)
    assert handle.size() == 64_000_000
    data = handle.read_at(256, 0)
    assert data.startswith(
        bytes.fromhex("0400000000000084 08041000 00000000 2000000000000000 0801109fabd48206 1a16") + META
    )
    assert data[16 + 40 :].startswith(
        bytes.fromhex("0e00000000000082") + b"\x08\x05\x10" + varint(0x62676C2C) + b"\x1a\x04\x08\0\x10\0"
    )
    assert b"\x08\x02\x10" + varint(0xA65D7ADE) + b"\x1a" in data
    assert disk.mode("d/wal/0000000000000000-0000000000000000.wal") == 0o600
    assert disk.list_dir("d/wal") == ["0.tmp", "0000000000000000-0000000000000000.wal"]
    wal.close()
    assert disk.list_dir("d/wal") == ["0000000000000000-0000000000000000.wal"]


entries_strategy = st.lists(
    st.builds(
        Entry,
        st.integers(0, 2),
        st.sampled_from([1, 127, 128, 2**63, 2**64 - 1]),
        st.integers(1, 2**64 - 1) | st.integers(1, 70000),
        st.none() | st.binary(max_size=40) | st.sampled_from([b"x" * n for n in (100, 127, 128, 16370, 16384, 70000)]),
    ),
    max_size=12,
)


@pytest.mark.tier("ci")
@given(st.integers(0, 2**32 - 1), entries_strategy)
def test_record_framing_matches_protobuf_reference(crc: int, entries: list[Entry]) -> None:
    framer = Framer(crc)
    framer.add_entries(entries)
    size = framer.size
    expected = b""
    for e in entries:
        data = raft_pb2.Entry(Type=e.type, Term=e.term, Index=e.index)
        if e.data is not None:
            data.Data = e.data
        body = encode_entry(e)
        assert raft_pb2.Entry.FromString(body) == data
        crc = google_crc32c.extend(crc, body)
        record = wal_pb2.Record(type=2, crc=crc, data=body).SerializeToString()
        pad = -len(record) % 8
        word = len(record) | ((0x80 | pad) << 56 if pad else 0)
        expected += word.to_bytes(8, "little") + record + bytes(pad)
    assert framer.take() == expected
    assert size == len(expected)
    assert framer.crc == crc


def test_snapshot_record_round_trip() -> None:
    snapshot = WalSnapshot(7, 3, ConfState([1, 2], [3]))
    message = wal_pb2.Snapshot.FromString(encode_wal_snapshot(snapshot))
    assert (message.index, message.term, list(message.conf_state.voters)) == (7, 3, [1, 2])
    back = decode_wal_snapshot(encode_wal_snapshot(snapshot))
    assert (back.index, back.term) == (7, 3)
    assert back.conf_state is not None
    assert back.conf_state.same(ConfState([1, 2], [3]))
    assert decode_wal_snapshot(bytes.fromhex("08001000")).conf_state is None
    with pytest.raises(ValueError, match="missing ConfState"):
        encode_wal_snapshot(WalSnapshot(7, 3))


# Tests of writing and reopening the WAL, segment rotation and snapshot records


def test_reopened_wal_returns_saved_entries_and_accepts_more() -> None:
    disk = SimDisk()
    wal = new_wal(disk)
    wal.save(HardState(1, 5, 0), [entry(1), entry(2)])
    wal.sync()
    wal.save(HardState(1, 5, 1), [])
    wal.close()
    wal, contents = reopen(disk)
    assert contents.metadata == META
    assert contents.hard_state.same(HardState(1, 5, 1))
    assert keys(contents.entries) == keys([entry(1), entry(2)])
    wal.save(HardState(2, 0, 2), [entry(2, 2), entry(3, 2)])
    wal.sync()
    wal.close()
    wal, contents = reopen(disk)
    assert keys(contents.entries) == keys([entry(1), entry(2, 2), entry(3, 2)])
    wal.close()


def test_hard_state_that_changes_only_commit_index_is_not_written_immediately() -> None:
    disk = SimDisk()
    wal = new_wal(disk)
    wal.save(HardState(1, 5, 0), [entry(1)])
    wal.sync()
    before = disk.operations
    wal.save(HardState(1, 5, 1), [])
    wal.save(None, [])
    assert disk.operations == before
    wal.save(HardState(2, 5, 1), [])
    assert disk.operations == before + 1
    wal.sync()
    wal.close()
    assert reopen(disk)[1].hard_state.same(HardState(2, 5, 1))


def test_wal_rotates_full_segments_and_purge_removes_only_unlocked_ones() -> None:
    disk = SimDisk()
    wal = new_wal(disk)
    wal.save(HardState(1, 1, 0), [])
    for index in range(1, 200):
        wal.save(None, [entry(index, size=100)])
        if wal.cut_due:
            before = len(segments(disk))
            wal.sync()
            assert len(segments(disk)) == before + 1
        else:
            wal.sync()
    names = segments(disk)
    assert len(names) >= 6
    for number, name in enumerate(names):
        assert int(name[:16], 16) == number
    assert disk.open("d/wal/" + names[1]).size() < SMALL + 200
    wal.save_snapshot(WalSnapshot(150, 1, ConfState([1])))
    wal.save(HardState(1, 1, 160), [])
    assert purge(disk, 2) == []
    wal.release_to(150)
    removed = purge(disk, 3)
    assert removed == ["d/wal/" + name for name in names[: len(removed)]]
    assert removed
    left = segments(disk)
    assert int(left[0][17:33], 16) <= 150 or len(left) == 3
    wal.close()
    assert [s.index for s in valid_snapshots(disk, "d/wal", LOG)] == [150]
    wal, contents = reopen(disk, WalSnapshot(150, 1))
    assert [e.index for e in contents.entries] == list(range(151, 200))
    assert contents.metadata == META
    wal.close()
    with pytest.raises(CorruptError, match="file not found which matches the snapshot index '0'"):
        reopen(disk)


def test_releasing_wal_locks_up_to_an_index_keeps_the_preceding_segment_locked() -> None:
    disk = SimDisk()
    wal = new_wal(disk)
    index = 0
    while len(segments(disk)) < 5:
        index += 1
        wal.save(None, [entry(index, size=1000)])
        wal.sync()
    firsts = [int(name[17:33], 16) for name in segments(disk)]
    wal.save_snapshot(WalSnapshot(firsts[2], 1, ConfState([1])))
    wal.release_to(firsts[2])
    held = []
    for name in segments(disk):
        handle = disk.open("d/wal/" + name)
        held.append(not handle.lock(LOCK_OFD, wait=False))
        handle.close()
    assert held == [False, True, True, True, True]
    wal.close()


class RotationHookDisk(SimDisk):
    """A simulated disk that runs a callback just before a new WAL segment is renamed into place."""

    def __init__(self) -> None:
        super().__init__()
        self.on_rotation: Callable[[], None] = lambda: None

    def rename(self, old: str, new_wal: str) -> None:
        if new_wal.endswith(".wal"):
            self.on_rotation()
        super().rename(old, new_wal)


def test_releasing_locks_during_rotation_keeps_the_previous_segment() -> None:
    disk = RotationHookDisk()
    wal = new_wal(disk)
    index = 0
    disk.on_rotation = lambda: wal.release_to(index) if len(segments(disk)) == 2 else None
    while len(segments(disk)) < 8:
        index += 1
        wal.save(None, [entry(index, size=900)])
        wal.save_snapshot(WalSnapshot(index, 1, ConfState([1])))
        wal.sync()
    assert purge(disk, 1) == [f"d/wal/{wal_record.wal_name(0, 0)}"]


def test_open_wal_cannot_be_opened_a_second_time() -> None:
    disk = SimDisk()
    wal = new_wal(disk)
    with pytest.raises(BlockingIOError, match="already locked"):
        reopen(disk)
    with pytest.raises(FileExistsError):
        Wal.create(disk, "d/wal", META, LOG)
    wal.close()
    reopen(disk)[0].close()


def test_open_waits_for_locks_of_an_exiting_process(tmp_path: Path) -> None:
    disk, path = OsDisk(), f"{tmp_path}/wal"
    ending = Wal.create(disk, path, META, LOG, options())
    end = threading.Timer(0.05, ending.close)
    end.start()
    Wal.open(disk, path, START, LOG, options())[0].close()
    end.join()


def test_snapshots_beyond_the_commit_index_are_ignored() -> None:
    disk = SimDisk()
    wal = new_wal(disk)
    wal.save(HardState(1, 1, 3), [entry(i) for i in range(1, 6)])
    wal.save_snapshot(WalSnapshot(3, 1, ConfState([1])))
    wal.save_snapshot(WalSnapshot(5, 1, ConfState([1])))
    wal.close()
    assert [s.index for s in valid_snapshots(disk, "d/wal", LOG)] == [0, 3]
    with pytest.raises(CorruptError, match="snapshot mismatch"):
        reopen(disk, WalSnapshot(3, 2))
    with pytest.raises(CorruptError, match="snapshot not found"):
        reopen(disk, WalSnapshot(4, 1))


def test_wal_opens_at_snapshot_despite_earlier_uncommitted_snapshot_with_same_index() -> None:
    disk = SimDisk()
    wal = new_wal(disk)
    wal.save_snapshot(WalSnapshot(3, 1, ConfState([1])))
    wal.save(HardState(2, 1, 4), [entry(i, 2) for i in range(1, 5)])
    own = WalSnapshot(3, 2, ConfState([1]))
    wal.save_snapshot(own)
    wal.close()
    _, contents = reopen(disk, own)
    assert [e.index for e in contents.entries] == [4]


@pytest.mark.parametrize("committed", [False, True])
def test_wal_finds_snapshot_record_in_an_earlier_segment_than_its_index_suggests(committed: bool) -> None:
    # The member is killed after it records a snapshot from the leader in its WAL. If the member had not yet marked the
    # snapshot as committed, it restarts without the snapshot and receives the entries from a new leader.
    disk = SimDisk()
    wal = new_wal(disk)
    wal.save(HardState(1, 0, 5), [entry(index) for index in range(1, 6)])
    wal.sync()
    snapshot = WalSnapshot(10, 1, ConfState([1]))
    wal.save_snapshot(snapshot)
    if committed:
        wal.save(HardState(2, 0, 10), [])
        wal.sync()
    disk.kill()
    wal, _ = reopen(disk, snapshot if committed else START, segment_bytes=512)
    if committed:
        for term in range(3, 30):
            wal.save(HardState(term, 0, 10), [])
            wal.sync()
    else:
        wal.save(HardState(2, 0, 8), [entry(index, size=200) for index in range(6, 9)])
        wal.sync()
        wal.save(HardState(2, 0, 12), [entry(index) for index in range(9, 13)])
        wal.sync()
    assert len(segments(disk)) > 1
    disk.kill()
    assert [s.index for s in valid_snapshots(disk, "d/wal", LOG)] == [0, 10]
    _, contents = reopen(disk, snapshot)
    assert [e.index for e in contents.entries] == ([] if committed else [11, 12])


def test_overwriting_entry_at_snapshot_index_discards_later_entries() -> None:
    disk = SimDisk()
    wal = new_wal(disk)
    save_and_sync(wal, *[entry(index, 5) for index in range(1, 7)])
    save_and_sync(wal, entry(4, 6))
    own = WalSnapshot(4, 6, ConfState([1]))
    wal.save(HardState(6, 1, 4), [])
    wal.save_snapshot(own)
    disk.kill()
    _, contents = reopen(disk, own)
    assert contents.entries == []


def test_received_snapshot_discards_conflicting_entries() -> None:
    disk = SimDisk()
    wal = new_wal(disk)
    save_and_sync(wal, *[entry(index, 5) for index in range(1, 7)])
    received = WalSnapshot(4, 6, ConfState([1]))
    wal.save_snapshot(received)
    wal.save(HardState(6, 0, 4), [])
    wal.sync()
    disk.kill()
    _, contents = reopen(disk, received)
    assert contents.entries == []
    disk.kill()
    with pytest.raises(CorruptError, match="from snapshot 0: the snapshot at index 4 is needed"):
        reopen(disk)


def test_wal_ignores_received_snapshot_that_was_never_committed() -> None:
    disk = SimDisk()
    wal = new_wal(disk)
    save_and_sync(wal, *[entry(index, 5) for index in range(1, 7)])
    received = WalSnapshot(4, 6, ConfState([1]))
    wal.save_snapshot(received)
    disk.kill()
    wal, contents = reopen(disk)
    assert [e.term for e in contents.entries] == [5] * 6
    wal.save(HardState(6, 0, 4), [entry(3, 6), entry(4, 6), entry(5, 6)])
    wal.sync()
    disk.kill()
    for start, terms in ((START, [5, 5, 6, 6, 6]), (received, [6])):
        _, contents = reopen(disk, start)
        assert [e.term for e in contents.entries] == terms
        disk.kill()


@pytest.mark.parametrize("seed", range(40))
def test_a_power_cut_while_a_received_snapshot_is_recorded_leaves_a_log_without_a_gap(seed: int) -> None:
    disk = SimDisk(seed)
    wal = new_wal(disk, 1 << 16)
    wal.save(HardState(1, 0, 3), [entry(index) for index in range(1, 4)])
    wal.sync()
    disk.make_dirs("d/snap")
    snapshot = Snapshot(b"", 10, 2, ConfState([1]))
    entries = [entry(index, 2, size=700) for index in range(11, 15)]
    times = SaveTimes(lambda: 0)
    disk.stop_at(seed // 2)
    with suppress(PowerCut):
        save_received(disk, "d/snap", wal, LOG, snapshot, HardState(2, 0, 12), entries, times)
    disk.crash(random.Random(seed))
    start = valid_snapshots(disk, "d/wal", LOG)[-1]
    _, contents = reopen(disk, start, 1 << 16)
    assert [e.index for e in contents.entries] == list(range(start.index + 1, start.index + 1 + len(contents.entries)))


def test_wal_that_lost_its_hard_state_can_be_reopened_repeatedly() -> None:
    disk = SimDisk()
    wal = new_wal(disk)
    wal.save(HardState(1, 1, 1), [entry(1)])
    wal.sync()
    # Save an entry of term 2 without a hard state, as if a crash had lost the hard state of that term.
    save_and_sync(wal, entry(2, 2))
    for _ in range(3):
        disk.kill()
        wal, contents = reopen(disk)
        state = contents.hard_state
        assert (state.term, state.vote, state.commit) == (2, 0, 1)
        wal.save(state, [])  # a member saves its hard state at every start
        wal.sync()


def test_a_gap_in_the_entries_is_refused() -> None:
    disk = SimDisk()
    wal = new_wal(disk)
    wal.save(HardState(1, 1, 0), [entry(1), entry(3)])
    wal.close()
    with pytest.raises(CorruptError, match="slice bounds out of range"):
        reopen(disk)


def test_unsafe_no_fsync_never_syncs() -> None:
    disk = SimDisk()
    disk.make_dirs("d")
    wal = Wal.create(disk, "d/wal", META, LOG, WalOptions(unsafe_no_fsync=True, segment_bytes=SMALL))
    for index in range(1, 100):
        wal.save(None, [entry(index, size=100)])
        wal.sync()
    wal.close()
    assert not [kind for kind, _ in disk.history if kind == "sync"]
    assert len(reopen(disk)[1].entries) == 99


def test_slow_fsync_is_measured_and_logged() -> None:
    log = Lines()
    times = iter([0, 1, 1, 1, 2, 2, 0, 1_500_000_000])
    disk = SimDisk()
    disk.make_dirs("d")
    wal = Wal.create(disk, "d/wal", META, log, WalOptions(clock=lambda: next(times), segment_bytes=SMALL))
    wal.save(None, [entry(1)])
    wal.sync()
    assert sum(wal.fsync_seconds.counts) == 2
    assert log.lines == [("slow fdatasync", {"took": "1.500000s", "expected-duration": "1s"})]
    assert wal.bytes_written > 100


@pytest.mark.parametrize("kind", ["sync", "write"])
def test_wal_rejects_all_writes_after_a_failed_write_or_fsync(kind: str) -> None:
    disk = SimDisk()
    wal = new_wal(disk)
    wal.save(None, [entry(1)])
    wal.sync()
    disk.fail(kind)
    with pytest.raises(OSError):
        save_and_sync(wal, entry(2))
    for call in (lambda: wal.save(None, [entry(3)]), wal.sync, lambda: wal.save_snapshot(START)):
        with pytest.raises(OSError, match="a failed write or fsync"):
            call()
    wal.close()
    disk.crash(random.Random(1))
    assert keys(reopen(disk)[1].entries)[:1] == keys([entry(1)])


def test_enospc_on_preallocation_is_fatal_only_when_the_segment_is_needed() -> None:
    disk = SimDisk()
    wal = new_wal(disk)
    disk.fail("allocate", error=28)
    index = 0
    while len(segments(disk)) < 2:
        index += 1
        wal.save(None, [entry(index, size=500)])
        wal.sync()
    disk.fail("allocate", error=28, times=1)
    with pytest.raises(OSError):
        save_and_sync(wal, *(entry(index + i, size=500) for i in range(1, 20)))
    assert len(segments(disk)) == 2


def test_wal_torn_by_a_full_disk_is_repaired_without_free_space() -> None:
    disk = SimDisk()
    wal = new_wal(disk, 1 << 16)
    index = 0
    while wal.bytes_written < (1 << 16) - 3000:
        index += 1
        save_and_sync(wal, entry(index, size=900))
    part = disk.used()
    wal.save(None, [entry(index + 1, size=9000)])
    disk.kill()
    path = f"d/wal/{segments(disk)[0]}"
    disk.open(path).truncate((1 << 16) + 1500)  # keep only the part of the record that fit on the disk
    disk.capacity = part + 1500
    wal, contents = reopen(disk, segment_bytes=1 << 16)
    assert len(contents.entries) == index
    for number in range(1, 20):
        save_and_sync(wal, entry(index + number, size=900))
    assert len(segments(disk)) == 2


def test_torn_wal_is_repaired_even_if_backup_copy_cannot_be_created() -> None:
    disk = SimDisk()
    wal = new_wal(disk)
    save_and_sync(wal, entry(1, size=900))
    wal.save(None, [entry(2, size=900)])
    disk.kill()
    disk.open(f"d/wal/{segments(disk)[0]}").truncate(1500)
    disk.fail("open", errno.ENOSPC, path=".broken")
    _, contents = reopen(disk)
    assert keys(contents.entries) == [key(entry(1, size=900))]


# Tests of torn writes and corruption


def build(disk: SimDisk, count: int = 6, size: int = 60) -> tuple[bytes, list[Entry]]:
    """Write a WAL with one segment. Return the used bytes of the segment, and the entries."""
    wal = new_wal(disk, 1 << 16)
    entries = [entry(i, size=size + 7 * i) for i in range(1, count + 1)]
    for e in entries:
        wal.save(HardState(1, 9, e.index - 1), [e])
        wal.sync()
    end = wal.offset
    wal.close()
    return disk.content(tail_path(disk))[:end], entries


@pytest.mark.tier("ci")
def test_wal_truncated_at_any_byte_is_repaired_to_a_prefix() -> None:
    disk = SimDisk()
    content, entries = build(disk)
    path = tail_path(disk)
    ends = ends_of_records(content)
    for cut in range(ends[3], len(content)):
        disk.write(path, content[:cut])
        wal, contents = reopen(disk, segment_bytes=1 << 16)
        got = keys(contents.entries)
        assert got == keys(entries)[: len(got)]
        if cut in ends:
            assert not disk.exists(path + ".broken")
        else:
            assert disk.content(path + ".broken") == content[:cut]
            disk.remove(path + ".broken")
        wal.save(None, [entry(len(got) + 1)])
        wal.sync()
        wal.close()
        assert len(reopen_and_close(disk)) == len(got) + 1
    assert len(got) == len(entries)


def reopen_and_close(disk: SimDisk) -> list[Entry]:
    wal, contents = reopen(disk, segment_bytes=1 << 16)
    wal.close()
    return contents.entries


def ends_of_records(content: bytes) -> list[int]:
    ends = [0]
    while ends[-1] < len(content):
        word = content[ends[-1] : ends[-1] + 8]
        length = int.from_bytes(word[:7], "little")
        ends.append(ends[-1] + 8 + length + (word[7] & 7))
    return ends


@pytest.mark.tier("ci")
def test_zeroed_wal_tail_yields_a_prefix_of_entries_or_corrupt_error() -> None:
    disk = SimDisk()
    content, entries = build(disk, count=12, size=120)
    path = tail_path(disk)
    errors = 0
    for cut in range(150, len(content)):
        disk.write(path, content[:cut] + bytes(1 << 16))
        outcome = open_or_error(disk, 1 << 16)
        if isinstance(outcome, CorruptError):
            assert outcome.path == path
            assert outcome.offset >= 0
            assert cut % 512, "a write torn at a sector boundary must be repaired"
            errors += 1
        else:
            got = keys(outcome.entries)
            assert got == keys(entries)[: len(got)]
    assert errors < len(content)


def test_records_that_a_running_member_appends_during_a_read_are_no_corruption() -> None:
    disk = SimDisk()
    wal = new_wal(disk, 1 << 16)
    reader = RecordReader([disk.open(tail_path(disk), read_only=True)])
    reader.next()
    for index in range(1, 5):
        wal.save(HardState(1, 9, index - 1), [entry(index)])
        wal.sync()
    assert ENTRY not in list(iter(reader.next, END))


def test_last_record_with_a_lost_sector_is_discarded() -> None:
    disk = SimDisk()
    wal = new_wal(disk, 1 << 16)
    wal.save(HardState(1, 9, 0), [entry(1)])
    wal.sync()
    end = wal.offset
    wal.save(None, [entry(2, size=3000)])
    wal.close()
    path = tail_path(disk)
    intact = disk.content(path)
    for sector in range((end // 512 + 1) * 512, end + 3000, 512):
        disk.write(path, intact[:sector] + bytes(512) + intact[sector + 512 :])
        assert keys(reopen_and_close(disk)) == keys([entry(1)])
        disk.remove(path + ".broken")
    # Zeros that cover only part of a sector are corruption, not a torn write.
    disk.write(path, intact[: end + 20] + bytes(300) + intact[end + 320 :])
    with pytest.raises(CorruptError, match="crc mismatch"):
        reopen(disk)


def test_garbage_after_the_last_record_is_zeroed() -> None:
    disk = SimDisk()
    content, entries = build(disk)
    path = tail_path(disk)
    garbage = content + bytes(8) + b"\xff" * 1000
    disk.write(path, garbage)
    wal, contents = reopen(disk, segment_bytes=1 << 16)
    assert keys(contents.entries) == keys(entries)
    after = disk.content(path)
    assert after[: len(content)] == content
    assert not after[len(content) :].strip(b"\0")
    assert len(after) == 1 << 16
    wal.close()


def test_corruption_in_an_earlier_segment_is_never_repaired() -> None:
    disk = SimDisk()
    wal = new_wal(disk)
    index = 0
    while len(segments(disk)) < 3:
        index += 1
        wal.save(HardState(1, 1, index), [entry(index, size=700)])
        wal.sync()
    wal.close()
    path = "d/wal/" + segments(disk)[1]
    intact = disk.content(path)
    for cut in (len(intact) - 1, len(intact) - 500, 512, 100, 8, 3):
        disk.write(path, intact[:cut])
        with pytest.raises(CorruptError):
            reopen(disk)
    for start in (512, 1024):
        disk.write(path, intact[:start] + bytes(512) + intact[start + 512 :])
        with pytest.raises(CorruptError):
            reopen(disk)
    disk.write(path, intact)
    disk.remove("d/wal/" + segments(disk)[1])
    with pytest.raises(CorruptError, match="do not increase continuously"):
        reopen(disk)


@pytest.mark.tier("ci")
@pytest.mark.parametrize("part", range(4))
def test_flipped_bit_never_silently_changes_or_loses_entries(part: int) -> None:
    """A flipped bit anywhere in the WAL is either harmless (in padding) or raises CorruptError."""
    disk = SimDisk()
    wal = new_wal(disk, 1 << 14)
    entries = [entry(1), Entry(1, 1, 2, b"conf"), Entry(0, 1, 3, None), entry(4, 2, 700), entry(5, 2), entry(6, 2)]
    for e in entries:
        wal.save(HardState(e.term, 9, e.index - 1), [e])
        wal.sync()
    wal.save(HardState(2, 9, 6), [])
    wal.save(HardState(3, 9, 6), [])
    end = wal.offset
    wal.close()
    path = tail_path(disk)
    harmless = 0
    for bit in range(part, end * 8, 4):
        disk.flip(path, bit // 8, bit % 8)
        outcome = open_or_error(disk, 1 << 14)
        if isinstance(outcome, CorruptError):
            assert outcome.path in (path, "d/wal")
        else:
            harmless += 1
            assert outcome.metadata == META
            assert keys(outcome.entries) == keys(entries), (bit // 8, bit % 8)
            assert outcome.hard_state.same(HardState(3, 9, 6))
        disk.flip(path, bit // 8, bit % 8)
    assert harmless < end
    assert keys(reopen(disk)[1].entries) == keys(entries)


# Tests of crashes and power failures


def run_until_power_cut(disk: SimDisk, rng: random.Random, model: list[Entry]) -> list[Entry]:
    """Write random entries until the power fails, and add them to `model`. Return the acknowledged entries."""
    acknowledged: list[Entry] = list(model)
    try:
        disk.make_dirs("d")
        if not has_segments(disk, "d/wal"):
            wal = Wal.create(disk, "d/wal", META, LOG, options())
        else:
            wal, contents = reopen(disk)
            assert keys(contents.entries)[: len(model)] == keys(model)
            model[:] = contents.entries
            acknowledged = list(model)
        term = model[-1].term if model else 1
        synced = True
        while True:
            if not synced:
                wal.sync()  # a member always fsyncs before it saves more entries
            batch = []
            if model and rng.random() < 0.1:
                # A new leader overwrites entries that were never acknowledged.
                term += 1
                keep = rng.randrange(len(acknowledged), len(model) + 1)
                del model[keep:]
            for _ in range(rng.randrange(1, 4)):
                batch.append(entry(len(model) + 1, term, rng.choice((0, 10, 600, 1500))))
                model.append(batch[-1])
            wal.save(HardState(term, 1, len(acknowledged)), batch)
            synced = rng.random() < 0.8
            if synced:
                wal.sync()
                acknowledged = list(model)
    except PowerCut:
        return acknowledged


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("end", ["killed", "failed"])
def test_opening_the_wal_makes_unsynced_entries_durable(end: str, seed: int) -> None:
    disk = SimDisk(seed)
    wal = new_wal(disk, 1 << 16)
    for index in range(1, 4):
        wal.save(HardState(1, 1, index), [entry(index)])
        wal.sync()
    wal.save(HardState(2, 1, 3), [entry(4, 2, 3000), entry(5, 2, 3000)])
    if end == "failed":
        disk.fail("sync", path=".wal")
        with pytest.raises(OSError):
            wal.sync()
    disk.kill()
    wal, contents = reopen(disk, segment_bytes=1 << 16)
    assert len(contents.entries) == 5
    for index in range(6, 6 + seed % 3):
        wal.save(HardState(2, 1, index), [entry(index, 2)])
        wal.sync()
    disk.crash()
    _, contents = reopen(disk, segment_bytes=1 << 16)
    assert len(contents.entries) == 5 + seed % 3
    assert contents.hard_state.term == 2


@pytest.mark.tier("ci")
@pytest.mark.parametrize("seed", range(150))
def test_acknowledged_entries_survive_power_cuts(seed: int) -> None:
    rng = random.Random(seed)
    disk = SimDisk(seed)
    disk.make_dirs("d")
    disk.sync_dir("")
    model: list[Entry] = []
    for _ in range(6):
        disk.stop_at(rng.randrange(1, 60))
        acknowledged = run_until_power_cut(disk, rng, model)
        disk.crash(rng)
        if not has_segments(disk, "d/wal"):
            assert not acknowledged
            model = []
            continue
        wal, contents = reopen(disk)
        assert keys(contents.entries)[: len(acknowledged)] == keys(acknowledged)
        assert contents.hard_state.commit <= len(contents.entries)
        wal.close()
        model = contents.entries


def test_power_failure_during_segment_rotation_loses_no_synced_entries() -> None:
    """A new segment's directory entry must be fsynced before its entries are acknowledged (etcd issue 6368)."""
    for stop in range(1, 12):
        disk = SimDisk(stop)
        wal = new_wal(disk)
        index = 0
        while not wal.cut_due:
            index += 1
            wal.save(None, [entry(index, size=900)])
            if not wal.cut_due:
                wal.sync()
        disk.stop_at(stop)
        synced = index - 1
        try:
            wal.sync()
            synced = index
            wal.save(None, [entry(index + 1)])
            wal.sync()
            synced = index + 1
        except PowerCut:
            pass
        disk.crash(random.Random(stop))
        assert len(reopen(disk)[1].entries) >= synced


@pytest.mark.parametrize("batches", [1, 2, 5])
def test_zeroed_wal_sector_counts_as_corruption_if_another_write_batch_follows_it(batches: int) -> None:
    disk = MemoryDisk({})
    wal = Wal.create(disk, "d/wal", META, LOG)
    for index in range(1, 11):
        wal.save(HardState(1, 1, index - 1), [entry(index, size=700)])
        wal.sync()
    ends = []
    for index in range(11, 11 + batches):
        ends.append(wal.offset)
        wal.save(HardState(1, 1, index - 1), [entry(index, size=700)])
        wal.sync()
    wal.close()
    name = disk.list_dir("d/wal")[0]
    lost = (ends[0] // 512 + 1) * 512  # a sector inside the batch with entry 11
    disk.files[f"d/wal/{name}"].write_at(bytes(512), lost)
    if batches == 1:  # the damaged batch may never have been fsynced
        assert len(Wal.open(disk, "d/wal", WalSnapshot(), LOG)[1].entries) == 10
        return
    with pytest.raises(CorruptError, match="valid records of later batches follow") as caught:
        Wal.open(disk, "d/wal", WalSnapshot(), LOG)
    assert caught.value.offset == ends[0]


def write_batches(folder: Path, batches: list[list[int]]) -> tuple[Path, list[int]]:
    """Write a WAL whose batches have entries of the given sizes. Return its segment, and the offset of each batch."""
    wal = Wal.create(OsDisk(), f"{folder}/wal", META, LOG, WalOptions(unsafe_no_fsync=True))
    index, offsets = 0, []
    for sizes in batches:
        offsets.append(wal.offset)
        wal.save(HardState(1, 1, index), [entry(index + 1 + n, size=size) for n, size in enumerate(sizes)])
        wal.sync()
        index += len(sizes)
    wal.close()
    return next(folder.glob("wal/*.wal")), offsets


def overwrite(segment: Path, offset: int, data: bytes) -> None:
    with segment.open("r+b") as file:
        file.seek(offset)
        file.write(data)


@pytest.mark.parametrize(
    ("batches", "skip", "length", "byte"),
    [
        pytest.param([[600_000]] * 4, 1000, 4096, 0, id="large values"),
        pytest.param([[4000] * 300] * 4, 1000, 4096, 0, id="large batches"),
        pytest.param([[4000]] * 600, 1000, 2 << 20, 0, id="large hole"),
        pytest.param([[4000]] * 600, 0, 2 << 20, 0, id="large hole from the start of a record"),
        pytest.param([[4000]] * 4, 0, 512, 0xFF, id="length beyond the end of the file"),
        pytest.param([[10], [4000], [6 << 20], [10]], 0, 512, 0, id="huge entry"),
    ],
)
def test_hole_before_fsynced_batches_is_refused_in_bounded_memory(
    tmp_path: Path, batches: list[list[int]], skip: int, length: int, byte: int
) -> None:
    segment, offsets = write_batches(tmp_path, batches)
    overwrite(segment, offsets[1] + skip, bytes([byte]) * length)
    tracemalloc.start()
    try:
        with pytest.raises(CorruptError, match="valid records of later batches follow") as caught:
            valid_snapshots(OsDisk(), str(segment.parent), LOG)
        assert tracemalloc.get_traced_memory()[1] < 5 << 20
    finally:
        tracemalloc.stop()
    assert caught.value.offset == offsets[1]
    with pytest.raises(CorruptError):
        Wal.open(OsDisk(), str(segment.parent), START, LOG)


@pytest.mark.parametrize("distance", [-16, -8, 0, 8, 16])
def test_batches_after_a_sparse_hole_are_found_at_the_edge_of_a_window(tmp_path: Path, distance: int) -> None:
    segment, offsets = write_batches(tmp_path, [[10]] * 3)
    with segment.open("rb") as file:
        content = file.read(4096)
    segment.write_bytes(content[: offsets[1]])
    overwrite(segment, offsets[1] + 2 * wal_tail.WINDOW_BYTES + distance, content[offsets[1] :])
    with pytest.raises(CorruptError, match="valid records of later batches follow"):
        Wal.open(OsDisk(), str(segment.parent), START, LOG)


@pytest.mark.parametrize("skip", [0, 1000])
def test_large_last_batch_with_a_hole_is_a_torn_tail(tmp_path: Path, skip: int) -> None:
    segment, offsets = write_batches(tmp_path, [[10], [300_000] * 10])
    overwrite(segment, offsets[1] + skip, bytes(1 << 20))
    os.truncate(segment, 4 << 20)  # keeps the copy of the torn segment small
    wal, contents = Wal.open(OsDisk(), str(segment.parent), START, LOG, WalOptions(unsafe_no_fsync=True))
    wal.close()
    assert len(contents.entries) == 1


def test_unwritten_end_of_a_segment_is_not_read() -> None:
    class Unwritten(MemoryFile):
        def written_size(self) -> int:
            return 8

        def read_at(self, length: int, offset: int) -> bytes:
            raise AssertionError(f"read {length} bytes at {offset}")

    assert not wal_tail.proves_corruption(Unwritten("segment", bytes(4096)), 8)
