"""`quorate undo --from FILE` and `quorate export --from FILE`, with the snapshots of each version of etcd."""

import json
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from quorate.client import BlockingClient
from quorate.ops.backup.scratch import Scratch
from quorate.ops.backup.undo import sorter
from tests.e2e.backup.exports import revert
from tests.e2e.backup.harness import fails, member_flags, quorate, succeeds, undo
from tests.e2e.backup.keys import content, fill
from tests.support.oracle import QUORATE_ETCDUTL, Member, run, running, upstream_binary

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

KINDS = ["quorate", "3.4", *[pytest.param(each, marks=pytest.mark.tier("release")) for each in ("3.5", "3.6", "3.7")]]
NO_CLUSTER = "--endpoints=unix:none"


def save(member: Member, path: Path) -> Path:
    assert member.etcdctl("snapshot", "save", str(path)).returncode == 0
    path.chmod(0o400)
    return path


@pytest.fixture(scope="module")
def snapshot(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A file from etcd. Its pages have no checksums, so damage reaches the checks of its records."""
    with running("3.5") as member, BlockingClient(member.endpoint, timeout_s=30) as client:
        fill(client, [f"/app/{number:03}" for number in range(300)], "VALUE" * 20)
        return save(member, tmp_path_factory.mktemp("snapshot") / "snapshot.db")


@pytest.mark.parametrize("kind", KINDS)
def test_export_and_undo_read_every_revision_that_a_snapshot_has(kind: str, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(sorter, "RUN_BYTES", 20_000)
    with running(kind) as member, BlockingClient(member.endpoint, timeout_s=30) as client:
        fill(client, [f"/app/{number}" for number in range(300)] + ["/apple"], '{"a": 1}')
        oldest = client.delete("/app/1", prefix=True).header.revision
        client.compact(oldest)
        client.put(b"/app/\xff", b"\0" * 9000)
        client.put("/app/leased", "x", lease=client.lease_grant(600).ID)
        client.delete("/app/2")
        newest = fill(client, ["/app/1", "/app/3"], "new")
        file, before = save(member, tmp_path / "snapshot.db"), content(client, "/app/")
        saved, source = file.read_bytes(), f"--from={file}"
        for words in (["--prefix=/app/"], ["/app/2"], ["--all-keys"]):
            for revision in ([], *([f"--revision={each}"] for each in range(oldest, newest + 1))):
                live = quorate("export", *words, *revision, f"--endpoints={member.endpoint}")
                read = quorate("export", *words, *revision, source, NO_CLUSTER)
                assert (read.returncode, read.stdout, read.stderr) == (0, live.stdout, live.stderr)
        for revision in (oldest - 1, newest + 1):
            assert f"from {oldest} to {newest}" in fails("export", "--all-keys", source, f"--revision={revision}")

        client.delete("/app", prefix=True)
        client.compact(fill(client, ["/app/later"]))
        after = content(client)
        output = succeeds(*undo(member, "--prefix=/app/", source, "--yes"))
        assert f"has revision {newest}, and these members: m1 ({client.status().header.member_id:x})" in output
        assert (content(client), file.read_bytes()) == (before, saved)
        assert "--from" not in output.splitlines()[-1]
        revert(output)
        assert content(client) == after


def test_undo_needs_a_flag_for_a_snapshot_from_before_a_restore_and_never_reads_the_cluster(tmp_path: Path) -> None:
    with running("quorate") as member:
        with BlockingClient(member.endpoint, timeout_s=30) as client:
            client.put("/app/db", "first")
            older = save(member, tmp_path / "older.db")
            revision = client.put("/app/db", "lost").header.revision
        command = undo(member, "--prefix=/app/", f"--from={save(member, tmp_path / 'newer.db')}", "--yes")
        for name, flags, error in (
            ("m1", [], "is already at revision"),
            ("m1", ["--initial-cluster-token=new"], "none of the members"),
            ("other", [], "none of the members"),  # with the same ID
        ):
            member.stop()
            member.name = name
            shutil.rmtree(member.data_dir)
            assert not run(
                *QUORATE_ETCDUTL, "snapshot", "restore", str(older), "--bump-revision=0", *member_flags(member), *flags
            ).returncode
            with BlockingClient(member.start().endpoint, timeout_s=30) as client:
                assert error in fails(*command)
                assert client.put("/app/db", "other").header.revision == revision
                found = json.loads(succeeds(*command, "--allow-other-cluster", "-w", "json"))
                assert (found["source"], found["snapshot"]["revision"]) == ("snapshot", revision)
                assert content(client) == {b"/app/db": (b"lost", 0)}


@pytest.mark.parametrize("kind", KINDS)
def test_user_without_the_root_role_brings_back_a_prefix(kind: str, tmp_path: Path) -> None:
    with running(kind) as member, BlockingClient(member.endpoint, timeout_s=30) as client:
        client.put("/app/db", "kept")
        file = save(member, tmp_path / "snapshot.db")
        client.delete("/app/db")
        for line in (
            *("user add root:r", "user grant-role root root", "user add app:a", "role add app"),
            *("role grant-permission app readwrite /app/ --prefix", "user grant-role app app", "auth enable"),
        ):
            assert member.etcdctl(*line.split()).returncode == 0
        assert "Recreated 1 key" in succeeds(*undo(member, "--prefix=/app/", f"--from={file}", "--user=app:a", "--yes"))


def test_database_is_read_only_while_its_member_is_stopped() -> None:
    with running("quorate") as member:
        command = ("export", "key", f"--from={member.data_dir}/member/snap/db")
        assert "is in use" in fails(*command)
        assert command[2] in fails("export", "key", f"--from={member.data_dir}")
        for value in ("one", "two", "three"):  # the current meta page alternates
            assert member.etcdctl("put", "key", value).returncode == 0
            member.stop()
            done = quorate(*command)
            assert (f"key: {value}\n" in done.stdout, "may lack the last writes" in done.stderr) == (True, True)
            assert "has no checksums" not in done.stderr
            member.start()


def reborn(member: Member, snapshot: Path | None = None) -> BlockingClient:
    """Replace the cluster by one with the same IDs: an empty one, or a snapshot's with a bumped revision."""
    member.stop()
    shutil.rmtree(member.data_dir)
    if snapshot:
        flags = ["--bump-revision=1000000", "--mark-compacted", *member_flags(member)]
        assert not run(upstream_binary("etcdutl"), "snapshot", "restore", str(snapshot), *flags).returncode
    return BlockingClient(member.start().endpoint, timeout_s=30)


@pytest.mark.parametrize("compacts", [False, True])
def test_snapshot_of_another_cluster_with_the_same_members_is_refused(tmp_path: Path, compacts: bool) -> None:
    with running("quorate") as member:
        with BlockingClient(member.endpoint, timeout_s=30) as client:
            revision = fill(client, ["/same", "/app/db", "/app/debug", "/new/a"], "staging", batch=1)
            if compacts:
                client.compact(revision)
        file = save(member, tmp_path / "staging.db")
        with reborn(member) as client:
            client.put("/same", "staging")
            revision = fill(client, ["/app/db", "/users/1", "/users/2", "/new/b"], "production", batch=1)
            if compacts:
                client.compact(revision)
            before = content(client)
            for prefix in ("/app/", "/users/", "/new/"):
                assert "is another cluster's" in fails(*undo(member, f"--prefix={prefix}", f"--from={file}", "--yes"))
            assert content(client) == before


@pytest.mark.parametrize("compacts", [False, True])
def test_snapshots_from_before_a_restore_with_a_bumped_revision_need_no_flag(tmp_path: Path, compacts: bool) -> None:
    with running("quorate") as member:
        with BlockingClient(member.endpoint, timeout_s=30) as client:
            fill(client, ["/app/same", "/app/changed", "/app/deleted", "/app/recreated", "/app/both"], batch=1)
            states = {save(member, tmp_path / "older.db"): content(client)}
            client.delete("/app/deleted")
            client.delete("/app/recreated")
            revision = fill(client, ["/app/changed", "/app/recreated", "/app/created", "/app/both"], "lost")
            if compacts:
                client.compact(revision)
            states[save(member, tmp_path / "newer.db")] = content(client)
        with reborn(member, tmp_path / "older.db") as client:
            client.put("/app/both", "after the restore")
            for file, state in reversed(states.items()):
                succeeds(*undo(member, "/app/changed", f"--from={file}", "--dry-run"))
                succeeds(*undo(member, "--prefix=/app/", f"--from={file}", "--yes"))
                assert content(client) == state


@pytest.mark.parametrize("kind", KINDS)
def test_database_is_refused_if_it_lacks_writes_of_its_wal_or_has_a_changed_byte(kind: str, tmp_path: Path) -> None:
    with running(kind) as member, BlockingClient(member.endpoint, timeout_s=30) as client:
        revision = fill(client, ["/app/1", "/app/2", "/other/1"], "VALUE")
        member.stop()
        shutil.copytree(member.data_dir, tmp_path / "clean")
        member.start()
        fill(client, ["/app/3"])
        client.delete("/gone/", prefix=True)
        member.stop()
        # As after a kill before the database's commit.
        shutil.copytree(member.data_dir, tmp_path / "killed")
        clean, killed = (tmp_path / name / "member/snap/db" for name in ("clean", "killed"))
        shutil.copy(clean, killed)
        member.start()
        client.compact(client.delete("/app/1").header.revision)
        for words in (["export", "--prefix=/gone/"], undo(member, "--prefix=/app/", "--yes")):
            assert f"add --revision={revision}" in fails(*words, f"--from={killed}")
        succeeds(*undo(member, "--prefix=/other/", f"--from={killed}", "--yes"))
        succeeds(*undo(member, "--prefix=/app/", f"--from={killed}", f"--revision={revision}", "--dry-run"))
        succeeds(*undo(member, "--prefix=/app/", f"--from={clean}", "--dry-run"))
        shutil.rmtree(tmp_path / "killed/member/wal")  # as with --wal-dir
        assert f"cleanly, add --revision={revision}" in fails("export", "--prefix=/app/", f"--from={killed}")
        clean.write_bytes(clean.read_bytes().replace(b"VALUE", b"VALVE"))
        error = "checksum mismatch" if kind == "quorate" else "its key '/app/2' contradicts"
        assert error in fails(*undo(member, "--prefix=/app/", f"--from={clean}", "--yes"))


def replaced(data: bytes, at: int, new: bytes) -> bytes:
    return data[:at] + new + data[at + len(new) :]


@pytest.mark.parametrize(
    ("damage", "error"),
    [
        (lambda data: data.replace(b"VALUE", b"VALVE", 1), "checksum mismatch"),
        (lambda data: data[:-4096], "truncated"),
        (lambda data: data[:-10], "ends in the middle"),
        (lambda data: data + b"\n", "ends in the middle"),
        (lambda data: replaced(data[:-32], 4096 + 40, b"\xff"), "meta page checksum"),
        (lambda data: replaced(data[:-32], data.index(b"/app/150") // 4096 * 4096, bytes(4096)), "has the wrong ID"),
        (lambda data: data[:-32].replace(b"\n\x08/app/150", b"\n\x7f/app/150"), "cannot unmarshal"),
        (lambda data: data[:-32].replace(b"/app/150\x10\x03\x18\x03", b"/app/150\x10\x03\x18\x04"), "mod_revision"),
        (lambda data: b"\x1f\x8b" + data, "the gzip-compressed file is corrupt"),
        (lambda data: b"", "is not a file from"),
    ],
)
def test_damage_is_refused_before_anything_is_written(snapshot: Path, tmp_path: Path, damage, error: str) -> None:
    (file := tmp_path / "damaged.db").write_bytes(damage(snapshot.read_bytes()))
    for words in (["export"], ["undo", "--yes"]):
        done = quorate(*words, "/app/000", f"--from={file}", NO_CLUSTER)
        assert (done.returncode, done.stdout) == (1, "")
        assert error in done.stderr


@pytest.mark.parametrize(
    ("words", "error"),
    [
        (["undo", "key", "--to=14:05"], "--to cannot be used with a snapshot file"),
        (["undo", "--before-delete=key"], "--before-delete cannot be used with a snapshot file"),
        (["undo", "key", "--history=1"], "--history applies only to a backup archive"),
        (["export", "key", "--at=14:05"], "--at cannot be used with a snapshot file"),
        (["undo", "key", "--from=missing.db"], "missing.db: no such snapshot file"),
        (["export", "key", "--from=missing.db"], "missing.db: no such snapshot file"),
        (["export", "key", "--from=."], "no backup archive at"),
        (["export", "key", "--from=/dev/null"], "cannot read a pipe"),
    ],
)
def test_wrong_flags_are_explained(snapshot: Path, words: list[str], error: str) -> None:
    assert error in fails(words[0], f"--from={snapshot}", *words[1:], NO_CLUSTER)


def test_sorter_keeps_its_chunks_small_if_large_rows_are_adjacent(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(sorter, "RUN_BYTES", 1_000_000)
    monkeypatch.setattr(sorter, "CHUNK_BYTES", 5_000)
    rows = [(number % 100, number, b"%d" % number * (1 if number % 100 else 2000)) for number in range(9000)]
    with closing(sorter.Sorter(Scratch(str(tmp_path)))) as keys:
        for row in rows:
            keys.add(row, len(row[2]))
        assert list(keys) == sorted(rows)
        assert max(length for places in keys._runs for _, length in places) <= 20_000
