"""The snapshot status and restore functions, compared with upstream's etcdutl."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path

import pytest

from quorate.errors import CorruptError
from quorate.interfaces import Log, NullLog
from quorate.ops.offline.files import BackupError
from quorate.ops.offline.restore import RestoreOptions, restore
from quorate.ops.offline.status import snapshot_status
from quorate.runtime.disk import OsDisk
from quorate.storage.snapfile import decode_snap
from tests.compat.offline.history import UTL, records, saved
from tests.support.oracle import old_real

pytestmark = [pytest.mark.process, pytest.mark.oracle]
DISK, QUIET = OsDisk(), NullLog()
THREE = "a=http://localhost:11,b=http://localhost:12,c=http://localhost:13,c=http://localhost:14"


class Notes(Log):
    """Keeps the messages."""

    def __init__(self) -> None:
        self.warnings: list[str] = []

    def info(self, caller: str, msg: str, **fields: object) -> None:
        pass

    def warn(self, caller: str, msg: str, **fields: object) -> None:
        self.warnings.append(f"{msg}: {fields}")


def real_status(path: Path) -> dict[str, int | str]:
    done = subprocess.run([UTL, "snapshot", "status", str(path), "-w", "json"], check=True, capture_output=True)
    found: dict[str, int | str] = json.loads(done.stdout)
    return found


def our_status(path: Path) -> dict[str, int | str]:
    notes = Notes()
    status = snapshot_status(DISK, str(path), notes)
    assert notes.warnings == []
    return {
        "hash": status.hash,
        "revision": status.revision,
        "totalKey": status.total_key if old_real() else status.live_keys,
        "totalSize": status.total_size,
        **({} if old_real() else {"version": status.version}),
    }


@pytest.mark.parametrize("kind", ["quorate", "upstream"])
def test_status_says_what_the_real_tool_says(kind: str) -> None:
    path, view = saved(kind)
    assert our_status(path) == real_status(path)
    status = snapshot_status(DISK, str(path), QUIET)
    assert (status.revision, status.live_keys, status.version) == (
        view.revision,
        len(view.kvs),
        "" if kind == "upstream" and old_real() else "3.7.0",
    )


@pytest.mark.parametrize("kind", ["quorate", "upstream"])
@pytest.mark.parametrize(("name", "cluster", "urls"), [
    ("default", "default=http://localhost:2380", "http://localhost:2380"),
    ("b", THREE, "http://localhost:12"),
    ("c", THREE, "http://localhost:14,http://localhost:13"),
])  # fmt: skip
def test_a_restored_directory_is_the_one_that_the_real_tool_makes(
    tmp_path: Path, kind: str, name: str, cluster: str, urls: str
) -> None:
    path, _ = saved(kind)
    quorate, upstream = tmp_path / "quorate", tmp_path / "upstream"
    options = RestoreOptions(str(path), name, str(quorate), "", cluster, "token", urls.split(","))
    restore(DISK, options, QUIET)
    flags = [f"--name={name}", f"--initial-cluster={cluster}", "--initial-cluster-token=token"]
    flags += [f"--initial-advertise-peer-urls={urls}", f"--data-dir={upstream}"]
    subprocess.run([UTL, "snapshot", "restore", str(path), *flags], check=True, capture_output=True)
    seen = {str(each.relative_to(quorate)) for each in quorate.rglob("*")}
    assert seen == {str(each.relative_to(upstream)) for each in upstream.rglob("*")}
    for log in (each for each in seen if each.endswith(".wal")):
        assert records(quorate / log) == records(upstream / log)
    for snap in (each for each in seen if each.endswith(".snap")):
        assert stored((quorate / snap).read_bytes()) == stored((upstream / snap).read_bytes())
    found = real_status(quorate / "member/snap/db")
    wanted = real_status(upstream / "member/snap/db")
    assert {**found, "totalSize": 0} == {**wanted, "totalSize": 0}
    for each in quorate.rglob("*"):
        assert each.stat().st_mode == (upstream / each.relative_to(quorate)).stat().st_mode, each


def stored(content: bytes) -> tuple[str, bytes]:
    """Return the configuration and the store of a .snap file, without its counters."""
    snapshot = decode_snap(content)
    data = snapshot.data or b""
    if old_real():
        data = data.partition(b'"Stats"')[0]
    else:  # which adds the members in an order of chance, and tells it
        data = re.sub(rb'"(Created|Modified)Index":\d+', b"", data.partition(b'"WatcherHub"')[0])
    return repr((snapshot.index, snapshot.term, snapshot.conf_state)), data


def refused(path: Path, target: Path, **more: object) -> str:
    options = RestoreOptions(str(path), data_dir=str(target), **more)  # type: ignore[arg-type]
    with pytest.raises((BackupError, CorruptError)) as caught:
        restore(DISK, options, QUIET)
    assert not target.exists()
    return str(caught.value)


def test_what_is_refused_leaves_nothing_behind(tmp_path: Path) -> None:
    path, _ = saved("quorate")
    content = path.read_bytes()
    damaged, target = tmp_path / "damaged.db", tmp_path / "restored"
    damaged.write_bytes(content[:-32])
    assert refused(damaged, target) == "snapshot missing hash but --skip-hash-check=false"
    damaged.write_bytes(content[:5000] + b"\xff" + content[5001:])
    assert refused(damaged, target).startswith("expected sha256 [")
    damaged.write_bytes(content[: 4 * 4096])
    assert "the file is truncated" in refused(damaged, target, skip_hash_check=True)
    pages = bytearray(content[:-32])
    pages[4096 * 2 : 4096 * 3], pages[4096 * 3 : 4096 * 4] = pages[4096 * 3 : 4096 * 4], pages[4096 * 2 : 4096 * 3]
    damaged.write_bytes(pages)
    assert "has the wrong ID" in refused(damaged, target, skip_hash_check=True)
    assert refused(path, target, bump_revision=1) == "--mark-compacted required if --revision-bump > 0"
    assert "is too large: the maximum" in refused(path, target, bump_revision=1 << 63, mark_compacted=True)


def test_status_warns_about_a_checksum_mismatch(tmp_path: Path) -> None:
    path, _ = saved("quorate")
    content = bytearray(path.read_bytes())
    content[-1] ^= 1
    damaged = tmp_path / "damaged.db"
    damaged.write_bytes(content)
    notes = Notes()
    snapshot_status(DISK, str(damaged), notes)
    assert len(notes.warnings) == 1
    assert "SHA-256 checksum mismatch" in notes.warnings[0]


def test_paths_are_cleaned(tmp_path: Path) -> None:
    path, _ = saved("quorate")
    restore(DISK, RestoreOptions(str(path), data_dir=f"{tmp_path}/x/../y", wal_dir=f"{tmp_path}/x/../wal/"), QUIET)
    assert sorted(each.name for each in tmp_path.iterdir()) == ["wal", "y"]
    assert sorted(each.name for each in (tmp_path / "y/member").iterdir()) == ["snap"]
