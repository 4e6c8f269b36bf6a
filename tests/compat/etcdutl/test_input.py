"""etcdutl accepts compressed snapshots, equivalent forms of a peer URL, and directories that hold only lost+found."""

import gzip
import io
import lzma
import socket
import tarfile
import tempfile
from collections.abc import Callable
from compression import zstd
from pathlib import Path

import pytest

from quorate.base.dns import Names
from quorate.interfaces import NullLog
from quorate.ops.backup.compressed import SnapshotDisk
from quorate.ops.offline.files import BackupError
from quorate.ops.offline.restore import RestoreOptions, restore
from quorate.runtime.disk import OsDisk
from quorate.runtime.resolve import resolve_host
from quorate.server.boot.url_compare import difference, no_address
from tests.compat.etcdutl.comparison import Pair, quorate
from tests.support.oracle import QUORATE_ETCDUTL, run

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]

Compress = Callable[[bytes], bytes]
FORMATS: dict[str, Compress] = {"gzip": gzip.compress, "zstd": zstd.compress}


@pytest.fixture
def pair(tmp_path: Path) -> Pair:
    return Pair(tmp_path)


@pytest.mark.parametrize("kind", FORMATS)
def test_every_command_reads_a_compressed_snapshot(pair: Pair, kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    content, folder, scratch = pair.snapshot(), pair.folders["quorate"], pair.base / "scratch"
    scratch.mkdir()
    monkeypatch.setenv("TMPDIR", str(scratch))
    # Build the file from two concatenated compressed streams, as parallel compression tools do.
    pair.put("packed", FORMATS[kind](content[:5000]) + FORMATS[kind](content[5000:]))
    for words in (["snapshot", "status"], ["hashkv"], ["verify"]):
        plain, packed = quorate(folder, *words, "snap.db"), quorate(folder, *words, "packed")
        assert (packed.code, packed.stdout.replace(b"packed", b"snap.db")) == (0, plain.stdout)
    for name in ("snap.db", "packed"):
        assert quorate(folder, "snapshot", "restore", name, f"--data-dir={name}.d").code == 0
    assert (folder / "packed.d/member/snap/db").read_bytes() == (folder / "snap.db.d/member/snap/db").read_bytes()
    assert list(scratch.iterdir()) == []


@pytest.mark.parametrize("kind", FORMATS)
def test_truncated_or_corrupt_compressed_snapshot_is_rejected(pair: Pair, kind: str) -> None:
    packed, folder = FORMATS[kind](pair.snapshot()), pair.folders["quorate"]
    pair.put("truncated", packed[:-3])
    pair.put("corrupt", packed[:4] + b"\xff" * 60 + packed[64:])
    for name in ("truncated", "corrupt"):
        problem = f"the {kind}-compressed file is {name}"
        restored = quorate(folder, "snapshot", "restore", name, "--data-dir=d", "--skip-hash-check")
        assert (restored.code, problem in restored.errors) == (1, True)
        assert not (folder / "d").exists()
        verified = quorate(folder, "verify", name)
        assert (verified.code, problem in verified.stdout.decode()) == (2, True)


def test_error_names_unsupported_archive_format(tmp_path: Path) -> None:
    tar, path = io.BytesIO(), tmp_path / "backup"
    with tarfile.open(fileobj=tar, mode="w:gz") as archive:
        archive.addfile(tarfile.TarInfo("snap.db"))
    for content, name in ((tar.getvalue(), "a tar archive"), (lzma.compress(b"a"), "xz data")):
        path.write_bytes(content)
        with pytest.raises(BackupError, match=f"contains {name}; extract"):
            SnapshotDisk(str(path), 0).open(str(path), read_only=True)


def test_unusable_temporary_directory_error_suggests_setting_tmpdir(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "backup.gz"
    path.write_bytes(gzip.compress(bytes(16) + b"\xed\xda\x0c\xed"))
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))
    with pytest.raises(BackupError, match="set TMPDIR"):
        SnapshotDisk(str(path), 0).open(str(path), read_only=True)


@pytest.mark.parametrize("compress", [bytes, *FORMATS.values()])
def test_wrong_kind_of_file_is_refused_before_it_is_copied(tmp_path: Path, compress: Compress) -> None:
    (tmp_path / "dump").write_bytes(compress(b"INSERT INTO t VALUES (1);\n" * 400_000))
    restore = ("snapshot", "restore", str(tmp_path / "dump"), f"--data-dir={tmp_path}/d", "--skip-hash-check")
    done = run("prlimit", "--fsize=100000", *QUORATE_ETCDUTL, *restore)
    assert (done.returncode, "not an etcd snapshot" in done.stderr) == (1, True), done.stderr


def test_restore_accepts_data_dir_that_holds_only_lost_and_found(pair: Pair) -> None:
    pair.snapshot()
    pair.put("bad.db", b"hello")
    folder = pair.folders["quorate"]
    (folder / "volume/lost+found").mkdir(parents=True)
    assert quorate(folder, "snapshot", "restore", "bad.db", "--data-dir=volume").code == 1
    assert quorate(folder, "snapshot", "restore", "snap.db", "--data-dir=volume").code == 0
    assert sorted(each.name for each in (folder / "volume").iterdir()) == ["lost+found", "member"]
    assert "not empty" in quorate(folder, "snapshot", "restore", "snap.db", "--data-dir=volume").errors


def test_restore_accepts_wal_dir_that_holds_only_lost_and_found(pair: Pair) -> None:
    class FailingDisk(OsDisk):
        def rename(self, old: str, new: str) -> None:
            if new.endswith("/member"):  # Fail the last step of the restore, after the WAL was written.
                raise OSError("injected")
            super().rename(old, new)

    pair.snapshot()
    folder = pair.folders["quorate"]
    (folder / "wal/lost+found").mkdir(parents=True)
    options = RestoreOptions(str(folder / "snap.db"), data_dir=str(folder / "d"), wal_dir=str(folder / "wal"))
    with pytest.raises(OSError, match="injected"):
        restore(FailingDisk(), options, NullLog())
    assert [each.name for each in (folder / "wal").iterdir()] == ["lost+found"]
    restore(OsDisk(), options, NullLog())
    assert quorate(folder, "verify", "--data-dir=d", "--wal-dir=wal").code == 0
    assert (folder / "wal/lost+found").is_dir()


# The address that the system prefers, as upstream does. With Docker's hosts file, it can be that of IPv6.
LOOPBACK = "[::1]" if socket.getaddrinfo("localhost", None)[0][0] == socket.AF_INET6 else "127.0.0.1"


@pytest.mark.parametrize(
    ("advertised", "listed", "code"),
    [
        ("[::1]:2380", "[0:0:0:0:0:0:0:1]:2380", 0),
        ("[2001:DB8::1]:2380", "[2001:db8:0::1]:2380", 0),
        ("127.0.0.1:2380", "[::ffff:127.0.0.1]:2380", 0),
        ("127.0.0.1:2380", "127.0.0.1:02380", 0),
        # "LOCALHOST" is resolved, so it matches its address. Lower-case "localhost" is never resolved, so it does not.
        pytest.param(f"{LOOPBACK}:2380", "LOCALHOST:2380", 0, id="resolved"),
        ("127.0.0.1:2380", "localhost:2380", 1),
        ("[::1]:2380", "[0::2]:2380", 1),
    ],
)
def test_restore_compares_equivalent_peer_urls_as_upstream_does(
    pair: Pair, advertised: str, listed: str, code: int
) -> None:
    pair.snapshot()
    flags = [f"--initial-advertise-peer-urls=http://{advertised}", f"--initial-cluster=default=http://{listed}"]
    found = pair.run("snapshot", "restore", "snap.db", "--bump-revision=0", *flags)
    assert [(each.code, each.errors) for each in found] == [(code, found[1].errors)] * 2
    members = [[fields for _, message, fields in each.log if message == "added member"] for each in found]
    assert members[0] == members[1]


@pytest.mark.parametrize(
    ("address", "equal"), [("192.0.2.1", True), ("[2001:db8::1]", True), ("192.0.2.2", False), ("[2001:db8::2]", False)]
)
def test_name_equals_its_first_address_of_either_family(address: str, equal: bool, monkeypatch) -> None:
    found = ["192.0.2.1", "192.0.2.2", "2001:db8::1", "2001:db8::2"]
    monkeypatch.setattr(Names, "addresses", lambda _, host: found if host == "name.test" else [host])
    assert (difference([f"http://{address}:1"], ["http://name.test:1"], resolve_host) == "") == equal


def test_equal_peer_urls_need_no_dns_lookup() -> None:
    urls = ["http://name.test:1", "http://[::1]:1"]
    assert difference(urls, ["http://[0::1]:1", "http://name.test:1"], no_address) == ""
