"""Tests of how a five-member Quorate cluster handles member failures under write load, and the loss of quorum."""

import signal
import threading
import time
from collections.abc import Iterator
from contextlib import closing

import grpc
import pytest

from quorate.proto.rpc_pb2 import (
    CompactionRequest,
    CompactionResponse,
    DeleteRangeRequest,
    DeleteRangeResponse,
    LeaseGrantRequest,
    LeaseGrantResponse,
    MemberAddRequest,
    MemberAddResponse,
    MemberListRequest,
    MemberListResponse,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    RequestOp,
    TxnRequest,
    TxnResponse,
)
from tests.e2e.cluster.load import PREFIX, Load
from tests.e2e.cluster.partition import CuttableCluster
from tests.support.cluster import Cluster, CommandError, cluster
from tests.support.oracle import Member
from tests.support.waiting import pause, until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

ELECTION_S = 1.0
# Extra time that a failover may take on a busy test machine. tests/sim/test_failover.py checks the exact limit.
BUSY_MARGIN_S = 3.0
LONG_ELECTION_S = 30
FAULTS = ["kill", "stop", "cut"]
PUT = ("KV/Put", PutRequest, PutResponse)


@pytest.fixture(scope="module")
def five_members() -> Iterator[CuttableCluster]:
    with closing(CuttableCluster(["quorate"] * 5)) as made:
        made.start()
        yield made


def inject_fault(made: CuttableCluster, member: Member, fault: str) -> float:
    """Kill, pause or partition a member, and return the time just after the fault took effect."""
    if fault == "kill":
        member.kill()
    elif fault == "stop":
        assert member.process is not None
        pause(member.process.pid)
    else:
        made.network.cut_off([member])
    return time.monotonic()


def end_fault(made: CuttableCluster, member: Member, fault: str) -> None:
    if fault == "kill":
        member.start(wait=False)
    elif fault == "stop":
        assert member.process is not None
        member.process.send_signal(signal.SIGCONT)
    else:
        made.network.heal()


@pytest.mark.tier("release")
def test_writes_continue_without_an_election_when_a_follower_fails() -> None:
    """Uses a very long election timeout, so that a slow test machine cannot cause an election or a false failure."""
    with closing(CuttableCluster(["quorate"] * 5, [f"--election-timeout={LONG_ELECTION_S * 1000}"])) as made:
        follower, leader, *_ = made.members
        # Give one member the short default election timeout, so that the cluster elects its first leader quickly.
        follower.flags = []
        made.start().move_leader(leader)
        term = made.raft_status(leader).raftTerm
        for fault in FAULTS:
            with Load(made) as load:
                lost_at = inject_fault(made, follower, fault)
                assert load.resumed(lost_at) - lost_at < LONG_ELECTION_S, fault
                end_fault(made, follower, fault)
            assert made.raft_status(leader).raftTerm == term, fault


@pytest.mark.parametrize("fault", FAULTS)
def test_writes_resume_under_a_new_leader_when_the_leader_fails(five_members: CuttableCluster, fault: str) -> None:
    with Load(five_members) as load:
        leader = five_members.leader()
        follower = next(member for member in five_members.members if member is not leader)
        old = five_members.raft_status(leader)
        lost_at = inject_fault(five_members, leader, fault)
        try:
            assert load.resumed(lost_at) - lost_at < 2 * ELECTION_S + BUSY_MARGIN_S
            until(lambda: five_members.raft_status(follower).leader not in (0, old.leader))
            assert five_members.raft_status(follower).raftTerm > old.raftTerm
            if fault == "cut":
                assert_serves_only_serializable_reads(five_members, leader)
        finally:
            end_fault(five_members, leader, fault)


def assert_serves_only_serializable_reads(made: Cluster, member: Member) -> None:
    """Assert that a partitioned member fails linearizable reads, and still serves serializable reads."""
    with pytest.raises(CommandError, match=r"deadline exceeded|timed out|leader changed"):
        made.ctl(member, "--command-timeout=1s", "get", PREFIX, "--prefix", "--limit=1")
    assert made.ctl(member, "get", PREFIX, "--prefix", "--limit=1", "--keys-only", "--consistency=s").strip()


# -- Members without quorum


def request_errors(member: Member, metadata: list[tuple[str, str]]) -> dict[str, str]:
    """Send each kind of request to a member. Return the gRPC code and message of each, or "" for success."""
    txn = TxnRequest(success=[RequestOp(request_put=PutRequest(key=b"t", value=b"1"))])
    read_txn = TxnRequest(success=[RequestOp(request_range=RangeRequest(key=b"known", serializable=True))])
    requests: dict[str, tuple[tuple[str, type, type], object]] = {
        "put": (PUT, PutRequest(key=b"lost", value=b"1")),
        "delete": (("KV/DeleteRange", DeleteRangeRequest, DeleteRangeResponse), DeleteRangeRequest(key=b"known")),
        "txn": (("KV/Txn", TxnRequest, TxnResponse), txn),
        "serializable txn": (("KV/Txn", TxnRequest, TxnResponse), read_txn),
        "compact": (("KV/Compact", CompactionRequest, CompactionResponse), CompactionRequest(revision=1)),
        "get": (("KV/Range", RangeRequest, RangeResponse), RangeRequest(key=b"known")),
        "serializable get": (
            ("KV/Range", RangeRequest, RangeResponse),
            RangeRequest(key=b"known", serializable=True),
        ),
        "grant": (("Lease/LeaseGrant", LeaseGrantRequest, LeaseGrantResponse), LeaseGrantRequest(TTL=60)),
        "member add": (
            ("Cluster/MemberAdd", MemberAddRequest, MemberAddResponse),
            MemberAddRequest(peerURLs=["http://127.0.0.1:1"]),
        ),
        "serializable member list": (
            ("Cluster/MemberList", MemberListRequest, MemberListResponse),
            MemberListRequest(linearizable=False),
        ),
    }
    with grpc.insecure_channel(member.endpoint) as channel:
        calls = {}
        for label, ((name, request_type, response_type), request) in requests.items():
            call = channel.unary_unary(
                f"/etcdserverpb.{name}", request_type.SerializeToString, response_type.FromString
            )
            calls[label] = call.future(request, timeout=20, metadata=metadata)
        found = {}
        for label, future in calls.items():
            error = future.exception()
            found[label] = "" if error is None else f"{error.code().name}: {error.details()}"
        return found


def kill_majority(made: Cluster) -> Member:
    """Kill the leader and enough followers to lose quorum, and return a surviving member."""
    leader = made.leader()
    others = [member for member in made.members if member is not leader]
    survivor = others.pop()
    for member in [leader, *others][: len(made.members) // 2 + 1]:
        member.kill()
    return survivor


@pytest.mark.tier("release")
def test_responses_without_quorum_match_upstream(five_members: CuttableCluster) -> None:
    found: dict[str, dict[str, str]] = {}
    with cluster(["upstream"] * 3) as upstream:
        survivors = []
        for made in (upstream, five_members):
            made.retry(made.members[0], "put", "known", "1")
            made.agree()
            survivors.append(kill_majority(made))
        # Wait until both survivors have noticed that there is no leader.
        until(lambda: all(not five_members.raft_status(member).leader for member in survivors))

        def collect(kind: str, member: Member, metadata: list[tuple[str, str]]) -> None:
            found[kind + str(metadata)] = request_errors(member, metadata)

        threads = [
            threading.Thread(target=collect, args=(kind, member, metadata))
            for kind, member in zip(("upstream", "quorate"), survivors, strict=True)
            for metadata in ([], [("hasleader", "true")])
        ]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join(40)
    timed_out = "DEADLINE_EXCEEDED: context deadline exceeded"
    assert found["quorate[]"] == found["upstream[]"]
    assert found["quorate[]"]["put"] == timed_out
    assert found["quorate[]"]["get"] == "UNAVAILABLE: etcdserver: request timed out"
    assert found["quorate[]"]["serializable get"] == ""
    require_leader = "[('hasleader', 'true')]"
    assert found["quorate" + require_leader] == found["upstream" + require_leader]
    assert set(found["quorate" + require_leader].values()) == {"UNAVAILABLE: etcdserver: no leader"}
    for member in five_members.members:
        if member.process is None:
            member.start(wait=False)
    five_members.retry(five_members.members[0], "put", "again", "1")
    five_members.agree()


def test_no_acknowledged_write_is_lost_when_all_members_are_killed_under_load(five_members: CuttableCluster) -> None:
    with Load(five_members):
        for member in five_members.members:
            member.kill()
        for member in five_members.members:
            member.start(wait=False)
