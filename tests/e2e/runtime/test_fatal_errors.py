"""A member exits after an I/O error on its own storage, but keeps running after other operating system errors."""

import os
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from quorate.base.units import SECOND
from quorate.errors import is_fatal
from quorate.interfaces import NullLog
from quorate.runtime import usage
from quorate.runtime.disk import OsDisk
from quorate.runtime.loop import UvLoop
from quorate.sched.scheduler import BACKGROUND, CLIENT, CONSENSUS

Call = Callable[[], None]

SCHEDULERS: dict[str, Callable[[UvLoop, Call], object]] = {
    "soon": lambda loop, call: loop.soon(call),
    "timer": lambda loop, call: loop.later(0, call),
    "completion": lambda loop, call: loop.work(int, lambda *_: call()),
    "consensus job": lambda loop, call: loop.scheduler.submit(CONSENSUS, call),
    "client job": lambda loop, call: loop.scheduler.submit(CLIENT, call),
    "background job": lambda loop, call: loop.scheduler.submit(BACKGROUND, call),
}


class Run(NullLog):
    """An event loop for tests that records logged errors and exit codes."""

    def __init__(self) -> None:
        self.errors: list[object] = []
        self.codes: list[int] = []
        self.loop = UvLoop(self, self._exit)
        self.loop.later(30 * SECOND, lambda: self._exit(-1))

    def error(self, caller: str, msg: str, **fields: object) -> None:
        self.errors.append(fields["error"])

    def _exit(self, code: int) -> None:
        self.codes.append(code)
        self.loop.stop()


@pytest.fixture
def run() -> Iterator[Run]:
    found = Run()
    with closing(found.loop):
        yield found


@pytest.mark.parametrize("kind", SCHEDULERS)
def test_non_storage_os_error_is_logged_and_event_loop_continues(run: Run, kind: str, tmp_path: Path) -> None:
    SCHEDULERS[kind](run.loop, (tmp_path / "absent").unlink)
    SCHEDULERS[kind](run.loop, run.loop.stop)
    run.loop.run()
    assert run.codes == []
    assert ["absent" in str(error) for error in run.errors] == [True]


@pytest.mark.parametrize("kind", SCHEDULERS)
def test_storage_errors_stop_the_member(run: Run, kind: str, tmp_path: Path) -> None:
    SCHEDULERS[kind](run.loop, partial(OsDisk().remove, str(tmp_path / "absent")))
    run.loop.run()
    assert run.codes == [1]


def test_every_error_of_the_disk_is_fatal(tmp_path: Path) -> None:
    disk, path = OsDisk(), str(tmp_path / "file")
    disk.open(path, create=True).close()
    # Open a directory as if it were a file, so that reads and writes fail with real I/O errors.
    file = disk.open(str(tmp_path), read_only=True)
    null = disk.open(os.devnull)
    bad = f"{path}/below"
    by_path = (
        disk.open,
        disk.read,
        disk.make_dirs,
        disk.list_dir,
        disk.mode,
        disk.free_space,
        disk.remove,
        disk.sync_dir,
    )
    calls: list[Callable[[], object]] = [
        *(partial(method, bad) for method in (*by_path, disk.remove_tree, partial(disk.rename, path))),
        null.sync,
        *(partial(file.read_at, 1, 0), partial(file.write_at, b"x", 0)),
        *(partial(file.allocate, 1), partial(file.truncate, 1)),
    ]
    for call in calls:
        with pytest.raises(OSError, match="Errno") as caught:
            call()
        assert is_fatal(caught.value), call
    file.close()
    null.close()


@pytest.mark.parametrize(
    ("name", "content", "missing"),
    [
        ("stat", None, {"process_start_time_seconds"}),
        ("self/net/netstat", None, {f"process_network_{way}_bytes_total" for way in ("receive", "transmit")}),
        ("self/net/netstat", "TcpExt: A\n", {f"process_network_{way}_bytes_total" for way in ("receive", "transmit")}),
        ("self/fd", None, {"process_open_fds", "os_fd_used"}),
        ("self/status", None, set()),
        (
            "self/stat",
            "1 (etcd) S",
            {"go_threads", "process_start_time_seconds"}
            | {f"process_{kind}_memory_bytes" for kind in ("virtual", "resident")},
        ),
    ],
)
def test_missing_proc_file_omits_only_metrics_that_depend_on_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, content: str | None, missing: set[str]
) -> None:
    complete = set(usage.process_usage())
    (tmp_path / "self/net").mkdir(parents=True)
    for each in {"stat", "self/stat", "self/status", "self/net/netstat", "self/fd"} - {name}:
        (tmp_path / each).symlink_to(f"/proc/{each}")
    if content is not None:
        (tmp_path / name).write_text(content)
    monkeypatch.setattr(usage, "PROC", str(tmp_path))
    assert complete - set(usage.process_usage()) == missing & complete
