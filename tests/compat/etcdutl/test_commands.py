"""Every etcdutl command and flag has upstream's stdout, stderr and exit status, including on failure."""

import json
import subprocess
import urllib.request
from pathlib import Path

import pytest

from quorate.version import VERSION
from tests.compat.etcdutl.comparison import Pair, quorate, run, upstream
from tests.compat.interchange.visible import Client
from tests.compat.members import SingleMember, copy_sparse
from tests.compat.offline.history import records
from tests.e2e.corruption.directories import bucket_flag
from tests.support.oracle import upstream_release

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]


@pytest.fixture
def pair(tmp_path: Path) -> Pair:
    return Pair(tmp_path)


FORMATS = ("simple", "fields", "json", "table", "protobuf", "bogus", "")


@pytest.mark.parametrize("form", FORMATS)
def test_snapshot_status_matches_upstream_in_every_format(pair: Pair, form: str) -> None:
    pair.snapshot()
    pair.compare("snapshot", "status", "snap.db", "-w", form, code=0 if form in FORMATS[:4] else 4)
    pair.compare(f"--write-out={form}", "snapshot", "status", "snap.db")


def test_snapshot_status_of_unusual_or_invalid_files_matches_upstream(pair: Pair) -> None:
    content = pair.snapshot()
    pair.put("copied.db", content[:-32])
    pair.compare("snap", "stat", "copied.db", "-wjson", code=0)
    pair.compare("snapshot", "status", "nope.db", code=1)
    pair.put("hello.db", b"hello")
    actual, expected = pair.run("snapshot", "status", "hello.db")
    assert (expected.errors, expected.code) == ("Error: invalid database", 1)
    assert (actual.errors.partition(" (")[0], actual.code) == ("Error: invalid database", 1)
    for folder in pair.folders.values():
        (folder / "folder").mkdir()
    pair.compare("snapshot", "status", "folder", code=1)


@pytest.mark.parametrize("form", FORMATS[:4])
def test_snapshot_status_of_quorate_snapshot_matches_upstream(pair: Pair, form: str) -> None:
    pair.snapshot("quorate.db", "quorate")
    words = ("snapshot", "status", "quorate.db", "-w", form)
    expected = run([upstream_release("3.7", "etcdutl")], pair.folders["upstream"], *words)
    assert quorate(pair.folders["quorate"], *words).stdout == expected.stdout


RESTORES = {
    "defaults": [],
    "a name": ["--name=m", "--initial-cluster=m=http://localhost:2380"],
    "a token": ["--initial-cluster-token", "other"],
    "three members": [
        "--name=b",
        "--initial-cluster=a=http://localhost:1,b=http://localhost:2,c=http://localhost:3",
        "--initial-advertise-peer-urls=http://localhost:2",
    ],
    "two urls": [
        "--initial-cluster=default=http://localhost:9,default=http://localhost:8",
        "--initial-advertise-peer-urls=http://localhost:8,http://localhost:9",
    ],
    "separate WAL directory": ["--wal-dir=log"],
    "without hash check": ["--skip-hash-check"],
}


@pytest.mark.parametrize("flags", RESTORES.values(), ids=list(RESTORES))
def test_snapshot_restore_matches_upstream(pair: Pair, flags: list[str]) -> None:
    pair.snapshot()
    pair.compare("snapshot", "restore", "snap.db", "--data-dir=d", "--bump-revision=0", *flags, code=0)
    actual = [sorted(str(each.relative_to(folder)) for each in folder.rglob("*")) for folder in pair.folders.values()]
    assert set(actual[0]) ^ set(actual[1]) == {"d/member/restored-from"}
    for folder in pair.folders.values():
        assert quorate(folder, "verify", "--data-dir=d", *[flag for flag in flags if "wal" in flag]).code == 0
    logs = [folder / ("log" if "--wal-dir=log" in flags else "d/member/wal") for folder in pair.folders.values()]
    name = f"{0:016x}-{0:016x}.wal"
    assert records(logs[0] / name) == records(logs[1] / name)
    hashes = [upstream(folder, "snapshot", "status", "d/member/snap/db") for folder in pair.folders.values()]
    assert hashes[0].stdout.split(b",")[:3] == hashes[1].stdout.split(b",")[:3]


REFUSALS = {
    "no file": (["nope.db"], 1),
    "a directory with something in it": (["snap.db", "--data-dir=full"], 1),
    "a log directory": (["snap.db", "--wal-dir=full"], 1),
    "a name that the cluster lacks": (["snap.db", "--name=xx"], 1),
    "no url": (["snap.db", "--initial-advertise-peer-urls=foo"], 1),
    "an url with a path": (["snap.db", "--initial-advertise-peer-urls=http://localhost:1/x"], 1),
    "an url without a port": (["snap.db", "--initial-advertise-peer-urls=http://localhost"], 1),
    "no cluster": (["snap.db", "--initial-cluster=foo"], 1),
    "an url twice": (["snap.db", "--initial-cluster=a=http://localhost:2380,default=http://localhost:2380"], 1),
    "no digest": (["copied.db"], 1),
    "another digest": (["flipped.db"], 1),
    "too short": (["hello.db"], 1),
    "empty": (["empty.db"], 1),
    "a folder": (["full"], 1),
    "two arguments": (["snap.db", "b"], 128),
    "no argument": ([], 128),
    "no value": (["snap.db", "--name"], 1),
    "an unknown flag": (["snap.db", "--bogus"], 1),
    "a bad boolean": (["snap.db", "--skip-hash-check=maybe"], 1),
}


@pytest.mark.parametrize(("args", "code"), REFUSALS.values(), ids=list(REFUSALS))
def test_snapshot_restore_errors_match_upstream(pair: Pair, args: list[str], code: int) -> None:
    content = pair.snapshot()
    pair.put("copied.db", content[:-32])
    pair.put("flipped.db", content[:9000] + bytes([content[9000] ^ 1]) + content[9001:])
    pair.put("hello.db", b"hello")
    pair.put("empty.db", b"")
    for folder in pair.folders.values():
        (folder / "full/x").mkdir(parents=True)
    given = args if any(arg.startswith("--data-dir") for arg in args) else ["--data-dir=d", *args]
    actual, expected = pair.run("snapshot", "restore", *given)
    assert (actual.stdout, actual.code) == (expected.stdout, expected.code) == (b"", code)
    if "Usage:" in expected.errors:
        # Compare only the first and last lines. The usage text between them differs between etcdutl versions.
        lines = expected.errors.splitlines()
        assert [actual.errors.splitlines()[0], actual.errors.splitlines()[-1]] == [lines[0], lines[-1]]
    else:
        assert actual.errors == expected.errors
        assert actual.log == expected.log
    assert not (pair.folders["quorate"] / "d").exists()


@pytest.mark.tier("release")
def test_help_version_and_usage_errors_match_upstream(pair: Pair) -> None:
    for args in (["foo"], ["defragg"], ["--write-out=json", "foo"]):
        pair.compare(*args, code=1)
    pair.compare("snapshot", "save", "x", code=128, version="3.5")
    pair.compare("snapshot", "status", code=128)
    pair.compare("snapshot", "status", "a", "b", code=128)
    pair.compare("snapshot", "status", "--bogus", code=1)
    pair.compare("snapshot", "status", "--help", code=0)
    pair.compare("help", "snapshot", "status", code=0)
    pair.compare("snapshot", "foo", code=0)
    pair.compare("snapshot", code=0)
    pair.compare("snapshot", "-h", code=0)
    pair.compare("defrag", code=1)
    pair.compare("defrag", "-h", code=0)
    pair.compare("backup", code=1, version="3.5")
    pair.compare("backup", "--data-dir=x", code=1, version="3.5")
    pair.compare("backup", "--help", code=0, version="3.5")
    pair.compare("backup", "--with-v3=maybe", code=1, version="3.5")
    pair.compare("version", "--help", code=0)
    pair.compare("help", "--help", code=0)
    for args in ([], ["--help"], ["-h"], ["help"], ["help", "foo"]):
        actual, expected = pair.run(*args)
        assert (
            (actual.code, len(actual.stdout) > 0)
            == (expected.code, len(expected.stdout) > 0)
            == (0, args != ["help", "foo"])
        )
        lines = (actual.stdout.decode() + actual.errors).splitlines()
        added = ("  check", "  verify", "  backup")
        assert [line for line in lines if not line.startswith(added)] == (
            expected.stdout.decode() + expected.errors
        ).splitlines()
    for args in (["-w"], ["--version"], ["-x"], ["--foo", "foo"]):
        actual, expected = pair.run(*args)
        assert (actual.code, actual.errors.splitlines()[0]) == (expected.code, expected.errors.splitlines()[0])
    actual, expected = pair.run("version", "-w", "bogus")
    assert (actual.stdout, expected.stdout) == (
        f"etcdutl version: 3.7.4\nAPI version: 3.7\nQuorate Version: {VERSION}\n".encode(),
        b"etcdutl version: 3.7.4\nAPI version: 3.7\n",
    )


def test_defrag_matches_upstream(pair: Pair) -> None:
    pair.directory()
    pair.compare("defrag", "--data-dir=data", code=0)
    pair.compare("--data-dir", "data", "defrag", "more", code=0)
    states = [
        upstream(folder, "snapshot", "status", "data/member/snap/db", "-wjson") for folder in pair.folders.values()
    ]
    facts = [json.loads(state.stdout) for state in states]
    assert {**facts[0], "totalSize": 0} == {**facts[1], "totalSize": 0}
    assert facts[0]["totalSize"] <= facts[1]["totalSize"]
    assert quorate(pair.folders["upstream"], "verify", "--data-dir=data").code == 0
    assert quorate(pair.folders["quorate"], "verify", "--data-dir=data").code == 0
    pair.compare("defrag", "--data-dir=nope", code=1)


@pytest.fixture(scope="module")
def data_dir_3_5(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The data directory of a stopped etcd 3.5 member, with WAL entries after its newest snapshot."""
    target = tmp_path_factory.mktemp("used") / "data"
    member = SingleMember("3.5", str(target), flags=["--snapshot-count=25"])
    member.health_path = "/health?exclude=NOSPACE"
    try:
        member.start()
        with Client(member) as client:
            client.write_history(0)
        member.stop()
    finally:
        member.close()
    return target


BACKUPS = {
    "defaults": [],
    "without v3": ["--with-v3=false"],
    "separate WAL directories": ["--wal-dir=log", "--backup-wal-dir=copied"],
}


@pytest.mark.parametrize("name", [b"key", b"members"])
def test_a_bucket_that_has_lost_its_flag_is_not_copied(pair: Pair, data_dir_3_5: Path, name: bytes) -> None:
    content = bytearray((data_dir_3_5 / "member/snap/db").read_bytes())
    content[bucket_flag(bytes(content), name)] = 0
    for folder in pair.folders.values():
        copy_sparse(data_dir_3_5, folder / "data")
    pair.put("data/member/snap/db", content)
    assert upstream(pair.folders["upstream"], "defrag", "--data-dir=data").code != 0
    for words in (["defrag"], ["backup", "--with-v3", "--backup-dir=b"]):
        found = quorate(pair.folders["quorate"], *words, "--data-dir=data")
        assert found.code == 1
        assert f"{name!r} at the top level is not a bucket" in found.errors
        assert (pair.folders["quorate"] / "data/member/snap/db").read_bytes() == content


@pytest.mark.parametrize("flags", BACKUPS.values(), ids=list(BACKUPS))
def test_backup_matches_etcdutl_3_5(pair: Pair, data_dir_3_5: Path, flags: list[str]) -> None:
    for folder in pair.folders.values():
        copy_sparse(data_dir_3_5, folder / "data")
        if "--wal-dir=log" in flags:
            (folder / "data/member/wal").rename(folder / "log")
    pair.compare("backup", "--data-dir=data", "--backup-dir=b", *flags, code=0, version="3.5")
    actual = [sorted(str(each.relative_to(folder)) for each in folder.rglob("*")) for folder in pair.folders.values()]
    assert actual[0] == actual[1]
    # Compare only the length and the start of the two WALs. Each backup gets new member and cluster IDs, which depend
    # on the current time.
    facts = []
    for folder in pair.folders.values():
        status = json.loads(upstream(folder, "snapshot", "status", "b/member/snap/db", "-wjson").stdout)
        log = next((folder / ("copied" if "--backup-wal-dir=copied" in flags else "b/member/wal")).glob("*.wal"))
        content = log.read_bytes().rstrip(b"\0")
        facts.append((status["revision"], status["totalKey"], len(content) // 8, content[:200]))
    assert facts[0] == facts[1]


def test_migrate_and_hashkv_match_upstream(pair: Pair) -> None:
    pair.directory()
    for words in (
        "migrate", "migrate --data-dir=x", "migrate --data-dir=x --target-version=3.6", "hashkv", "hashkv a b",
        "hashkv a --rev=x", "hashkv x", "hashkv snap.db", "completion", "completion tcsh",
        "migrate --data-dir=data --target-version=3.6", "migrate --data-dir=data --target-version=3.7",
        "migrate --data-dir=data --target-version=3.8", "migrate --data-dir=data --target-version=3.4",
    ):  # fmt: skip
        pair.compare(*words.split())


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish", "powershell"])
def test_completion_names_every_command(tmp_path: Path, shell: str) -> None:
    script = quorate(tmp_path, "completion", shell).stdout.decode()
    assert "etcdctl" not in script
    for word in ("snapshot", "restore", "verify", "hashkv", "migrate", "data-dir", "bump-revision", "write-out"):
        assert word in script
    if shell == "bash":
        ask = f'{script}\nCOMP_LINE="etcdutl snapshot res" COMP_POINT=20; _etcdutl; echo "${{COMPREPLY[@]}}"'
        done = subprocess.run(["bash", "-c", ask], capture_output=True, text=True, check=True)
        assert done.stdout == "restore\n"


def test_check_v2store_detects_keys_written_through_v2_api(tmp_path: Path, data_dir_3_5: Path) -> None:
    """There is no comparison with upstream, because neither etcdutl 3.5.1 nor 3.7 has `check v2store`.

    The test runs Quorate's etcdutl on a data directory that etcd 3.5 wrote.
    """
    fine = quorate(tmp_path, "check", "v2store", f"--data-dir={data_dir_3_5}")
    assert (fine.code, fine.stdout) == (0, b"No custom content found in both v2store and WAL records.\n")
    mistyped = quorate(tmp_path, "check", "v2store", f"--data-dir={data_dir_3_5}x")
    assert (mistyped.code, "no such file or directory" in mistyped.errors) == (1, True)
    member = SingleMember("3.5", flags=["--enable-v2", "--snapshot-count=10"])
    found = []
    try:
        for number in range(2):
            member.start()
            for _ in range(1 + 15 * number):
                request = urllib.request.Request(f"{member.url}/v2/keys/foo", b"value=bar", method="PUT")
                request.add_header("Content-Type", "application/x-www-form-urlencoded")
                urllib.request.urlopen(request, timeout=5).close()
            member.stop()
            found.append(quorate(tmp_path, "check", "v2store", f"--data-dir={member.data_dir}"))
    finally:
        member.close()
    assert [(each.code, each.stdout) for each in found] == [(1, b""), (1, b"")]
    assert found[0].errors == "Error: detected custom v2 content in WAL records"
    assert found[1].errors in (
        "Error: detected custom content in v2store",
        "Error: detected custom v2 content in both v2store and WAL records",
    )
