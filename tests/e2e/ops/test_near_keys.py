"""`history`, `undo` and `blame` suggest --prefix for a missing key that is the prefix of other keys."""

import json
from pathlib import Path

import pytest

from quorate.client import BlockingClient, ops
from tests.e2e.audit.support import blame, enable_auth
from tests.e2e.backup.harness import backing_up
from tests.e2e.cli.commands import run
from tests.support.oracle import LONG_TIMEOUT_FLAGS, QUORATE, Member, running

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]


def quorate(member: Member, *words: str, status: int = 0) -> tuple[str, str]:
    code, stdout, stderr = run(*QUORATE, *words, f"--endpoints={member.endpoint}", *LONG_TIMEOUT_FLAGS)
    assert code == status, stderr
    return stdout, stderr


def fill(client: BlockingClient) -> None:
    """Revision 2 creates all keys, and 3 deletes those under /app/ and /gone/."""
    client.txn([], [ops.put(key, "1") for key in ("/app/", "/app/a", "/gone/a", "/live/a", "/live/ab")])
    client.txn([], [ops.delete("/app/", prefix=True), ops.delete("/gone/", prefix=True)])
    client.put("/other", "1")


@pytest.mark.tier("release")
@pytest.mark.parametrize("kind", ["quorate", "3.7"])
def test_history_and_undo_suggest_a_prefix(kind: str) -> None:
    with running(kind) as member, BlockingClient(member.endpoint, timeout_s=30) as client:
        fill(client)
        stdout, stderr = quorate(member, "history", "/live/", "-w", "json")
        assert json.loads(stdout)["history"] == []
        assert "the prefix of 2 keys.\nTo select all keys with this prefix, add --prefix.\n" in stderr
        assert "existed at revision 2, and were deleted" in quorate(member, "history", "/gone/")[1]
        assert "revision 3 also deleted other keys" in quorate(member, "history", "/app/")[1]
        assert [quorate(member, "history", key)[1] for key in ("/live/a", "/typo")] == ["", ""]
        assert "future revision" in quorate(member, "history", "/live/a", "--diff=2..1,000", status=1)[1]

        undo = ("undo", "--dry-run")
        assert "use --prefix=/app/" in quorate(member, *undo, "--before-delete=/app/")[1]
        assert "with this prefix were deleted" in quorate(member, *undo, "/gone/", "--rev=2")[1]
        assert "the prefix of 2 keys" in quorate(member, *undo, "/live/", "--rev=2")[1]
        assert "exist or were deleted" in quorate(member, *undo, "--before-delete=/gone/", status=1)[1]
        client.delete("/live/a")
        assert quorate(member, *undo, "--before-delete=/live/a")[1] == ""

        why = "the cluster did not exist yet" if kind == "quorate" else "etcd stores no timestamps"
        assert f"because {why}" in quorate(member, *undo, "/app/", "--to=1d", status=1)[1]

        assert "--prefix=/app/" in quorate(member, "undo", "/app/", "--prefix", "--rev=2", "-y", status=128)[1]
        assert client.get("/app/a") is None
        assert "quorate undo --prefix=/app/ " in quorate(member, "undo", "--prefix", "/app/", "--rev=2", "-y")[0]
        assert client.get("/app/a").value == b"1"


@pytest.mark.tier("release")
def test_an_archive_suggests_a_prefix_after_a_compaction(tmp_path: Path) -> None:
    with running("3.7") as member, BlockingClient(member.endpoint, timeout_s=30) as client:
        with backing_up(tmp_path / "archive", member.endpoint) as agent:
            fill(client)
            agent.wait(lambda history: history.head.revision == 4)
        client.compact(4)
        source = f"--from={tmp_path / 'archive'}"
        assert "has changes of keys with this prefix" in quorate(member, "history", "/gone/", source)[1]
        assert "revision 3 also deleted other keys" in quorate(member, "history", "/app/", source)[1]
        assert quorate(member, "history", "/live/a", source)[1] == ""
        assert "use --prefix=/app/" in quorate(member, "undo", "--dry-run", "--before-delete=/app/", source)[1]


def test_blame_suggests_a_prefix_only_for_keys_that_the_user_may_read(tmp_path: Path) -> None:
    with running("quorate", flags=[f"--audit-log={tmp_path}/audit.log", "--bcrypt-cost=4"]) as member:
        with BlockingClient(member.endpoint, timeout_s=30) as client:
            fill(client)
            assert "revision 3 also deleted other keys" in blame(member, "/app/").stderr
            assert "the prefix of 2 keys" in blame(member, "/live/").stderr
            assert [blame(member, key).stderr for key in ("/live/a", "/typo")] == ["", ""]
            client.delete("/live/a")
            client.delete("/live/ab")
            client.compact(client.put("/other", "2").header.revision)
            assert "the audit log has records of keys with this prefix" in blame(member, "/live/").stderr
            client.put("/live/a", "2")
            client.user_add("ada", "ada-secret")
            client.role_add("one-key")
            client.role_grant("one-key", "read", "/live/")
            client.user_grant_role("ada", "one-key")
        enable_auth(member)
        done = blame(member, "/live/", user="ada")
        assert (done.returncode, done.stderr) == (0, "")
        assert quorate(member, "history", "/live/", "--user=ada:ada-secret")[1] == ""
