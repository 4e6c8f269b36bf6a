"""The offline commands snapshot status, snapshot restore and defrag --data-dir, compared with etcdctl 3.5."""

import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.server.boot.dirs import ORIGIN
from tests.compat.etcdctl.comparison import ClientComparison
from tests.compat.members import SingleMember, copy_sparse
from tests.support.oracle import upstream_release

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]


@pytest.fixture(scope="module")
def offline() -> Iterator[ClientComparison]:
    """A comparison without running servers. Each working directory holds a snapshot and a data directory."""
    comparison = ClientComparison(version="3.5")
    try:
        member = comparison.upstream.member.start()
        words = [upstream_release("3.5", "etcdctl"), f"--endpoints={member.endpoint}"]
        for number in range(5):
            subprocess.run([*words, "put", f"k{number}", "v" * 1000], check=True, capture_output=True)
        subprocess.run([*words, "snapshot", "save", f"{member.owned}/snap.db"], check=True, capture_output=True)
        member.stop()
        for setup in comparison.setups[1:]:
            copy_sparse(member.data_dir, setup.member.data_dir)
            shutil.copy(f"{member.owned}/snap.db", f"{setup.member.owned}/snap.db")
        yield comparison
    finally:
        comparison.close()


def compare_with_notice(clients: ClientComparison, *args: str) -> None:
    """Run a command in every setup and compare the results, including the deprecation notice on stderr."""
    found = clients.run(*args, endpoint=False)
    first = [outcome.stderr.partition("\n\n")[0].partition("\nUsage:")[0] for outcome in found]
    assert first[1:] == 2 * first[:1]


@pytest.mark.parametrize("mode", ["simple", "json", "fields", "table", "protobuf", "nonsense"])
def test_snapshot_status_matches_etcdctl_3_5(offline: ClientComparison, mode: str) -> None:
    compare_with_notice(offline, "snapshot", "status", "snap.db", "-w", mode)
    compare_with_notice(offline, f"--write-out={mode}", "--endpoints=unused:1", "snap", "stat", "snap.db")


def test_snapshot_status_errors_match_etcdctl_3_5(offline: ClientComparison) -> None:
    for args in (["nope.db"], [], ["a", "b"], ["snap.db", "--nope"]):
        compare_with_notice(offline, "snapshot", "status", *args)


def compare_restore(clients: ClientComparison, folder: str, *args: str, code: int = 0) -> None:
    """Restore in every setup, and compare stdout, errors and the names of the created files."""
    clients.run(*args, endpoint=False, code=code)
    trees = []
    for setup in clients.setups:
        root = Path(setup.member.owned) / folder
        trees.append(sorted(str(path.relative_to(root)) for path in root.rglob("*") if path.name != ORIGIN))
    assert trees[1:] == 2 * trees[:1]
    assert bool(trees[0]) == (code == 0)


@pytest.mark.tier("release")
def test_snapshot_restore_matches_etcdctl_3_5(offline: ClientComparison) -> None:
    compare_restore(offline, "default.etcd", "--endpoints", "10.2.0.9:2379", "snapshot", "restore", "snap.db")
    compare_restore(offline, "before", "--data-dir", "before", "snapshot", "restore", "snap.db")
    urls = "--initial-cluster=m=http://127.0.0.1:7380,n=http://127.0.0.1:7381"
    compare_restore(
        offline, "all", "snapshot", "restore", "snap.db", "--data-dir=all", "--wal-dir=all-wal", "--name=m", urls,
        "--initial-cluster-token=t", "--initial-advertise-peer-urls=http://127.0.0.1:7380", "--skip-hash-check",
    )  # fmt: skip
    for args in (
        ["snap.db", "--data-dir=all"],
        ["nope.db", "--data-dir=none"],
        [],
        ["snap.db", "--data-dir=none", "--name=x"],
    ):
        compare_with_notice(offline, "snapshot", "restore", *args)


def test_member_restored_with_bump_revision_continues_from_bumped_revision(offline: ClientComparison) -> None:
    """etcdctl 3.5.1 has no --bump-revision, so this runs only Quorate's etcdctl."""
    setup = offline.quorate
    member = SingleMember("quorate", data_dir=f"{setup.member.owned}/raised", name="r")
    done = setup.run(
        ["snapshot", "restore", "snap.db", "--data-dir=raised", "--name=r", f"--initial-cluster=r={member.peer_url}",
         f"--initial-advertise-peer-urls={member.peer_url}", "--bump-revision=1000", "--mark-compacted"],
        endpoint=False,
    )  # fmt: skip
    assert done.code == 0, done
    member.start()
    try:
        put = setup.run([f"--endpoints={member.endpoint}", "put", "k", "v", "-w", "json"], endpoint=False)
        assert int(put.stdout.split('"revision":')[1].split(",")[0]) > 1000
    finally:
        member.close()


def test_defrag_of_data_directory_matches_etcdctl_3_5(offline: ClientComparison) -> None:
    # etcdctl 3.5.1 also defragments the endpoints after the directory, so pass an unreachable endpoint.
    unreachable = ["--endpoints=127.0.0.1:1", "--command-timeout=100ms"]
    upstream, *quorate = offline.outcomes("defrag", "--data-dir", "data", *unreachable, endpoint=False)
    assert [each.stderr.partition("\n\n")[0] for each in quorate] == 2 * [upstream.stderr.partition("\n\n")[0]]
    assert [(each.stdout, each.code) for each in quorate] == 2 * [(upstream.stdout, 0)]
    for setup in offline.setups:
        again = setup.run(["snapshot", "status", "data/member/snap/db"], endpoint=False)
        assert again.code == 0
    # Upstream panics if the directory does not exist, so only Quorate's error is checked.
    found = offline.quorate.run(["defrag", "--data-dir=none"], endpoint=False)
    assert found.code == 1
    assert found.stderr.endswith(
        "Error: Failed to defragment etcd data[none] (stat none/member/snap/db: no such file or directory)\n"
    )
