"""Tests the server log: its line format, log levels, outputs, file rotation, and the logging of uncaught errors."""

import errno
import gzip
import json
import os
import re
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path

import pytest

from quorate.base.bugs import stack_of
from quorate.cli.etcd.logger import build_log
from quorate.cli.etcd.values import Values
from quorate.runtime.log.outputs import FileOutput, JournalOutput, Output, RotatingOutput, Rotation, open_outputs
from quorate.runtime.log.zap import ZapLog
from tests.support.oracle import ROOT
from tests.support.waiting import until


def logged(tmp_path: Path, level: str = "info", console: bool = False) -> tuple[ZapLog, Path]:
    path = tmp_path / "log"
    return ZapLog([FileOutput(str(path))], level, console), path


def test_log_line_has_zap_json_format(tmp_path: Path) -> None:
    log, path = logged(tmp_path)
    log.info("embed/etcd.go", 'a "message" é', **{"name": "m1", "urls": ["http://a"], "n": 5, "is-leader": True})
    line = path.read_text(encoding="utf-8")
    assert line.endswith(
        '"caller":"embed/etcd.go","msg":"a \\"message\\" é","name":"m1","urls":["http://a"],"n":5,"is-leader":true}\n'
    )
    assert re.match(r'\{"level":"info","ts":"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}(Z|[+-]\d{4})",', line)


def test_timestamp_is_current_time_in_local_zone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    try:
        for zone, suffix in (("UTC", "Z"), ("XXX-5:30", "+0530"), ("YYY+3", "-0300")):
            monkeypatch.setenv("TZ", zone)
            time.tzset()
            log, path = logged(tmp_path)
            log.info("x", "y")
            stamp = json.loads(path.read_text().splitlines()[-1])["ts"]
            assert stamp.endswith(suffix)
            read = time.strptime(stamp.removesuffix("Z") + ("+0000" if suffix == "Z" else ""), "%Y-%m-%dT%H:%M:%S.%f%z")
            assert abs(time.mktime(read) - read.tm_gmtoff + time.localtime().tm_gmtoff - time.time()) < 5
    finally:
        monkeypatch.undo()
        time.tzset()


def test_logger_field_precedes_caller_field(tmp_path: Path) -> None:
    log, path = logged(tmp_path)
    log.info("etcdserver/zap_raft.go", "became leader", logger="raft")
    assert list(json.loads(path.read_text())) == ["level", "ts", "logger", "caller", "msg"]


@pytest.mark.parametrize(
    ("level", "seen"),
    [("debug", 4), ("info", 3), ("warn", 2), ("error", 1), ("fatal", 0)],
)
def test_lines_below_log_level_are_omitted(tmp_path: Path, level: str, seen: int) -> None:
    log, path = logged(tmp_path, level)
    log.debug("c", "m")
    log.info("c", "m")
    log.warn("c", "m")
    log.error("c", "m")
    assert len(path.read_text().splitlines()) == seen
    log.fatal("c", "m")
    assert json.loads(path.read_text().splitlines()[-1])["level"] == "fatal"


def test_underscores_in_field_names_become_dashes(tmp_path: Path) -> None:
    log, path = logged(tmp_path)
    log.info("c", "m", data_dir="/x")
    assert json.loads(path.read_text())["data-dir"] == "/x"


def test_non_json_values_are_logged_as_strings(tmp_path: Path) -> None:
    log, path = logged(tmp_path)
    log.info("c", "m", path=tmp_path, lone="\udc80")
    assert json.loads(path.read_bytes())["path"] == str(tmp_path)


def test_repeated_lines_are_sampled(tmp_path: Path) -> None:
    log, path = logged(tmp_path)
    for _ in range(1000):
        log.warn("c", "again and again")
    assert 100 <= len(path.read_text().splitlines()) <= 330
    log.warn("c", "another")
    assert "another" in path.read_text().splitlines()[-1]


def test_console_format_is_tab_separated(tmp_path: Path) -> None:
    log, path = logged(tmp_path, console=True)
    log.info("embed/etcd.go", "a message", name="m1")
    log.info("embed/etcd.go", "no fields")
    first, second = path.read_text().splitlines()
    assert first.split("\t")[1:] == ["info", "embed/etcd.go", "a message", '{"name": "m1"}']
    assert second.split("\t")[1:] == ["info", "embed/etcd.go", "no fields"]


def test_log_outputs_are_opened_by_name_without_duplicates(tmp_path: Path) -> None:
    path = str(tmp_path / "a")
    assert [output.descriptor for output in open_outputs(["default"])] == [2]
    assert [output.descriptor for output in open_outputs(["stderr", "stdout", "stderr"])] == [2, 1]
    assert isinstance(open_outputs([path])[0], FileOutput)
    assert len(open_outputs([path, "/dev/null"])) == 1
    with pytest.raises(OSError, match="No such file"):
        open_outputs([str(tmp_path / "no" / "a")])


def test_rotation_respects_max_size_and_max_backups(tmp_path: Path) -> None:
    path = tmp_path / "etcd.log"
    rotation = Rotation(1, max_backups=2)
    rotation.max_bytes = 2000
    output = RotatingOutput(str(path), rotation)
    log = ZapLog([output])
    for number in range(120):
        log.info("c", f"line {number}", filler="x" * 100)
        if number % 10 == 0:
            # Rotated files are named after the time in milliseconds, so wait to give each file a different name.
            time.sleep(0.002)
    output.tidy(time.time())
    names = sorted(each.name for each in tmp_path.iterdir())
    assert len(names) == 3
    assert names[-1] == "etcd.log"
    assert all(re.fullmatch(r"etcd-\d{4}-\d\d-\d\dT\d\d-\d\d-\d\d\.\d{3}\.log", name) for name in names[:-1])
    kept = [json.loads(line)["msg"] for name in names for line in (tmp_path / name).read_text().splitlines()]
    assert kept == [f"line {number}" for number in range(120 - len(kept), 120)]
    assert all((tmp_path / name).stat().st_size <= 2000 for name in names)


def test_logging_continues_in_same_file_when_rotation_fails(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "etcd.log"
    rotation = Rotation()
    rotation.max_bytes = 20
    output = RotatingOutput(str(path), rotation)
    output.write(b"the first line\n")
    opened = os.open

    def no_inode(name: str, *rest: int) -> int:
        if name == str(path):
            raise OSError(errno.ENOSPC, "No space left on device")
        return opened(name, *rest)

    with monkeypatch.context() as patch:
        patch.setattr(os, "open", no_inode)
        output.write(b"the second line\n")
    other = tmp_path / "wal"
    other.write_bytes(b"")
    # If the failed rotation had closed the log's file descriptor, this unrelated file would get the same descriptor
    # number and would receive the next log line.
    with other.open("r+b"):
        output.write(b"3\n")
    assert other.read_bytes() == b""
    assert path.read_bytes() == b"the first line\nthe second line\n3\n"


@pytest.mark.parametrize("existing", [None, 0o640])
def test_rotated_files_are_private_or_keep_the_mode_of_an_existing_log(tmp_path: Path, existing) -> None:
    path = tmp_path / "etcd.log"
    if existing:
        path.touch()
        path.chmod(existing)
    output = RotatingOutput(str(path), Rotation(1, compress=True))
    output.write(b"x" * 700_000)
    output.write(b"x" * 700_000)
    output.tidy(time.time())
    modes = {each.suffix: each.stat().st_mode & 0o777 for each in tmp_path.iterdir()}
    assert modes == dict.fromkeys((".log", ".gz"), existing or 0o600)


def test_rotation_works_when_no_thread_can_be_started(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(_thread: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(threading.Thread, "start", fail)
    output = RotatingOutput(str(tmp_path / "a.log"), Rotation(1))
    output.write(b"x" * 700_000)
    output.write(b"x" * 700_000)
    assert [path.stat().st_size for path in tmp_path.iterdir()] == [700_000, 700_000]


def test_rotation_creates_its_folder_and_prunes_at_the_start(tmp_path: Path) -> None:
    path = tmp_path / "new/folder/etcd.log"
    RotatingOutput(str(path), Rotation()).close()
    path.with_name("etcd-2020-01-01T10-00-00.000.log").touch()
    (other := path.with_name("etcd-2020-13-01T10-00-00.000.log")).touch()
    RotatingOutput(str(path), Rotation(max_age=1)).close()
    until(lambda: set(path.parent.iterdir()) == {path, other})


def test_rotated_files_are_compressed_and_expire_by_timestamp_in_name(tmp_path: Path) -> None:
    old, young = (tmp_path / f"etcd-{day}T10-00-00.000.log.gz" for day in ("2020-01-01", "2099-01-01"))
    other = tmp_path / "etcd-2020-01-01T10-00-00.000.txt"
    for path in (old, young, other):
        path.write_bytes(b"")
    rotation = Rotation(1, max_age=1, compress=True)
    rotation.max_bytes = 100
    output = RotatingOutput(str(tmp_path / "etcd.log"), rotation)
    output.write(b"first" * 20)
    output.write(b"second")
    output.tidy(time.time())
    assert not old.exists()
    assert young.exists()
    assert other.exists()
    fresh = [path for path in tmp_path.iterdir() if path.suffix == ".gz" and path != young]
    assert len(fresh) == 1
    assert gzip.decompress(fresh[0].read_bytes()) == b"first" * 20
    assert (tmp_path / "etcd.log").read_bytes() == b"second"


def test_journal_output_uses_native_systemd_protocol(tmp_path: Path) -> None:
    path = str(tmp_path / "journal")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as journal:
        journal.bind(path)
        log = ZapLog([JournalOutput(path)])
        log.error("etcdserver/server.go", "a message")
        data = journal.recv(65536)
    log.close()
    line = data[len(b"MESSAGE\n") + 8 :].partition(b"\n")[0]
    assert json.loads(line)["msg"] == "a message"
    assert data.startswith(b"MESSAGE\n" + (len(line) + 1).to_bytes(8, "little") + line + b"\n\n")
    assert b"\nPRIORITY=3\nPACKAGE=etcdserver\nSYSLOG_IDENTIFIER=" in data
    with pytest.raises(OSError, match="No such file"):
        JournalOutput(str(tmp_path / "none"))


def test_write_to_closed_pipe_does_not_raise() -> None:
    read_end, write_end = os.pipe()
    os.close(read_end)
    assert not Output(write_end).write(b"line\n")
    os.close(write_end)


def test_uncaught_errors_are_one_line_of_json() -> None:
    code = """
import logging, threading, warnings
from quorate.runtime.log.zap import ZapLog, install
install(ZapLog())
warnings.warn("careful")
logging.getLogger("lib").info("nothing")
try: 1 / 0
except ZeroDivisionError: logging.getLogger("lib").exception("a library %s", "says")
class Sore:
    def __del__(self): raise ValueError("in del")
Sore()
def work(): raise KeyError("in thread")
thread = threading.Thread(target=work); thread.start(); thread.join()
raise RuntimeError("two\\nlines")
"""
    env = {"PYTHONPATH": str(ROOT / "src")}
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, env=env, check=False)
    assert done.returncode == 1
    lines = [json.loads(line) for line in done.stderr.splitlines()]
    assert [line["level"] for line in lines] == ["warn", "error", "error", "fatal"]
    assert (lines[0]["msg"], lines[0]["error"]) == ("a library says", "ZeroDivisionError: division by zero")
    assert lines[3]["error"] == "RuntimeError: two\nlines"
    assert lines[3]["stacktrace"].startswith("Traceback")


def test_stack_trace_ends_with_exception_message() -> None:
    with pytest.raises(ValueError, match="why") as caught:
        raise ValueError("why")
    assert stack_of(caught.value).endswith("ValueError: why")


def rotating_log(path: Path, rotation: str) -> ZapLog:
    given = {"log-outputs": [str(path)], "enable-log-rotation": True, "log-rotation-config-json": rotation}
    return build_log(Values(given, set(given), from_file=False))


def test_rotated_log_that_cannot_be_opened_is_reported_and_opened_later(tmp_path: Path, capfd) -> None:
    (tmp_path / "logs").touch()
    log = rotating_log(tmp_path / "logs/etcd.log", '{"maxsize":1}')
    assert f"open {tmp_path}/logs/etcd.log: not a directory" in capfd.readouterr().err
    log.info("a.go", "dropped")
    (tmp_path / "logs").unlink()
    log.info("a.go", "written")
    log.close()
    assert '"written"' in (tmp_path / "logs/etcd.log").read_text()


def test_rotated_log_returns_after_its_directory_was_deleted(tmp_path: Path) -> None:
    path = tmp_path / "logs/etcd.log"
    output = RotatingOutput(str(path), Rotation())
    path.unlink()
    path.parent.rmdir()
    assert output.write(b"line\n")
    output.close()
    assert path.read_text() == "line\n"


@pytest.mark.parametrize("rotation", ['{"maxsize":1,"MaxSize":null,"maxage":null,"compress":null}', '{"maxsize":-1}'])
def test_rotation_accepts_null_fields_and_a_negative_size(tmp_path: Path, rotation: str) -> None:
    log = rotating_log(tmp_path / "etcd.log", rotation)
    log.info("a.go", "first")
    log.info("a.go", "second")
    log.close()
    assert os.listdir(tmp_path) == ["etcd.log"]
