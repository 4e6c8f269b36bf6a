"""`quorate undo --before-delete` brings deleted keys back, and keeps later writes."""

import json
from contextlib import nullcontext
from pathlib import Path

import pytest

from quorate.client import BlockingClient
from quorate.ops.backup.undo.revert import format_revisions, parse_revisions
from tests.e2e.backup import harness
from tests.e2e.backup.harness import backing_up, fails, quorate, succeeds
from tests.e2e.backup.keys import content, fill
from tests.support.oracle import Member

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

CLIENT_OPTIONS = {"timeout_s": 30}


def undo(member: Member, *words: object) -> tuple[object, ...]:
    return harness.undo(member, "--yes", *words)


def values(client: BlockingClient) -> dict[str, str]:
    return {key.decode(): value.decode() for key, (value, _) in content(client).items()}


def test_later_writes_are_listed_and_kept(member: Member, client) -> None:
    revision = fill(client, ["/p/gone/1", "/p/gone/2", "/p/changed", "/p/same"])
    client.delete("/p/gone/", prefix=True)
    fill(client, ["/p/gone/2", "/p/changed", "/p/created"], "new")
    expected, command = (
        {**values(client), "/p/gone/1": "old"},
        undo(member, "--prefix=/p/", "--before-delete=/p/gone/2"),
    )
    assert (
        "Leave out 2 keys changed or created again since:\n  /p/changed\n  /p/gone/2\n"
        "Leave out 1 key created since:\n  /p/created\n"
        f"To undo these writes too, replace --before-delete with --revision={revision}.\n"
    ) in succeeds(*command)
    plan = json.loads(succeeds(*command, "-w", "json"))["plan"]
    assert [plan[name]["count"] for name in ("recreate", "changed_since", "created_since")] == [0, 2, 1]
    assert values(client) == expected
    assert "needs --revision or --to" in fails(*command, "--include-leased")


def test_single_key_that_was_created_again_is_kept_and_the_command_fails(member: Member, client) -> None:
    revision = fill(client, ["/k"])
    client.delete("/k")
    client.put("/k", "new")
    done = quorate(*undo(member, "--before-delete=/k"))
    assert (done.returncode, values(client)) == (1, {"/k": "new"})
    assert f"--revision={revision}" in done.stdout


@pytest.mark.parametrize("source", ["cluster", "archive"])
def test_keys_deleted_one_at_a_time_return_with_their_last_values(member, client, tmp_path: Path, source: str) -> None:
    fill(client, ["/p/1", "/p/2", "/p/3", "/q/1", "/registry/pods/shop/a"])
    with backing_up(tmp_path / "archive", member.endpoint) if source == "archive" else nullcontext() as agent:
        client.delete("/p/1")
        fill(client, ["/p/2", "/q/1"], "newer")
        fill(client, ["/p/2"], "newest")
        fill(client, ["/registry/pods/shop/a"], "terminating")
        for key in ("/p/2", "/p/3", "/q/1", "/registry/pods/shop/a"):
            client.delete(key)
        client.put("/p/3", "default")
        revision = client.delete("/p/3").header.revision
        if agent:
            agent.wait(lambda history: history.head.revision == revision)
            client.compact(revision)
    flags = ["--prefix=/p/", "--prefix=/q/", "--namespace=shop", *[f"--from={tmp_path}/archive"] * bool(agent)]
    assert json.loads(succeeds(*undo(member, *flags, "--before-delete=/p/1", "-w", "json")))["source"] == source
    assert values(client) == {
        "/p/1": "old",
        "/p/2": "newest",
        "/p/3": "old",
        "/q/1": "newer",
        "/registry/pods/shop/a": "old",
    }


def test_namespace_is_not_brought_back_as_terminating(member: Member, client) -> None:
    fill(client, ["/registry/pods/shop/a", "/registry/pods/shop/b"])
    client.put("/registry/namespaces/shop", '{"metadata": {}}')
    client.delete("/registry/pods/shop/a")
    client.put("/registry/namespaces/shop", '{"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}')
    client.delete("/registry/", prefix=True)
    assert "already terminating" in fails(*undo(member, "--namespace=shop", "--before-delete=/registry/pods/shop/b"))
    assert "Recreated 3 keys" in succeeds(*undo(member, "--namespace=shop", "--before-delete=/registry/pods/shop/a"))


def test_key_that_was_created_during_the_deletion_is_listed(member: Member, client) -> None:
    fill(client, ["/p/first", "/p/again"])
    client.delete("/p/first")
    client.delete("/p/again")
    fill(client, ["/p/again", "/p/late"], "new")
    client.delete("/p/", prefix=True)
    output = succeeds(*undo(member, "--prefix=/p/", "--before-delete=/p/first"))
    assert "Leave out 1 key both created and deleted since:\n  /p/late\n" in output
    assert values(client) == {"/p/first": "old", "/p/again": "old"}


def test_revert_command_keeps_later_writes(member: Member, client) -> None:
    fill(client, ["/p/1", "/p/2"])
    client.delete("/p/", prefix=True)
    fill(client, ["/p/stock", "/p/token"])
    revert = succeeds(*undo(member, "--prefix=/p/", "--before-delete=/p/1")).splitlines()[-1].split()
    fill(client, ["/p/2", "/p/stock", "/p/order"], "new")
    client.delete("/p/token")
    assert "Leave out 4 keys written or deleted in other revisions" in succeeds(*undo(member, *revert[2:]))
    assert values(client) == {"/p/2": "new", "/p/stock": "new", "/p/order": "new"}
    assert "the selection has none" in fails(*undo(member, "--prefix=/mistyped/", "--before-delete=/p/1"))


def test_revert_keeps_a_write_between_the_revisions_of_the_undo(member: Member, client) -> None:
    before = fill(client, ["/p/deleted"])
    first, _ = (client.put(key, "new").header.revision for key in ("/p/own", "/p/other"))
    spans = format_revisions([first, client.delete("/p/deleted").header.revision])
    succeeds(*undo(member, "--prefix=/p/", f"--revision={before}", f"--only-revisions={spans}"))
    assert values(client) == {"/p/deleted": "old", "/p/other": "new"}


def test_revisions_are_written_as_spans() -> None:
    assert format_revisions({10, 6, 7, 8}) == "6-8,10"
    assert parse_revisions("6-8,10") == [(6, 8), (10, 10)]
    for text in ("", "0", "8-6", "6,6", "6-", "6, 7"):
        with pytest.raises(ValueError, match="expected ascending revisions"):
            parse_revisions(text)
