"""A member that restarts without quorum serves only requests that need no quorum, and does not report ready."""

import json
import re
import urllib.error
from collections.abc import Iterator
from pathlib import Path

import grpc
import pytest

from quorate.client import BlockingClient
from quorate.proto import rpc_pb2 as pb
from tests.support.cluster import Cluster, cluster
from tests.support.oracle import QUORATE, Member, environment, run, running, upstream_release
from tests.support.rpc import unary
from tests.support.terminal import Terminal
from tests.support.waiting import until

FAST = ["--heartbeat-interval=50", "--election-timeout=300"]
READY, LIMITED = "ready to serve client requests", "serving only status, member list and serializable reads"


def restart_alone(made: Cluster) -> Member:
    # Stop this member cleanly. If it were killed, it might restart without knowing that its last entries are committed.
    made.members[0].stop()
    for member in made.members:
        member.kill()
    survivor = made.members[0]
    Path(survivor.log_path).write_text("")
    survivor.start(wait=False)
    survivor.wait_for_log(LIMITED, 60)
    return survivor


def states(member):
    return re.findall(r'^quorate_server_state{state="(\w+)"} 1$', member.get("/metrics").decode(), re.MULTILINE)


@pytest.fixture(scope="module")
def without_quorum() -> Iterator[Cluster]:
    with cluster(["quorate", "upstream", "upstream"], FAST) as made:
        made.retry(made.members[0], "put", "k", "v")
        restart_alone(made)
        yield made


@pytest.mark.tier("ci")
def test_status_member_list_and_serializable_reads_are_served(without_quorum: Cluster) -> None:
    survivor = without_quorum.members[0]
    assert without_quorum.status(survivor)["errors"] == ["etcdserver: no leader"]
    assert len(without_quorum.ctl_json(survivor, "member", "list", "--consistency=s")["members"]) == 3
    assert without_quorum.ctl(survivor, "get", "k", "--consistency=s") == "k\nv\n"
    read = pb.RangeRequest(key=b"k", serializable=True)
    with without_quorum.channel(survivor) as channel:
        assert unary(channel, "KV/Txn")(pb.TxnRequest(success=[pb.RequestOp(request_range=read)]), timeout=20).succeeded
        chunks = channel.unary_stream("/etcdserverpb.KV/RangeStream")(read.SerializeToString(), timeout=20)
        assert pb.RangeStreamResponse.FromString(next(chunks)).range_response.kvs[0].value == b"v"


@pytest.mark.tier("ci")
@pytest.mark.parametrize(
    ("method", "message"),
    [
        ("KV/Range", pb.RangeRequest(key=b"k")),
        ("KV/RangeStream", pb.RangeRequest(key=b"k")),
        ("KV/Put", pb.PutRequest(key=b"k")),
        ("KV/Txn", pb.TxnRequest(success=[pb.RequestOp(request_put=pb.PutRequest(key=b"k"))])),
        ("Cluster/MemberList", pb.MemberListRequest(linearizable=True)),
        ("Watch/Watch", pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"k"))),
        ("Maintenance/Snapshot", pb.SnapshotRequest()),
        ("Auth/Authenticate", pb.AuthenticateRequest(name="root")),
    ],
)
def test_calls_that_need_quorum_fail_with_no_leader(
    without_quorum: Cluster, method: str, message: pb.RangeRequest
) -> None:
    with without_quorum.channel(without_quorum.members[0]) as channel, pytest.raises(grpc.RpcError) as caught:
        next(channel.unary_stream(f"/etcdserverpb.{method}")(message.SerializeToString(), timeout=20))
    assert caught.value.code() == grpc.StatusCode.UNAVAILABLE
    assert caught.value.details() == "etcdserver: no leader since this member started"


@pytest.mark.tier("ci")
def test_clients_fail_over_to_a_member_that_has_quorum(without_quorum: Cluster) -> None:
    with running("quorate") as healthy:
        endpoints = [without_quorum.members[0].endpoint, healthy.endpoint]
        upstream = (upstream_release("3.7", "etcdctl"), f"--endpoints={','.join(endpoints)}")
        # etcdctl picks an endpoint at random, so run it repeatedly to make it likely to try the member without quorum.
        for etcdctl in [upstream] * 8 + [(*QUORATE, "ctl", upstream[1])] * 2:
            done = run(*etcdctl, "put", "k", "v")
            assert done.returncode == 0, done.stderr
        with BlockingClient(endpoints) as client:
            assert client.put("k", "last").header.revision == 12


@pytest.mark.tier("ci")
def test_member_without_quorum_is_alive_but_not_ready(without_quorum: Cluster) -> None:
    survivor = without_quorum.members[0]
    assert survivor.get("/livez") == b"ok\n"
    with pytest.raises(urllib.error.HTTPError, match="503") as caught:
        survivor.get("/health")
    caught.value.close()
    assert READY not in survivor.log()
    assert states(survivor) == ["no_quorum"]


@pytest.mark.tier("ci")
def test_doctor_reports_the_lost_quorum(without_quorum: Cluster) -> None:
    done = run(*QUORATE, f"--endpoints={without_quorum.members[0].url}", "--command-timeout=2s", "doctor", "-w", "json")
    first = json.loads(done.stdout)["findings"][0]
    assert first["text"].startswith("quorum lost: 1 of 3 members up; all writes fail")
    assert "quorate recover" in first["advice"]


@pytest.mark.tier("release")
def test_top_command_reports_the_lost_quorum(without_quorum: Cluster) -> None:
    with Terminal(
        [*QUORATE, f"--endpoints={without_quorum.members[0].url}", "top", "--interval=500ms"], environment()
    ) as screen:
        screen.until(lambda: "quorum lost: 1 of 3 members up" in screen.text and "quorate recover" in screen.text)


@pytest.mark.tier("ci")
def test_the_member_becomes_ready_when_quorum_returns(without_quorum: Cluster) -> None:
    survivor = without_quorum.members[0]
    without_quorum.members[1].start()
    try:
        survivor.wait_for_log(READY, 60)
        without_quorum.retry(survivor, "put", "other", "v")
        assert states(survivor) == ["serving"]
    finally:
        restart_alone(without_quorum)


@pytest.mark.tier("ci")
def test_a_member_that_was_never_ready_serves_nothing() -> None:
    made = Cluster(["quorate"] * 3, ["--heartbeat-interval=10", "--election-timeout=50"])
    try:
        survivor = made.members[0].start(wait=False)
        until(lambda: survivor.log().count("is starting a new election") > 8, 60, survivor.log_tail)
        assert LIMITED not in survivor.log()
        with pytest.raises(TimeoutError):
            survivor.get("/version", 0.3)
    finally:
        made.close()


@pytest.mark.tier("release")
def test_authentication_is_enforced_without_quorum() -> None:
    with cluster(["quorate", "upstream", "upstream"], FAST) as made:
        for words in ("put k v", "user add root:secret", "user grant-role root root", "auth enable"):
            made.retry(made.members[0], *words.split())
        survivor = restart_alone(made)
        assert "user name is empty" in survivor.etcdctl("get", "k", "--consistency=s").stderr
        done = run(*QUORATE, f"--endpoints={survivor.url}", "--user=root:secret", "--command-timeout=2s", "doctor")
        assert "a login requires quorum" in done.stderr
        assert "quorate recover" in done.stderr
