"""KV.RangeStream, compared message by message with upstream etcd 3.7."""

import random
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import grpc
import pytest

from quorate.proto import auth_pb2
from quorate.proto import rpc_pb2 as pb
from tests.compat.api.client import Client, masked
from tests.compat.members import running_single
from tests.support.oracle import Member, running

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]

KV, AUTH, LEASE, CLUSTER = [f"/etcdserverpb.{name}/" for name in ("KV", "Auth", "Lease", "Cluster")]
KINDS = ["3.7", "quorate"]
REQUEST_BYTES = 20_000  # --max-request-bytes also determines the size of RangeStream messages.


@contextmanager
def clients(*flags: str) -> Iterator[list[tuple[Member, Client]]]:
    """Run upstream etcd and Quorate, each with a client."""
    with running_single("3.7", flags=list(flags)) as upstream, running_single("quorate", flags=list(flags)) as quorate:
        pairs = [(member, Client(member.endpoint)) for member in (upstream, quorate)]
        yield pairs
        for _, client in pairs:
            client.close()


def put(client: Client, key: bytes, value: bytes, **fields: Any) -> None:
    request = pb.PutRequest(key=key, value=value, **fields)
    assert isinstance(client.call(KV + "Put", request, pb.PutResponse), pb.PutResponse)


def open_stream(client: Client, metadata: Any = (), **fields: Any) -> Any:
    method = client.channel.unary_stream(
        KV + "RangeStream", pb.RangeRequest.SerializeToString, pb.RangeStreamResponse.FromString
    )
    return method(pb.RangeRequest(**fields), timeout=30, metadata=metadata)


def read_rest(call: Any) -> list[Any]:
    """Return the remaining messages of a stream, followed by its error if it fails."""
    messages: list[Any] = []
    try:
        for message in call:
            assert message.HasField("range_response")
            messages.append(message.range_response)
    except grpc.RpcError as error:
        messages.append((error.code().name, error.details()))
    return messages


def stream(client: Client, metadata: Any = (), **fields: Any) -> list[Any]:
    """Return a stream's messages as plain data."""
    return [
        message if isinstance(message, tuple) else {"header": message.HasField("header"), **masked(message)}
        for message in read_rest(open_stream(client, metadata, **fields))
    ]


def shape(client: Client, prefix: bytes, **fields: Any) -> list[tuple[int, int, bool]]:
    """Summarize each message as its number of key-value pairs and its `count` and `more` fields."""
    messages = read_rest(open_stream(client, key=prefix, range_end=prefix + b"\xff", **fields))
    return [(len(message.kvs), message.count, message.more) for message in messages]


REQUESTS: dict[str, dict[str, Any]] = {
    "all": {},
    "limit below the first message": {"limit": 4},
    "limit 15": {"limit": 15},
    "limit 25": {"limit": 25},
    "as many as there are": {"limit": 100},
    "one more": {"limit": 101},
    "negative limit": {"limit": -3},
    "a long message": {"key": b"long/", "range_end": b"long0", "limit": -1},
    "a long message by value": {
        "key": b"long/",
        "range_end": b"long0",
        "limit": -1,
        "sort_target": 4,
        "keys_only": True,
    },
    "one key": {"key": b"k/007", "range_end": b""},
    "no such key": {"key": b"none", "range_end": b""},
    "nothing": {"key": b"x", "range_end": b"y"},
    "inverted": {"key": b"y", "range_end": b"a"},
    "everything": {"key": b"\0", "range_end": b"\0"},
    "count": {"count_only": True, "limit": 5},
    "count of nothing": {"count_only": True, "key": b"x", "range_end": b"y"},
    "count in the past": {"count_only": True, "revision": 60},
    "keys": {"keys_only": True},
    "serializable": {"serializable": True, "limit": 12},
    "the past": {"revision": 60},
    "the past with a limit": {"revision": 60, "limit": 20},
    "negative revision": {"revision": -4, "limit": 3},
    "future": {"revision": 9999},
    "compacted": {"revision": 5},
    "empty key": {"key": b"", "range_end": b""},
    "ascending": {"sort_order": 1},
    "descending": {"sort_order": 2},
    "by version": {"sort_order": 1, "sort_target": 1},
    "by version, without an order": {"sort_target": 1, "limit": 9},
    "by value, without an order": {"sort_target": 4, "limit": 9, "keys_only": True},
    "no such order": {"sort_order": 7},
    "filtered": {"min_mod_revision": 3},
    "sorted and filtered": {"sort_order": 2, "max_create_revision": 3},
}


def test_range_stream_responses_match_upstream() -> None:
    results = []
    with clients() as pairs:
        for _, client in pairs:
            client.call(LEASE + "LeaseGrant", pb.LeaseGrantRequest(TTL=3600, ID=77), pb.LeaseGrantResponse)
            for number in range(100):
                put(client, b"k/%03d" % number, b"v%d" % number, lease=77 if number % 3 == 0 else 0)
            client.call(KV + "Compact", pb.CompactionRequest(revision=40), pb.CompactionResponse)
            for part in range(25):
                request = pb.TxnRequest()
                for number in range(part, 2500, 25):
                    request.success.add().request_put.CopyFrom(
                        pb.PutRequest(key=b"long/%04d" % number, value=b"%d" % (number * 7 % 2500))
                    )
                client.call(KV + "Txn", request, pb.TxnResponse)
            fields = {"key": b"k/", "range_end": b"k0"}
            lines = {name: stream(client, **{**fields, **request}) for name, request in REQUESTS.items()}
            lines["a past api version"] = stream(client, (("client-api-version", "3.5"),), **fields, limit=1)
            results.append(lines)
    upstream, quorate = results
    for name, line in upstream.items():
        assert quorate[name] == line, name


@pytest.mark.tier("release")
def test_range_stream_splits_messages_as_upstream_does() -> None:
    """Uses random value sizes, and sizes near the thresholds at which the number of keys per message changes."""
    rng = random.Random(7)
    sizes = {f"r{number}/".encode(): [rng.choice((0, 50, 900, 15_000)) for _ in range(60)] for number in range(8)}
    for threshold in (REQUEST_BYTES // 2, REQUEST_BYTES * 2):
        for more in range(-8, 9, 2):
            # Choose the first ten values so that the size of the first RangeStream message is close to `threshold`.
            each = threshold // 10 - 30
            sizes[f"b{threshold}{more:+}/".encode()] = [threshold - 9 * (each + 20) - 90 + more, *[each] * 9, *[1] * 25]
    results = []
    with clients(f"--max-request-bytes={REQUEST_BYTES}") as pairs:
        for _, client in pairs:
            for prefix, values in sizes.items():
                for number, size in enumerate(values):
                    put(client, prefix + b"%02d" % number, b"v" * size)
            results.append({prefix: shape(client, prefix) for prefix in sizes})
    assert results[1] == results[0]
    assert len({tuple(line) for line in results[0].values()}) > 4, "the values did not reach the size thresholds"


def sign_in(client: Client, name: str) -> Any:
    response = client.call(
        AUTH + "Authenticate", pb.AuthenticateRequest(name=name, password="p"), pb.AuthenticateResponse
    )
    return (("token", response.token),)


def test_range_stream_checks_permissions_as_upstream_does() -> None:
    """The server checks permissions when the stream starts.

    If users or roles change while the stream is open, the stream ends with an error after its last message.
    """
    results = []
    with clients("--bcrypt-cost=4") as pairs:
        for _, client in pairs:
            for number in range(100):
                put(client, b"k/%03d" % number, b"v" * 100_000)
            for name in ("root", "bob"):
                client.call(AUTH + "UserAdd", pb.AuthUserAddRequest(name=name, password="p"), pb.AuthUserAddResponse)
                client.call(AUTH + "RoleAdd", pb.AuthRoleAddRequest(name=name), pb.AuthRoleAddResponse)
                granted = pb.AuthUserGrantRoleRequest(user=name, role=name)
                client.call(AUTH + "UserGrantRole", granted, pb.AuthUserGrantRoleResponse)
            readable = auth_pb2.Permission(permType=auth_pb2.Permission.READ, key=b"k/", range_end=b"k0")
            permitted = pb.AuthRoleGrantPermissionRequest(name="bob", perm=readable)
            client.call(AUTH + "RoleGrantPermission", permitted, pb.AuthRoleGrantPermissionResponse)
            client.call(AUTH + "AuthEnable", pb.AuthEnableRequest(), pb.AuthEnableResponse)
            lines = [
                stream(client, key=b"k/", range_end=b"k0", keys_only=True),
                stream(client, sign_in(client, "bob"), key=b"k/", range_end=b"l", keys_only=True),
                stream(client, sign_in(client, "bob"), key=b"k/", range_end=b"k0", keys_only=True),
            ]
            call = open_stream(client, sign_in(client, "bob"), key=b"k/", range_end=b"k0")
            first = next(call).range_response
            another = pb.AuthRoleAddRequest(name="another")
            client.call(AUTH + "RoleAdd", another, pb.AuthRoleAddResponse, sign_in(client, "root"))
            later = read_rest(call)
            lines.append([len(first.kvs), *(len(each.kvs) for each in later[:-1]), later[-1]])
            results.append(lines)
    assert results[1] == results[0]
    assert results[0][-1][-1] == ("INVALID_ARGUMENT", "etcdserver: revision of auth store is old")


def test_range_stream_does_not_see_concurrent_writes() -> None:
    results = []
    with clients() as pairs:
        for _, client in pairs:
            for number in range(100):
                put(client, b"k/%03d" % number, b"v" * 100_000)
            call = open_stream(client, key=b"k/", range_end=b"k0")
            first = next(call).range_response
            for number in range(95, 105):
                put(client, b"k/%03d" % number, b"new")
            messages = [first, *read_rest(call)]
            values = [(kv.key, len(kv.value)) for message in messages for kv in message.kvs]
            results.append((values, messages[-1].header.revision, messages[-1].count))
    assert results[1] == results[0]
    assert set(results[0][0]) == {(b"k/%03d" % number, 100_000) for number in range(100)}


def test_learner_rejects_range_stream() -> None:
    results = []
    for kind in KINDS:
        with running(kind) as member:
            client = Client(member.endpoint)
            added = pb.MemberAddRequest(peerURLs=["http://127.0.0.1:1"], isLearner=True)
            assert isinstance(client.call(CLUSTER + "MemberAdd", added, pb.MemberAddResponse), pb.MemberAddResponse)
            learner = Member(kind, name="learner")
            try:
                changed = client.call(CLUSTER + "MemberList", pb.MemberListRequest(), pb.MemberListResponse).members
                (number,) = [each.ID for each in changed if each.isLearner]
                urls = pb.MemberUpdateRequest(ID=number, peerURLs=[learner.peer_url])
                client.call(CLUSTER + "MemberUpdate", urls, pb.MemberUpdateResponse)
                learner.initial_cluster = f"m1={member.peer_url},learner={learner.peer_url}"
                learner.initial_cluster_state = "existing"
                learner.start(wait=False)
                learner_client = Client(learner.endpoint)
                while (response := stream(learner_client, key=b"k", serializable=True))[-1][0] == "UNAVAILABLE":
                    assert learner.process is not None
                    assert learner.process.poll() is None, learner.log_tail()
                results.append(response)
                learner_client.close()
            finally:
                learner.close()
                client.close()
    assert results[1] == results[0] == [("FAILED_PRECONDITION", "etcdserver: rpc not supported for learner")]
