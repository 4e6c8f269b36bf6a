"""If the process that reads a member's log stalls or exits, the member keeps running and counts dropped log lines."""

import json
import os
import signal
import socket
from contextlib import closing, suppress
from pathlib import Path

import pytest

from quorate.runtime.log import writer as logwriter
from quorate.runtime.log.outputs import FileOutput, JournalOutput, Output, RotatingOutput, Rotation
from quorate.runtime.log.zap import ZapLog
from tests.support.oracle import Member
from tests.support.waiting import until


class Reader:
    """The reading end of a FIFO."""

    def __init__(self, path: Path | str) -> None:
        self.descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
        self.data = b""

    def has(self, text: str) -> bool:
        with suppress(BlockingIOError):
            while more := os.read(self.descriptor, 1 << 16):
                self.data += more
        return text.encode() in self.data and self.data.endswith(b"\n")

    def close(self) -> None:
        os.close(self.descriptor)


@pytest.fixture
def fifo(tmp_path: Path) -> Path:
    os.mkfifo(tmp_path / "fifo")
    return tmp_path / "fifo"


def queued(output: Output) -> closing[ZapLog]:
    log = ZapLog([output])
    log.stop_blocking()
    return closing(log)


def test_an_unread_pipe_drops_the_oldest_lines_and_reports_how_many(fifo: Path) -> None:
    with closing(Reader(fifo)) as reader, queued(FileOutput(str(fifo))) as log:
        for number in range(3000):
            log.info("c", f"line {number}", filler="x" * 1000)
        until(lambda: reader.has("line 2999"))
        lines = [json.loads(line) for line in reader.data.splitlines()]
        numbers = [int(line["msg"].split()[1]) for line in lines if "filler" in line]
        assert numbers == sorted(set(numbers))
        assert 0 < log.dropped() == 3000 - len(numbers) == sum(line.get("dropped-lines", 0) for line in lines)


@pytest.mark.parametrize("recreated", [False, True])
def test_fifo_output_loses_no_lines_while_it_has_no_reader(fifo: Path, recreated: bool) -> None:
    with queued(FileOutput(str(fifo))) as log:
        log.info("c", "first")
        with closing(Reader(fifo)) as reader:
            until(lambda: reader.has("first"))
        if recreated:
            fifo.unlink()
        log.info("c", "second")
        if recreated:
            os.mkfifo(fifo)
        with closing(Reader(fifo)) as reader:
            until(lambda: reader.has("second"))
        assert log.dropped() == 0


def test_journal_output_reconnects_after_journald_restart(tmp_path: Path) -> None:
    path, log = tmp_path / "journal", None
    for text in ("before", "after"):
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as journal:
            journal.bind(str(path))
            journal.settimeout(30)
            log = log or ZapLog([JournalOutput(str(path))])
            log.stop_blocking()
            log.info("c", text)
            assert text.encode() in journal.recv(65536)
        path.unlink()
    assert log is not None
    log.close()


@pytest.mark.parametrize("rotating", [False, True])
def test_a_file_that_was_moved_away_is_created_again(tmp_path: Path, rotating: bool) -> None:
    path = tmp_path / "log"
    with queued(RotatingOutput(str(path), Rotation()) if rotating else FileOutput(str(path))) as log:
        log.info("c", "first")
        path.rename(tmp_path / "log.1")
        log.info("c", "second")
    assert [json.loads(each.read_text())["msg"] for each in (tmp_path / "log.1", path)] == ["first", "second"]


def test_lines_dropped_on_full_disk_are_reported_after_recovery(tmp_path: Path) -> None:
    path = tmp_path / "log"
    path.symlink_to("/dev/full")
    with queued(FileOutput(str(path))) as log:
        log.info("c", "lost")
        log.info("c", "lost")
        path.unlink()
        log.info("c", "written")
        notice, line = map(json.loads, path.read_text().splitlines())
        assert (log.dropped(), notice["dropped-lines"], line["msg"]) == (2, 2, "written")


def test_slow_log_reader_receives_fatal_line_before_member_exits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(logwriter, "FLUSH_ALL_S", 0.0)
    monkeypatch.setattr(logwriter, "FLUSH_LAST_S", 30.0)
    written: list[bytes] = []

    class Slow(Output):
        def may_block(self) -> bool:
            return True

        def write(self, line: bytes) -> bool:
            # Simulate a slow reader by blocking until the log has dropped lines. The log queue never fills up here, so
            # that happens only when log.fatal() flushes the queue.
            until(log.dropped)
            written.append(line)
            return True

    with queued(Slow(-1)) as log:
        for number in range(300):
            log.info("c", f"line {number}", filler="x" * 1000)
        log.fatal("c", "the end")
        assert b"the end" in written[-1]


@pytest.mark.process
@pytest.mark.tier("ci")
def test_member_serves_and_shuts_down_while_log_pipe_is_full(fifo: Path) -> None:
    with closing(Reader(fifo)), closing(Member("quorate")) as member:
        filler = os.open(fifo, os.O_WRONLY | os.O_NONBLOCK)
        with suppress(BlockingIOError):
            while True:
                os.write(filler, b"\n" * 4096)
        os.close(filler)
        member.log_path = str(fifo)
        member.start(wait=False)
        member.log_path = os.devnull
        member.wait_healthy()
        assert member.etcdctl("put", "k", "v").returncode == 0
        # Although the pipe is full, no log lines are dropped, because they still fit in the member's in-memory queue.
        assert member.metric("quorate_log_dropped_lines_total") == 0
        assert member.stop() == -signal.SIGTERM
