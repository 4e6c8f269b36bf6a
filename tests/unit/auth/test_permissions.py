"""The permissions that every RPC needs, as in etcd 3.7.4. The tests note where 3.5.1 differs."""

import pytest

from quorate import errors
from quorate.auth.jwt import JwtTokens
from quorate.auth.password import TOO_LONG
from quorate.errors import RpcError
from quorate.http.health import Health
from quorate.interfaces import NullLog
from quorate.proto import health_pb2
from quorate.proto import rpc_pb2 as pb
from quorate.proto.auth_pb2 import Permission
from quorate.proto.v3election_pb2 import CampaignRequest
from quorate.proto.v3lock_pb2 import LockRequest
from quorate.server.shared.config import ServerConfig
from tests.compat.auth.simulated import AUTH, KV, LEASE, READWRITE, WRITE, Call, SimulatedMember, member_with_auth

CLUSTER, MAINTENANCE = "/etcdserverpb.Cluster/", "/etcdserverpb.Maintenance/"
HEALTH = "/grpc.health.v1.Health/"
DENIED, EMPTY = errors.PERMISSION_DENIED_ERROR, errors.USER_EMPTY


@pytest.fixture
def shared() -> tuple[SimulatedMember, bytes, bytes]:
    """A member with authentication enabled, root's token, and a regular user's token."""
    return member_with_auth()


ROOT_ONLY = {
    KV + "Compact": pb.CompactionRequest(revision=0),
    MAINTENANCE + "Defragment": pb.DefragmentRequest(),
    MAINTENANCE + "Hash": pb.HashRequest(),
    MAINTENANCE + "HashKV": pb.HashKVRequest(),
    MAINTENANCE + "MoveLeader": pb.MoveLeaderRequest(targetID=5),
    MAINTENANCE + "Downgrade": pb.DowngradeRequest(version="x"),
    MAINTENANCE + "Alarm": pb.AlarmRequest(action=pb.AlarmRequest.DEACTIVATE, alarm=pb.NOSPACE),
    CLUSTER + "MemberAdd": pb.MemberAddRequest(peerURLs=["http://127.0.0.1:1"]),
    CLUSTER + "MemberRemove": pb.MemberRemoveRequest(ID=5),
    CLUSTER + "MemberUpdate": pb.MemberUpdateRequest(ID=5, peerURLs=["http://127.0.0.1:1"]),
    CLUSTER + "MemberPromote": pb.MemberPromoteRequest(ID=5),
    AUTH + "AuthEnable": pb.AuthEnableRequest(),
    AUTH + "AuthDisable": pb.AuthDisableRequest(),
    AUTH + "UserAdd": pb.AuthUserAddRequest(name="u"),
    AUTH + "UserDelete": pb.AuthUserDeleteRequest(name="x"),
    AUTH + "UserChangePassword": pb.AuthUserChangePasswordRequest(name="x", password="y"),
    AUTH + "UserGrantRole": pb.AuthUserGrantRoleRequest(user="x", role="y"),
    AUTH + "UserRevokeRole": pb.AuthUserRevokeRoleRequest(name="x", role="y"),
    AUTH + "UserList": pb.AuthUserListRequest(),
    AUTH + "UserGet": pb.AuthUserGetRequest(name="root"),
    AUTH + "RoleAdd": pb.AuthRoleAddRequest(name=""),
    AUTH + "RoleDelete": pb.AuthRoleDeleteRequest(role="x"),
    AUTH + "RoleGrantPermission": pb.AuthRoleGrantPermissionRequest(name="x"),
    AUTH + "RoleRevokePermission": pb.AuthRoleRevokePermissionRequest(role="x"),
    AUTH + "RoleList": pb.AuthRoleListRequest(),
    AUTH + "RoleGet": pb.AuthRoleGetRequest(role="x"),
}
"""RPCs that need the root role. etcd 3.5.1 does not check Compact, MoveLeader, Downgrade and Alarm."""

ANY_USER = {
    LEASE + "LeaseGrant": pb.LeaseGrantRequest(TTL=100),
    LEASE + "LeaseRevoke": pb.LeaseRevokeRequest(ID=5),
    LEASE + "LeaseTimeToLive": pb.LeaseTimeToLiveRequest(ID=5),
    LEASE + "LeaseLeases": pb.LeaseLeasesRequest(),
    MAINTENANCE + "Status": pb.StatusRequest(),
    MAINTENANCE + "Alarm": pb.AlarmRequest(),
    CLUSTER + "MemberList": pb.MemberListRequest(linearizable=True),
}
"""RPCs that any authenticated user may call. etcd 3.5.1 allows them without authentication."""


@pytest.mark.parametrize("path", ROOT_ONLY)
def test_admin_rpcs_require_the_root_role(shared: tuple[SimulatedMember, bytes, bytes], path: str) -> None:
    member, root, user = shared
    request = ROOT_ONLY[path]
    assert member.error(path, request) is EMPTY
    assert member.error(path, request, b"wrong") is errors.INVALID_AUTH_TOKEN
    assert member.error(path, request, user) is DENIED
    assert member.error(path, request, root) not in (EMPTY, DENIED, errors.INVALID_AUTH_TOKEN)


@pytest.mark.parametrize("path", ANY_USER)
def test_lease_and_status_rpcs_accept_any_authenticated_user(
    shared: tuple[SimulatedMember, bytes, bytes], path: str
) -> None:
    member, root, user = shared
    request = ANY_USER[path]
    assert member.error(path, request) is EMPTY
    assert member.error(path, request, b"wrong") is errors.INVALID_AUTH_TOKEN
    for token in (user, root):
        assert member.error(path, request, token) in (None, errors.LEASE_NOT_FOUND)


def test_authenticate_and_auth_status_need_no_token(shared: tuple[SimulatedMember, bytes, bytes]) -> None:
    member, _, _ = shared
    assert member.error(AUTH + "Authenticate", pb.AuthenticateRequest(name="u", password="no")) is errors.AUTH_FAILED
    assert member.error(AUTH + "Authenticate", pb.AuthenticateRequest(name="v", password="pw")) is errors.AUTH_FAILED
    assert member.log_in("u")
    assert member.error(AUTH + "AuthStatus", pb.AuthStatusRequest()) is None
    assert member.error(AUTH + "AuthStatus", pb.AuthStatusRequest(), b"wrong") is errors.INVALID_AUTH_TOKEN
    call = member.stream(MAINTENANCE + "Snapshot", pb.SnapshotRequest())
    assert call.error is EMPTY


def test_user_can_read_own_user_and_role(shared: tuple[SimulatedMember, bytes, bytes]) -> None:
    member, root, user = shared
    raw = member.call(AUTH + "UserGet", pb.AuthUserGetRequest(name="u"), user)
    assert list(pb.AuthUserGetResponse.FromString(raw).roles) == ["r"]
    raw = member.call(AUTH + "RoleGet", pb.AuthRoleGetRequest(role="r"), user)
    assert pb.AuthRoleGetResponse.FromString(raw).perm[0].range_end == b"c"
    assert member.error(AUTH + "UserGet", pb.AuthUserGetRequest(name="x"), root) is errors.USER_NOT_FOUND
    # Every caller may look up its own user. An anonymous caller's user name is empty, so looking up the empty name
    # passes the permission check and then finds no user.
    assert member.error(AUTH + "UserGet", pb.AuthUserGetRequest()) is errors.USER_NOT_FOUND


def test_root_role_always_reports_access_to_all_keys() -> None:
    """etcd 3.5.1 differs: it returns the permissions stored for the role named root."""
    member, root, _ = member_with_auth()
    member.add_role("root", (READWRITE, b"a", b""), token=root)
    raw = member.call(AUTH + "RoleGet", pb.AuthRoleGetRequest(role="root"), root)
    perms = pb.AuthRoleGetResponse.FromString(raw).perm
    assert [(p.permType, p.key, p.range_end) for p in perms] == [(READWRITE, b"", b"\0")]


def test_empty_ranges_are_not_granted(shared: tuple[SimulatedMember, bytes, bytes]) -> None:
    """etcd 3.5.1 differs: it accepts permissions for empty ranges."""
    member, root, _ = shared
    for key, end in ((b"", b""), (b"", b"\0"), (b"b", b"a"), (b"b", b"b")):
        perm = Permission(key=key, range_end=end)
        request = pb.AuthRoleGrantPermissionRequest(name="r", perm=perm)
        assert member.error(AUTH + "RoleGrantPermission", request, root) is errors.INVALID_AUTH_MGMT


def test_password_longer_than_72_bytes_is_rejected(shared: tuple[SimulatedMember, bytes, bytes]) -> None:
    """etcd 3.5.1 differs: it truncates long passwords."""
    member, root, user = shared
    request = pb.AuthUserAddRequest(name="long", password="x" * 73)
    assert member.error(AUTH + "UserAdd", request, root) is TOO_LONG
    # The server checks permissions before it hashes the password, so a regular user gets "permission denied".
    assert member.error(AUTH + "UserAdd", request, user) is DENIED


# Tests of permissions on keys


def range_op(key: bytes, end: bytes = b"") -> pb.RequestOp:
    return pb.RequestOp(request_range=pb.RangeRequest(key=key, range_end=end))


def put_op(key: bytes, **fields: object) -> pb.RequestOp:
    return pb.RequestOp(request_put=pb.PutRequest(key=key, value=b"v", **fields))  # type: ignore[arg-type]


def delete_op(key: bytes, end: bytes = b"", prev_kv: bool = False) -> pb.RequestOp:
    return pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key, range_end=end, prev_kv=prev_kv))


def txn(*success: pb.RequestOp, failure: tuple[pb.RequestOp, ...] = (), **fields: object) -> pb.TxnRequest:
    return pb.TxnRequest(success=success, failure=failure, **fields)  # type: ignore[arg-type]


def nested(*ops: pb.RequestOp) -> pb.RequestOp:
    return pb.RequestOp(request_txn=pb.TxnRequest(failure=ops))


def test_kv_requests_need_permission_for_every_key_they_access() -> None:
    member, root, user = member_with_auth()
    # Role w may write the range [w, x), but not read it.
    member.add_role("w", (WRITE, b"w", b"x"), token=root)
    member.call(AUTH + "UserGrantRole", pb.AuthUserGrantRoleRequest(user="u", role="w"), root)
    compare = pb.Compare(key=b"a", range_end=b"d")
    for path, request, error in (
        ("Range", pb.RangeRequest(key=b"a", range_end=b"c"), None),
        ("Range", pb.RangeRequest(key=b"a", range_end=b"c\0"), DENIED),
        ("Range", pb.RangeRequest(key=b"a", range_end=b"\0"), DENIED),
        ("Range", pb.RangeRequest(key=b"w"), DENIED),
        ("Range", pb.RangeRequest(key=b"c", serializable=True), DENIED),
        ("Range", pb.RangeRequest(key=b"a", revision=1 << 40), errors.FUTURE_REV),
        ("Range", pb.RangeRequest(key=b"c", revision=1 << 40), DENIED),
        ("Put", pb.PutRequest(key=b"a", prev_kv=True), None),
        ("Put", pb.PutRequest(key=b"w"), None),
        ("Put", pb.PutRequest(key=b"w", ignore_value=True), None),
        ("Put", pb.PutRequest(key=b"w", prev_kv=True), DENIED),
        ("Put", pb.PutRequest(key=b"c"), DENIED),
        ("Put", pb.PutRequest(key=b"c", lease=9), DENIED),
        ("Put", pb.PutRequest(key=b"a", lease=9), errors.LEASE_NOT_FOUND),
        ("DeleteRange", pb.DeleteRangeRequest(key=b"w", range_end=b"x"), None),
        ("DeleteRange", pb.DeleteRangeRequest(key=b"w", range_end=b"x", prev_kv=True), DENIED),
        ("DeleteRange", pb.DeleteRangeRequest(key=b"a", range_end=b"\0"), DENIED),
        ("Txn", txn(), None),
        ("Txn", txn(range_op(b"a", b"c")), None),
        ("Txn", txn(range_op(b"c")), DENIED),
        ("Txn", txn(put_op(b"a"), compare=[compare]), DENIED),
        ("Txn", txn(compare=[compare]), DENIED),
        ("Txn", txn(put_op(b"a"), failure=(put_op(b"c"),)), DENIED),
        ("Txn", txn(put_op(b"a"), failure=(range_op(b"c"),)), DENIED),
        ("Txn", txn(delete_op(b"w")), None),
        ("Txn", txn(delete_op(b"w", prev_kv=True)), DENIED),
        ("Txn", txn(delete_op(b"a", b"d")), DENIED),
        # Quorate denies the following requests, although etcd 3.5.1 permits them.
        ("Txn", txn(put_op(b"w", prev_kv=True)), DENIED),
        ("Txn", txn(put_op(b"a"), failure=(nested(put_op(b"c")),)), DENIED),
        ("Txn", txn(nested(nested(range_op(b"c"))), put_op(b"a")), DENIED),
        ("Txn", txn(pb.RequestOp(request_txn=pb.TxnRequest(compare=[compare])), put_op(b"a")), DENIED),
    ):
        before = member.server.store.current_rev
        assert member.error(KV + path, request, user) is error, (path, request)
        assert error is None or member.server.store.current_rev == before
        assert member.error(KV + path, request, root) is not DENIED
        if request != txn():  # Skip the empty transaction, because it needs no authentication.
            assert member.error(KV + path, request) is EMPTY


def test_lease_operations_need_permission_for_all_attached_keys() -> None:
    member, root, user = member_with_auth()
    member.call(LEASE + "LeaseGrant", pb.LeaseGrantRequest(ID=7, TTL=100), user)
    keep_alive, time_to_live = pb.LeaseKeepAliveRequest(ID=7), pb.LeaseTimeToLiveRequest(ID=7, keys=True)
    assert member.error(KV + "Put", pb.PutRequest(key=b"a", lease=7), user) is None
    assert member.stream(LEASE + "LeaseKeepAlive", keep_alive, token=user).error is None
    assert member.error(LEASE + "LeaseTimeToLive", time_to_live, user) is None
    member.call(KV + "Put", pb.PutRequest(key=b"x", lease=7), root)
    # The lease now has a key that the user cannot access, so the user's requests on that lease are denied. (etcd 3.5.1
    # denies only Put and LeaseRevoke.)
    assert member.error(KV + "Put", pb.PutRequest(key=b"a", lease=7), user) is DENIED
    assert member.error(KV + "Txn", txn(put_op(b"a", lease=7)), user) is DENIED
    assert member.stream(LEASE + "LeaseKeepAlive", keep_alive, token=user).error is DENIED
    assert member.stream(LEASE + "LeaseKeepAlive", keep_alive).error is EMPTY
    assert member.error(LEASE + "LeaseTimeToLive", time_to_live, user) is DENIED
    assert member.error(LEASE + "LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=7), user) is None
    assert member.error(LEASE + "LeaseLeases", pb.LeaseLeasesRequest(), user) is DENIED
    assert member.error(LEASE + "LeaseRevoke", pb.LeaseRevokeRequest(ID=7), user) is DENIED
    assert member.stream(LEASE + "LeaseKeepAlive", keep_alive, token=root).error is None
    assert member.error(LEASE + "LeaseLeases", pb.LeaseLeasesRequest(), root) is None
    assert member.error(LEASE + "LeaseRevoke", pb.LeaseRevokeRequest(ID=7), root) is None


class CountingKey(bytes):
    """A key that counts how often it is compared, which shows whether a permission check has examined it."""

    comparisons = 0

    def __gt__(self, other: bytes) -> bool:
        self.comparisons += 1
        return super().__gt__(other)

    def __lt__(self, other: bytes) -> bool:
        self.comparisons += 1
        return super().__lt__(other)


def test_permission_check_for_lease_keys_is_cached() -> None:
    """The result of the permission check is cached per user, whether access was granted or denied."""
    member, root, _ = member_with_auth()
    member.add_user("v", "r", token=root)
    root, user, other = member.log_in("root"), member.log_in("u"), member.log_in("v")
    member.call(LEASE + "LeaseGrant", pb.LeaseGrantRequest(ID=7, TTL=100), user)
    for number in range(200):
        member.server.lessor.attach(7, b"a%d" % number)
    counted = CountingKey(b"a200")
    member.server.lessor.attach(7, counted)

    def refusal(token: bytes) -> RpcError | None:
        return member.stream(LEASE + "LeaseKeepAlive", pb.LeaseKeepAliveRequest(ID=7), token=token).error

    def comparisons() -> int:
        """Send repeated keepalives as both users, and return the number of key comparisons."""
        before = counted.comparisons
        for _ in range(5):
            assert refusal(user) is refusal(other)
        return counted.comparisons - before

    assert comparisons() > 0
    for key in (b"a1", b"b2", b"b3"):
        assert refusal(user) is None
        assert member.error(KV + "Put", pb.PutRequest(key=key, lease=7), other) is None
    assert comparisons() == 0
    # While the lease has keys that the users may not access, both users are denied. Test with 1 and 2,000 such keys.
    for count in (1, 2_000):
        outsiders = [b"x%d" % number for number in range(count)]
        for key in outsiders:
            member.server.lessor.attach(7, key)
        assert refusal(user) is refusal(other) is DENIED
        assert comparisons() == 0
        for key in outsiders:
            member.server.lessor.detach(7, key)
        assert refusal(user) is refusal(other) is None
    member.call(AUTH + "UserRevokeRole", pb.AuthUserRevokeRoleRequest(name="u", role="r"), root)
    assert refusal(user) is DENIED


@pytest.mark.parametrize("granted", [True, False], ids=["granted", "revoked"])
@pytest.mark.parametrize("rpc", ["LeaseKeepAlive", "LeaseTimeToLive", "LeaseLeases"])
def test_lease_check_at_a_lagging_member_does_not_decide_later_writes(rpc: str, granted: bool) -> None:
    """A token names an auth revision that the member has not applied yet, and that changes the user's access."""
    member, root, _ = member_with_auth()
    member.add_role("jobs", (READWRITE, b"jobs/", b"jobs0"), token=root)
    grant = (AUTH + "UserGrantRole", pb.AuthUserGrantRoleRequest(user="u", role="jobs"))
    revoke = (AUTH + "UserRevokeRole", pb.AuthUserRevokeRoleRequest(name="u", role="jobs"))
    if not granted:
        member.call(*grant, root)
    member.call(LEASE + "LeaseGrant", pb.LeaseGrantRequest(ID=7, TTL=100), root)
    for number in range(100):
        member.call(KV + "Put", pb.PutRequest(key=b"jobs/%d" % number, lease=7), root)
    signer = member.server.access.tokens = JwtTokens(member.loop, "HS256", b"secret", b"", 60_000_000_000)
    root, ahead = (signer.sign(name, member.server.auth.revision + 1).encode() for name in ("root", "u"))

    def refusal() -> RpcError | None:
        if rpc == "LeaseKeepAlive":
            return member.stream(LEASE + rpc, pb.LeaseKeepAliveRequest(ID=7), token=ahead).error
        request = pb.LeaseLeasesRequest() if rpc == "LeaseLeases" else pb.LeaseTimeToLiveRequest(ID=7, keys=True)
        return member.error(LEASE + rpc, request, ahead)

    refusal()
    member.call(*(grant if granted else revoke), root)
    expected = None if granted else DENIED
    assert member.error(KV + "Put", pb.PutRequest(key=b"a", lease=7), ahead) is expected
    assert refusal() is expected


def test_lease_expires_while_authentication_is_enabled() -> None:
    member, root, _ = member_with_auth()
    member.call(LEASE + "LeaseGrant", pb.LeaseGrantRequest(ID=7, TTL=2), root)
    member.call(KV + "Put", pb.PutRequest(key=b"x", lease=7), root)
    member.loop.advance(8_000_000_000)
    assert member.server.lessor.lookup(7) is None
    assert member.node.components.store.range(b"x", b"", 0, 0, False).kvs == []


def create(key: bytes, end: bytes = b"", **fields: object) -> pb.WatchRequest:
    return pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key, range_end=end, **fields))  # type: ignore[arg-type]


def test_watch_needs_read_permission_for_its_whole_range() -> None:
    """etcd 3.5.1 differs in how it refuses a watch.

    It always reports PermissionDenied, returns the requested watch ID, and checks only the start key of an open-ended
    range.
    """
    member, root, user = member_with_auth()
    for token, request, reason in (
        (user, create(b"a", b"c"), ""),
        (root, create(b"", b"\0"), ""),
        (user, create(b"a", b"\0", watch_id=5), "PermissionDenied desc = etcdserver: permission denied"),
        (user, create(b"c"), "PermissionDenied desc = etcdserver: permission denied"),
        (user, create(b"", b"\0"), "PermissionDenied desc = etcdserver: permission denied"),
        (b"", create(b"a"), "InvalidArgument desc = etcdserver: user name is empty"),
        (b"no", create(b"a"), "Unauthenticated desc = etcdserver: invalid auth token"),
    ):
        answer = member.stream("/etcdserverpb.Watch/Watch", request, token=token).take(pb.WatchResponse)[0]
        expected = f"rpc error: code = {reason}" if reason else ""
        assert (answer.created, answer.cancel_reason) == (True, expected)
        assert answer.canceled == bool(reason)
        assert answer.watch_id == (-1 if reason else 0)


def test_existing_watch_ends_soon_after_its_permission_is_revoked() -> None:
    """etcd differs: the watch continues."""
    member, root, user = member_with_auth()
    watch = member.stream("/etcdserverpb.Watch/Watch", create(b"a", b"c"), token=user)
    member.call(AUTH + "UserRevokeRole", pb.AuthUserRevokeRoleRequest(name="u", role="r"), root)
    member.call(KV + "Put", pb.PutRequest(key=b"a"), root)
    assert not any(each.events for each in watch.take(pb.WatchResponse))
    watch.receive(create(b"a"))
    assert watch.take(pb.WatchResponse)[-1].canceled
    member.loop.advance(15_000_000_000)
    assert watch.error is errors.STOPPED


def test_lock_and_election_use_the_permissions_of_the_caller() -> None:
    member, _, user = member_with_auth()
    for path, allowed, other in (
        ("/v3lockpb.Lock/Lock", LockRequest(name=b"a"), LockRequest(name=b"x")),
        ("/v3electionpb.Election/Campaign", CampaignRequest(name=b"b"), CampaignRequest(name=b"x")),
    ):
        assert member.error(path, allowed, user) is None
        for token, request, text in ((user, other, DENIED.text), (b"", allowed, EMPTY.text)):
            error = member.error(path, request, token)
            assert error is not None
            assert (error.code, error.text) == (errors.UNKNOWN, text)


# Tests of tokens and client certificates


def test_token_is_accepted_in_token_or_authorization_header() -> None:
    """etcd 3.5.1 does not support the "Bearer " prefix."""
    member, _, user = member_with_auth()
    raw = pb.RangeRequest(key=b"a").SerializeToString()
    for headers, error in (
        ({b"token": user}, None),
        ({b"authorization": user}, None),
        ({b"authorization": b"Bearer " + user}, None),
        ({b"token": b"Bearer " + user}, None),
        ({b"token": b"x", b"authorization": user}, errors.INVALID_AUTH_TOKEN),
        ({b"token": b""}, errors.INVALID_AUTH_TOKEN),
        ({b"authorization": b"bearer " + user}, errors.INVALID_AUTH_TOKEN),
        ({}, EMPTY),
    ):
        call = Call(headers)
        handler = member.router.methods[b"/etcdserverpb.KV/Range"].unary
        assert handler is not None
        handler(call, raw)
        member.loop.run_until(lambda call=call: call.ended)  # type: ignore[misc]
        assert call.error is error, headers


def test_tokens_are_ignored_while_authentication_is_disabled() -> None:
    """etcd 3.5.1 rejects unknown tokens even with authentication disabled."""
    member, root, _ = member_with_auth()
    member.call(AUTH + "AuthDisable", pb.AuthDisableRequest(), root)
    assert member.error(KV + "Put", pb.PutRequest(key=b"z"), b"wrong") is None
    assert member.error(AUTH + "UserAdd", pb.AuthUserAddRequest(name="v"), b"wrong") is None
    refusal = member.error(AUTH + "Authenticate", pb.AuthenticateRequest(name="u", password="pw"))
    assert refusal is errors.AUTH_NOT_ENABLED


def test_certificate_common_name_is_the_user_with_client_cert_auth() -> None:
    member, _, user = member_with_auth(ServerConfig(client_cert_auth=True))
    read = pb.RangeRequest(key=b"a")
    assert member.error(KV + "Range", read, name="u") is None
    assert member.error(KV + "Range", read, name="ghost") is DENIED
    assert member.error(KV + "Range", read, name="") is DENIED
    assert member.error(KV + "Range", read) is EMPTY
    assert member.error(KV + "Put", pb.PutRequest(key=b"x"), name="root") is None
    # The regular user's token takes precedence over the certificate's common name, "root".
    assert member.error(KV + "Put", pb.PutRequest(key=b"x"), user, name="root") is DENIED
    assert member.error(AUTH + "UserList", pb.AuthUserListRequest(), name="ghost") is errors.USER_NOT_FOUND
    gateway = Call({b"grpcgateway-accept": b"x"})
    gateway.name = "root"
    assert member.server.authorizer.call_error(1, gateway) is EMPTY
    without, _, _ = member_with_auth()
    assert without.error(KV + "Range", read, name="u") is EMPTY


# Tokens that this member does not know yet


def test_call_waits_until_the_raft_entry_that_issued_its_token_is_applied() -> None:
    member, root, _ = member_with_auth()
    tokens = member.server.tokens
    index = member.server.applier.applied_index + 2
    token = b"p.%d" % (index - 1)
    call = member.begin(KV + "Range", pb.RangeRequest(key=b"a"), token)
    stream = member.stream("/etcdserverpb.Watch/Watch", create(b"a"), token=token)
    stream.half_close()
    member.loop.settle()
    assert not call.ended
    assert not stream.messages
    member.call(KV + "Put", pb.PutRequest(key=b"x"), root)
    assert not call.ended
    tokens.assign("u", "p", index)  # Simulate applying the Authenticate entry.
    member.call(KV + "Put", pb.PutRequest(key=b"x"), root)
    member.finish(call)
    assert stream.take(pb.WatchResponse)[0].created


def test_call_with_token_from_a_future_raft_index_times_out() -> None:
    member, _, _ = member_with_auth()
    call = member.begin(KV + "Range", pb.RangeRequest(key=b"a"), b"p.99999999")
    stream = member.stream("/etcdserverpb.Watch/Watch", create(b"a"), token=b"p.99999999")
    member.loop.advance(6_000_000_000)
    assert not call.ended
    member.loop.advance(3_000_000_000)
    assert call.error is errors.INVALID_AUTH_TOKEN
    assert stream.error is errors.INVALID_AUTH_TOKEN
    flood = member.stream("/etcdserverpb.Watch/Watch", *[create(b"a" * 60_000)] * 20, token=b"p.99999999")
    assert flood.error is errors.INVALID_AUTH_TOKEN


def test_authenticate_and_health_ignore_an_invalid_token() -> None:
    """The Go client sends its old token with Authenticate.

    After the cluster is restored from a backup, that token names a Raft index that the cluster has not reached.
    """
    member, _, _ = member_with_auth()
    for token in (b"p.99999999", b"wrong"):
        assert member.error(AUTH + "Authenticate", pb.AuthenticateRequest(name="u", password="pw"), token) is None
        assert member.error(HEALTH + "Check", health_pb2.HealthCheckRequest(), token) is None
        assert member.stream(HEALTH + "Watch", health_pb2.HealthCheckRequest(), token=token).messages


@pytest.mark.parametrize(("memory_mib", "most"), [(128, 2800), (1024, 4096)])
def test_calls_that_wait_for_a_token_borrow_from_the_pool_up_to_the_default_budget(memory_mib: int, most: int) -> None:
    member, _, _ = member_with_auth(ServerConfig(memory_bytes=memory_mib << 20))
    calls = [member.begin(KV + "Range", pb.RangeRequest(key=b"a"), b"p.99999999") for _ in range(4200)]
    assert most - 100 < sum(not call.ended for call in calls) < most
    assert member.server.budgets.requests.used == 0


def test_client_with_most_calls_waiting_for_a_token_is_rejected_first(monkeypatch: pytest.MonkeyPatch) -> None:
    member, _, _ = member_with_auth()

    def waiting(peer: str, count: int) -> list[Call]:
        monkeypatch.setattr(Call, "peer", lambda _: peer)
        return [member.begin(KV + "Range", pb.RangeRequest(key=b"a"), b"p.99999999") for _ in range(count)]

    for _ in range(2):
        outsiders = waiting("outsider", 4200)
        users = waiting("user", 100)
        left = [call for call in outsiders if not call.ended]
        assert 3900 < len(left) < 4000
        assert left == outsiders[: len(left)]
        assert not any(call.ended for call in users)
        assert all('memory budget "token_waits"' in call.error.text for call in outsiders[len(left) :])
        member.loop.advance(9_000_000_000)
        assert {call.error for call in left + users} == {errors.INVALID_AUTH_TOKEN}


# Tests of the Authenticate RPC


def test_login_fails_if_the_password_changes_during_verification() -> None:
    member, root, _ = member_with_auth()
    call = member.begin(AUTH + "Authenticate", pb.AuthenticateRequest(name="u", password="pw"))
    # A new password is applied while bcrypt is still checking the old password.
    hashed = pb.AuthUserChangePasswordRequest(name="u", hashedPassword="eA==")
    member.call(AUTH + "UserChangePassword", hashed, root)
    member.loop.run_until(lambda: call.ended)
    assert call.error is errors.AUTH_FAILED


def test_passwords_are_hashed_off_the_event_loop() -> None:
    member = SimulatedMember()
    jobs: list[object] = []
    inner = member.loop.work

    def compute(job: object, done: object) -> None:
        jobs.append(job)
        inner(job, done)  # type: ignore[arg-type]

    member.loop.compute = compute  # type: ignore[method-assign, assignment]
    member.add_user("root", "root")
    member.enable()
    member.log_in("root")
    assert len(jobs) == 2


def test_plaintext_password_is_never_stored() -> None:
    """Neither the WAL nor the database may contain the plaintext password."""
    member = SimulatedMember()
    secret = "correct horse"
    member.add_user("root", "root", password=secret)
    none = pb.AuthUserAddRequest(name="cn", password=secret)
    none.options.no_password = True
    member.call(AUTH + "UserAdd", none)
    member.call(AUTH + "UserChangePassword", pb.AuthUserChangePasswordRequest(name="root", password=secret))
    member.enable()
    member.log_in("root", secret)
    disk = member.node.disk
    member.node.stop()
    found = b""
    for directory in ("d/member/wal", "d/member/snap"):
        for name in disk.list_dir(directory):
            file = disk.open(f"{directory}/{name}", read_only=True)
            found += file.read_at(file.size(), 0)
    assert b"$2a$04$" in found
    assert secret.encode() not in found


# Persistence across restarts


def test_auth_state_survives_restart_and_crash() -> None:
    member, root, user = member_with_auth()
    member.call(KV + "Put", pb.PutRequest(key=b"a"), user)
    again = member.restart()
    assert again.server.auth.enabled
    assert again.error(KV + "Range", pb.RangeRequest(key=b"a"), user) is errors.INVALID_AUTH_TOKEN
    assert again.error(KV + "Range", pb.RangeRequest(key=b"a")) is EMPTY
    user = again.log_in("u")
    assert again.error(KV + "Range", pb.RangeRequest(key=b"a"), user) is None
    # After a crash, entries missing from the database are replayed with the permissions of their original users.
    root = again.log_in("root")
    again.add_user("late", token=root)
    revision = again.server.auth.revision
    again.node.disk.crash()  # type: ignore[attr-defined]
    crashed = SimulatedMember(again.node.config, again.node.disk)
    assert crashed.server.auth.revision == revision
    assert "late" in crashed.server.auth.users()


def test_jwt_with_another_auth_revision_cannot_access_keys() -> None:
    member, root, _ = member_with_auth()
    signer = JwtTokens(member.loop, "HS256", b"secret", b"", 60_000_000_000)
    member.server.access.tokens = signer
    revision = member.server.auth.revision
    token = signer.sign("u", revision).encode()
    assert member.error(KV + "Range", pb.RangeRequest(key=b"a"), token) is None
    assert member.error(KV + "Put", pb.PutRequest(key=b"a"), token) is None
    root = signer.sign("root", revision).encode()
    member.call(AUTH + "RoleAdd", pb.AuthRoleAddRequest(name="other"), root)
    for stale in (token, root):
        assert member.error(KV + "Range", pb.RangeRequest(key=b"a"), stale) is errors.AUTH_OLD_REVISION
        assert member.error(KV + "Put", pb.PutRequest(key=b"a"), stale) is errors.AUTH_OLD_REVISION
    # Admin RPCs do not check the token's auth revision.
    assert member.error(AUTH + "UserList", pb.AuthUserListRequest(), root) is None
    ahead = signer.sign("u", revision + 9).encode()
    assert member.error(KV + "Range", pb.RangeRequest(key=b"a"), ahead) is errors.AUTH_OLD_REVISION
    watch = member.stream("/etcdserverpb.Watch/Watch", create(b"a"), token=token).take(pb.WatchResponse)[0]
    assert watch.cancel_reason.endswith("InvalidArgument desc = etcdserver: revision of auth store is old")


def test_the_health_check_needs_no_user() -> None:
    member, _, _ = member_with_auth()
    found: list[str] = []
    Health(NullLog(), member.server)._find_reason(set(), False, found.append)
    member.loop.settle()
    assert found == [""]


def test_shared_error_constants_do_not_accumulate_tracebacks() -> None:
    member, _, user = member_with_auth()
    error = member.error(KV + "Put", pb.PutRequest(key=b"x"), user)
    assert error is not None
    assert error.__traceback__ is None
