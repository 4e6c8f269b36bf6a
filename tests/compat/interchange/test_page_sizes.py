"""bbolt gives a new database the kernel's page size, which is 16 or 64 KiB on many ARM64 machines."""

import struct
from contextlib import closing
from pathlib import Path

import pytest

from quorate.client import BlockingClient
from quorate.interfaces import NullLog
from quorate.runtime.disk import OsDisk
from quorate.storage.bolt import Db
from tests.compat.members import SingleMember
from tests.support.oracle import QUORATE_ETCDUTL, Member, run, upstream_binary

pytestmark = [pytest.mark.process, pytest.mark.tier("release")]


def page_size_of(database: Path) -> int:
    with database.open("rb") as file:
        return struct.unpack("<24xI", file.read(28))[0]


def write(member: Member, page_size: int) -> None:
    """Fill several leaf pages and overflow pages, and free some of them."""
    with BlockingClient(member.endpoint, timeout_s=60) as client:
        for number, size in enumerate([1, page_size // 5, page_size - 100, 3 * page_size] * 10):
            client.put(f"{number}/{member.kind}", bytes([number]) * size)
        client.compact(client.delete("1", prefix=True).header.revision, physical=True)
        client.put("last", member.kind)


def content(member: Member) -> tuple[object, ...]:
    with BlockingClient(member.endpoint, timeout_s=60) as client:
        return client.hash_kv().hash, list(client.scan("", prefix=True))


@pytest.mark.parametrize("page_size", [16 << 10, 64 << 10])
def test_database_with_large_pages_moves_between_upstream_and_quorate(page_size: int, tmp_path: Path) -> None:
    database, snapshot = tmp_path / "data/member/snap/db", tmp_path / "snapshot.db"
    database.parent.mkdir(parents=True)
    Db.open(OsDisk(), str(database), NullLog(), page_size=page_size).close()  # bbolt keeps an existing file's page size

    def switch_to(kind: str, folder: str = "data") -> None:
        before = content(member)
        member.stop()
        member.kind, member.data_dir = kind, str(tmp_path / folder)
        path = Path(member.data_dir, "member/snap/db")
        assert page_size_of(path) == page_size
        done = run(upstream_binary("etcdutl"), "snapshot", "status", str(path))  # includes bbolt's consistency check
        assert done.returncode == 0, done.stderr
        assert content(member.start()) == before

    with closing(SingleMember("3.7", str(tmp_path / "data"))) as member:
        write(member.start(), page_size)
        switch_to("quorate")
        write(member, page_size)
        switch_to("3.7")
        switch_to("quorate")
        with BlockingClient(member.endpoint, timeout_s=60) as client:
            client.defragment()
            client.snapshot(snapshot)
        switch_to("3.7")
        done = run(
            *QUORATE_ETCDUTL,
            "snapshot",
            "restore",
            str(snapshot),
            f"--data-dir={tmp_path}/restored",
            "--bump-revision=0",
        )
        assert done.returncode == 0, done.stderr
        switch_to("3.7", "restored")
