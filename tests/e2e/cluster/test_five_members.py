"""Five Quorate members: failures under write load, and the responses of a member without quorum."""

from __future__ import annotations

import signal
import threading
import time
from collections.abc import Callable, Iterator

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
from tests.e2e.cluster.harness import Cluster, CommandError, cluster
from tests.e2e.cluster.partition import CuttableCluster
from tests.support.oracle import Member
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.oracle]

ELECTION_S = 1.0
BUSY_MARGIN_S = 3.0  # extra failover time on a busy machine; tests/sim/test_failover.py checks the exact limit
PREFIX = "load"
PUT = ("KV/Put", PutRequest, PutResponse)


@pytest.fixture
def five_members() -> Iterator[CuttableCluster]:
    made = CuttableCluster(["quorate"] * 5)
    try:
        made.start()
        yield made
    finally:
        made.close()


def unary(channel: grpc.Channel, method: tuple[str, type, type]) -> Callable[..., object]:
    name, request, response = method
    call: Callable[..., object] = channel.unary_unary(
        f"/etcdserverpb.{name}", request.SerializeToString, response.FromString
    )
    return call


class Writer(threading.Thread):
    """Puts one key after another through one member, and ignores failed puts."""

    def __init__(self, member: Member) -> None:
        super().__init__(daemon=True)
        self.member = member
        self.acknowledged: list[tuple[float, float, str]] = []  # (time sent, time acknowledged, key)
        self.stopped = threading.Event()

    def run(self) -> None:
        options = [("grpc.initial_reconnect_backoff_ms", 100), ("grpc.max_reconnect_backoff_ms", 200)]
        with grpc.insecure_channel(self.member.endpoint, options=options) as channel:
            put = unary(channel, PUT)
            number = 0
            while not self.stopped.wait(0.02):
                key = f"{PREFIX}/{self.member.name}/{number}"
                sent_at = time.monotonic()
                number += 1
                try:
                    put(PutRequest(key=key.encode(), value=b"x"), timeout=0.5)
                except grpc.RpcError:
                    continue
                self.acknowledged.append((sent_at, time.monotonic(), key))


class Load:
    """One writer thread for each member."""

    def __init__(self, made: Cluster) -> None:
        self.made = made
        self.writers = [Writer(member) for member in made.members]
        for writer in self.writers:
            writer.start()

    def resumed(self, since: float, timeout: float = 15) -> float:
        """Wait until a put sent after `since` is acknowledged, and return the time of the first acknowledgment."""
        deadline = since + timeout
        while True:
            done = [at for writer in self.writers for sent_at, at, _ in writer.acknowledged if sent_at > since]
            if done:
                return min(done)
            assert time.monotonic() < deadline, "no writes: " + self.made.members[0].log_tail()
            time.sleep(0.02)

    def stop(self) -> None:
        for writer in self.writers:
            writer.stopped.set()
        for writer in self.writers:
            writer.join(10)
            assert not writer.is_alive()

    def finish(self) -> None:
        """Wait until every writer succeeds again, then check that every member has all acknowledged writes."""
        now = time.monotonic()
        until(lambda: all(writer.acknowledged[-1][0] > now for writer in self.writers))
        self.stop()
        self.made.agree()
        acknowledged = {key for writer in self.writers for _, _, key in writer.acknowledged}
        for member in self.made.members:
            with grpc.insecure_channel(member.endpoint) as channel:
                prefix = PREFIX.encode()
                request = RangeRequest(key=prefix, range_end=prefix + b"\xff", keys_only=True, serializable=True)
                found = unary(channel, ("KV/Range", RangeRequest, RangeResponse))(request, timeout=10)
            assert isinstance(found, RangeResponse)
            assert acknowledged <= {kv.key.decode() for kv in found.kvs}


@pytest.fixture
def load(five_members: CuttableCluster) -> Iterator[Load]:
    made = Load(five_members)
    try:
        until(lambda: all(writer.acknowledged for writer in made.writers))
        yield made
    finally:
        made.stop()


def inject_fault(made: CuttableCluster, member: Member, fault: str) -> float:
    """Inject a fault, and return a time at which it is in effect. Puts sent before that prove nothing."""
    if fault == "kill":
        member.kill()
    elif fault == "stop":
        assert member.process is not None
        member.process.send_signal(signal.SIGSTOP)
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


@pytest.mark.parametrize("fault", ["kill", "stop", "cut"])
def test_writes_continue_after_follower_failure_and_after_leader_failure(
    five_members: CuttableCluster, load: Load, fault: str
) -> None:
    leader = five_members.leader()
    follower = next(member for member in five_members.members if member is not leader)
    lost_at = inject_fault(five_members, follower, fault)
    assert load.resumed(lost_at) - lost_at < ELECTION_S
    end_fault(five_members, follower, fault)
    until(lambda: load.writers[five_members.members.index(follower)].acknowledged[-1][0] > lost_at)
    old = five_members.status(leader)
    lost_at = inject_fault(five_members, leader, fault)
    assert load.resumed(lost_at) - lost_at < 2 * ELECTION_S + BUSY_MARGIN_S
    successor = five_members.status(follower)
    assert successor["leader"] not in (0, old["leader"])
    assert successor["raftTerm"] > old["raftTerm"]
    if fault == "cut":
        assert_serves_only_serializable_reads(five_members, leader)
    end_fault(five_members, leader, fault)
    load.finish()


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


def test_responses_without_quorum_match_upstream(five_members: CuttableCluster) -> None:
    found: dict[str, dict[str, str]] = {}
    with cluster(["upstream"] * 3) as upstream:
        survivors = []
        for made in (upstream, five_members):
            made.retry(made.members[0], "put", "known", "1")
            made.agree()
            survivors.append(kill_majority(made))
        # Wait until both survivors have noticed that there is no leader.
        until(lambda: all("leader" not in five_members.status(member) for member in survivors))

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


def test_no_acknowledged_write_is_lost_when_all_members_are_killed_under_load(
    five_members: CuttableCluster, load: Load
) -> None:
    for member in five_members.members:
        member.kill()
    for member in five_members.members:
        member.start(wait=False)
    load.finish()
