"""Upstream etcd works on pages with checksums, and Quorate accepts what etcd has made of them."""

from contextlib import closing
from pathlib import Path

import pytest

from quorate.proto import rpc_pb2 as pb
from tests.compat.interchange.checksums import verified
from tests.compat.interchange.visible import Client
from tests.compat.members import SingleMember, copy_sparse
from tests.e2e.backup.harness import member_flags
from tests.support.cluster import Cluster
from tests.support.oracle import QUORATE_ETCDUTL, Member, run, upstream_release

pytestmark = [pytest.mark.process, pytest.mark.tier("release")]

VERSIONS = ["3.5.37", "3.6", "3.7"]
SIZES = [0, 10, 300, 3000, 9000]  # of values: many in a page, and with overflow pages


def database_of(member: Member) -> Path:
    return Path(member.data_dir, "member/snap/db")


def succeeds(*words: object) -> None:
    done = run(*map(str, words), env={"ETCDCTL_API": "3"})
    assert done.returncode == 0, done.stdout + done.stderr


def write(member: Member, expected: dict[bytes, bytes], numbers: range, letter: bytes) -> int:
    """Put a key for each number, and return the last revision."""
    with Client(member) as client:
        for number in numbers:
            key = b"key%03d" % number
            expected[key] = letter * SIZES[number % len(SIZES)]
            revision = client.put(key, expected[key]).header.revision
    return revision


def content(member: Member) -> dict[bytes, bytes]:
    with Client(member) as client:
        return {each.key: each.value for each in client.range_all().kvs}


def compact(member: Member, revision: int) -> None:
    with Client(member) as client:
        client.call("KV/Compact", pb.CompactionRequest(revision=revision, physical=True))


def defragment(member: Member) -> None:
    with Client(member) as client:
        client.call("Maintenance/Defragment", pb.DefragmentRequest(), timeout=60)


def assert_mixed(path: Path) -> None:
    reach = verified(path)
    assert 0 < reach.unprotected < reach.size, "the file must have pages with and without checksums"


@pytest.mark.parametrize("version", ["3.4", *VERSIONS[:-1], pytest.param("3.7", marks=pytest.mark.tier("ci"))])
def test_etcd_serves_compacts_defragments_and_restores_pages_with_checksums(version: str, tmp_path: Path) -> None:
    expected: dict[bytes, bytes] = {}
    etcdutl, snapshot = upstream_release(version, "etcdctl" if version == "3.4" else "etcdutl"), tmp_path / "saved.db"
    with closing(SingleMember(version, str(tmp_path / "data"))) as member:
        write(member.start(), expected, range(200), b"a")
        member.stop()
        succeeds(*QUORATE_ETCDUTL, "defrag", f"--data-dir={member.data_dir}")  # a member would raise the version
        assert verified(database_of(member)).unprotected == 0
        offline = copy_sparse(member.data_dir, tmp_path / "defragmented offline")
        succeeds(etcdutl, "defrag", f"--data-dir={offline}")
        contents = {offline: dict(expected)}

        assert content(member.start()) == expected
        compact(member, write(member, expected, range(0, 100, 3), b"b"))
        assert content(member) == expected
        succeeds(upstream_release(version, "etcdctl"), f"--endpoints={member.endpoint}", "snapshot", "save", snapshot)
        member.stop()
        assert_mixed(database_of(member))
        assert_mixed(snapshot)
        contents[copy_sparse(member.data_dir, tmp_path / "compacted")] = expected
        defragment(member.start())
        assert content(member) == expected
        member.stop()
        contents[Path(member.data_dir)] = expected

        member.data_dir = str(tmp_path / "restored")
        succeeds(etcdutl, "snapshot", "status", snapshot)
        succeeds(etcdutl, "snapshot", "restore", snapshot, *member_flags(member))
        assert content(member.start()) == expected
        member.stop()
        contents[Path(member.data_dir)] = expected

        member.kind = "quorate"
        for folder, keys in contents.items():
            member.data_dir = str(folder)
            succeeds(*QUORATE_ETCDUTL, "verify", f"--data-dir={folder}")
            assert content(member.start()) == keys, folder
            defragment(member)
            member.stop()
            assert verified(database_of(member)).unprotected == 0, folder


@pytest.mark.parametrize("version", VERSIONS)
def test_etcd_installs_a_snapshot_with_checksums_and_quorate_takes_over_its_directory(version: str) -> None:
    expected: dict[bytes, bytes] = {}
    with closing(Cluster(["quorate", "quorate", version], ["--snapshot-count=30"])) as made:
        leader, _, upstream = made.members
        leader.flags.append("--snapshot-catchup-entries=10")
        made.start().move_leader(leader)
        upstream.stop()
        write(leader, expected, range(200), b"a")
        upstream.start().wait_for_log("applied snapshot")
        assert content(upstream) == expected
        compact(upstream, write(upstream, expected, range(0, 100, 3), b"b"))
        made.agree()
        upstream.stop()
        assert_mixed(database_of(upstream))
        succeeds(*QUORATE_ETCDUTL, "verify", f"--data-dir={upstream.data_dir}")
        upstream.kind = "quorate"
        assert content(upstream.start()) == expected
        made.agree()
