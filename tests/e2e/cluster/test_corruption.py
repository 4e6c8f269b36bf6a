"""etcd's corruption checks and the members' own comparison on real processes, also in mixed clusters."""

from contextlib import closing

import grpc
import pytest

from quorate.base.comparison import UPSTREAM_HASH_BYTES
from quorate.proto import rpc_pb2 as pb
from tests.e2e.cluster.automatic import automatic, readiness, wait_for_reason, wait_until_ready
from tests.support.cluster import NO_RECONFIG_CHECK, Cluster, CommandError, cluster, metric_sum
from tests.support.oracle import Member, run, upstream_binary
from tests.support.rpc import Client
from tests.support.tamper import change_stored_value
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

INITIAL_CHECK = "--feature-gates=InitialCorruptCheck=true"
PERIODIC_CHECK = "--corrupt-check-time=1s"


@pytest.mark.tier("release")
def test_modified_database_fails_initial_check_and_raises_corrupt_alarm() -> None:
    with cluster(["quorate", "quorate", "upstream"], [INITIAL_CHECK, PERIODIC_CHECK]) as made:
        corrupted = made.members[1]
        made.puts(made.members[0], [f"k{number}" for number in range(20)])
        made.agree()
        corrupted.stop()
        corrupted.start()
        assert "initial corruption checking passed; no corruption" in corrupted.log_tail(100_000)
        corrupted.stop()
        change_stored_value(corrupted.data_dir, b"k7")
        with pytest.raises(RuntimeError, match="found data inconsistency with peers"):
            corrupted.start()
        corrupted.stop()
        assert corrupted.log_tail(100_000).count("found different hash values from remote peer") == 2
        corrupted.flags.remove(INITIAL_CHECK)
        leader = made.members[0]
        made.move_leader(leader)
        # Do not wait for the member to become healthy: once the CORRUPT alarm is raised, its health check fails.
        corrupted.start(wait=False)
        corrupted_id = made.id_of(corrupted)
        until(lambda: "CORRUPT" in made.ctl(leader, "alarm", "list"))
        assert "same compact revision then hashes must match" in leader.log_tail(100_000)
        # Compare word by word, because etcdctl separates the fields with one or two spaces, depending on its build.
        assert made.ctl(leader, "alarm", "list").split() == [f"memberID:{int(corrupted_id, 16)}", "alarm:CORRUPT"]
        for member in made.members:
            with pytest.raises(CommandError, match="etcdserver: corrupt cluster"):
                made.ctl(member, "put", "k", "v")


def mixed_cluster(*flags: str) -> closing[Cluster]:
    """Return two Quorate members and an upstream one, which have not started."""
    return closing(Cluster(["quorate", "quorate", "upstream"], ["--unsafe-no-fsync", *flags]))


def diverge(made: Cluster, member: Member) -> None:
    made.puts(member, ["data", "more"])
    member.stop()
    change_stored_value(member.data_dir, b"data")
    wait_for_reason(member.start(wait=False), "its keys differ from those of a quorum")


def hashes(member: Member) -> float:
    return metric_sum(member, "etcd_mvcc_hash_rev_duration_seconds_count")


def test_diverged_member_refuses_keys_without_autopilot() -> None:
    with mixed_cluster() as made:
        healthy, diverged, _ = made.start().members
        made.move_leader(healthy)
        diverge(made, diverged)
        read = pb.RangeRequest(key=b"data", serializable=True)
        for method, request in ("KV/Range", read), ("KV/Txn", pb.TxnRequest(success=[{"request_range": read}])):
            with Client(diverged.endpoint) as client, pytest.raises(grpc.RpcError, match="Resolve diverged data"):
                client.call(method, request)
        made.ctl(diverged, "snapshot", "save", f"{diverged.owned}/saved.db")
        assert made.call(healthy, "KV/Range", read).kvs[0].value == b"x"
        assert "autopilot action" not in healthy.log()


def test_two_members_that_differ_both_serve_and_a_third_does_not_decide() -> None:
    with cluster(["quorate", "quorate"], [NO_RECONFIG_CHECK]) as made:
        healthy, changed = made.members
        made.puts(changed, ["data"])
        until(lambda: "compared the members' data" in healthy.log() + changed.log())
        changed.stop()
        change_stored_value(changed.data_dir, b"data")
        changed.start()
        until(lambda: "data-differs" in healthy.log() + changed.log(), 40)
        new = made.add("quorate").start(wait=False)
        wait_for_reason(new, "it is new, and the keys of")
        assert readiness(healthy) == readiness(changed) == "ok\n"


def test_new_member_serves_as_soon_as_it_is_ready_under_an_upstream_leader() -> None:
    with cluster(["upstream"], [NO_RECONFIG_CHECK]) as made:
        new = made.add("quorate").start(wait=False)
        new.wait_for_log("ready to serve client requests")
        assert "not compared" not in readiness(new)


def test_empty_founder_of_a_restored_cluster_stops_serving() -> None:
    with cluster(["upstream"]) as source, closing(Cluster(["quorate"] * 3)) as made:
        first, second, empty = made.members
        source.puts(source.members[0], ["data"])
        source.ctl(source.members[0], "snapshot", "save", snapshot := f"{first.owned}/saved.db")
        for each in (first, second):
            flags = f"--name={each.name}", f"--data-dir={each.data_dir}", f"--initial-cluster={each.initial_cluster}"
            url = f"--initial-advertise-peer-urls={each.peer_url}"
            assert run(upstream_binary("etcdutl"), "snapshot", "restore", snapshot, url, *flags).returncode == 0
        empty.start(wait=False)
        first.start()
        until(lambda: "data-differs" in first.log() + empty.log(), 40, empty.log_tail)
        second.start()
        wait_for_reason(empty, "its keys differ from those of a quorum")
        assert [made.call(each, "KV/Range", pb.RangeRequest(key=b"data")).count for each in (first, second)] == [1, 1]


def test_healthy_members_restart_beside_a_diverged_one_with_the_static_pods_settings() -> None:
    with automatic("--autopilot", INITIAL_CHECK) as made:
        first, second, diverged = made.start().members
        diverged.flags.remove(INITIAL_CHECK)  # as if the value had flipped while the member ran
        diverge(made, diverged)
        first.stop()
        first.start()
        for member in (first, second):
            member.stop()
        first.start()  # only the diverged member responds to its check
        made.puts(first, ["after"])
        assert first.log().count("initial corruption checking passed") == 2
        assert "its keys differ" in readiness(diverged)


@pytest.mark.tier("release")
def test_member_that_no_longer_differs_serves_again_under_an_upstream_leader() -> None:
    with mixed_cluster() as made:
        healthy, diverged, upstream = made.start().members
        made.move_leader(healthy)
        diverge(made, diverged)
        made.move_leader(upstream)
        before = hashes(upstream)
        until(lambda: hashes(upstream) >= before + 2, 40, diverged.log_tail)
        assert "its keys differ" in readiness(diverged)
        made.puts(upstream, ["data"], "corrected")
        made.ctl(upstream, "compact", str(made.raft_status(upstream).header.revision))
        wait_until_ready(made)
        assert "corrected" in made.ctl(diverged, "get", "data")


def test_large_upstream_member_does_not_hash_when_another_member_restarts() -> None:
    def comparisons() -> int:
        return leader.log().count("compared the members' data")

    with mixed_cluster(INITIAL_CHECK, "--election-timeout=3000") as made:
        leader, restarted, upstream = made.start().members
        made.move_leader(leader)
        until(comparisons, 40, leader.log_tail)
        made.puts(leader, [f"k{number}" for number in range(102)], "x" * (UPSTREAM_HASH_BYTES // 100))
        made.wait_healthy()
        before = hashes(upstream)
        for member in (restarted, leader):
            member.stop()
        compared = comparisons()
        leader.start()  # its initial check finds only the upstream member
        made.move_leader(leader)
        restarted.start()
        until(lambda: comparisons() > compared, 60, leader.log_tail)
        assert hashes(leader) >= 2, "for the other member's initial check, and for the comparison"
        assert hashes(upstream) == before

        made.move_leader(upstream)
        restarted.stop()
        restarted.start()
        made.wait_healthy()
        compared = comparisons()
        made.move_leader(leader)  # the comparison has waited for a Quorate leader
        until(lambda: comparisons() > compared, 60, leader.log_tail)
        assert hashes(upstream) == before, "not even as the leader"
