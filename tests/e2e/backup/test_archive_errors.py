"""Tests of how the backup commands handle corrupt archives, encrypted archives and invalid input."""

import base64
import json
import os
import shutil
import signal
import sys
from compression import zstd
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import count
from pathlib import Path
from unittest.mock import Mock

import pytest

from quorate.cli.quorate.shared import archive as archive_cli
from quorate.client import BlockingClient
from quorate.ops.backup.agent.maintenance import Job, run_job
from quorate.ops.backup.catalog import load_histories
from quorate.ops.backup.clock import TOLERANCE_US
from quorate.ops.backup.errors import ArchiveError
from quorate.ops.backup.objects import Segment, Snapshot, now_us, parse_name, show_time
from quorate.ops.backup.records import horizon_name
from quorate.ops.backup.scratch import Scratch
from quorate.ops.backup.verify import verify
from tests.e2e.backup.harness import (
    backing_up,
    content_of_cluster,
    content_of_file,
    fails,
    keygen,
    objects_of,
    open_archive,
    quorate,
    restore,
    succeeds,
)
from tests.support.oracle import run, running
from tests.support.tiers import BOTH_KINDS
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]
KEY, VALUE, USER = b"/confidential-key", b"confidential-value", "confidential-user"


@dataclass
class Recorded:
    archive: Path
    identity: Path
    states: list  # one (time, cluster content) pair for each step of the `recorded` fixture
    deleted: int  # the revision that deleted KEY


@pytest.fixture(scope="module")
def recorded(tmp_path_factory):
    """Build an encrypted backup archive by running three backup agents, one after another.

    Besides the initial snapshot, the archive has snapshots triggered by adding a user and by --snapshot-interval.
    """
    folder, states = tmp_path_factory.mktemp("recorded"), []
    flags = [f"--recipient={keygen(folder / 'key')}"]
    with running("quorate", flags=["--bcrypt-cost=4"]) as member, BlockingClient(member.endpoint) as client:
        leases = [client.lease_grant(600).ID]

        def step(agent, value):
            client.put(KEY, VALUE + value, lease=leases[-1])
            agent.settle()
            # A grant has no revision of its own, so the next step's lease is part of this step's state.
            leases.append(client.lease_grant(600).ID)
            agent.settle()
            states.append((now_us(), content_of_cluster(client)))

        client.put(KEY + b"/old", VALUE)
        with backing_up(folder / "archive", member.endpoint, *flags) as agent:
            step(agent, b"1")
            agent.wait(lambda history: history.head.verified_us)
            client.user_add(USER, "secret")
            step(agent, b"2")
            agent.wait(lambda history: "-auth-" in history.head.snapshot)
            deleted = client.delete(KEY).header.revision
            step(agent, b"3")
        with backing_up(folder / "archive", member.endpoint, *flags, "--snapshot-interval=1s") as agent:
            agent.wait(lambda history: "-age-" in history.head.snapshot)
            # Stop the agent cleanly. A killed agent could upload an object without listing it in the head file.
            agent.stop()
        with backing_up(folder / "archive", member.endpoint, *flags) as agent:
            step(agent, b"4")
            step(agent, b"5")
            agent.stop()
    return Recorded(folder / "archive", folder / "key", states, deleted)


def flip(path):
    content = bytearray(path.read_bytes())
    content[len(content) // 2] ^= 1
    path.write_bytes(content)


def truncate(path):
    path.write_bytes(path.read_bytes()[:-1])


def depends_on(item, history, content):
    """Return whether the archive object `item` is needed to restore the cluster state `content` exactly."""
    base = [each for each in history.snapshots if each.revision <= content.revision][-1]
    if isinstance(item, Snapshot):
        return item == base and item.reason != "age"
    return (
        isinstance(item, Segment)
        and item.first <= item.last
        and base.revision < item.last
        and item.first <= content.revision
    )


@pytest.mark.tier("release")
@pytest.mark.parametrize("damage", [flip, os.unlink, pytest.param(truncate, marks=pytest.mark.tier("release"))])
def test_verify_names_each_corrupt_object_and_unaffected_revisions_still_restore(recorded, damage, tmp_path):
    (history,) = load_histories(open_archive(recorded.archive).store)
    records = [
        each for each in objects_of(recorded.archive) if each.parent.name in ("heads", "checkpoints", "retention")
    ]
    records.append(recorded.archive / horizon_name(history.name))
    for original in sorted(set(objects_of(recorded.archive)) - set(records)):  # the next test has the records
        name, copy = str(original.relative_to(recorded.archive)), tmp_path / "archive"
        item = parse_name(name, original.stat().st_size)
        shutil.rmtree(copy, ignore_errors=True)
        shutil.copytree(recorded.archive, copy)
        damage(copy / name)
        archive = open_archive(copy, recorded.identity)
        (verdict,) = verify(archive)
        assert verdict.problems, name
        assert name in verdict.problems[0]
        for _, content in recorded.states:
            if depends_on(item, history, content):
                with pytest.raises(ArchiveError, match="nearest restorable point") as raised:
                    restore(archive, tmp_path / "out.db", revision=content.revision)
                assert name in str(raised.value)
            else:
                restored = restore(archive, tmp_path / "out.db", revision=content.revision)
                found = content_of_file(tmp_path / "out.db")
                assert (found.keys, found.users) == (content.keys, content.users), name
                assert found.leases == content.leases or name in [each.name for each in restored.damaged]


@pytest.mark.parametrize("damage", [flip, truncate, os.unlink])
@pytest.mark.parametrize("kind", ["heads", "retention"])
def test_verify_reports_damaged_records_and_all_revisions_still_restore(recorded, kind, damage, tmp_path):
    copy = shutil.copytree(recorded.archive, tmp_path / "archive")
    records = [*copy.glob(f"*/{kind}.json"), *sorted(copy.glob(f"*/{kind}/*"))]
    for path in records if damage is os.unlink else records[-1:]:  # nothing names the newest record
        damage(path)
    archive = open_archive(copy, recorded.identity)
    (verdict,) = verify(archive)
    assert (f"/{kind}" if damage is os.unlink else records[-1].name) in verdict.problems[0]
    for _, content in recorded.states:
        restore(archive, tmp_path / "out.db", revision=content.revision)
        found = content_of_file(tmp_path / "out.db")
        assert (found.keys, found.users, found.leases) == (content.keys, content.users, content.leases)


def test_acknowledged_loss_of_a_snapshot_is_no_longer_reported(recorded, tmp_path):
    copy, identity = shutil.copytree(recorded.archive, tmp_path / "archive"), f"--identity={recorded.identity}"
    (lost,) = copy.glob("*/snapshots/*-age-*")
    lost.unlink()
    assert lost.name in fails("backup", "verify", copy, identity)
    assert f"{lost.name} is missing" in succeeds("backup", "acknowledge", copy)
    assert lost.name not in succeeds("backup", "verify", copy, identity) + succeeds("backup", "list", copy)


def test_corrupt_archive_fails_verify_and_restore_leaves_no_files(recorded, tmp_path):
    copy, identity = tmp_path / "archive", f"--identity={recorded.identity}"
    shutil.copytree(recorded.archive, copy)
    verified = succeeds("backup", "verify", copy, identity)
    assert verified.endswith("OK: the archive restores.\n")
    assert "Not encrypted" not in verified
    last = next(path for path in objects_of(copy) if f"-{recorded.states[-1][1].revision:019}-2" in path.name)
    flip(last)
    assert last.name in fails("backup", "verify", copy, identity)
    for target in (f"--output={tmp_path}/out.db", f"--data-dir={tmp_path}/data"):
        error = fails("restore", copy, identity, target)
        assert f"{last.name} is corrupt" in error
        assert f"the nearest restorable point is --revision {recorded.states[-2][1].revision} " in error
    assert os.listdir(tmp_path) == ["archive"]


def test_agent_verification_does_not_report_a_concurrent_auth_snapshot_as_missing(tmp_path):
    path = tmp_path / "archive"
    with (
        running("quorate") as member,
        BlockingClient(member.endpoint) as client,
        backing_up(path, member.endpoint) as agent,
    ):
        agent.settle()
        client.role_add("reader")
        agent.wait(lambda history: history.snapshots[-1].reason == "auth")
        revision = client.put("key", "value").header.revision
        agent.settle()
        hashed = client.hash_kv(revision=revision)
    (history,) = load_histories(open_archive(path).store)
    first = history.snapshots[0].name
    job = Job(
        url=str(path), work_dir=str(tmp_path), keep="all:1d", history=history.name, snapshot=first, size=0,
        revision=revision, hash=hashed.hash, compact_revision=-1, steady_us=0, identities=[], survey=False,
    )  # fmt: skip
    assert run_job(job, Scratch(job.work_dir)).error == ""


def test_encrypted_archive_contains_no_plaintext_key_value_or_user(recorded):
    secrets = [b"confidential", b"confidential".hex().encode(), base64.b64encode(KEY)[:16], b"AGE-SECRET"]
    for path in objects_of(recorded.archive):
        content = path.read_bytes()
        assert not [secret for secret in secrets if secret in content + bytes(path.relative_to(recorded.archive))]
        if path.suffix != ".json":
            assert content.startswith(b"age-encryption.org/v1\n")
            with pytest.raises(zstd.ZstdError):
                zstd.decompress(content)


def test_restore_selects_latest_state_a_time_or_the_state_before_a_delete(recorded, tmp_path):
    def restored(*flags):
        (tmp_path / "out.db").unlink(missing_ok=True)
        words = ["--identity", recorded.identity, "--output", tmp_path / "out.db", "-w", "json", *flags]
        printed = json.loads(succeeds("restore", recorded.archive, *words))
        content = content_of_file(tmp_path / "out.db")
        assert (printed["revision"], printed["keys"]) == (content.revision, len(content.keys))
        return content

    assert restored() == recorded.states[-1][1]
    for time_us, content in recorded.states[:4]:
        assert restored("--to", show_time(time_us, "microseconds")) == content
    before = restored("--before-delete", KEY.decode())
    assert (before.revision, before.keys[KEY].value) == (recorded.deleted - 1, VALUE + b"2")
    shown = succeeds("backup", "list", recorded.archive).splitlines()[-1].split()
    assert restored("--to", shown[-2]).revision <= restored("--to", shown[-1]).revision


def test_restore_to_a_relative_time_prints_the_absolute_time(recorded, tmp_path, monkeypatch):
    time_us, content = recorded.states[0]
    used = show_time(time_us, "microseconds")
    # This fake clock advances a minute on each read, so the test fails if restore evaluates --to more than once.
    clock = (datetime.fromisoformat(used) + timedelta(minutes=minutes) for minutes in count(10))
    monkeypatch.setattr(archive_cli, "datetime", Mock(now=lambda: next(clock)))
    flags = [f"--identity={recorded.identity}", f"--data-dir={tmp_path}/data", "--name=a"]
    flags.append("--initial-cluster=a=http://127.0.0.1:1,b=http://127.0.0.1:2")
    output = succeeds("restore", recorded.archive, "--to=10 minutes ago", *flags)
    assert f"Restored revision {content.revision} " in output
    assert f" --to={used} " in output


@pytest.mark.parametrize(
    ("flags", "expected"),
    [
        (["--revision=1"], "oldest snapshot of this history; the nearest restorable point is --revision 2 "),
        (["--revision=999"], "newer than the archive's newest revision; the nearest restorable point is --revision "),
        (["--revision=0"], "--revision must be at least 1"),
        (["--to=2001-01-01"], "before the oldest snapshot; the nearest restorable point is --revision 2 "),
        (["--to=2999-01-01"], "after the last upload; the nearest restorable point is --revision "),
        (["--to="], "invalid --to"),
        (["--to=1m", "--revision=3"], "cannot be combined"),
        (["--before-delete=/confidential"], "no deletion of the key '/confidential'"),
        (["--history=7"], "must name one of: 0001-"),
        (["--name=other"], "--name applies only to --data-dir"),
    ],
)
def test_restore_rejects_invalid_or_unavailable_target(recorded, tmp_path, flags, expected):
    words = ["--identity", recorded.identity, "--output", tmp_path / "out.db", *flags]
    assert expected in fails("restore", recorded.archive, *words)
    assert os.listdir(tmp_path) == []


def test_commands_reject_wrong_identity_missing_archive_and_existing_output(recorded, tmp_path):
    keygen(tmp_path / "other")
    output, identity = f"--output={tmp_path}/out.db", f"--identity={recorded.identity}"
    assert "--identity FILE" in fails("restore", recorded.archive, output)
    assert "--identity FILE" in fails("backup", "verify", recorded.archive)
    assert "wrong identity" in fails("restore", recorded.archive, output, "--identity", tmp_path / "other")
    assert "no such directory" in fails("restore", tmp_path / "absent", output)
    assert "already exists" in fails("restore", recorded.archive, identity, "--output", tmp_path / "other")
    assert "not empty" in fails("restore", recorded.archive, identity, "--data-dir", tmp_path)
    assert "exists" in fails("backup", "keygen", tmp_path / "other")
    assert os.listdir(tmp_path) == ["other"]


@pytest.mark.parametrize(
    ("flag", "expected"),
    [
        ("--recipient=None", "invalid recipient 'None'"),
        ("--recipient=age1typo", "invalid recipient 'age1typo'"),
        ("--recipient=AGE-SECRET-KEY-1QQQ", "a secret key was given"),
        ("--keep=", "invalid retention rule"),
        ("--keep=monthly:6m", "mo months"),
        ("--work-dir=/dev/null/none", "work directory /dev/null/none"),
    ],
)
def test_agent_refuses_bad_settings_before_it_writes(tmp_path, flag, expected):
    error = fails("backup", "run", tmp_path / "archive", "--endpoints", f"unix://{tmp_path}/absent", flag)
    assert expected in error
    assert "1QQQ" not in error
    assert os.listdir(tmp_path) == []


INTERRUPTED = """
import signal
from quorate.cli.main.program import main
from quorate.ops.backup import restore

def write_snapshot(file, *_):
    file.write(b"a start")
    signal.raise_signal(signal.SIGTERM)

restore.write_snapshot = write_snapshot
main()
"""


@pytest.mark.parametrize("flag", ["--output", "--data-dir"])
def test_interrupted_restore_leaves_no_files(recorded, tmp_path, flag):
    words = ["restore", recorded.archive, "--identity", recorded.identity, flag, tmp_path / "out"]
    done = run(sys.executable, "-c", INTERRUPTED, *map(str, words))
    assert (done.returncode, done.stderr) == (128 + signal.SIGTERM, "Error: interrupted\n")
    assert os.listdir(tmp_path) == []


@pytest.mark.tier("release")
@pytest.mark.parametrize("encrypted", [False, True])
def test_agent_detects_corrupt_archive_and_takes_a_new_snapshot(tmp_path, encrypted):
    flags = ["--verify-interval=1s", *([f"--recipient={keygen(tmp_path / 'key')}"] * encrypted)]
    with running("quorate") as member, BlockingClient(member.endpoint) as client:
        with backing_up(tmp_path / "archive", member.endpoint, *flags) as agent:
            revision = client.put("a", "1").header.revision
            agent.wait(lambda history: history.head.verified_revision == revision)
            (damaged,) = [each.name for each in agent.history().segments() if each.first == each.last == revision]
            flip(tmp_path / "archive" / damaged)
            agent.wait(lambda history: damaged in history.head.verify_error)
            agent.wait(lambda history: history.snapshots[-1].reason == "verify" and not history.head.verify_error)
        archive = open_archive(tmp_path / "archive", tmp_path / "key" if encrypted else None)
        restore(archive, tmp_path / "out.db")
        assert content_of_file(tmp_path / "out.db") == content_of_cluster(client)


def test_restore_rejects_a_time_at_which_no_backup_agent_was_running(tmp_path):
    path, output = tmp_path / "archive", tmp_path / "out.db"
    with (
        running("quorate") as member,
        BlockingClient(member.endpoint) as client,
        backing_up(path, member.endpoint) as agent,
    ):
        agent.stop()
        unobserved_us = now_us() + TOLERANCE_US + 1
        revision = client.put("a", "1").header.revision
        until(lambda: now_us() > unobserved_us)
        agent.start()
        agent.settle()
    error = fails("restore", path, "--output", output, "--to", show_time(unobserved_us, "microseconds"))
    assert "no agent was watching" in error
    assert "No agent was watching from" in succeeds("backup", "list", path)
    assert f"the nearest restorable point is --revision {revision - 1} " in error
    assert "1 key" in succeeds("restore", path, "--output", output, "--revision", revision)


@pytest.mark.parametrize("kind", BOTH_KINDS)
def test_restore_warns_if_the_agent_was_locked_out_by_authentication(kind, tmp_path):
    path = tmp_path / "archive"
    with (
        running(kind, flags=["--bcrypt-cost=4"]) as member,
        BlockingClient(member.endpoint, user="root", password="x") as client,
    ):
        client.user_add("root", "x")
        client.role_add("root")
        client.user_grant_role("root", "root")
        with backing_up(path, member.endpoint) as agent:
            agent.settle()
            client.auth_enable()
            until(lambda: "the agent needs the root role" in agent.log, why=lambda: agent.log)
            revision = client.put("secret", "1").header.revision
            # Only etcd keeps sending events to a watch without a user.
            archived = revision if kind == "upstream" else revision - 1
            agent.wait(lambda history: (history.head.revision, history.head.auth) == (archived, "denied"))
        assert "authentication was enabled" in succeeds("backup", "verify", path)
        assert "authentication was enabled" in quorate("restore", path, "--output", tmp_path / "out.db").stderr
        with backing_up(path, member.endpoint, "--user=root:x") as agent:
            agent.wait(lambda history: history.snapshots[-1].reason == "auth" and history.head.revision == revision)
    assert restore(open_archive(path), tmp_path / "out.db").warnings == []
