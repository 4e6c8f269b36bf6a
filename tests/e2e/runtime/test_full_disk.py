"""On a full disk, the member stops with a log line that names the file, and loses no acknowledged write.

Needs permission to mount a small tmpfs, and is skipped without it.
"""

import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import grpc
import pytest

from quorate.proto.rpc_pb2 import PutRequest, RangeRequest
from tests.support.cluster import metric_sum
from tests.support.oracle import Member
from tests.support.rpc import unary

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]

MEGABYTE = 1 << 20
SEGMENT = 64_000_000


class SmallDisk:
    """A mounted tmpfs."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def mount(self, size: int) -> None:
        command = ["mount", "-t", "tmpfs", "-o", f"size={size},mode=700", "none", str(self.path)]
        try:
            done = subprocess.run(command, capture_output=True, text=True, check=False)
        except FileNotFoundError:
            pytest.skip("there is no mount command")
        if done.returncode != 0:
            pytest.skip(f"cannot mount a small disk: {done.stderr.strip()}")

    def resize(self, size: int) -> None:
        subprocess.run(["mount", "-o", f"remount,size={size}", str(self.path)], check=True)

    def fill_leaving(self, free_bytes: int) -> Path:
        """Fill the disk until only `free_bytes` are left, and return the filler file."""
        found = os.statvfs(self.path)
        ballast = self.path / "ballast"
        with open(ballast, "wb") as file:
            os.posix_fallocate(file.fileno(), 0, found.f_bavail * found.f_frsize - free_bytes)
        return ballast


@pytest.fixture
def small(tmp_path: Path) -> Iterator[SmallDisk]:
    if os.geteuid() != 0:
        pytest.skip("mounting a small disk needs root")
    disk = SmallDisk(tmp_path / "small")
    disk.path.mkdir()
    yield disk
    subprocess.run(["umount", "-l", str(disk.path)], check=False, capture_output=True)


@pytest.fixture
def member(tmp_path: Path, small: SmallDisk) -> Iterator[Member]:
    """A member that is closed before the small disk is unmounted."""
    found = Member("quorate", str(tmp_path / "data"))
    yield found
    found.close()


def value_of(number: int, size: int) -> bytes:
    return (b"%08d" % number) * (size // 8)


def write_until_it_stops(member: Member, size: int, limit: int = 400) -> int:
    """Put values of `size` bytes until a put fails. Return the number of acknowledged puts."""
    with grpc.insecure_channel(member.endpoint) as channel:
        put = unary(channel, "KV/Put")
        for number in range(limit):
            try:
                put(PutRequest(key=b"k%08d" % number, value=value_of(number, size)), timeout=10)
            except grpc.RpcError:
                return number
    raise AssertionError("the disk was never full")


def check_no_data_loss(member: Member, acknowledged: int, size: int) -> None:
    with grpc.insecure_channel(member.endpoint) as channel:
        get = unary(channel, "KV/Range")
        for number in range(acknowledged):
            found = get(RangeRequest(key=b"k%08d" % number), timeout=10).kvs
            assert [kv.value for kv in found] == [value_of(number, size)], number
        # The write that was in flight when the member stopped may have been applied.
        count = get(RangeRequest(key=b"k", range_end=b"l", count_only=True), timeout=10).count
        assert acknowledged <= count <= acknowledged + 1
    assert member.etcdctl("put", "after", "x").stdout == "OK\n"


def wait_for_fatal_path(member: Member, start: int = 0) -> str:
    """Wait for the member to exit, and return the path in its only fatal log line."""
    assert member.process is not None
    assert member.process.wait(20) == 1
    lines = member.log()[start:].splitlines()
    fatal = [json.loads(line) for line in lines if '"fatal"' in line]
    assert len(fatal) == 1, lines[-5:]
    assert lines[-1].count('"fatal"') == 1, lines[-5:]
    assert "no space left on device" in fatal[0]["error"], fatal
    return str(fatal[0].get("path") or fatal[0]["error"])


@pytest.mark.tier("release")
def test_member_stops_without_data_loss_when_wal_disk_is_full(member: Member, small: SmallDisk) -> None:
    small.mount(SEGMENT + 10 * MEGABYTE)
    member.flags = [f"--wal-dir={small.path}/wal"]
    member.start()
    assert "failed to preallocate space when creating a new WAL" in member.log_tail(20_000)
    assert not list(small.path.glob("wal/*.tmp"))  # the partly allocated spare WAL segment was deleted
    acknowledged = write_until_it_stops(member, MEGABYTE)
    assert acknowledged > 50
    assert f"{small.path}/wal/" in wait_for_fatal_path(member)
    small.resize(4 * SEGMENT)
    member.start()
    check_no_data_loss(member, acknowledged, MEGABYTE)


def test_member_stops_without_data_loss_when_database_disk_is_full(member: Member, small: SmallDisk) -> None:
    small.mount(2 * SEGMENT + 40 * MEGABYTE)
    member.data_dir = f"{small.path}/data"
    member.start()
    ballast = small.fill_leaving(4 * MEGABYTE)
    acknowledged = write_until_it_stops(member, MEGABYTE // 8)
    assert acknowledged > 8
    assert wait_for_fatal_path(member).endswith("member/snap/db")
    size = Path(member.log_path).stat().st_size
    # While the disk is still full, a restart fails without corrupting the data.
    member.start(wait=False)
    assert wait_for_fatal_path(member, size).startswith(str(small.path))
    ballast.unlink()
    member.start()
    check_no_data_loss(member, acknowledged, MEGABYTE // 8)


def test_first_start_fails_on_full_disk_and_succeeds_after_resize(member: Member, small: SmallDisk) -> None:
    small.mount(20 * MEGABYTE)
    member.data_dir = f"{small.path}/data"
    member.start(wait=False)
    assert f"{small.path}/data/member/wal" in wait_for_fatal_path(member)
    small.resize(4 * SEGMENT)
    member.start()
    check_no_data_loss(member, 0, 0)


def test_member_with_automatic_features_restarts_and_serves_on_a_full_disk(member: Member, small: SmallDisk) -> None:
    """As after a migration from upstream etcd, none of the files that only Quorate writes exists yet."""
    small.mount(SEGMENT + 10 * MEGABYTE)
    member.data_dir = f"{small.path}/data"
    member.start()
    for _ in range(5):
        member.etcdctl("put", "k", "x" * 50_000)
    member.etcdctl("compact", "6", "--physical")  # leaves free pages in the database
    member.stop()
    Path(member.data_dir, "member/snap/history").unlink()
    (small.path / "backup").mkdir()
    small.fill_leaving(0)
    member.flags = ["--auto-membership", "--autopilot", f"--audit-log={small.path}/audit/log"]
    member.flags += [f"--backup-url={small.path}/backup"]
    member.start()
    assert member.etcdctl("put", "after", "x").stdout == "OK\n"
    member.wait_for_log("failed to update member/auto-membership")
    assert metric_sum(member, "quorate_volume_free_bytes") == 0
    assert metric_sum(member, "quorate_volume_size_bytes") == shutil.disk_usage(small.path).total
