"""Data directories and snapshots from earlier Quorate releases still open with the same content (see record.py)."""

import json
import shutil
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.proto import rpc_pb2 as pb
from tests.compat.interchange.checksums import verified
from tests.compat.released.record import DATA, as_root, state
from tests.support.oracle import QUORATE_ETCDUTL, run, running
from tests.support.rpc import Client

pytestmark = pytest.mark.process

RELEASES = [
    "069af7c",
    "d2785e6b",
    "fe48961a",
    "a8f09e4a",
    "6c148f4f",
    "b428a36a",
    "83c3ee77",
    "859fd1ee",
    "949903c8",
    "b343f950",
]
WITH_CHECKSUMS = RELEASES[RELEASES.index("b343f950") :]


@pytest.fixture(scope="module", params=RELEASES)
def recorded(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    folder = tmp_path_factory.mktemp(request.param)
    with tarfile.open(DATA / f"{request.param}.tar.xz") as tar:
        tar.extractall(folder, filter="data")
    yield folder
    shutil.rmtree(folder)  # Free the disk space now, because WAL segments are large.


def assert_opens(data_dir: Path, recorded: Path) -> None:
    done = run(*QUORATE_ETCDUTL, "verify", f"--data-dir={data_dir}")
    assert done.returncode == 0, done.stdout + done.stderr
    expected = json.loads((recorded / "state.json").read_text())
    with running("quorate", str(data_dir)) as member, Client(member.endpoint) as rpc:
        assert state(member.endpoint) == expected
        written = rpc.call("KV/Put", pb.PutRequest(key=b"/new"), metadata=as_root(rpc))
        assert written.header.revision == int(expected["keys"]["header"]) + 1


@pytest.mark.parametrize("name", ["stopped", "killed"])
@pytest.mark.tier("ci")
def test_data_directory_of_earlier_release_opens_with_same_content(recorded: Path, name: str) -> None:
    assert_opens(recorded / name, recorded)


@pytest.mark.tier("ci")
def test_snapshot_of_earlier_release_restores_with_same_content(recorded: Path) -> None:
    restored = run(
        *QUORATE_ETCDUTL,
        "snapshot",
        "restore",
        str(recorded / "snapshot.db"),
        f"--data-dir={recorded}/restored",
        "--bump-revision=0",
    )
    assert restored.returncode == 0, restored.stderr
    assert_opens(recorded / "restored", recorded)


@pytest.mark.parametrize("recorded", WITH_CHECKSUMS, indirect=True)
@pytest.mark.parametrize("name", ["stopped/member/snap/db", "killed/member/snap/db", "snapshot.db"])
@pytest.mark.tier("ci")
def test_page_checksums_of_earlier_release_are_still_recognized(recorded: Path, name: str) -> None:
    assert verified(recorded / name).unprotected == 0
