"""Tests that neither a copy of a cluster nor a flipped value spoils an archive.

The model test of the archive covers the decisions. These tests cover what real members report, and encryption.
"""

import json
import re
import shutil
from contextlib import closing

import pytest

from quorate.client import BlockingClient
from quorate.ops.backup.catalog import load_histories
from quorate.ops.backup.succession import latest
from tests.e2e.backup.harness import (
    backing_up,
    content_of_file,
    fails,
    keygen,
    member_flags,
    open_archive,
    quorate,
    short_intervals,
    succeeds,
)
from tests.e2e.backup.members import RESTORE, histories, put, refusal, wait_archived
from tests.support.oracle import Member, quorate_path, running
from tests.support.tamper import change_stored_value
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]


def backed_up(archive):
    member = Member("quorate", flags=[f"--backup-url={archive}", RESTORE])
    member.env = short_intervals(quorate_path())
    return closing(member)


def keys_of(member):
    with BlockingClient(member.endpoint) as client:
        return [each.key.decode() for each in client.range(b"", prefix=True).kvs]


@pytest.mark.tier("release")
def test_clone_gets_its_own_history_and_the_original_restores_its_own(tmp_path):
    with backed_up(tmp_path) as original, backed_up(tmp_path) as clone:
        wait_archived(original.start(), put(original, "common"))
        original.stop()
        shutil.copytree(original.data_dir, clone.data_dir, dirs_exist_ok=True)
        wait_archived(clone.start(), put(clone, "clone"))
        assert histories(tmp_path) == ["0001", "0002"]

        # As long as the original has not come back, the clone may be the same cluster after a move.
        shutil.move(original.data_dir, tmp_path / "volume")
        assert "was written last, but from another address" in refusal(original)
        shutil.rmtree(original.data_dir)
        shutil.move(tmp_path / "volume", original.data_dir)

        wait_archived(original.start(), put(original, "original"))
        until(lambda: original.metric("quorate_backup_shared"), 60, original.log_tail)
        assert "another cluster uses the archive" in original.log()
        clone.stop()
        store = open_archive(tmp_path).store
        until(lambda: latest(load_histories(store)).name.startswith("0001"), 60, original.log_tail)
        original.stop()
        shutil.rmtree(original.data_dir)
        assert keys_of(original.start()) == ["common", "original"]
        wait_archived(original, put(original, "later"))
        assert histories(tmp_path) == ["0001", "0002", "0003"]

        # The clone's address has only an earlier history, as after a move there and back. Follow the advice.
        original.stop()
        shutil.rmtree(clone.data_dir)
        clone.peer_port = original.peer_port  # as in the data that it had
        assert f"restore it with `quorate restore {tmp_path} --history=HISTORY --data-dir=DIR " in refusal(clone)
        succeeds("restore", tmp_path, "--history=3", *member_flags(clone))
        assert keys_of(clone.start()) == ["common", "later", "original"]
        wait_archived(clone, put(clone, "moved"))


@pytest.mark.tier("release")
def test_cold_copy_at_the_same_address_is_a_split_until_the_operator_chooses(tmp_path):
    with backed_up(tmp_path) as original, backed_up(tmp_path) as copy:
        copy.flags.append(f"--advertise-client-urls=http://{original.endpoint}")
        wait_archived(original.start(), revision := put(original, "common"))
        original.stop()
        term = load_histories(open_archive(tmp_path).store)[0].head.raft.term
        shutil.copytree(original.data_dir, copy.data_dir, dirs_exist_ok=True)
        wait_archived(original.start(), revision)
        until(lambda: load_histories(open_archive(tmp_path).store)[0].head.raft.term > term)
        wait_archived(copy.start(), revision)
        wait_archived(copy, put(copy, "copy"))
        for member in (original, copy):
            until(lambda member=member: member.metric("quorate_backup_shared"), 60, member.log_tail)
        own, other = (re.search(r'"side":"(.*?)"', each.log())[1] for each in (original, copy))
        copy.stop()
        error = fails("restore", tmp_path, "--output", tmp_path / "out.db")
        assert all(f"`quorate restore {tmp_path} --history={each}`" in error for each in (own, other))
        assert own in fails("backup", "acknowledge", tmp_path)
        shutil.rmtree(copy.data_dir)
        assert "is split" in refusal(copy)

        succeeds("backup", "acknowledge", tmp_path, f"--history={own}")
        until(lambda: original.log().count("uploaded a full snapshot") == 2, 60, original.log_tail)
        wait_archived(original, put(original, "original"))
        assert (histories(tmp_path), original.metric("quorate_backup_problems")) == (["0001", "0002"], 0)
    for flags, keys in [((), {b"common", b"original"}), ((f"--history={other}",), {b"common", b"copy"})]:
        (tmp_path / "out.db").unlink(missing_ok=True)
        succeeds("restore", tmp_path, "--output", tmp_path / "out.db", *flags)
        assert content_of_file(tmp_path / "out.db").keys.keys() == keys
    succeeds("backup", "verify", tmp_path)
    succeeds("backup", "prune", tmp_path)


@pytest.mark.parametrize("encrypted", [False, True])
def test_flipped_value_stays_reported_and_both_versions_stay_restorable(tmp_path, encrypted):
    """After the restart, the agent takes a snapshot before it can test the archive, and may not have the old key."""
    path, key = tmp_path / "archive", tmp_path / "key"
    flags = [f"--recipient={keygen(key)}"] * encrypted + [
        "--keep=all:0s,hourly:off,daily:off,monthly:off",
        "--snapshot-interval=1s",
    ]
    source = [path, *[f"--identity={key}"] * encrypted]

    def restored(*words):
        (tmp_path / "out.db").unlink(missing_ok=True)
        done = quorate("restore", *source, "--output", tmp_path / "out.db", *words)
        return content_of_file(tmp_path / "out.db").keys[b"account"].value, done.stderr

    with running("quorate") as member:
        with BlockingClient(member.endpoint) as client:
            client.put("account", "balance=1000")
        revision = put(member, "other")
        with backing_up(path, member.endpoint, *flags) as agent:
            agent.wait(lambda history: history.head.verified_revision == revision)
            agent.stop()
        member.stop()
        change_stored_value(member.data_dir, b"account", b"balance=9000")
        put(member.start(), "later")
        with backing_up(path, member.endpoint, *flags, "--verify-interval=1s") as agent:
            agent.wait(lambda history: history.head.disagreements)
            revision = put(member, "last")
            agent.wait(lambda history: history.head.verified_revision == revision)
            agent.stop()
    (history,) = load_histories(open_archive(path).store)
    (disagreement,) = history.disagreements.values()
    assert "had different data" in fails("backup", "verify", *source)
    assert "had different data" in succeeds("backup", "list", path)
    value, warning = restored()
    assert value == b"balance=9000"
    assert f"--revision={disagreement.revision} restores the archive's version" in warning
    assert restored(f"--revision={disagreement.revision}")[0] == b"balance=1000"

    assert "would acknowledge" in succeeds("backup", "acknowledge", path, "--dry-run")
    assert len(json.loads(succeeds("backup", "acknowledge", path, "-w", "json"))["histories"][0]["findings"]) == 1
    assert succeeds("backup", "acknowledge", path) == "Nothing to acknowledge.\n"
    assert restored() == (b"balance=9000", "")
    succeeds("backup", "verify", *source)
