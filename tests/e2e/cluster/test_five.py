"""A five-member Quorate cluster loses members in various ways under write load, and how a minority responds."""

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
from tests.support.oracle import Member, old_real
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.oracle]

ELECTION_S = 1.0
LOADED_S = 3.0  # the machine runs other tests and five members on few cores; tests/sim/test_failover.py is strict
PREFIX = "load"
PUT = ("KV/Put", PutRequest, PutResponse)


@pytest.fixture
def five() -> Iterator[CuttableCluster]:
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
    """A client of one member: puts one key after the other, and goes on whatever becomes of them."""

    def __init__(self, member: Member) -> None:
        super().__init__(daemon=True)
        self.member = member
        self.acknowledged: list[tuple[float, float, str]] = []  # (asked, acknowledged, key)
        self.ended = threading.Event()

    def run(self) -> None:
        options = [("grpc.initial_reconnect_backoff_ms", 100), ("grpc.max_reconnect_backoff_ms", 200)]
        with grpc.insecure_channel(self.member.endpoint, options=options) as channel:
            put = unary(channel, PUT)
            number = 0
            while not self.ended.wait(0.02):
                key = f"{PREFIX}/{self.member.name}/{number}"
                asked = time.monotonic()
                number += 1
                try:
                    put(PutRequest(key=key.encode(), value=b"x"), timeout=0.5)
                except grpc.RpcError:
                    continue
                self.acknowledged.append((asked, time.monotonic(), key))


class Load:
    """Clients of all members."""

    def __init__(self, made: Cluster) -> None:
        self.made = made
        self.writers = [Writer(member) for member in made.members]
        for writer in self.writers:
            writer.start()

    def resumed(self, since: float, timeout: float = 15) -> float:
        """Wait for a put that was asked for after `since`; return when the first of these was acknowledged."""
        deadline = since + timeout
        while True:
            done = [at for writer in self.writers for asked, at, _ in writer.acknowledged if asked > since]
            if done:
                return min(done)
            assert time.monotonic() < deadline, "no writes: " + self.made.members[0].log_tail()
            time.sleep(0.02)

    def stop(self) -> None:
        for writer in self.writers:
            writer.ended.set()
        for writer in self.writers:
            writer.join(10)
            assert not writer.is_alive()

    def finish(self) -> None:
        """Wait until all clients write again; then all members must agree, and have all that was acknowledged."""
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
def load(five: CuttableCluster) -> Iterator[Load]:
    made = Load(five)
    try:
        until(lambda: all(writer.acknowledged for writer in made.writers))
        yield made
    finally:
        made.stop()


def lose(made: CuttableCluster, member: Member, fault: str) -> float:
    """Inject a fault, and return a time at which it is in effect. Puts sent before that prove nothing."""
    if fault == "kill":
        member.kill()
    elif fault == "stop":
        assert member.process is not None
        member.process.send_signal(signal.SIGSTOP)
    else:
        made.network.cut_off([member])
    return time.monotonic()


def regain(made: CuttableCluster, member: Member, fault: str) -> None:
    if fault == "kill":
        member.start(wait=False)
    elif fault == "stop":
        assert member.process is not None
        member.process.send_signal(signal.SIGCONT)
    else:
        made.network.heal()


@pytest.mark.parametrize("fault", ["kill", "stop", "cut"])
def test_writes_go_on_when_members_are_lost(five: CuttableCluster, load: Load, fault: str) -> None:
    leader = five.leader()
    follower = next(member for member in five.members if member is not leader)
    lost_at = lose(five, follower, fault)
    assert load.resumed(lost_at) - lost_at < ELECTION_S
    regain(five, follower, fault)
    until(lambda: load.writers[five.members.index(follower)].acknowledged[-1][0] > lost_at)
    old = five.status(leader)
    lost_at = lose(five, leader, fault)
    assert load.resumed(lost_at) - lost_at < 2 * ELECTION_S + LOADED_S
    successor = five.status(follower)
    assert successor["leader"] not in (0, old["leader"])
    assert successor["raftTerm"] > old["raftTerm"]
    if fault == "cut":
        refuses_what_needs_a_quorum(five, leader)
    regain(five, leader, fault)
    load.finish()


def refuses_what_needs_a_quorum(made: Cluster, member: Member) -> None:
    """Check a member that others have left behind: it must not show its old state as the present one."""
    with pytest.raises(CommandError, match=r"deadline exceeded|timed out|leader changed"):
        made.ctl(member, "--command-timeout=1s", "get", PREFIX, "--prefix", "--limit=1")
    assert made.ctl(member, "get", PREFIX, "--prefix", "--limit=1", "--keys-only", "--consistency=s").strip()


# -- A minority


def answers(member: Member, metadata: list[tuple[str, str]]) -> dict[str, str]:
    """Return how a member without a quorum answers each kind of request: "" or code and text."""
    txn = TxnRequest(success=[RequestOp(request_put=PutRequest(key=b"t", value=b"1"))])
    read_txn = TxnRequest(success=[RequestOp(request_range=RangeRequest(key=b"known", serializable=True))])
    asked: dict[str, tuple[tuple[str, type, type], object]] = {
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
        for what, ((name, request_type, response_type), request) in asked.items():
            call = channel.unary_unary(
                f"/etcdserverpb.{name}", request_type.SerializeToString, response_type.FromString
            )
            calls[what] = call.future(request, timeout=20, metadata=metadata)
        found = {}
        for what, future in calls.items():
            error = future.exception()
            found[what] = "" if error is None else f"{error.code().name}: {error.details()}"
        return found


def leave_a_minority(made: Cluster) -> Member:
    """Kill the leader and others until no quorum is left; return one that lives."""
    leader = made.leader()
    others = [member for member in made.members if member is not leader]
    survivor = others.pop()
    for member in [leader, *others][: len(made.members) // 2 + 1]:
        member.kill()
    return survivor


def test_a_minority_answers_as_etcd_does(five: CuttableCluster) -> None:
    found: dict[str, dict[str, str]] = {}
    with cluster(["upstream"] * 3) as upstream:
        minorities = []
        for made in (upstream, five):
            made.retry(made.members[0], "put", "known", "1")
            made.agree()
            minorities.append(leave_a_minority(made))
        # Until they know it, they wait for a leader.
        until(lambda: all("leader" not in five.status(member) for member in minorities))

        def ask(kind: str, member: Member, metadata: list[tuple[str, str]]) -> None:
            found[kind + str(metadata)] = answers(member, metadata)

        threads = [
            threading.Thread(target=ask, args=(kind, member, metadata))
            for kind, member in zip(("upstream", "quorate"), minorities, strict=True)
            for metadata in ([], [("hasleader", "true")])
        ]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join(40)
    late = "DEADLINE_EXCEEDED: context deadline exceeded"
    if old_real():  # its gRPC has no code for an error that is Go's own
        found["upstream[]"] = {
            what: said.replace("UNKNOWN: context deadline exceeded", late) for what, said in found["upstream[]"].items()
        }
    assert found["quorate[]"] == found["upstream[]"]
    assert found["quorate[]"]["put"] == late
    assert found["quorate[]"]["get"] == "UNAVAILABLE: etcdserver: request timed out"
    assert found["quorate[]"]["serializable get"] == ""
    need = "[('hasleader', 'true')]"
    assert found["quorate" + need] == found["upstream" + need]
    assert set(found["quorate" + need].values()) == {"UNAVAILABLE: etcdserver: no leader"}
    for member in five.members:
        if member.process is None:
            member.start(wait=False)
    five.retry(five.members[0], "put", "again", "1")
    five.agree()


def test_five_come_back_after_all_have_died_under_load(five: CuttableCluster, load: Load) -> None:
    for member in five.members:
        member.kill()
    for member in five.members:
        member.start(wait=False)
    load.finish()
