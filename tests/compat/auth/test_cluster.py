"""Authentication in a cluster of several members.

A new token is valid on every member, every member enforces permissions, and Raft snapshots include the users.
"""

import time

import pytest

from quorate.proto import rpc_pb2 as pb
from quorate.proto.v3lock_pb2 import LockRequest
from tests.compat.auth.users import DENIED, Client, set_up, view, write_as_users
from tests.support.cluster import Cluster, cluster
from tests.support.oracle import running
from tests.support.waiting import until

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]

FLAGS = ["--bcrypt-cost=4"]


@pytest.mark.parametrize(
    "kinds", [["quorate"] * 3, ["quorate", "upstream", "quorate"], ["upstream", "quorate", "upstream"]], ids="+".join
)
def test_every_member_accepts_tokens_of_others_and_enforces_permissions(kinds: list[str]) -> None:
    with cluster(kinds, FLAGS) as members:
        clients = [Client(member) for member in members.running()]
        set_up(clients[0])
        for client in clients[1:]:  # as in etcd, a member ignores tokens until it has applied `auth enable`
            until(lambda c=client: c.call("KV/Range", pb.RangeRequest(key=b"a")) == "etcdserver: user name is empty")
        for number in range(6):
            issuer, *others = clients[number % 3 :] + clients[: number % 3]
            issuer.log_in("alice", "alice")
            for other in others:
                # Use the new token on another member immediately. That member may not yet have applied the Raft entry
                # that issued the token.
                other.token = issuer.token
                response = other.put(b"a%d" % number)
                for _ in range(100 if "upstream" in kinds else 0):
                    if response not in ("etcdserver: invalid auth token", "etcdserver: user name is empty"):
                        break
                    time.sleep(0.1)
                    response = other.put(b"a%d" % number)
                assert isinstance(response, pb.PutResponse), response
                assert other.put(b"b") == DENIED
            issuer.token = others[0].token = ""
            assert others[0].put(b"a") == "etcdserver: user name is empty"
        for client in clients:
            write_as_users(client, clients.index(client))
        views = [view(client) for client in clients]
        assert views[0] == views[1] == views[2]
        clients[0].log_in("root", "root")
        clients[1].log_in("alice", "alice")
        change = pb.AuthUserChangePasswordRequest(name="alice", password="new")
        clients[0].call("Auth/UserChangePassword", change)
        read = pb.RangeRequest(key=b"a")
        assert clients[1].call("KV/Range", read) == "etcdserver: invalid auth token"
        clients[2].log_in("root", "root")
        clients[2].call("Auth/AuthDisable", pb.AuthDisableRequest())
        for client in clients:
            client.token = ""  # an anonymous read succeeds once the member has applied `auth disable`
            until(lambda c=client: isinstance(c.call("KV/Range", read), pb.RangeResponse))
            client.channel.close()
        members.agree()


@pytest.mark.parametrize(
    "kinds", [["quorate", "quorate", "upstream"], ["quorate", "upstream", "quorate"]], ids="+".join
)
def test_raft_snapshot_transfers_users_to_lagging_member(kinds: list[str]) -> None:
    members = Cluster(kinds, [*FLAGS, "--snapshot-count=30"])
    for member in members.members:
        if member.kind == "quorate":
            member.flags = [*member.flags, "--snapshot-catchup-entries=5"]
    try:
        members.start()
        members.move_leader(members.members[0])
        lagging = members.members[2]
        lagging.stop()
        with Client(members.members[0]) as client:
            set_up(client)
            for number in range(4):
                write_as_users(client, number)
            expected = view(client)
        lagging.start()
        lagging.wait_for_log("applied snapshot")
        with Client(lagging) as client:
            assert view(client) == expected
            client.log_in("alice", "alice")
            assert client.put(b"b") == DENIED
    finally:
        members.close()


def test_upstream_member_applies_the_removal_of_a_deleted_users_lock_key() -> None:
    with (
        cluster(["quorate", "upstream"], FLAGS) as members,
        Client(members.members[0]) as quorate,
        Client(members.members[1]) as upstream,
    ):

        def queue(client: Client) -> list[bytes]:
            client.log_in("root", "root")
            return [kv.key for kv in client.call("KV/Range", pb.RangeRequest(key=b"a/", range_end=b"a0")).kvs]

        set_up(quorate)
        quorate.log_in("alice", "alice")
        lock = quorate.channel.unary_unary("/v3lockpb.Lock/Lock", LockRequest.SerializeToString)
        for lease in (1, 2):
            quorate.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=3600))
        lock(LockRequest(name=b"a", lease=1), timeout=30, metadata=[("token", quorate.token)])
        waiting = lock.future(LockRequest(name=b"a", lease=2), metadata=[("token", quorate.token)])
        until(lambda: queue(quorate) == [b"a/1", b"a/2"])
        deleted = quorate.call("Auth/UserDelete", pb.AuthUserDeleteRequest(name="alice"))
        assert isinstance(deleted, pb.AuthUserDeleteResponse), deleted
        waiting.cancel()
        until(lambda: queue(quorate) == [b"a/1"])
        assert queue(upstream) == [b"a/1"]
        hashes = [client.call("Maintenance/HashKV", pb.HashKVRequest()) for client in (quorate, upstream)]
        assert len({(each.header.revision, each.hash) for each in hashes}) == 1


def test_oversized_user_or_role_name_is_rejected_and_member_still_restarts() -> None:
    with running("quorate") as member:
        for kind in ("user", "role"):
            words = [kind, "add", "a" * 33_000, *(["--no-password"] if kind == "user" else [])]
            assert "name is longer than 32768 bytes" in member.etcdctl(*words).stderr
        assert member.etcdctl("put", "a", "1").returncode == 0
        member.stop()
        member.start()
