"""Tests how open console pages behave when the cluster is restored from a backup."""

import shutil
from pathlib import Path

import pytest

from quorate.client import BlockingClient
from tests.e2e.console.serving import console
from tests.support.oracle import QUORATE_ETCDUTL, Member, run, running
from tests.support.tiers import BOTH_KINDS
from tests.support.waiting import until

pytestmark = pytest.mark.process


def restore(member: Member, backup: Path) -> None:
    """Restore a member from a snapshot file, and start it again."""
    member.stop()
    shutil.rmtree(member.data_dir)
    name, url = member.name, member.peer_url
    flags = [f"--data-dir={member.data_dir}", f"--name={name}", f"--initial-cluster={name}={url}", "--bump-revision=0"]
    done = run(*QUORATE_ETCDUTL, "snapshot", "restore", str(backup), *flags, f"--initial-advertise-peer-urls={url}")
    assert done.returncode == 0, done.stderr
    member.start()


@pytest.mark.tier("ci")
@pytest.mark.parametrize("kind", BOTH_KINDS)
def test_delete_and_undo_prepared_before_a_restore_are_refused_after_it(kind: str, tmp_path: Path) -> None:
    """The delete and the undo are refused even after the restored cluster's Raft log has regrown to its old length.

    The test also checks that the Live page reports that it has missed changes.
    """
    with running(kind) as member, console(member.endpoint, "--write") as served:
        with BlockingClient(member.endpoint) as client:
            for number in range(9):
                client.put(f"/app/{number}", "old")
            client.snapshot(tmp_path / "backup")
            client.put("/gone", "old")
            deletion_id = served.delete("/gone")[1]["id"]
            for number in range(9):
                client.put("/tick", str(number))
            live = served.get("changes?in=/app/")
            preview = served.get("doomed?key=/app/&prefix=1")["what"]
        restore(member, tmp_path / "backup")
        with BlockingClient(member.endpoint) as client:
            client.put("/app/new", "")
            assert served.post("delete", **preview)[0] == 409
            for number in range(40):
                client.put("/tick", str(number))
            assert served.post("delete", **preview)[0] == 409
            assert served.post("bring-back", id=deletion_id)[0] == 410
            assert client.range("/app/", prefix=True).count == 10
            assert client.get("/gone") is None
        assert until(lambda: served.get(f"changes?in=/app/&feed={live['feed']}&after={live['after']}")["lost"])
