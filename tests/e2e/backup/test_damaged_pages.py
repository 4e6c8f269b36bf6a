"""The offline tools and the backup agent refuse damaged pages, even in a file whose SHA-256 matches."""

import hashlib
import re
import signal
from compression import zstd
from pathlib import Path
from types import SimpleNamespace

import pytest

from quorate.client import BlockingClient
from quorate.ops.backup.errors import DamagedError
from quorate.ops.backup.replay import open_snapshot
from quorate.ops.backup.scratch import Scratch
from tests.compat.interchange.checksums import verified
from tests.compat.members import SingleMember, copy_sparse, running_single
from tests.e2e.backup.harness import AgentProcess, backing_up, content_of_file, fails, quorate, succeeds
from tests.e2e.backup.keys import fill
from tests.e2e.corruption.directories import bucket_flag
from tests.support.oracle import QUORATE_ETCDUTL, run
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

DB = "data/member/snap/db"
GOOD, BAD = b"balance=100", b"balance=900"  # differ in one bit
MISMATCH = r'page \d+: checksum mismatch in revision \d+/0 of the key "/account"'
LOST_FLAG = "b'authUsers' at the top level is not a bucket"


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A data directory, a snapshot and an archive, all from etcd, so without checksums."""
    folder = tmp_path_factory.mktemp("etcd")
    with running_single("3.5", str(folder / "data")) as member, BlockingClient(member.endpoint, timeout_s=30) as client:
        fill(client, [f"/before/{number}" for number in range(100)], "x" * 200)
        client.put("/account", GOOD)
        fill(client, [f"/later/{number}" for number in range(100)], "x" * 200)
        assert member.etcdctl("user", "add", "alice:secret").returncode == 0
        client.snapshot(str(folder / "snapshot.db"))
        with backing_up(folder / "archive", member.endpoint) as agent:
            agent.settle()
        member.stop()
    return folder


@pytest.fixture
def folder(files: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The working directory, with a copy of `files`."""
    monkeypatch.chdir(copy_sparse(files, tmp_path))
    return tmp_path


def etcdutl(words: str, status: int = 0) -> str:
    done = run(*QUORATE_ETCDUTL, *words.split())
    assert done.returncode == status, done.stdout + done.stderr
    return done.stdout + done.stderr


def with_digest(database: bytes) -> bytes:
    return database + hashlib.sha256(database).digest()


def damaged(folder: Path, damage: str) -> bytes:
    """Return a database with a changed value in a protected page, or with a lost bucket flag."""
    if damage == "value":
        succeeds("restore", "archive", "--output=protected.db")
        return (folder / "protected.db").read_bytes()[:-32].replace(GOOD, BAD)
    content = bytearray((folder / "snapshot.db").read_bytes()[:-32])
    content[bucket_flag(bytes(content), b"authUsers")] = 0
    return bytes(content)


def assert_names_damage(text: str, damage: str, path: str, content: bytes) -> None:
    assert path in text
    if damage == "flag":
        assert LOST_FLAG in text
        return
    assert re.search(MISMATCH, text), text
    assert int(re.findall(r"(?:offset|byte) (\d+)", text)[0]) // 4096 == content.index(BAD) // 4096


def test_every_page_that_the_tools_write_has_checksums(folder: Path) -> None:
    before = verified(folder / DB)
    assert before.unprotected == before.size
    assert "has no checksums" in quorate("export", "/account", f"--from={DB}").stderr
    etcdutl("migrate --data-dir=data --target-version=3.6")
    after = verified(folder / DB)
    assert after.unprotected < after.size
    etcdutl("defrag --data-dir=data")
    assert verified(folder / DB).unprotected == 0
    etcdutl("migrate --data-dir=data --target-version=3.7")
    succeeds("restore", "archive", "--output=restored.db")
    succeeds("restore", "archive", "--data-dir=restored")
    for path in (DB, "restored.db", "restored/member/snap/db"):
        assert verified(folder / path).unprotected == 0, path


@pytest.mark.parametrize("damage", ["value", "flag"])
def test_commands_refuse_a_damaged_snapshot_file(folder: Path, damage: str) -> None:
    content = damaged(folder, damage)
    for stored, flags in ((with_digest(content), ""), (content, "--skip-hash-check")):
        (folder / "bad.db").write_bytes(stored)
        for text in (
            etcdutl("verify bad.db", 2),
            etcdutl("snapshot status bad.db", 1),
            etcdutl("hashkv bad.db", 1),
            etcdutl(f"snapshot restore bad.db --data-dir=new {flags}", 1).partition("Error: ")[2],
            fails("restore", "bad.db", "--data-dir=new", *flags.split()),
            fails("export", "/later/1", "--from=bad.db"),
        ):
            assert_names_damage(text, damage, "bad.db", content)
        assert not (folder / "new").exists()


@pytest.mark.parametrize("damage", ["value", "flag"])
def test_commands_refuse_a_damaged_data_directory_and_leave_it_unchanged(folder: Path, damage: str) -> None:
    (folder / DB).write_bytes(content := damaged(folder, damage))
    names = sorted((folder / DB).parent.iterdir())
    for words in ("verify", "defrag", "migrate --target-version=3.6 --force", "backup --with-v3 --backup-dir=copy"):
        assert_names_damage(etcdutl(f"{words} --data-dir=data", 2 if words == "verify" else 1), damage, DB, content)
        assert ((folder / DB).read_bytes(), sorted((folder / DB).parent.iterdir())) == (content, names)


@pytest.mark.parametrize(("is_last", "error"), [(False, "element data"), (True, "after the last element")])
def test_defrag_does_not_give_checksums_to_a_value_of_the_wrong_size(folder: Path, is_last: bool, error: str) -> None:
    content = bytearray((folder / "snapshot.db").read_bytes()[:-32])
    page = content.index(GOOD) // 4096 * 4096
    content[page + 28 + 16 * (content[page + 10] - 1) * is_last] -= 1  # the size of the page's first or last value
    (folder / DB).write_bytes(content)
    assert re.search(f"{error}.*quorate recover", etcdutl("defrag --data-dir=data", 1))


@pytest.mark.parametrize("damage", ["value", "flag"])
def test_agent_does_not_archive_what_etcd_streams_from_a_damaged_file(folder: Path, damage: str) -> None:
    etcdutl("defrag --data-dir=data")
    member = SingleMember("3.5", str(folder / "data"))
    agent = AgentProcess(folder / "second", member.endpoint)
    try:
        member.start()
        with BlockingClient(member.endpoint, timeout_s=30) as client:
            client.snapshot("committed.db")  # makes etcd commit the writes of its start
        intact = (folder / DB).read_bytes()
        at = intact.index(GOOD) + GOOD.index(b"1") if damage == "value" else bucket_flag(intact, b"authUsers")
        overwrite(folder / DB, at, b"9" if damage == "value" else b"\0")
        agent.start()
        until(lambda: "sent a corrupt snapshot" in agent.log, 60, lambda: agent.log)
        error = next(line for line in agent.log.replace("\\", "").splitlines() if "sent a corrupt" in line)
        assert member.endpoint in error
        assert re.search(MISMATCH if damage == "value" else LOST_FLAG, error)
        assert not agent.history().snapshots
        if damage == "value":  # etcd has moved the page with the flag by now
            overwrite(folder / DB, at, intact[at : at + 1])
            agent.wait(lambda history: history.snapshots)
    finally:
        agent.stop(signal.SIGKILL)
        member.close()


def overwrite(path: Path, at: int, new: bytes) -> None:
    with path.open("r+b") as file:
        file.seek(at)
        file.write(new)


def test_snapshot_of_an_earlier_agent_is_verified_before_it_becomes_a_base(folder: Path) -> None:
    (folder / "bad.db").write_bytes(with_digest(damaged(folder, "value")))
    with open(folder / "bad.db", "rb") as file, pytest.raises(DamagedError, match="checksum mismatch"):
        open_snapshot(file, SimpleNamespace(name="bad.db"), Scratch())


@pytest.mark.parametrize("damage", ["value", "flag"])
def test_damaged_snapshot_that_an_earlier_agent_has_archived_is_not_restored(folder: Path, damage: str) -> None:
    content = damaged(folder, damage)
    (good,) = folder.glob("archive/*/snapshots/*")
    packed = zstd.compress(with_digest(content))
    bad = good.with_name(f"{good.name.rpartition('-')[0]}-{hashlib.sha256(packed).hexdigest()[:16]}.db.zst")
    bad.write_bytes(packed)
    done = quorate("backup", "verify", "archive")
    assert done.returncode == 1
    assert_names_damage(done.stdout + done.stderr, damage, bad.name, content)
    succeeds("restore", "archive", "--output=restored.db")  # from the intact snapshot
    assert content_of_file(folder / "restored.db").keys[b"/account"].value == GOOD
    good.unlink()
    assert_names_damage(fails("restore", "archive", "--data-dir=new"), damage, bad.name, content)
