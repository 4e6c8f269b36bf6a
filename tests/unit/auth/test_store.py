"""Tests of the auth store: how it saves users and roles, and how changes affect permissions and tokens."""

import base64
from collections.abc import Callable
from functools import partial

import pytest

from quorate import errors
from quorate.auth.password import hash_password, matches
from quorate.auth.store import NO_PASSWORD_USER, NOBODY, AuthInfo, AuthStore
from quorate.auth.tokens import SimpleTokens
from quorate.errors import CorruptError, RpcError
from quorate.interfaces import NullLog
from quorate.proto import rpc_pb2 as pb
from quorate.proto.auth_pb2 import Permission, Role, User
from quorate.storage.backend import Backend
from quorate.storage.schema import AUTH_ROLES, AUTH_USERS, BUCKETS
from tests.support.fakes.loop import member_loop
from tests.support.node import new_disk

HASH = b"$2a$04$......................w74bL5gU7LSJClZClCa.Pkz14aTv/XO"


class AuthHarness:
    """An auth store with a backend on a simulated disk."""

    def __init__(self, backend: Backend | None = None) -> None:
        self.loop = member_loop()
        self.backend = backend or Backend(self.loop, new_disk(), "d/member/snap/db", NullLog())
        for bucket in BUCKETS:
            self.backend.create_bucket(bucket)
        self.tokens = SimpleTokens(self.loop, 10_000)
        self.store = AuthStore(self.loop, NullLog(), self.backend, self.tokens, 4)
        self.store.recover()

    def user(self, name: str, *roles: str) -> None:
        self.store.user_add(pb.AuthUserAddRequest(name=name, hashedPassword=base64.b64encode(HASH).decode()))
        for role in roles:
            self.store.user_grant_role(name, role)

    def grant(self, role: str, kind: int, key: bytes, end: bytes = b"") -> None:
        perm = Permission(permType=kind, key=key, range_end=end)  # type: ignore[arg-type]
        self.store.role_grant(pb.AuthRoleGrantPermissionRequest(name=role, perm=perm))

    def enable(self) -> None:
        self.user("root", "root")
        self.store.enable()


@pytest.fixture
def harness() -> AuthHarness:
    return AuthHarness()


def test_non_utf8_user_name_from_older_etcd_can_be_listed_and_deleted(harness: AuthHarness) -> None:
    harness.backend.put(AUTH_USERS, b"\xffm", User(name=b"\xffm", password=HASH).SerializeToString())
    harness.store.recover()
    assert harness.store.users() == ["\\xffm"]
    harness.store.user_delete("\\xffm")
    harness.store.recover()
    assert harness.store.users() == []


def error_of(call: Callable[[], object]) -> RpcError:
    with pytest.raises(RpcError) as caught:
        call()
    return caught.value


def test_user_or_role_name_longer_than_32768_bytes_is_rejected(harness: AuthHarness) -> None:
    name = "é" * 16384
    harness.user(name)
    harness.store.role_add(name)
    with pytest.raises(RpcError, match="name is longer than 32768 bytes"):
        harness.user(name + "a")
    with pytest.raises(RpcError, match="name is longer than 32768 bytes"):
        harness.store.role_add(name + "a")
    harness.backend.commit()
    harness.loop.run_until(lambda: harness.backend.commits)


def test_users_and_roles_are_stored_in_etcd_format(harness: AuthHarness) -> None:
    store = harness.store
    assert harness.backend.get(b"auth", b"authRevision") == (1).to_bytes(8, "big")
    harness.user("alice")
    store.role_add("dev")
    store.user_grant_role("alice", "dev")
    harness.grant("dev", Permission.READWRITE, b"a", b"b")
    stored = harness.backend.get(b"authUsers", b"alice")
    assert stored == b"\x0a\x05alice\x12" + bytes([len(HASH)]) + HASH + b"\x1a\x03dev\x22\x00"
    assert harness.backend.get(b"authRoles", b"dev") == b"\x0a\x03dev\x12\x08\x08\x02\x12\x01a\x1a\x01b"
    assert harness.backend.get(b"auth", b"authRevision") == (5).to_bytes(8, "big")
    assert harness.backend.get(b"auth", b"authEnabled") is None
    harness.enable()
    assert harness.backend.get(b"auth", b"authEnabled") == b"\1"
    assert store.revision == 7  # Enabling authentication does not increment the auth revision.
    store.disable()
    store.disable()
    assert harness.backend.get(b"auth", b"authEnabled") == b"\0"
    assert store.revision == 8


def test_users_roles_and_permissions_survive_a_restart(harness: AuthHarness) -> None:
    harness.enable()
    harness.store.role_add("dev")
    harness.grant("dev", Permission.READ, b"a", b"b")
    harness.user("alice", "dev")
    again = AuthHarness(harness.backend).store
    assert (again.enabled, again.revision) == (True, harness.store.revision)
    assert again.users() == ["alice", "root"]
    assert again.roles() == ["dev"]
    assert again.read_error(again.info("alice"), b"a", b"") is None
    assert again.write_error(again.info("alice"), b"a", b"") is errors.PERMISSION_DENIED_ERROR


def test_unreadable_auth_records_stop_the_member(harness: AuthHarness) -> None:
    for bucket, key, value in (
        (b"authUsers", b"x", b"\xff"),
        (b"authRoles", b"x", b"\xff"),
        (b"auth", b"authRevision", b"1"),
    ):
        other = AuthHarness()
        other.backend.put(bucket, key, value)
        with pytest.raises(CorruptError, match="auth"):
            other.store.recover()


def test_user_add_grant_revoke_and_delete_return_etcd_errors(harness: AuthHarness) -> None:
    store = harness.store
    add = pb.AuthUserAddRequest
    assert error_of(lambda: store.user_add(add())) is errors.USER_EMPTY
    harness.user("u")
    assert error_of(lambda: store.user_add(add(name="u"))) is errors.USER_ALREADY_EXIST
    assert error_of(lambda: store.user_add(add(name="v", hashedPassword="!"))) is NO_PASSWORD_USER
    assert store.users() == ["u"]
    assert error_of(lambda: store.user_grant_role("v", "r")) is errors.USER_NOT_FOUND
    assert error_of(lambda: store.user_grant_role("u", "r")) is errors.ROLE_NOT_FOUND
    store.user_grant_role("u", "root")  # The root role can be granted without being created.
    store.role_add("a")
    store.user_grant_role("u", "a")
    before = store.revision
    store.user_grant_role("u", "a")
    assert store.revision == before
    assert store.user_roles("u") == ["a", "root"]
    assert error_of(lambda: store.user_revoke_role("u", "x")) is errors.ROLE_NOT_GRANTED
    assert error_of(lambda: store.user_revoke_role("v", "x")) is errors.USER_NOT_FOUND
    store.user_revoke_role("u", "root")
    assert store.user_roles("u") == ["a"]
    assert error_of(lambda: store.user_delete("v")) is errors.USER_NOT_FOUND
    store.user_delete("u")
    assert error_of(lambda: store.user_roles("u")) is errors.USER_NOT_FOUND
    assert harness.backend.get(b"authUsers", b"u") is None


def test_passwords_are_stored_hashed_and_no_password_users_cannot_log_in(harness: AuthHarness) -> None:
    store = harness.store
    change = pb.AuthUserChangePasswordRequest
    harness.enable()
    assert error_of(lambda: store.user_change_password(change(name="u"))) is errors.USER_NOT_FOUND
    # Before etcd 3.5, Raft entries contained the plaintext password.
    store.user_add(pb.AuthUserAddRequest(name="old", password="secret"))
    assert matches(b"secret", store.password_of("old"))
    assert not matches(b"Secret", store.password_of("old"))
    harness.user("u")
    assert store.password_of("u") == HASH
    store.user_change_password(change(name="u", hashedPassword=base64.b64encode(b"other").decode()))
    assert store.password_of("u") == b"other"
    assert error_of(lambda: store.user_change_password(change(name="u", hashedPassword="!"))) is NO_PASSWORD_USER
    store.user_change_password(change(name="u"))
    assert store.password_of("u") == b""
    assert not matches(b"", b"")
    none = pb.AuthUserAddRequest(name="cn", password="ignored")
    none.options.no_password = True
    store.user_add(none)
    assert User.FromString(harness.backend.get(b"authUsers", b"cn") or b"").password == b""
    assert error_of(lambda: store.password_of("cn")) is NO_PASSWORD_USER
    assert store.password_of("ghost") == b""
    assert error_of(lambda: store.authenticate("cn", "p", 1)) is errors.AUTH_FAILED
    assert error_of(lambda: store.authenticate("ghost", "p", 1)) is errors.AUTH_FAILED
    store.disable()
    assert error_of(lambda: store.password_of("u")) is errors.AUTH_NOT_ENABLED
    assert error_of(lambda: store.authenticate("u", "p", 1)) is errors.AUTH_NOT_ENABLED


@pytest.mark.parametrize(
    ("hashed", "stored"), [("", b""), ("QQ==", b"A"), ("QR==", b"A"), ("QUI=", b"AB"), ("Q\nQ=\r\n=\n", b"A")]
)
def test_password_hash_in_base64_that_go_accepts_is_stored(harness: AuthHarness, hashed: str, stored: bytes) -> None:
    harness.enable()
    harness.store.user_change_password(pb.AuthUserChangePasswordRequest(name="root", hashedPassword=hashed))
    assert harness.store.password_of("root") == stored


def test_password_hash_in_base64_that_go_rejects_changes_nothing(harness: AuthHarness) -> None:
    harness.enable()
    revision = harness.store.revision
    wrong_padding = ("QUJD=", "QUJD==", "QUJD====", "QUI==", "QQ===", "QQ=", "QQ", "=", "====", "Q===", "QQ==QQ==")
    for hashed in (*wrong_padding, "QQ ==", "-_-_", "é"):
        request = pb.AuthUserChangePasswordRequest(name="root", hashedPassword=hashed)
        assert error_of(partial(harness.store.user_change_password, request)) is NO_PASSWORD_USER, hashed
    assert (harness.store.revision, harness.store.password_of("root")) == (revision, HASH)


def test_password_hashes_use_the_format_of_go_bcrypt() -> None:
    hashed = hash_password(b"secret", 4, bytes(range(16)))
    assert hashed.startswith(b"$2a$04$..CA.uOD/eaGAOmJB.yMBu")
    assert matches(b"secret", hashed)
    assert matches(b"x" * 100, hash_password(b"x" * 72, 4, bytes(16)))


def test_role_add_grant_revoke_and_delete_return_etcd_errors(harness: AuthHarness) -> None:
    store = harness.store
    assert error_of(lambda: store.role_add("")) is errors.ROLE_EMPTY
    store.role_add("r")
    assert error_of(lambda: store.role_add("r")) is errors.ROLE_ALREADY_EXIST
    assert (
        error_of(lambda: store.role_grant(pb.AuthRoleGrantPermissionRequest(name="r"))) is errors.PERMISSION_NOT_GIVEN
    )
    assert error_of(lambda: harness.grant("x", 0, b"k")) is errors.ROLE_NOT_FOUND
    harness.grant("r", Permission.READ, b"b")
    harness.grant("r", Permission.READ, b"a", b"c")
    harness.grant("r", Permission.WRITE, b"b")
    assert [(p.permType, p.key, p.range_end) for p in store.role_permissions("r")] == [(0, b"a", b"c"), (1, b"b", b"")]
    revoke = pb.AuthRoleRevokePermissionRequest
    assert error_of(lambda: store.role_revoke(revoke(role="x", key=b"a"))) is errors.ROLE_NOT_FOUND
    assert error_of(lambda: store.role_revoke(revoke(role="r", key=b"a"))) is errors.PERMISSION_NOT_GRANTED
    store.role_revoke(revoke(role="r", key=b"a", range_end=b"c"))
    assert len(store.role_permissions("r")) == 1
    harness.user("u", "r", "root")
    store.role_delete("r")
    assert store.user_roles("u") == ["root"]
    assert error_of(lambda: store.role_delete("r")) is errors.ROLE_NOT_FOUND
    assert error_of(lambda: store.role_permissions("r")) is errors.ROLE_NOT_FOUND


def test_permissions_with_equal_keys_are_ordered_as_in_etcd(harness: AuthHarness) -> None:
    harness.store.role_add("r")
    for number in range(16):
        harness.grant("r", Permission.READ, b"a" if number % 2 else b"b", b"z%d" % number)
    numbers = [int(perm.range_end[1:]) for perm in harness.store.role_permissions("r")]
    assert numbers == [13, 3, 5, 7, 9, 11, 1, 15, 4, 6, 8, 10, 12, 2, 14, 0]  # from etcd 3.7.4


def test_role_stored_in_another_order_keeps_it_and_a_grant_updates_its_first_match(harness: AuthHarness) -> None:
    perms = [Permission(key=b"a", range_end=b"z%d" % number) for number in range(20)]
    harness.backend.put(AUTH_ROLES, b"r", Role(name=b"r", keyPermission=perms).SerializeToString())
    harness.store.recover()
    harness.grant("r", Permission.WRITE, b"a", b"z0")
    perms[0].permType = Permission.WRITE
    assert harness.store.role_permissions("r") == perms


def test_unknown_fields_of_a_granted_permission_are_not_stored(harness: AuthHarness) -> None:
    harness.store.role_add("r")
    perm = Permission.FromString(b"\x12\x01a\xf8\x01\x05")
    harness.store.role_grant(pb.AuthRoleGrantPermissionRequest(name="r", perm=perm))
    assert harness.backend.get(AUTH_ROLES, b"r") == b"\n\x01r\x12\x03\x12\x01a"  # from etcd 3.7.4


def test_root_cannot_be_deleted_while_authentication_is_enabled(harness: AuthHarness) -> None:
    store = harness.store
    assert error_of(store.enable) is errors.ROOT_USER_NOT_EXIST
    harness.user("root")
    assert error_of(store.enable) is errors.ROOT_ROLE_NOT_EXIST
    assert not store.enabled
    store.user_grant_role("root", "root")
    store.role_add("root")
    store.enable()
    store.enable()
    for refused in (
        lambda: store.user_delete("root"),
        lambda: store.role_delete("root"),
        lambda: store.user_revoke_role("root", "root"),
    ):
        assert error_of(refused) is errors.INVALID_AUTH_MGMT
    store.disable()
    store.user_revoke_role("root", "root")
    store.role_delete("root")
    store.user_delete("root")


def test_permission_check_verifies_user_then_auth_revision_then_range(harness: AuthHarness) -> None:
    harness.enable()
    store = harness.store
    store.role_add("r")
    harness.grant("r", Permission.READ, b"a", b"b")
    harness.user("u", "r")
    now = store.revision
    assert store.read_error(NOBODY, b"a", b"") is errors.USER_EMPTY
    assert store.read_error(AuthInfo("u", now - 1), b"a", b"") is errors.AUTH_OLD_REVISION
    assert store.read_error(AuthInfo("ghost", now), b"a", b"") is errors.PERMISSION_DENIED_ERROR
    assert store.read_error(AuthInfo("root", now), b"a", b"\0") is None
    assert store.read_error(store.info("u"), b"a", b"b") is None
    assert store.read_error(store.info("u"), b"a", b"c") is errors.PERMISSION_DENIED_ERROR
    assert store.write_error(store.info("u"), b"a", b"") is errors.PERMISSION_DENIED_ERROR
    assert store.admin_error(NOBODY) is errors.USER_EMPTY
    assert store.admin_error(AuthInfo("ghost", 1)) is errors.USER_NOT_FOUND
    assert store.admin_error(AuthInfo("u", 1)) is errors.PERMISSION_DENIED_ERROR
    assert store.admin_error(AuthInfo("root", 1)) is None


def test_permission_change_takes_effect_immediately(harness: AuthHarness) -> None:
    harness.enable()
    store = harness.store
    store.role_add("r")
    harness.user("u", "r")
    assert store.write_error(store.info("u"), b"k", b"") is not None
    harness.grant("r", Permission.WRITE, b"k")
    assert store.write_error(store.info("u"), b"k", b"") is None
    assert store.read_error(store.info("u"), b"k", b"") is not None
    harness.grant("r", Permission.READWRITE, b"k")
    assert store.read_error(store.info("u"), b"k", b"") is None
    store.user_revoke_role("u", "r")
    assert store.read_error(store.info("u"), b"k", b"") is not None


def test_password_change_user_deletion_and_auth_disable_invalidate_tokens(harness: AuthHarness) -> None:
    harness.enable()
    harness.user("u")
    store, tokens = harness.store, harness.tokens

    def log_in() -> bytes:
        return store.authenticate("u", "p", 6).encode()

    assert log_in() == b"p.5"
    claim = tokens.claim(b"p.5")
    assert claim is not None
    assert claim.username == "u"
    store.role_add("r")
    store.user_grant_role("u", "r")
    assert tokens.claim(b"p.5") is not None  # Role changes do not invalidate the token.
    for end in (
        lambda: store.user_change_password(pb.AuthUserChangePasswordRequest(name="u")),
        store.disable,
        lambda: (store.enable(), log_in(), store.user_delete("u")),
    ):
        if store.enabled:
            log_in()
        end()
        assert tokens.claim(b"p.5") is None
    assert len(tokens) == 0


def test_tokens_outlive_a_snapshot_that_changes_nothing_for_their_users(harness: AuthHarness) -> None:
    """Simulates installing a snapshot, which replaces the local database with the leader's."""
    harness.enable()
    for name in ("kept", "changed", "gone"):
        harness.user(name)
        harness.store.authenticate(name, name, 5)
    leader = AuthHarness(harness.backend).store
    leader.user_change_password(pb.AuthUserChangePasswordRequest(name="changed"))
    leader.user_delete("gone")
    harness.store.recover()
    known = [name for name in ("kept", "changed", "gone") if harness.tokens.claim(name.encode() + b".5") is not None]
    assert known == ["kept"]
    leader.disable()
    harness.store.recover()
    assert len(harness.tokens) == 0


def test_raft_entry_header_encodes_user_name_and_auth_revision() -> None:
    assert AuthInfo("alice", 300).header == b"\xa2\x06\x0a\x12\x05alice\x18\xac\x02"
    assert NOBODY.header == b""
