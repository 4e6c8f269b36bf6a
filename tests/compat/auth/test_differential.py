"""Random users, roles, permissions and requests get the same responses from upstream etcd and Quorate.

A seeded random walk manages users and roles, enables and disables authentication, and accesses keys as root, as other
users, without a token and with invalid tokens.

The default run is short. QUORATE_AUTH_OPERATIONS=20000 runs the long form, and QUORATE_SEED selects another walk.
"""

import os
import random
import re
from collections.abc import Callable, Iterator

import grpc
import pytest

from quorate.proto import rpc_pb2 as pb
from quorate.proto.auth_pb2 import Permission
from tests.compat.differential.requests import avoid_upstream_crash
from tests.compat.members import running_single
from tests.support.oracle import Member
from tests.support.rpc import unary

pytestmark = [pytest.mark.process, pytest.mark.tier("release")]

OPERATIONS = int(os.environ.get("QUORATE_AUTH_OPERATIONS", "1500"))
SEED = int(os.environ.get("QUORATE_SEED", "1"))

KV, LEASE, AUTH = "/etcdserverpb.KV/", "/etcdserverpb.Lease/", "/etcdserverpb.Auth/"
MAINTENANCE = "/etcdserverpb.Maintenance/"
KEYS = [b"a", b"a\0", b"ab", b"b", b"c", b"ca", b"d", b"e", b"\xff", b"\xff\xff"]
ENDS = [b"", b"", b"", b"\0", b"b", b"c", b"d", b"e", b"z", b"\xff\xff\xff"]
USERS = ["u0", "u1", "u2", "u3", "nobody"]
ROLES = ["r0", "r1", "r2", "r3", "r4", "r5"]
PASSWORDS = ["x", "yy", "", "z" * 72]
LEASES = [11, 12, 13]
TOKEN = re.compile(r"[a-zA-Z]{16}\.\d+\Z")

Identity = tuple[str, str] | None
"""The tokens for upstream and for Quorate, or None for a call without a token."""


class Pair:
    """Sends each request to upstream and to Quorate, and compares the responses."""

    def __init__(self, upstream: Member, quorate: Member) -> None:
        self.channels = [grpc.insecure_channel(member.endpoint) for member in (upstream, quorate)]
        self.count = 0
        self.refused = 0
        self.trace: list[object] = []

    def call(self, path: str, request: object, response: type, identity: Identity = None) -> object:
        """Send a request to both servers. Returns upstream's response, or its error code and message."""
        self.trace.append((path, identity, str(request).replace("\n", " ")))
        futures = []
        for side, channel in enumerate(self.channels):
            method = channel.unary_unary(
                path, request_serializer=lambda m: m.SerializeToString(), response_deserializer=response.FromString
            )
            metadata = [] if identity is None else [("token", identity[side])]
            futures.append(method.future(request, timeout=15, metadata=metadata))
        outcomes = [outcome(future) for future in futures]
        self.compare(outcomes)
        return outcomes[0]

    def compare(self, outcomes: list[object]) -> None:
        self.count += 1
        self.refused += isinstance(outcomes[0], tuple)
        upstream, quorate = (masked(one) for one in outcomes)
        if upstream != quorate:
            steps = "\n".join(str(step) for step in self.trace[-80:])
            raise AssertionError(f"{steps}\nupstream: {upstream}\nQuorate: {quorate}")

    def log_in(self, name: str, password: str) -> Identity:
        """Authenticate with both servers. Returns both tokens, or None if both refuse."""
        self.trace.append(("Authenticate", name, password))
        request = pb.AuthenticateRequest(name=name, password=password)
        outcomes = []
        for channel in self.channels:
            outcomes.append(outcome(unary(channel, "Auth/Authenticate").future(request, timeout=15)))
        tokens = [one.token for one in outcomes if isinstance(one, pb.AuthenticateResponse)]
        assert all(TOKEN.match(token) for token in tokens)
        for one in outcomes:
            if isinstance(one, pb.AuthenticateResponse):
                one.token = ""
        self.compare(outcomes)
        return (tokens[0], tokens[1]) if tokens else None

    def watch(self, request: pb.WatchRequest, identity: Identity) -> None:
        """Create a watch on a new stream of each server, and compare the responses."""
        self.trace.append(("Watch", identity, str(request).replace("\n", " ")))
        outcomes = []
        for side, channel in enumerate(self.channels):
            method = channel.stream_stream(
                "/etcdserverpb.Watch/Watch",
                request_serializer=pb.WatchRequest.SerializeToString,
                response_deserializer=pb.WatchResponse.FromString,
            )
            metadata = [] if identity is None else [("token", identity[side])]
            call = method(iter([request]), timeout=15, metadata=metadata)
            response = next(call)
            call.cancel()
            outcomes.append(response)
        self.compare(outcomes)


def outcome(future: grpc.Future) -> object:
    try:
        return future.result()
    except grpc.RpcError as error:
        return error.code().name, error.details()


def masked(one: object) -> object:
    """Return a response without its cluster ID, member ID and term."""
    if isinstance(one, tuple):
        return one
    copy = type(one).FromString(one.SerializeToString())  # type: ignore[attr-defined]
    copy.header.cluster_id = copy.header.member_id = copy.header.raft_term = 0
    return str(copy)


class RandomWalk:
    """A seeded random sequence of requests to both servers."""

    def __init__(self, pair: Pair, seed: int) -> None:
        self.pair = pair
        self.rng = random.Random(seed)
        self.enabled = False
        self.root: Identity = None
        self.identities: list[Identity] = []

    # Methods that choose the caller of a request

    def user(self) -> Identity:
        """Return a random user's tokens, one for each server. The tokens may no longer be valid."""
        return self.rng.choice(self.identities) if self.identities else self.root

    def any_caller(self) -> Identity:
        """Return a random identity: root, another user, no token, or an invalid token."""
        if not self.enabled and self.rng.random() < 0.8:
            return None
        pick = self.rng.random()
        if pick < 0.55:
            return self.user()
        if pick < 0.85:
            return self.root
        if pick < 0.95:
            return None
        wrong = self.rng.choice(["abc", "abc.1", "a.b.c", "", "abc.-1", "abc.18446744073709551616"])
        return wrong, wrong

    def admin_caller(self) -> Identity:
        """Choose the caller of a request that changes a user or role. The caller is usually root."""
        return self.root if self.enabled and self.rng.random() < 0.8 else self.any_caller()

    # Methods that send a random request

    def step(self) -> None:
        steps: list[tuple[int, Callable[[], None]]] = [
            (14, self.put), (16, self.range), (8, self.delete), (12, self.txn), (6, self.watch), (3, self.lease),
            (3, self.maintain), (4, self.log_in), (8, self.manage_user), (12, self.manage_role), (5, self.query_auth),
            (1, self.toggle_auth),
        ]  # fmt: skip
        self.rng.choices([run for _, run in steps], [weight for weight, _ in steps])[0]()

    def key_range(self) -> tuple[bytes, bytes]:
        return self.rng.choice(KEYS), self.rng.choice(ENDS)

    def put_request(self) -> pb.PutRequest:
        request = pb.PutRequest(key=self.rng.choice(KEYS), value=b"v", prev_kv=self.rng.random() < 0.3)
        if self.rng.random() < 0.2:
            request.lease = self.rng.choice([*LEASES, 99])
        if self.rng.random() < 0.1:
            request.ignore_value, request.value = True, b""
        return request

    def put(self) -> None:
        self.pair.call(KV + "Put", self.put_request(), pb.PutResponse, self.any_caller())

    def range_request(self) -> pb.RangeRequest:
        key, end = self.key_range()
        return pb.RangeRequest(
            key=key, range_end=end, serializable=self.rng.random() < 0.3, count_only=self.rng.random() < 0.2,
            revision=self.rng.choice([0, 0, 0, 1 << 40]),
        )  # fmt: skip

    def range(self) -> None:
        self.pair.call(KV + "Range", self.range_request(), pb.RangeResponse, self.any_caller())

    def delete(self) -> None:
        key, end = self.key_range()
        request = pb.DeleteRangeRequest(key=key, range_end=end, prev_kv=self.rng.random() < 0.3)
        self.pair.call(KV + "DeleteRange", request, pb.DeleteRangeResponse, self.any_caller())

    def txn(self) -> None:
        caller = self.any_caller()
        request = pb.TxnRequest()
        for _ in range(self.rng.randrange(3)):
            key, end = self.key_range()
            request.compare.append(
                pb.Compare(key=key, range_end=end, target=pb.Compare.VERSION, result=pb.Compare.GREATER, version=0)
            )
        read_only = self.rng.random() < 0.3
        for branch in (request.success, request.failure):
            for _ in range(self.rng.randrange(3)):
                branch.append(self.op(read_only, 0))
        self.pair.call(KV + "Txn", avoid_upstream_crash(request), pb.TxnResponse, caller)

    def op(self, read_only: bool, depth: int) -> pb.RequestOp:
        pick = 0.0 if read_only else self.rng.random()
        if pick < 0.35:
            request = self.range_request()
            request.revision = 0
            return pb.RequestOp(request_range=request)
        if pick < 0.65:
            return pb.RequestOp(request_put=self.put_request())
        if pick < 0.9 or depth > 1:
            key, end = self.key_range()
            return pb.RequestOp(
                request_delete_range=pb.DeleteRangeRequest(key=key, range_end=end, prev_kv=self.rng.random() < 0.3)
            )
        return pb.RequestOp(request_txn=pb.TxnRequest(success=[self.op(False, depth + 1)]))

    def watch(self) -> None:
        key, end = self.key_range()
        caller = self.any_caller()
        self.pair.watch(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key, range_end=end)), caller)

    def lease(self) -> None:
        caller = self.any_caller()
        lease = self.rng.choice(LEASES)
        if self.rng.random() < 0.6:
            self.pair.call(
                LEASE + "LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=9999), pb.LeaseGrantResponse, caller
            )
            return
        self.pair.call(LEASE + "LeaseRevoke", pb.LeaseRevokeRequest(ID=lease), pb.LeaseRevokeResponse, caller)

    def maintain(self) -> None:
        caller = self.any_caller()
        self.pair.call(LEASE + "LeaseLeases", pb.LeaseLeasesRequest(), pb.LeaseLeasesResponse, caller)
        self.pair.call(MAINTENANCE + "Alarm", pb.AlarmRequest(), pb.AlarmResponse, caller)

    def log_in(self) -> None:
        identity = self.pair.log_in(self.rng.choice([*USERS, "root", "ghost"]), self.rng.choice([*PASSWORDS, "wrong"]))
        if identity is not None:
            self.identities = [*self.identities[-15:], identity]

    def manage_user(self) -> None:
        rng, caller = self.rng, self.admin_caller()
        name, role, password = rng.choice([*USERS, "", "root"]), rng.choice([*ROLES, "root"]), rng.choice(PASSWORDS)
        pick = rng.random()
        if pick < 0.35:
            add = pb.AuthUserAddRequest(name=name, password=password)
            if name == "nobody":
                add.options.no_password = True
            self.pair.call(AUTH + "UserAdd", add, pb.AuthUserAddResponse, caller)
        elif pick < 0.45:
            delete = pb.AuthUserDeleteRequest(name=name)
            if name != "root" or self.enabled:
                self.pair.call(AUTH + "UserDelete", delete, pb.AuthUserDeleteResponse, caller)
        elif pick < 0.55:
            if name != "root":
                change = pb.AuthUserChangePasswordRequest(name=name, password=password)
                self.pair.call(AUTH + "UserChangePassword", change, pb.AuthUserChangePasswordResponse, caller)
        elif pick < 0.85:
            # Grant the root role rarely, because its users pass every permission check.
            role = role if role != "root" or rng.random() < 0.2 else "r0"
            grant = pb.AuthUserGrantRoleRequest(user=name, role=role)
            self.pair.call(AUTH + "UserGrantRole", grant, pb.AuthUserGrantRoleResponse, caller)
        elif name != "root" or self.enabled:
            revoke = pb.AuthUserRevokeRoleRequest(name=name, role=role)
            self.pair.call(AUTH + "UserRevokeRole", revoke, pb.AuthUserRevokeRoleResponse, caller)

    def manage_role(self) -> None:
        rng, caller = self.rng, self.admin_caller()
        name = rng.choice([*ROLES, *ROLES, "", "root"])
        key, end = self.key_range()
        pick = rng.random()
        if pick < 0.15:
            self.pair.call(AUTH + "RoleAdd", pb.AuthRoleAddRequest(name=name), pb.AuthRoleAddResponse, caller)
        elif pick < 0.2:
            self.pair.call(AUTH + "RoleDelete", pb.AuthRoleDeleteRequest(role=name), pb.AuthRoleDeleteResponse, caller)
        elif pick < 0.25:
            for _ in range(30):  # Go's sort reorders permissions with equal keys in a role that has more than 12
                key, end = self.key_range()
                perm = Permission(permType=rng.randrange(3), key=key, range_end=end)
                grant = pb.AuthRoleGrantPermissionRequest(name=name, perm=perm)
                self.pair.call(AUTH + "RoleGrantPermission", grant, pb.AuthRoleGrantPermissionResponse, caller)
            self.pair.call(AUTH + "RoleGet", pb.AuthRoleGetRequest(role=name), pb.AuthRoleGetResponse, self.root)
        elif pick < 0.7:
            grant = pb.AuthRoleGrantPermissionRequest(name=name)
            if rng.random() < 0.97:
                grant.perm.CopyFrom(Permission(permType=rng.randrange(3), key=key, range_end=end))
            self.pair.call(AUTH + "RoleGrantPermission", grant, pb.AuthRoleGrantPermissionResponse, caller)
        else:
            revoke = pb.AuthRoleRevokePermissionRequest(role=name, key=key, range_end=end)
            self.pair.call(AUTH + "RoleRevokePermission", revoke, pb.AuthRoleRevokePermissionResponse, caller)

    def query_auth(self) -> None:
        rng, caller = self.rng, self.any_caller()
        user, role = pb.AuthUserGetRequest(name=rng.choice([*USERS, ""])), rng.choice([*ROLES, "root"])
        queries: list[tuple[str, object, type]] = [
            ("UserGet", user, pb.AuthUserGetResponse),
            ("RoleGet", pb.AuthRoleGetRequest(role=role), pb.AuthRoleGetResponse),
            ("UserList", pb.AuthUserListRequest(), pb.AuthUserListResponse),
            ("RoleList", pb.AuthRoleListRequest(), pb.AuthRoleListResponse),
            ("AuthStatus", pb.AuthStatusRequest(), pb.AuthStatusResponse),
        ]
        name, request, response = rng.choice(queries)
        self.pair.call(AUTH + name, request, response, caller)

    def toggle_auth(self) -> None:
        """Toggle authentication, keeping it enabled most of the time."""
        if self.enabled and self.rng.random() < 0.7:
            return
        if self.enabled:
            found = self.pair.call(AUTH + "AuthDisable", pb.AuthDisableRequest(), pb.AuthDisableResponse, self.root)
            assert not isinstance(found, tuple)
            self.enabled, self.root, self.identities = False, None, []
        else:
            self.enable()

    def enable(self) -> None:
        found = self.pair.call(AUTH + "AuthEnable", pb.AuthEnableRequest(), pb.AuthEnableResponse)
        if not isinstance(found, tuple):
            self.enabled = True
            self.root = self.pair.log_in("root", "pw")
            assert self.root is not None

    def begin(self) -> None:
        """Create the users and enable authentication.

        The first two AuthEnable requests are expected to fail, because the root user is not set up yet.
        """
        self.enable()
        for name in ("root", *USERS[:4]):
            add = pb.AuthUserAddRequest(name=name, password="pw" if name == "root" else "x")
            self.pair.call(AUTH + "UserAdd", add, pb.AuthUserAddResponse)
        self.enable()
        grant = pb.AuthUserGrantRoleRequest(user="root", role="root")
        self.pair.call(AUTH + "UserGrantRole", grant, pb.AuthUserGrantRoleResponse)
        self.enable()
        for name in USERS[:4]:
            self.identities.append(self.pair.log_in(name, "x"))


@pytest.fixture(scope="module")
def pair() -> Iterator[Pair]:
    flags = ["--bcrypt-cost=4"]
    with running_single("upstream", flags=flags) as upstream, running_single("quorate", flags=flags) as quorate:
        found = Pair(upstream, quorate)
        yield found
        for channel in found.channels:
            channel.close()


def test_random_auth_requests_get_same_responses_as_from_upstream(pair: Pair) -> None:
    walk = RandomWalk(pair, SEED)
    walk.begin()
    while pair.count < OPERATIONS:
        walk.step()
    print(f"\n{pair.count} operations compared, {pair.refused} of them refused")
    # The run must include enough successful requests and enough refused ones.
    assert OPERATIONS / 10 < pair.refused < OPERATIONS * 0.9
