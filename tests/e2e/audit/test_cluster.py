"""The audit log in clusters: it is complete after leader failures, and works alongside upstream members."""

import itertools
import json
import threading
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress

import pytest

from quorate.client import ops
from quorate.client.blocking import BlockingClient as Client
from quorate.client.errors import EtcdError
from tests.e2e.audit.support import ROOT, audit, blame, enable_auth, lines
from tests.support.cluster import Cluster
from tests.support.oracle import Member, upstream_release
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

USERS = ("alice", "bob", "carol")
Write = tuple[str, str, int]  # key, user, revision


@contextmanager
def started(kinds: list[str], *flags: str) -> Iterator[Cluster]:
    with closing(Cluster(kinds, list(flags))) as cluster:
        for member in cluster.members:
            if member.kind == "quorate":
                audit(member)
        yield cluster.start()


def write(cluster: Cluster, user: str, first: int, acknowledged: list[Write], stop: threading.Event) -> None:
    """Put new keys as `user` until `stop` is set, and append each successful write to `acknowledged`."""
    endpoints = [member.endpoint for member in cluster.members]
    with Client(endpoints[first:] + endpoints[:first], user=user, password=f"{user}-secret", timeout_s=2) as client:
        for number in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
            key = f"/{user}/{first}/{number}"
            with suppress(EtcdError):
                response = client.put(key, "") if number % 3 else client.txn([], [ops.put(key, "")])
                acknowledged.append((key, user, response.header.revision))


def leader_of(cluster: Cluster) -> Member:
    return until(lambda: [each for each in cluster.running() if each.metric("etcd_server_is_leader")])[0]


@pytest.mark.tier("release")
@pytest.mark.parametrize("rounds", [2, pytest.param(12, marks=pytest.mark.tier("release"))])
def test_every_acknowledged_write_is_recorded_once(rounds: int) -> None:
    acknowledged: list[Write] = []
    stop = threading.Event()

    def progress() -> None:
        before = len(acknowledged)
        until(lambda: len(acknowledged) > before + 60 and {w[1] for w in acknowledged[before:]} == set(USERS), 60)

    with started(["quorate"] * 3, "--snapshot-count=1000000") as cluster, ThreadPoolExecutor(6) as pool:
        enable_auth(cluster.members[0], *USERS)
        writers = [pool.submit(write, cluster, user, at, acknowledged, stop) for user in USERS for at in (0, 2)]
        try:
            for number in range(rounds):
                progress()
                leader = leader_of(cluster)
                leader.stop() if number % 3 == 2 else leader.kill()
                progress()
                leader.start()
            progress()
        finally:
            stop.set()
        for writer in writers:
            writer.result()
        with Client([member.endpoint for member in cluster.members], **ROOT) as root:
            root.put("/end", "")
        missing_everywhere = set(acknowledged)
        for member in cluster.members:
            until(lambda member=member: any(line.get("key") == "/end" for line in lines(member)))
            found = lines(member)
            puts = [line for line in found if line.get("op") == "put" and line["outcome"] == "ok"]
            assert all(line["client"] for line in puts)
            assert len({line["term"] for line in puts}) > rounds
            counts = Counter((line["key"], line["user"], line["revision"]) for line in puts)
            assert set(counts.values()) == {1}
            # A killed member can lose audit records, because database commits do not wait for a stalled audit log. The
            # member must then write a "gap" record that covers the revisions of the lost records.
            gaps = [range(line["first_revision"], line["revision"] + 1) for line in found if line.get("event") == "gap"]
            missing = set(acknowledged) - counts.keys()
            assert [each for each in missing if not any(each[2] in gap for gap in gaps)] == []
            missing_everywhere &= missing
        assert not missing_everywhere

        last = puts[-2]
        ids = {
            line["target"].split()[2]: line["target"].split()[1] for line in found if line.get("method") == "MemberAdd"
        }
        (receiver,) = [member for member in cluster.members if ids[member.peer_url] == last["member"]]
        receiver.kill()
        leader_of(cluster)
        shown = blame(cluster.running()[0], last["key"], user=last["user"])
        assert shown.stdout.startswith(f"{last['key']} was last written by {last['user']} from {last['client']} ")
        assert f"Member {receiver.name} did not respond" in shown.stdout


@pytest.mark.parametrize(
    "version", ["3.7", *[pytest.param(each, marks=pytest.mark.tier("release")) for each in ("3.6", "3.5")]]
)
def test_upstream_members_apply_raft_entries_that_carry_audit_metadata(version: str) -> None:
    upstream_release(version, "etcd")
    with started([version, version, "quorate"]) as cluster:
        upstream, _, quorate = cluster.members
        enable_auth(quorate, "alice")
        for member in (quorate, upstream):
            with Client(member.endpoint, user="alice", password="alice-secret", timeout_s=25) as alice:
                lease = alice.lease_grant(600).ID
                alice.put(f"/alice/{member.name}", "1", lease=lease)
                with pytest.raises(EtcdError, match="permission denied"):
                    alice.put("/other", "1")
                alice.lease_revoke(lease)
        upstream.kill()  # after the restart, upstream replays the audited entries from its WAL
        upstream.start()
        with Client(quorate.endpoint, **ROOT) as root:
            root.auth_disable()
        cluster.wait_healthy()
        assert cluster.agree() == 5
        found = json.loads(blame(upstream, "/alice/", "--prefix", "-w", "json").stdout)
        assert [(each["method"], each["user"], "client" in each) for each in found["records"]] == [
            ("LeaseEnd", "alice", False),
            ("Put", "alice", False),
            ("LeaseRevoke", "alice", True),
            ("Put", "alice", True),
        ]
        assert sorted(each["state"] for each in found["members"]) == ["on", "upstream", "upstream"]


@pytest.mark.tier("release")
def test_blame_queries_other_members_when_a_snapshot_left_a_gap_in_the_audit_log() -> None:
    with started(["quorate"] * 3, "--snapshot-count=10", "--snapshot-catchup-entries=2") as cluster:
        lagging, other, _ = cluster.members
        lagging.stop()
        leader_of(cluster)
        cluster.puts(other, [f"k{number}" for number in range(40)])
        lagging.start()
        (gap,) = until(lambda: [line for line in lines(lagging) if line.get("event") == "gap"])
        assert (gap["first_revision"], gap["revision"]) == (2, 41)
        found = json.loads(blame(lagging, "k5", "-w", "json").stdout)
        assert (len(found["records"]), found["gaps"]) == (1, [])


@pytest.mark.parametrize(("kind", "text"), [("quorate", "without --audit-log"), ("upstream", "upstream etcd")])
def test_blame_explains_how_to_enable_the_audit_log(kind: str, text: str) -> None:
    with closing(Member(kind)) as member:
        done = blame(member.start(), "k")
    assert done.returncode == 1
    assert text in done.stderr
    assert "--audit-log=PATH" in done.stderr
