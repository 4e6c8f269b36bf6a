"""Restored data equals the cluster's data, also after failures of members and of the backup agent."""

import json
import random
import shutil
import signal
import threading
import time
from contextlib import ExitStack, closing, suppress

import pytest

from quorate.client import BlockingClient, EtcdError, ops
from quorate.interfaces import NullLog
from quorate.mvcc.revision import revision_key
from quorate.ops.backup.catalog import COMPACTED
from quorate.ops.backup.objects import now_us, show_time
from quorate.ops.backup.restore import UNKNOWN_TTL_S
from quorate.ops.offline.files import change, reading
from quorate.runtime.disk import OsDisk
from quorate.storage import schema
from tests.e2e.backup.harness import (
    backing_up,
    compact_revision,
    content_of_cluster,
    content_of_file,
    fails,
    keygen,
    member_flags,
    open_archive,
    restore,
    restore_with_upstream,
    succeeds,
)
from tests.support.cluster import Cluster, cluster
from tests.support.oracle import Member, environment, run, running, upstream_binary
from tests.support.tiers import BOTH_KINDS
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]
ROUNDS, WRITES = 6, 70


class Workload:
    """Makes random writes, and records the cluster's keys and HashKV after each write for comparison with restores."""

    def __init__(self, client, seed):
        self.client = client
        self.random = random.Random(seed)
        self.keys = {}  # all key-value pairs at each revision
        self.hashes = {}  # the HashKV and the compact revision at each revision
        self.users = {}  # each list of user names that existed while a revision was the current one
        self.ttls = {}
        self.leases = []
        self.revision = 0

    def key(self):
        return b"/%c/%d\xff" % (self.random.choice(b"abc"), self.random.randrange(12))

    def write(self):
        client, choice = self.client, self.random.random()
        value = self.random.randbytes(self.random.choice([0, 5, 100, 5000]))
        if choice < 0.06 or not self.leases:
            ttl_s = self.random.randrange(600, 9000)
            self.leases.append(client.lease_grant(ttl_s, lease_id=self.random.randrange(-(2**63), 2**63)).ID)
            self.ttls[self.leases[-1]] = ttl_s
        elif choice < 0.1:
            client.lease_revoke(self.leases.pop(self.random.randrange(len(self.leases))))
        elif choice < 0.5:
            client.put(self.key(), value, lease=self.random.choice([0, *self.leases]))
        elif choice < 0.6:
            client.delete(self.key())
        elif choice < 0.63:
            client.delete(self.key()[:3], prefix=True)
        else:
            first, *others = self.random.sample(sorted({self.key() for _ in range(20)}), 4)
            puts = [ops.put(key, value, lease=self.random.choice([0, *self.leases])) for key in others]
            client.txn([ops.version(first, ">", 0)], [puts[0], ops.delete(first), *puts[1:]], puts)
        self.record()

    def record(self):
        found = self.client.range(b"", prefix=True)
        self.revision = found.header.revision
        self.keys[self.revision] = {each.key: each for each in found.kvs}
        self.users.setdefault(self.revision, []).append(sorted(self.client.users()))
        response = self.client.hash_kv(revision=self.revision)
        self.hashes[self.revision] = response.hash, max(response.compact_revision, 0)

    def compact(self, revision):
        self.client.compact(revision, physical=True)
        self.record()

    def change_users(self, number):
        self.client.role_add(f"role{number}")
        self.client.role_grant(f"role{number}", "read", self.key(), prefix=True)
        self.client.user_add(f"user{number}", "secret")
        self.client.user_grant_role(f"user{number}", f"role{number}")
        if number % 2:
            self.client.user_delete(f"user{number - 1}")
        self.record()


def upstream_hash(path, compacted):
    """Return the hash that upstream's `etcdutl hashkv` computes for a snapshot file compacted at `compacted`.

    The backup agent notices a compaction up to a second late, so the file may have an older compact revision. In that
    case, `compacted` is first written to the file.
    """
    with reading(OsDisk(), str(path), NullLog()) as (_, tx):
        known = compact_revision(tx)
    assert known <= compacted
    if known < compacted:
        position = revision_key(compacted, 0)
        change(
            OsDisk(), str(path), NullLog(), lambda tx: tx.bucket(b"meta").put(schema.SCHEDULED_COMPACT_REV, position)
        )
    done = run(upstream_binary("etcdutl"), "hashkv", str(path), "-w", "json")
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)["hash"]


def disturb(number, cluster, client, agent, work):
    if number % 3 == 0:
        agent.stop(signal.SIGKILL)
        for _ in range(10):
            work.write()
        agent.start()
        return
    members = {client.status(each.endpoint).header.member_id: each for each in cluster.members}
    leader = members.pop(client.status().leader)
    if number % 3 == 1:
        client.move_leader(min(members), endpoint=leader.endpoint)
    else:
        leader.kill()
        leader.start()
    for member in cluster.members:
        member.wait_healthy()


@pytest.mark.tier("release")
@pytest.mark.parametrize(
    ("kind", "restores"),
    [
        ("quorate", 30),
        *(pytest.param(kind, 200, marks=pytest.mark.tier("release")) for kind in ("quorate", "upstream")),
    ],
)
def test_restores_of_random_revisions_match_the_cluster_at_those_revisions(kind, restores, tmp_path):
    recipient, checkpoints = keygen(tmp_path / "key"), []
    with ExitStack() as stack:
        cluster = stack.enter_context(closing(Cluster([kind] * 3, ["--bcrypt-cost=4"]))).start()
        endpoints = ",".join(member.endpoint for member in cluster.members)
        client = stack.enter_context(BlockingClient(endpoints, timeout_s=30))
        agent = stack.enter_context(backing_up(tmp_path / "archive", endpoints, f"--recipient={recipient}"))
        work = Workload(client, seed=29)
        work.record()
        for number in range(ROUNDS):
            for step in range(WRITES):
                work.write()
                if step == 10 and checkpoints:
                    work.compact(checkpoints[-1].revision - 3)
                elif step == 25:
                    disturb(number, cluster, client, agent, work)
                elif step == 50 and number in (1, 2, 3):
                    work.change_users(number - 1)
            # If a snapshot began between two changes of users, another one follows after a pause.
            agent.wait(lambda history: history.head.auth == str(client.auth_status().authRevision))
            agent.settle()
            checkpoints.append(content_of_cluster(client))
            client.put(b"round", b"%d" % number)
            work.record()
        agent.settle()
        # The agent verifies the archive against the cluster's HashKV. Killing the leader can make that call fail, but
        # the agent must retry the call instead of reporting a verification error.
        agent.wait(lambda history: history.head.verified_us)
        assert [head.verify_error for head in agent.history().heads if head.verify_error] == []
        assert "restores with the hash" not in agent.log
    archive, path = open_archive(tmp_path / "archive", tmp_path / "key"), tmp_path / "restored.db"
    (window,) = agent.history().windows()
    assert (window.first, window.last) == (1, work.revision)
    for revision in work.random.sample(range(2, work.revision + 1), restores):
        restored = restore(archive, path, revision=revision)
        content = content_of_file(path)
        assert (content.revision, content.keys) == (revision, work.keys[revision])
        assert {each.lease for each in content.keys.values()} <= {0, *content.leases}
        guessed = [lease for lease, ttl_s in content.leases.items() if ttl_s != work.ttls[lease]]
        assert [content.leases[lease] for lease in guessed] == [UNKNOWN_TTL_S] * len(guessed)
        assert bool(guessed) == any("could read their TTL" in text for text in restored.warnings)
        assert sorted(content.users) in work.users[revision] or any("users or" in text for text in restored.warnings)
        assert upstream_hash(path, work.hashes[revision][1]) == work.hashes[revision][0], revision
    for expected in checkpoints:
        assert restore(archive, path, revision=expected.revision).warnings == []
        assert content_of_file(path) == expected
    with closing(Member("upstream")) as member:
        restore_with_upstream(path, member)
        with BlockingClient(member.start().endpoint) as client:
            assert content_of_cluster(client) == checkpoints[-1]
            response = client.hash_kv()
            assert (response.hash, response.compact_revision) == work.hashes[checkpoints[-1].revision]
    succeeds("backup", "verify", tmp_path / "archive", "--identity", tmp_path / "key")


@pytest.mark.tier("release")
@pytest.mark.parametrize("kind", BOTH_KINDS)
def test_loss_of_all_disks_loses_only_the_writes_since_the_last_upload(kind, tmp_path):
    acknowledged = []  # the revision and the time of each write
    killed = threading.Event()

    def write(client):
        while not killed.wait(0.002):
            with suppress(EtcdError):
                response = client.put(b"%08d" % len(acknowledged), b"x" * 100)
                acknowledged.append((response.header.revision, time.monotonic()))

    def next_upload(agent):
        before = agent.history().head.revision
        agent.wait(lambda history: history.head.revision > before)
        return agent.history().head.revision

    def worst_loss_s(agent):
        """Return for how long the first write after an upload is missing from the archive."""
        archived = next_upload(agent)
        first_s = until(lambda: [at for revision, at in acknowledged if revision > archived])[0]
        agent.wait(lambda history: history.head.revision > archived)
        return time.monotonic() - first_s

    with closing(Cluster([kind] * 3)) as cluster:
        endpoints = ",".join(member.endpoint for member in cluster.start().members)
        with (
            backing_up(tmp_path / "archive", endpoints, default_intervals=True) as agent,
            BlockingClient(endpoints, timeout_s=3) as client,
        ):
            writer = threading.Thread(target=write, args=[client])
            writer.start()
            try:
                until(lambda: len(acknowledged) > 300)
                # A busy host can delay any upload. tests/sim/test_backup_agent.py checks that none is late otherwise.
                until(lambda: worst_loss_s(agent) <= 2, 60)
                archived = next_upload(agent)
                time.sleep(0.85)  # just before the next upload, the agent is furthest behind
            finally:
                killed.set()
                for process in [agent.process, *[member.process for member in cluster.members]]:
                    process.kill()
                writer.join()
        for member in cluster.members:
            member.kill()
            shutil.rmtree(member.data_dir)
            succeeds("restore", tmp_path / "archive", *member_flags(member))
        with BlockingClient(cluster.start().members[0].endpoint) as client:
            keys = [each.key for each in client.range(b"", prefix=True).kvs]
    assert keys == [b"%08d" % number for number in range(len(keys))]
    assert len(keys) >= sum(revision <= archived for revision, _ in acknowledged) > 300


@pytest.mark.parametrize("kind", BOTH_KINDS)
def test_compaction_that_overtakes_the_agent_is_reported_as_a_gap(kind, tmp_path):
    path, output = tmp_path / "archive", tmp_path / "out.db"
    with running(kind) as member, BlockingClient(member.endpoint) as client, backing_up(path, member.endpoint) as agent:
        client.put("deleted", "1")
        before = client.delete("deleted").header.revision
        agent.settle()
        assert agent.stop() == 0
        inside_us = now_us()
        after = [client.put("a", str(number)).header.revision for number in range(5)][-1]
        client.compact(after)
        agent.start().wait(lambda history: len(history.windows()) == 2 and history.head.verified_revision == after)
        assert "the archive has a gap" in agent.log
    (history,) = json.loads(succeeds("backup", "list", path, "-w", "json"))["histories"]
    assert [(g["first_revision"], g["last_revision"], g["reason"]) for g in history["gaps"]] == [(4, 7, COMPACTED)]
    assert "GAP" in succeeds("backup", "list", path)
    verified = succeeds("backup", "verify", path)
    assert "Gap: revisions 4 to 7" in verified
    assert "which can be read without a key" in verified
    for flag in (f"--revision={before + 1}", f"--to={show_time(inside_us, 'microseconds')}"):
        error = fails("restore", path, flag, "--output", output)
        assert "the cluster compacted them" in error
        assert f"--revision {before} (" in error
        assert f"--revision {after} (" in error
    error = fails("restore", path, "--before-delete=deleted", "--output", output)
    assert "may have been deleted in the gap of revisions 4 to 7" in error
    assert error.endswith("use --revision 2\n")
    assert f"revision {after} " in succeeds("restore", path, "--output", output)


@pytest.mark.tier("release")
@pytest.mark.parametrize("kind", BOTH_KINDS)
def test_agent_archives_very_large_watch_responses_without_a_new_snapshot(kind, tmp_path):
    """The backup agent must handle watch responses that exceed its message size limit.

    For large values, it requests fragmented responses. For a deletion of many keys, it lifts the limit.
    """
    path, rng = tmp_path / "archive", random.Random(1)
    with running(kind) as member, BlockingClient(member.endpoint, timeout_s=60) as client:
        with backing_up(path, member.endpoint) as agent:
            agent.stop()
            for number in range(10):
                client.txn([], [ops.put(f"/big/{number}/{part}", rng.randbytes(700_000)) for part in range(2)])
            for number in range(170):
                client.txn([], [ops.put(f"/many/{number}/{part}/{'x' * 600}", b"") for part in range(128)])
            agent.start().settle()
            client.delete("/many/", prefix=True)
            client.put("after", "1")
            agent.settle()
        restore(open_archive(path), tmp_path / "out.db")
        assert content_of_file(tmp_path / "out.db") == content_of_cluster(client)
        assert upstream_hash(tmp_path / "out.db", 0) == client.hash_kv().hash
    assert [each.reason for each in agent.history().snapshots] == ["first"]


@pytest.mark.tier("release")
@pytest.mark.parametrize("kind", BOTH_KINDS)
def test_two_concurrent_agents_write_a_restorable_archive(kind, tmp_path):
    path = tmp_path / "archive"
    with running(kind) as member, BlockingClient(member.endpoint) as client:
        work = Workload(client, seed=2)
        with backing_up(path, member.endpoint) as first, backing_up(path, member.endpoint) as second:
            for agent in (first, second):
                for _ in range(60):
                    work.write()
                agent.settle()
                agent.stop(signal.SIGKILL)
        expected = content_of_cluster(client)
    assert len({each.writer for each in first.history().segments()}) in (2, 3)  # a takeover adds a writer
    assert "OK" in succeeds("backup", "verify", path)
    restore(open_archive(path), tmp_path / "out.db")
    assert content_of_file(tmp_path / "out.db") == expected


@pytest.mark.parametrize(("other", "auth"), [("3.4", "4"), ("3.5", "4 enabled")])
def test_the_agent_calls_auth_status_only_if_no_member_runs_3_4(other, auth, tmp_path):
    """etcd 3.5 writes a Raft entry for that call, which crashes 3.4. Only that call reports `enabled`."""
    with cluster(["3.5", other], ["--bcrypt-cost=4"]) as made:
        member = made.members[0]
        for command in ("user add root:secret", "role add root", "user grant-role root root", "auth enable"):
            made.retry(member, *command.split())
        with backing_up(tmp_path / "archive", member.endpoint, "--user=root:secret") as agent:
            agent.wait(lambda history: history.head.auth == auth)
            made.retry(member, "--user=root:secret", "put", "needs", "both members")
        assert [each.process.poll() for each in made.members] == [None, None]


@pytest.mark.tier("release")
@pytest.mark.parametrize(
    "version", ["3.4", *[pytest.param(each, marks=pytest.mark.tier("release")) for each in ("3.5", "3.6")]]
)
def test_backup_of_older_etcd_with_authentication_restores_to_quorate(version, tmp_path):
    path = tmp_path / "archive"
    with running(version, flags=["--bcrypt-cost=4"]) as member:
        with BlockingClient(member.endpoint, user="root", password="secret") as client:
            client.user_add("root", "secret")
            client.role_add("root")
            client.user_grant_role("root", "root")
            client.auth_enable()
        with BlockingClient(member.endpoint, user="root", password="secret") as client:
            # Use the agent's default intervals. Changing a user triggers a snapshot, and with the short test intervals
            # the agent's archive verification could overlap that snapshot and fail.
            with backing_up(
                path, member.endpoint, "--user=root:secret", "--verify-interval=1s", default_intervals=True
            ) as agent:
                work = Workload(client, seed=3)
                work.change_users(0)
                agent.wait(lambda history: history.snapshots[-1].reason == "auth")
                for _ in range(40):
                    work.write()
                work.compact(work.revision - 5)
                agent.settle()
                agent.wait(lambda history: history.head.verified_revision == work.revision)
                assert "failed to verify" not in agent.log
            expected = content_of_cluster(client)
    succeeds("restore", path, "--data-dir", tmp_path / "data", "--bump-revision=0")
    with (
        running("quorate", str(tmp_path / "data")) as member,
        BlockingClient(member.endpoint, user="root", password="secret") as client,
    ):
        assert content_of_cluster(client) == expected


LOSE_FIRST_CONNECTION = """
import asyncio, runpy
from quorate.ops.backup.agent.agent import Agent

async def end_before_polling(self, feed, observer, writer, poll=Agent._poll):
    Agent._poll = poll
    while writer.revision < 6:
        await asyncio.sleep(0.01)

Agent._poll = end_before_polling
runpy.run_module("quorate", run_name="__main__")
"""


def test_restore_warns_of_a_user_change_that_the_agent_noticed_only_after_a_reconnect(tmp_path):
    with running("quorate") as member, BlockingClient(member.endpoint) as client:
        with backing_up(tmp_path / "archive", member.endpoint) as agent:
            agent.stop()
            client.user_add("late", "secret")
            for number in range(5):
                client.put("key", str(number))
            agent._command[1:3] = ["-c", LOSE_FIRST_CONNECTION]
            agent.start().wait(lambda history: len(history.snapshots) > 1)
            agent.settle()
        archive = open_archive(tmp_path / "archive")
        results = [restore(archive, tmp_path / "db", revision=revision) for revision in (1, 3, 6)]
        assert [any("users or" in text for text in each.warnings) for each in results] == [False, True, False]


@pytest.mark.tier("release")
def test_second_user_change_waits_for_its_snapshot_and_restores_warn_meanwhile(tmp_path):
    with running("quorate") as member, BlockingClient(member.endpoint) as client:
        with backing_up(tmp_path / "archive", member.endpoint) as agent:
            client.role_add("first")
            agent.wait(lambda history: "-auth-" in history.head.snapshot)
            agent.stop()
            client.role_add("second")
            for number in range(5):
                client.put("key", str(number))
            agent._env = environment({})  # with the real interval between such snapshots
            agent._command[1:3] = ["-c", LOSE_FIRST_CONNECTION]
            agent.start().settle()
        assert [each.reason for each in agent.history().snapshots] == ["first", "auth"]
        for revision in (3, 6):
            restored = restore(open_archive(tmp_path / "archive"), tmp_path / "db", revision=revision)
            assert any("users or" in text for text in restored.warnings), revision
            assert list(content_of_file(tmp_path / "db").roles) == ["first"]
