"""`etcdctl snapshot save` handles different destinations: files, symlinks, pipes and full disks."""

import hashlib
import os
import resource
import subprocess
import sys
from pathlib import Path

import pytest

from quorate.client import BlockingClient
from quorate.testing import EmbeddedMember
from tests.support.oracle import environment

ETCDCTL = [sys.executable, "-m", "quorate.cli.etcdctl.main"]


def save(member: EmbeddedMember, path: object, bytes_left: int = resource.RLIM_INFINITY) -> tuple[int, bytes, str]:
    """Return the exit code, what went to stdout, and the last line of stderr."""
    done = subprocess.run(
        [*ETCDCTL, f"--endpoints={member.endpoint}", "snapshot", "save", str(path)],
        capture_output=True,
        check=False,
        env=environment(None),
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (bytes_left, bytes_left)),
    )
    return done.returncode, done.stdout, done.stderr.decode().splitlines()[-1]


def has_valid_checksum(data: bytes) -> bool:
    return hashlib.sha256(data[:-32]).digest() == data[-32:]


@pytest.mark.tier("ci")
def test_write_and_rename_errors_name_the_snapshot_file(etcd: EmbeddedMember, tmp_path: Path) -> None:
    path = tmp_path / "s.db"
    reason = f"Error: could not write snapshot: write {path}.part: file too large"
    assert save(etcd, path, 5000) == (5, b"", reason)
    path.mkdir()
    reason = f"Error: could not rename {path}.part to {path} (rename {path}.part {path}: file exists)"
    assert save(etcd, path) == (5, b"", reason)
    assert list(tmp_path.iterdir()) == [path]


@pytest.mark.tier("ci")
def test_snapshot_saved_to_stdout_is_not_mixed_with_messages(etcd: EmbeddedMember) -> None:
    code, data, last = save(etcd, "/proc/self/fd/1")
    assert (code, has_valid_checksum(data), last[:14]) == (0, True, "Server version")


def test_snapshot_is_written_through_fifo_or_symlink_without_replacing_it(
    etcd_client: BlockingClient, tmp_path: Path
) -> None:
    copy, link, pipe, target = paths = [tmp_path / name for name in ("copy", "link", "pipe", "target")]
    os.mkfifo(pipe)
    link.symlink_to(target)
    with copy.open("wb") as output, subprocess.Popen(["cat", pipe], stdout=output) as reader:
        try:
            size = etcd_client.snapshot(pipe)
            reader.wait(20)
        finally:
            reader.kill()
    data = copy.read_bytes()
    assert (len(data), has_valid_checksum(data), pipe.is_fifo()) == (size, True, True)
    etcd_client.snapshot(link)
    assert (link.is_symlink(), has_valid_checksum(target.read_bytes())) == (True, True)
    assert sorted(tmp_path.iterdir()) == paths


@pytest.mark.skipif(not os.path.exists("/dev/full"), reason="needs Linux's /dev/full")
def test_disk_full_error_names_the_snapshot_file(etcd_client: BlockingClient, tmp_path: Path) -> None:
    link = tmp_path / "full"  # Use a symlink, so that a bug that replaces the destination cannot replace /dev/full.
    link.symlink_to("/dev/full")
    with pytest.raises(OSError, match=f"No space left on device: '{link}'"):
        etcd_client.snapshot(link)
    assert link.is_symlink()
