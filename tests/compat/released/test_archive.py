"""Backup archives in the format of every earlier release can still be verified and restored.

`python -m tests.compat.released.test_archive` records an archive in the current format. The secret key stored with the
archive is only for this test.
"""

import json
import tarfile
import tempfile
from pathlib import Path

import pytest

from quorate.client import BlockingClient, ops
from quorate.ops.backup.records import FORMAT
from tests.compat.released.record import DATA
from tests.e2e.backup.harness import Content, backing_up, content_of_cluster, content_of_file, keygen, succeeds
from tests.support.oracle import running


def described(content: Content) -> dict:
    return {
        "revision": content.revision,
        "keys": sorted(each.SerializeToString().hex() for each in content.keys.values()),
        "leases": [list(each) for each in sorted(content.leases.items())],
        "users": content.users,
    }


@pytest.mark.parametrize("number", range(1, FORMAT + 1))
@pytest.mark.tier("ci")
def test_archive_of_every_released_format_restores(number: int, tmp_path: Path) -> None:
    with tarfile.open(DATA / f"archive-{number}.tar.xz") as tar:
        tar.extractall(tmp_path, filter="data")
    source = [tmp_path / "archive", "--identity", tmp_path / "identity"]
    succeeds("backup", "verify", *source)
    states = json.loads((tmp_path / "states.json").read_text())
    assert len(states) == 3
    for state in states:
        output = tmp_path / f"{state['revision']}.db"
        succeeds("restore", *source, "--revision", state["revision"], "--output", output)
        assert described(content_of_file(output)) == state


def record(folder: Path) -> None:
    """Write a backup archive that contains every frame type of the archive format."""
    states, recipient = [], f"--recipient={keygen(folder / 'identity')}"
    with (
        running("quorate") as member,
        BlockingClient(member.endpoint) as client,
        backing_up(folder / "archive", member.endpoint, recipient) as agent,
    ):

        def checkpoint() -> None:
            agent.settle()
            states.append(described(content_of_cluster(client)))

        lease = client.lease_grant(600).ID
        client.txn([], [ops.put("a", b"\0\xff", lease=lease), ops.put("b", "")])
        checkpoint()
        client.put("c", "1", lease=client.lease_grant(700, lease_id=-5).ID)
        client.user_add("user", "secret")
        checkpoint()
        client.lease_revoke(lease)
        client.compact(client.delete("b").header.revision)
        checkpoint()
        agent.stop()
    (folder / "states.json").write_text(json.dumps(states))
    with tarfile.open(DATA / f"archive-{FORMAT}.tar.xz", "x:xz") as tar:
        for name in ("archive", "identity", "states.json"):
            tar.add(folder / name, name)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        record(Path(temporary))
