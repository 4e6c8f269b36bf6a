"""Tests of clusters with both Quorate and upstream etcd members. Either kind can join, lead and send snapshots."""

import json

import pytest

from tests.support.cluster import NO_RECONFIG_CHECK, Cluster, cluster, peer_get
from tests.support.oracle import Member
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

FREQUENT_SNAPSHOTS = ["--snapshot-count=40"]


def fill(made: Cluster, member: Member, count: int, prefix: str) -> None:
    """Write `count` keys in a few requests."""
    for first in range(0, count, 50):
        puts = "".join(f"put {prefix}{number} {'v' * 50}{number}\n" for number in range(first, min(first + 50, count)))
        done = member.etcdctl("txn", stdin=f"\n{puts}\n\n")
        assert done.returncode == 0, done.stderr


def single_puts(made: Cluster, member: Member, count: int, prefix: str) -> None:
    """Write each key in its own Raft entry, so that the Raft log grows."""
    made.puts(member, [f"{prefix}{number}" for number in range(count)])


@pytest.mark.tier("release")
@pytest.mark.parametrize("kinds", [["upstream", "upstream", "quorate"], ["quorate", "quorate", "upstream"]])
def test_mixed_cluster_serves_keys_and_leases_with_quorate_or_upstream_leader(kinds: list[str]) -> None:
    with cluster(kinds) as made:
        for kind in ("quorate", "upstream"):
            made.move_leader(next(member for member in made.members if member.kind == kind))
            for member in made.members:
                made.ctl(member, "put", f"{kind}/{member.name}", "x")
                assert made.ctl(member, "get", f"{kind}/{member.name}", "--print-value-only").strip() == "x"
                lease = made.ctl(member, "lease", "grant", "100").split()[1]
                made.ctl(member, "lease", "keep-alive", "--once", lease)
                assert "remaining" in made.ctl(member, "lease", "timetolive", lease)
                made.ctl(member, "put", f"leased/{kind}/{member.name}", "1", f"--lease={lease}")
                made.ctl(member, "lease", "revoke", lease)
        assert made.ctl(made.members[0], "get", "leased", "--prefix") == ""
        revision = made.agree()
        made.ctl(made.members[0], "compact", str(revision - 3), "--physical")
        made.agree()
        for member in made.members:
            assert json.loads(peer_get(member, "/version")[2])["etcdcluster"] == "3.7.0"


@pytest.mark.parametrize(("victim", "early"), [(0, True), (1, False)], ids=["upstream", "quorate"])
def test_killed_leader_is_replaced_early_only_if_no_upstream_member_can_succeed_it(victim: int, early: bool) -> None:
    with cluster(["upstream", "quorate", "quorate"]) as made:
        survivor = made.members[2]
        until(lambda: survivor.log_tail(1 << 20).count("established TCP streaming connection") >= 8)
        made.move_leader(made.members[victim])
        made.ctl(survivor, "put", "before", "1")
        made.members[victim].kill()
        made.leader()
        made.retry(survivor, "put", "after", "1")
        assert ("forgetting leader" in survivor.log_tail(1 << 20)) == early


@pytest.mark.tier("release")
def test_quorate_member_joins_upstream_cluster_and_catches_up() -> None:
    with cluster(["upstream", "upstream"], [*FREQUENT_SNAPSHOTS, NO_RECONFIG_CHECK]) as made:
        fill(made, made.members[0], 200, "a")
        single_puts(made, made.members[0], 100, "b")
        quorate = made.join("quorate")
        made.agree()
        made.retry(quorate, "put", "c", "1")
        quorate.kill()
        single_puts(made, made.members[0], 20, "d")
        quorate.start()
        made.agree()
        assert len(made.ctl_json(quorate, "member", "list")["members"]) == 3


@pytest.mark.tier("release")
def test_upstream_member_joins_and_gets_snapshot_from_quorate_leader() -> None:
    made = Cluster(["quorate", "quorate", "upstream"], [*FREQUENT_SNAPSHOTS, NO_RECONFIG_CHECK])
    for member in made.members[:2]:
        member.flags.append("--snapshot-catchup-entries=10")
    try:
        made.start()
        made.move_leader(made.members[0])
        fill(made, made.members[0], 200, "a")
        single_puts(made, made.members[0], 100, "b")
        upstream = made.join("upstream")
        made.agree()
        upstream.wait_for_log("applied snapshot")
        made.retry(upstream, "put", "c", "1")
        made.move_leader(upstream)
        made.ctl(made.members[0], "put", "d", "1")
        made.agree()
    finally:
        made.close()


@pytest.mark.tier("release")
def test_quorate_leader_sends_snapshots_to_lagging_upstream_and_quorate_members() -> None:
    quorate_flags = [*FREQUENT_SNAPSHOTS, "--snapshot-catchup-entries=10"]
    made = Cluster(["quorate", "quorate", "upstream"], FREQUENT_SNAPSHOTS)
    for member in made.members[:2]:
        member.flags = quorate_flags
    try:
        made.start()
        single_puts(made, made.members[0], 20, "a")
        made.move_leader(made.members[0])
        upstream = made.members[2]
        upstream.kill()
        single_puts(made, made.members[0], 120, "b")
        upstream.start()
        upstream.wait_for_log("applied snapshot")
        made.agree()
        made.move_leader(made.members[1])
        lagging = made.members[0]
        lagging.kill()
        single_puts(made, made.members[1], 120, "c")
        lagging.start()
        lagging.wait_for_log("applied snapshot")
        made.agree()
        lagging.kill()
        lagging.start()
        made.agree()
    finally:
        made.close()


@pytest.mark.tier("release")
def test_rolling_replacement_from_etcd_3_5_to_quorate_to_etcd_3_7_keeps_all_keys() -> None:
    """Each step adds a member of the new kind, and then removes an old member."""
    with cluster(["3.5"] * 3, [NO_RECONFIG_CHECK]) as made:
        for kind in ("quorate", "3.7"):
            for old in [member for member in made.members if member.kind != kind]:
                fill(made, made.running()[0], 20, f"{kind}/{old.name}/")
                made.join(kind)
                made.leave(old)
                until(lambda old=old: old.process is None or old.process.poll() is not None, 20)
                assert old.stop() == 0, old.log_tail()
                old.close()
                made.agree()
        assert {member.kind for member in made.members} == {"3.7"}
        assert len(made.ctl(made.members[0], "get", "", "--prefix", "--keys-only").split()) == 120


def test_member_migrated_from_etcd_3_5_lists_client_urls_of_all_members() -> None:
    """Quorate must read the initial members' client URLs from the WAL, because etcd 3.5's database lacks them."""
    with cluster(["3.5"] * 3, [NO_RECONFIG_CHECK]) as made:
        fill(made, made.members[0], 20, "a")
        migrated = made.members[1]
        migrated.stop()
        migrated.kind = "quorate"
        migrated.start()
        listed = json.loads(made.ctl(migrated, "member", "list", "-w", "json"))["members"]
        assert {each.get("clientURLs", [""])[0] for each in listed} == {each.url for each in made.members}


def test_delete_with_an_explicitly_empty_range_end_deletes_one_key_on_every_member() -> None:
    # etcd before 3.7.5 can interpret an explicitly encoded empty range_end as "all following keys". Quorate must
    # therefore drop the empty field before it writes the request to the Raft log.
    delete = b"\x0a\x01a\x12\x00"  # an encoded DeleteRangeRequest with key "a" and range_end ""
    txn = b"\x12\x07\x1a\x05" + delete.replace(b"a", b"b")  # an encoded TxnRequest with the same deletion for key "b"
    with cluster(["quorate", "upstream"]) as made:
        quorate = made.running()[0]
        made.puts(quorate, ["a", "b", "c"])
        with made.channel(quorate) as channel:
            channel.unary_unary("/etcdserverpb.KV/DeleteRange")(delete, timeout=20)
            channel.unary_unary("/etcdserverpb.KV/Txn")(txn, timeout=20)
        for member in made.running():
            assert made.ctl(member, "get", "", "--prefix", "--keys-only").split() == ["c"]
