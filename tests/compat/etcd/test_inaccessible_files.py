"""If a file cannot be read or created, each command names the operation and the file as etcd 3.7.4 does."""

import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.oracle import quorate_command, quorate_path
from tests.support.ports import free_port

DENIED = "permission denied"
ETCDCTL = [sys.executable, "-m", "quorate.cli.etcdctl.main"]
ETCDUTL = [sys.executable, "-m", "quorate.cli.etcdutl.main"]

# Root ignores file permissions unless it drops these capabilities.
WITHOUT_ROOT_ACCESS = (
    ["setpriv", "--bounding-set=-dac_override,-dac_read_search", "--inh-caps=-all"] if os.getuid() == 0 else []
)


@pytest.fixture
def folder(tmp_path: Path) -> Iterator[Path]:
    """A read-only directory that contains an unreadable file and an unreadable subdirectory."""
    if WITHOUT_ROOT_ACCESS and shutil.which("setpriv") is None:
        pytest.skip("root may read everything, and setpriv is not installed")
    (tmp_path / "secret").write_text("x")
    (tmp_path / "file").write_text("x")
    (tmp_path / "closed").mkdir()
    for name in ("secret", "closed"):
        (tmp_path / name).chmod(0)
    tmp_path.chmod(0o555)
    yield tmp_path
    for path in (tmp_path, tmp_path / "closed"):
        path.chmod(0o700)


def last_error(command: list[str], words: list[str], folder: Path, field: str = "error") -> str:
    """Run a command that must fail, and return the error message from the last line that it prints."""
    env = {"PATH": os.environ["PATH"], "PYTHONPATH": quorate_path() or str(Path(__file__).parents[3] / "src")}
    done = subprocess.run(
        [*WITHOUT_ROOT_ACCESS, *command, *words],
        capture_output=True,
        text=True,
        env=env,
        cwd=folder,
        timeout=30,
        check=False,
    )
    assert done.returncode != 0
    last = done.stderr.splitlines()[-1]
    return str(json.loads(last)[field]) if last.startswith("{") else last.removeprefix("Error: ")


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["--data-dir={}/closed"], f"open {{}}/closed: {DENIED}"),
        (["--data-dir={}/file/x"], "open {}/file/x: not a directory"),
        (["--data-dir={}/new"], f"cannot access data directory: mkdir {{}}/new: {DENIED}"),
        (["--config-file={}/secret"], f"open {{}}/secret: {DENIED}"),
        (["--log-outputs={}/closed/log"], f'open sink "{{}}/closed/log": open {{}}/closed/log: {DENIED}'),
    ],
)
def test_etcd_error_names_inaccessible_path(folder: Path, words: list[str], message: str) -> None:
    client, peer = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
    urls = [f"--listen-client-urls={client}", f"--advertise-client-urls={client}", f"--listen-peer-urls={peer}"]
    found = last_error([*quorate_command(), *urls], [word.format(folder) for word in words], folder)
    assert found == message.replace("{}", str(folder))
    if words[0].startswith("--data-dir") and DENIED in message:
        advice = last_error([*quorate_command(), *urls], [words[0].format(folder)], folder, "advice")
        assert f"runs as user {os.geteuid()}:{os.getegid()}, and {folder}" in advice
        assert f"belongs to {folder.stat().st_uid}:" in advice


@pytest.mark.parametrize(
    ("command", "words", "message"),
    [
        (ETCDCTL, ["--cacert={}/secret", "get", "a"], f"open {{}}/secret: {DENIED}"),
        (ETCDCTL, ["--cert={}/file", "--key={}/secret", "get", "a"], f"open {{}}/secret: {DENIED}"),
        (
            ETCDCTL,
            ["snapshot", "save", "{}/closed/x"],
            f"could not open {{}}/closed/x.part (open {{}}/closed/x.part: {DENIED})",
        ),
        (ETCDUTL, ["snapshot", "status", "{}/secret"], f"open {{}}/secret: {DENIED}"),
        (
            ETCDUTL,
            ["defrag", "--data-dir={}/closed"],
            f"Failed to defragment etcd data[{{}}/closed] (stat {{}}/closed/member/snap/db: {DENIED})",
        ),
    ],
)
def test_etcdctl_and_etcdutl_errors_name_inaccessible_path(
    folder: Path, command: list[str], words: list[str], message: str
) -> None:
    found = last_error(command, [word.format(folder) for word in words], folder)
    assert found == message.replace("{}", str(folder))


@pytest.mark.parametrize("command", [ETCDCTL, ETCDUTL])
def test_closed_stdout_pipe_ends_command_with_sigpipe(command: list[str]) -> None:
    unread, pipe = os.pipe()
    os.close(unread)
    env = {"PATH": os.environ["PATH"], "PYTHONPATH": quorate_path() or str(Path(__file__).parents[3] / "src")}
    done = subprocess.run([*command, "help"], stdout=pipe, stderr=subprocess.PIPE, env=env, timeout=30, check=False)
    os.close(pipe)
    assert (done.returncode, done.stderr) == (-signal.SIGPIPE, b"")
