"""Tests of rotating, searching and merging audit log files, and of disk failures while writing them."""

import errno
import json
import os
import threading
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import DEFAULT, Mock

import pytest

from quorate.errors import RpcError
from quorate.ops.keys.audit import MemberLog, merge
from quorate.proto.audit_pb2 import AuditGap, AuditRecord, AuditSearchRequest
from quorate.runtime.audit import files as files_module
from quorate.runtime.audit import search as search_module
from quorate.runtime.audit import sink as sink_module
from quorate.runtime.audit.files import AuditFiles
from quorate.runtime.audit.search import search
from quorate.runtime.audit.sink import FileSink
from quorate.server.audit.lines import Position, key_field
from quorate.server.audit.recorder import Batch
from tests.support.waiting import until


def line(revision: int, key: bytes = b"k", end: bytes = b"") -> bytes:
    head = b'{"v":1,"time":"2026-01-01T00:00:00.000Z","term":2,"index":%d,"revision":%d' % (revision, revision)
    return head + b',"method":"Put"' + key_field("key", key) + key_field("range_end", end) + b"}\n"


def batch(revision: int) -> Batch:
    return Batch(line(revision), 1, revision, Position(2, revision, revision))


def content(path: str) -> list[tuple[int, ...]]:
    """Return one tuple per line of an audit log file.

    A record gives (revision,). A gap marker gives (first revision, last revision, number of dropped records).
    """
    lines = map(json.loads, Path(path).read_bytes().splitlines())
    return [tuple(each[name] for name in ("first_revision", "revision", "dropped") if name in each) for each in lines]


@pytest.fixture
def files(tmp_path: Path) -> Iterator[AuditFiles]:
    made = AuditFiles(str(tmp_path / "logs" / "audit.log"), 16_000)
    made.open()
    yield made
    made.close()


def test_rotation_bounds_the_total_and_keeps_the_newest_audit_records(files: AuditFiles) -> None:
    folder = Path(files.path).parent
    (folder / "audit.log.20260101").write_text("unrelated")
    for revision in range(2, 500):
        files.append(line(revision))
        assert sum(each.stat().st_size for each in folder.iterdir()) <= 16_000 + len("unrelated")
    (folder / "audit.log.20260101").unlink()
    assert {each.stat().st_mode & 0o777 for each in folder.iterdir()} == {0o600}
    found = search(files, AuditSearchRequest(limit=1000))
    oldest = found.records[-1].revision
    assert [each.revision for each in found.records] == list(range(499, oldest - 1, -1))
    assert 300 < oldest < 400
    assert [(gap.first_revision, gap.last_revision) for gap in found.gaps] == [(2, oldest)]


@pytest.mark.parametrize(("name", "value"), [("RECORDS_MAX", 7), ("SCANNED_BYTES", 1), ("PARSED_LINES", 3)])
def test_paging_returns_each_record_once_despite_rotation(
    files: AuditFiles, monkeypatch: pytest.MonkeyPatch, name: str, value: int
) -> None:
    monkeypatch.setattr(files_module, "BLOCK_BYTES", 250)
    monkeypatch.setattr(search_module, name, value)
    for revision in range(2, 50):
        files.append(line(revision, b"k" * (300 if revision % 9 == 0 else 1)))
    request, revisions, calls = AuditSearchRequest(key=b"k", range_end=b"l", limit=1000), [], 0
    while not calls or request.cursor:
        found = search(files, request)
        revisions += [each.revision for each in found.records]
        request.cursor, calls = found.cursor, calls + 1
        files.append(line(100 + calls))
    assert revisions == list(range(49, 1, -1))
    assert calls > 6


@pytest.mark.parametrize(
    ("key", "end", "revisions"),
    [
        (b"/a", b"", [6, 5, 2]),
        (b"/a/", b"/a0", [6, 5, 4, 3]),
        (b"/a/\xff", b"", [6, 5, 4]),
        (b"/b", b"", [6]),
        (b"/c", b"\0", [7, 6]),
        (b"!", b"", []),
    ],
)
def test_search_finds_keys_and_ranges_that_overlap(
    files: AuditFiles, key: bytes, end: bytes, revisions: list[int]
) -> None:
    spans = [(b"/a", b""), (b"/a/1", b""), (b"/a/\xff", b""), (b"/", b"/b"), (b"/", b"\0"), (b"/c", b"")]
    for revision, span in enumerate(spans, 2):
        files.append(line(revision, *span) + b'\0\0"key":"/a"\n[1]\n' + line(99, b"/a").replace(b'"v":1', b'"v":2'))
    assert [each.revision for each in search(files, AuditSearchRequest(key=key, range_end=end)).records] == revisions


def test_bad_cursor_is_refused(files: AuditFiles) -> None:
    assert isinstance(search(files, AuditSearchRequest(cursor="../x")), RpcError)


def test_deleted_file_is_created_again(files: AuditFiles) -> None:
    os.remove(files.path)
    files.append(line(2))
    assert content(files.path) == [(2,)]


def test_audit_log_refuses_to_open_locked_or_unrelated_files(files: AuditFiles, tmp_path: Path) -> None:
    (tmp_path / "db").write_bytes(b"\0" * 16 + b"precious")
    (tmp_path / "text").write_bytes(b"precious")
    for path, text in ((files.path, "another member"), (tmp_path, "regular file")):
        with pytest.raises(OSError, match=text):
            AuditFiles(str(path), 16_000).open()
    for name in ("db", "text"):
        with pytest.raises(OSError, match="not an audit log"):
            AuditFiles(str(tmp_path / name), 16_000).open()
        assert (tmp_path / name).read_bytes().endswith(b"precious")


def test_full_disk_is_recorded_as_one_gap_without_partial_lines(
    files: AuditFiles, monkeypatch: pytest.MonkeyPatch
) -> None:
    full, write = threading.Event(), os.write

    def write_unless_full(fd: int, data: bytes) -> int:
        if full.is_set() and threading.current_thread().name == "audit":
            write(fd, data[:10])
            raise OSError(errno.ENOSPC, "No space left on device")
        return write(fd, data)

    monkeypatch.setattr(os, "write", write_unless_full)
    monkeypatch.setattr(sink_module, "RETRY_S", 0.01)
    loop, log = Mock(), Mock()
    loop.aio.call_soon_threadsafe = lambda _soon, call: call()
    sink = FileSink(files, loop, log)
    sink.start()
    sink.write(batch(2))
    until(lambda: sink.metrics()["quorate_audit_records_total"] == 1)
    full.set()
    sink.write(batch(3))
    sink.write(batch(4))
    until(lambda: sink.metrics()["quorate_audit_dropped_total"] == 2)
    assert sink.metrics()["quorate_audit_failing"] == 1
    answers = []
    sink.search(AuditSearchRequest(), answers.append)
    until(lambda: answers)
    assert (3, 4) in [(gap.first_revision, gap.last_revision) for gap in answers[0].gaps]
    full.clear()
    # The audit log recovers once the disk has space again, even if no new record is written.
    until(lambda: log.info.called and not sink.metrics()["quorate_audit_failing"])
    sink.close()
    assert content(files.path) == [(2,), (3, 4, 2)]
    assert [call.kwargs["error"] for call in log.warn.mock_calls] == ["no space left on device"]


def test_a_bug_in_the_writer_thread_is_reported_and_recorded_as_a_gap(
    files: AuditFiles, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(files, "append", Mock(wraps=files.append, side_effect=[ZeroDivisionError, DEFAULT, DEFAULT]))
    monkeypatch.setattr(sink_module, "RETRY_S", 0.01)
    loop = Mock()
    loop.aio.call_soon_threadsafe = lambda _soon, call: call()
    sink = FileSink(files, loop, Mock())
    sink.write(batch(2))
    sink.write(batch(3))
    sink.start()
    until(lambda: sink.metrics()["quorate_audit_dropped_total"] == 2)
    sink.write(batch(4))
    until(lambda: sink.metrics()["quorate_audit_records_total"])
    sink.close()
    assert content(files.path) == [(2, 3, 2), (4,)]
    assert (loop.supervisor.failed.call_count, sink.metrics()["quorate_audit_queued_bytes"]) == (1, 0)


@pytest.mark.tier("ci")
def test_blocked_audit_file_keeps_queue_bounded_and_delays_only_one_commit(
    files: AuditFiles, monkeypatch: pytest.MonkeyPatch
) -> None:
    released, append = threading.Event(), files.append
    monkeypatch.setattr(files, "append", lambda data: released.wait(60) and append(data))
    monkeypatch.setattr(sink_module, "QUEUE_BYTES", 500)
    loop = Mock()
    loop.work.side_effect = lambda job, _done: job()
    sink = FileSink(files, loop, Mock())
    sink.start()
    for revision in range(2, 10):
        sink.write(batch(revision))
        sink.before_commit()
    assert (loop.work.call_count, sink.metrics()["quorate_audit_dropped_total"]) == (1, 6)
    monkeypatch.setattr(sink_module, "STUCK_S", 0)
    until(lambda: sink.metrics()["quorate_audit_failing"])
    answers = []
    loop.aio.call_soon_threadsafe = lambda _soon, call: call()
    sink.search(AuditSearchRequest(), answers.append)
    assert [(gap.first_revision, gap.last_revision) for gap in until(lambda: answers)[0].gaps] == [(2, 9)]
    released.set()
    until(lambda: sink.metrics()["quorate_audit_queued_bytes"] == 0)
    monkeypatch.setattr(sink_module, "COMMIT_WAIT_S", 60)
    sink.write(batch(10))
    sink.before_commit()
    assert content(files.path) == [(2,), (3,), (4, 9, 6), (10,)]
    sink.close()


def test_merge_removes_duplicates_and_reports_only_common_gaps() -> None:
    def member(name: str, indexes: list[int], gap: tuple[int, int]) -> MemberLog:
        records = [AuditRecord(index=at, unix_nanos=ord(name) - at, cursor=f"{name}{at}") for at in indexes]
        return MemberLog(name, name, "", records=records, gaps=[AuditGap(first_revision=gap[0], last_revision=gap[1])])

    found = merge([member("a", [9, 8, 3], (4, 7)), member("b", [9, 7, 3], (2, 5)), member("c", [3], (4, 9))], 3, {})
    assert [each.index for each in found.records] == [9, 8, 7]
    assert found.cursors == {"a": "a8", "b": "b7", "c": ""}
    assert [(gap.first_revision, gap.last_revision) for gap in found.gaps] == [(4, 5)]


def test_rotation_keeps_the_mode_and_the_group(files: AuditFiles) -> None:
    group = 4242 if os.getuid() == 0 else max([os.getgid(), *os.getgroups()])
    os.chown(files.path, -1, group)
    os.chmod(files.path, 0o640)
    for revision in range(2, 50):
        files.append(line(revision))
    found = [each.stat() for each in Path(files.path).parent.iterdir()]
    assert [(each.st_mode & 0o777, each.st_gid) for each in found] == [(0o640, group)] * 3


@pytest.mark.parametrize(
    ("fields", "last_missing"),
    [
        ({"op": "put"}, 209),
        ({"op": "delete", "deleted": 1}, 209),
        ({"op": "delete", "deleted": 0}, 210),
        ({"op": "put", "part": 1}, 210),
        ({"op": "put", "outcome": "denied"}, 210),
    ],
)
def test_oldest_revision_is_no_gap_if_it_is_complete(files: AuditFiles, fields: dict, last_missing: int) -> None:
    files.append(json.dumps(json.loads(line(210)) | {"outcome": "ok"} | fields).encode() + b"\n")
    assert [gap.last_revision for gap in search(files, AuditSearchRequest()).gaps] == [last_missing]


@pytest.mark.parametrize("path", ["true", "False", '"audit.log"'])
def test_mistaken_path_is_refused_unless_the_log_exists(
    path: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    with pytest.raises(sink_module.AuditStartError, match="give the path"):
        sink_module._checked_path(path)
    Path(path).touch()
    assert sink_module._checked_path(path) == path


def test_home_directory_is_expanded_in_the_path() -> None:
    assert sink_module._checked_path("~/audit.log") == str(Path.home() / "audit.log")
