"""Users, roles and permissions. Raft entries change them, the backend stores them, and checks read them from memory.

    bucket     key             value
    auth       authEnabled     1 byte, 0 or 1
               authRevision    u64, big endian; 1 in a new cluster
    authUsers  name            authpb.User     0a 05 "alice" 12 3c "$2a$10$..." 1a 04 "dev" 22 00
    authRoles  name            authpb.Role     0a 03 "dev" 12 07 { 08 02 12 01 "a" 1a 01 "b" }

Changes are made only while applying an entry, in log order, and identically on every member. Each effective change
increments the auth revision. An operation that fails raises an RpcError from `errors` and changes nothing. A permission
check returns the error, or None if access is allowed. It costs a lookup and a binary search.

The user `root` and the role `root` are protected while authentication is enabled. A user with that role may do
everything, and the role need not be created.
Source of the format and the rules: etcd's server/auth/store.go, server/storage/schema/auth*.go.
"""

from collections.abc import Callable, Iterable
from typing import Final

from google.protobuf.message import DecodeError

from quorate import errors
from quorate.auth.password import MAX_BYTES, hash_password, new_salt
from quorate.auth.ranges import FROM_KEY, KeyRange, RangeSet, valid_grant
from quorate.auth.tokens import Tokens
from quorate.base.gobase64 import decode_standard
from quorate.base.gosort import go_sorted
from quorate.base.protowire import bytes_field, message_field, text_of, varint_field
from quorate.errors import UNKNOWN, LocalDamageError, RpcError
from quorate.interfaces import Log, Loop
from quorate.proto.auth_pb2 import Permission, Role, User
from quorate.proto.rpc_pb2 import (
    AuthRoleGrantPermissionRequest,
    AuthRoleRevokePermissionRequest,
    AuthUserAddRequest,
    AuthUserChangePasswordRequest,
)
from quorate.storage.backend import Backend
from quorate.storage.bolt.page import MAX_KEY_SIZE
from quorate.storage.schema import AUTH, AUTH_ROLES, AUTH_USERS, decode_u64, encode_u64

ROOT: Final = "root"
NO_PASSWORD_USER: Final = RpcError(UNKNOWN, "auth: authentication failed, password was given for no password user")

_ENABLED_KEY: Final = b"authEnabled"
_REVISION_KEY: Final = b"authRevision"
_HEADER_FIELD: Final = 100
_CALLER: Final = "auth/store.go"
_TYPE_NAMES: Final = ("READ", "WRITE", "READWRITE")


def check_name(name: str) -> None:
    """Raise NAME_TOO_LONG if a user or role name is too long to be a database key."""
    if len(name.encode()) > MAX_KEY_SIZE:
        raise errors.NAME_TOO_LONG


class AuthInfo:
    """The authenticated user, and the auth revision at which it was authenticated; "" and 0 for NOBODY.

    `header` encodes both for a Raft entry: field 100 (header), with fields 2 (username) and 3 (auth_revision).
    """

    def __init__(self, username: str, revision: int) -> None:
        self.username = username
        self.revision = revision
        fields = b""
        if username:
            fields += bytes_field(2, username.encode())
        if revision:
            fields += varint_field(3, revision)
        self.header = message_field(_HEADER_FIELD, fields) if fields else b""


NOBODY: Final = AuthInfo("", 0)


class _Account:
    """A user, and the combined permissions of its roles."""

    def __init__(self, user: User) -> None:
        self.user = user
        self.root = ROOT in user.roles
        self.readable: RangeSet | None = None  # built on first use after a change
        self.writable: RangeSet | None = None


class AuthStore:
    """The users and roles of a cluster, as one member knows them. `enabled` and `revision` are read-only for others."""

    def __init__(self, loop: Loop, log: Log, backend: Backend, tokens: Tokens, bcrypt_cost: int) -> None:
        self._loop = loop
        self._log = log
        self._backend = backend
        self._tokens = tokens
        self._bcrypt_cost = bcrypt_cost
        self.enabled = False
        self.revision = 0
        self.on_revoked: Callable[[str, list[KeyRange]], None] = lambda _user, _grants: None
        """Gets a user and read grants that it may be about to lose. It must not change the store or the list."""

        self.on_password: Callable[[str], None] = lambda _user: None
        """Gets a user whose password has changed."""

        self.on_changed: Callable[[], None] = lambda: None
        """Called after any change that can affect a permission check."""

        self.on_enabled: Callable[[], None] = lambda: None

        self._accounts: dict[str, _Account] = {}
        self._roles: dict[str, Role] = {}
        self._infos: dict[str, AuthInfo] = {}

    # -- Loading and storing

    def recover(self) -> None:
        """Load everything, at startup or after a snapshot has replaced the backend. Raises CorruptError.

        A token stays valid if authentication is enabled and its user still exists with the same password.
        """
        before = self._accounts
        grants = {role: self._read_grants_of_role(role) for role in [ROOT, *self._roles]}
        for username, account in before.items():
            for held in account.user.roles:
                self.on_revoked(username, grants.get(held, []))
        self._infos = {}
        try:
            self.revision = decode_u64(self._backend.get(AUTH, _REVISION_KEY))
            self._accounts = {}
            for name, value in self._backend.range(AUTH_USERS, b"", b""):
                self._accounts[text_of(name)] = _Account(User.FromString(value))
            self._roles = {}
            for name, value in self._backend.range(AUTH_ROLES, b"", b""):
                self._roles[text_of(name)] = Role.FromString(value)
        except (ValueError, DecodeError) as error:
            raise LocalDamageError("db", -1, f"buckets auth, authUsers, authRoles: {error}") from error
        was_enabled = self.enabled
        self.enabled = self._backend.get(AUTH, _ENABLED_KEY) == b"\x01"
        if not self.enabled:
            self._tokens.drop_all()
        elif not was_enabled:
            self.on_enabled()
        for username, account in before.items():
            found = self._accounts.get(username)
            if found is None or found.user.password != account.user.password:
                self._tokens.drop_user(username)
                self.on_password(username)
        if self.revision == 0:
            self._changed()
        self.on_changed()

    def _changed(self) -> None:
        """Increment the auth revision, and clear the caches."""
        self.revision += 1
        self._backend.put(AUTH, _REVISION_KEY, encode_u64(self.revision))
        self.drop_caches()
        self.on_changed()

    def drop_caches(self) -> None:
        """Forget everything that is derived from users and roles."""
        self._infos = {}
        for account in self._accounts.values():
            account.readable = account.writable = None

    def _done(self, text: str, **fields: str) -> None:
        """Increment the auth revision, and log the change."""
        self._changed()
        self._log.info(_CALLER, text, **fields)

    def _put_user(self, user: User) -> None:
        self._backend.put(AUTH_USERS, user.name, user.SerializeToString())
        self._accounts[text_of(user.name)] = _Account(user)

    def _put_role(self, role: Role) -> None:
        self._backend.put(AUTH_ROLES, role.name, role.SerializeToString())
        self._roles[text_of(role.name)] = role

    # -- Enabling and authenticating

    def enable(self) -> None:
        """Enable authentication, unless it is enabled already. Raises ROOT_USER_NOT_EXIST, ROOT_ROLE_NOT_EXIST."""
        if self.enabled:
            return
        account = self._accounts.get(ROOT)
        if account is None:
            raise errors.ROOT_USER_NOT_EXIST
        if not account.root:
            raise errors.ROOT_ROLE_NOT_EXIST
        self._backend.put(AUTH, _ENABLED_KEY, b"\x01")
        self.enabled = True
        self.on_enabled()
        self.on_changed()
        self._log.info(_CALLER, "enabled authentication")

    def disable(self) -> None:
        """Disable authentication and drop all tokens; nothing happens when it is disabled."""
        if not self.enabled:
            return
        self._backend.put(AUTH, _ENABLED_KEY, b"\x00")
        self.enabled = False
        self._tokens.drop_all()
        self._done("disabled authentication")

    def authenticate(self, username: str, prefix: str, index: int) -> str:
        """Return the simple token that the log entry at `index` makes ("" for other kinds of tokens).

        The password was checked before the entry was proposed. Raises AUTH_NOT_ENABLED, AUTH_FAILED.
        """
        if not self.enabled:
            raise errors.AUTH_NOT_ENABLED
        account = self._accounts.get(username)
        if account is None or account.user.options.no_password:
            raise errors.AUTH_FAILED
        return self._tokens.assign(username, prefix, index)

    def password_of(self, username: str) -> bytes:
        """Return the hash that a password must match, b"" if there is no such user.

        Raises AUTH_NOT_ENABLED, NO_PASSWORD_USER.
        """
        if not self.enabled:
            raise errors.AUTH_NOT_ENABLED
        account = self._accounts.get(username)
        if account is None:
            return b""
        if account.user.options.no_password:
            raise NO_PASSWORD_USER
        return account.user.password

    # -- Users

    def user_add(self, request: AuthUserAddRequest) -> None:
        """Add a user. Raises USER_EMPTY, NAME_TOO_LONG, USER_ALREADY_EXIST, NO_PASSWORD_USER."""
        if not request.name:
            raise errors.USER_EMPTY
        check_name(request.name)
        if request.name in self._accounts:
            raise errors.USER_ALREADY_EXIST
        user = User(name=request.name.encode())
        user.options.CopyFrom(request.options)
        if not user.options.no_password:
            user.password = self._password(request.password, request.hashedPassword)
        self._put_user(user)
        self._done("added a user", user_name=request.name)

    def _password(self, password: str, hashed: str) -> bytes:
        """Return the hash that a request carries in base64. Entries from etcd before 3.5 carry the plaintext."""
        if password and not hashed:
            return hash_password(password.encode()[:MAX_BYTES], self._bcrypt_cost, new_salt(self._loop))
        try:
            return decode_standard(hashed.encode())
        except ValueError:
            raise NO_PASSWORD_USER from None

    def user_delete(self, name: str) -> None:
        """Delete a user and drop its tokens. Raises INVALID_AUTH_MGMT, USER_NOT_FOUND."""
        if self.enabled and name == ROOT:
            raise errors.INVALID_AUTH_MGMT
        stored = self._user(name).name
        self.on_revoked(name, self.read_grants(name))
        del self._accounts[name]
        self._backend.delete(AUTH_USERS, stored)
        self._tokens.drop_user(name)
        self._done("deleted a user", user_name=name)

    def user_change_password(self, request: AuthUserChangePasswordRequest) -> None:
        """Change a password and drop the user's tokens. Raises USER_NOT_FOUND, NO_PASSWORD_USER."""
        user = self._user(request.name)
        password = b""
        if not user.options.no_password:
            password = self._password(request.password, request.hashedPassword)
        user.password = password
        self._put_user(user)
        self._tokens.drop_user(request.name)
        self.on_password(request.name)
        self._done("changed a password of a user", user_name=request.name)

    def user_grant_role(self, name: str, role: str) -> None:
        """Grant a role to a user, unless the user has it already. Raises USER_NOT_FOUND, ROLE_NOT_FOUND."""
        user = self._user(name)
        if role != ROOT and role not in self._roles:
            raise errors.ROLE_NOT_FOUND
        if role in user.roles:
            fields = {"user-name": name, "duplicate-role-name": role}
            self._log.warn(_CALLER, "ignored grant role request to a user", **fields)
            return
        roles = sorted([*user.roles, role], key=str.encode)
        del user.roles[:]
        user.roles.extend(roles)
        self._put_user(user)
        self._done("granted a role to a user", user_name=name, added_role_name=role)

    def user_revoke_role(self, name: str, role: str) -> None:
        """Take a role from a user. Raises INVALID_AUTH_MGMT, USER_NOT_FOUND, ROLE_NOT_GRANTED."""
        if self.enabled and name == ROOT and role == ROOT:
            raise errors.INVALID_AUTH_MGMT
        user = self._user(name)
        if role not in user.roles:
            raise errors.ROLE_NOT_GRANTED
        self.on_revoked(name, self._read_grants_of_role(role))
        self._put_user(_without_role(user, role))
        self._done("revoked a role from a user", user_name=name, revoked_role_name=role)

    def user_roles(self, name: str) -> list[str]:
        """Return the roles of a user, sorted. Raises USER_NOT_FOUND."""
        return list(self._user(name).roles)

    def users(self) -> list[str]:
        """Return the names of all users, sorted."""
        return sorted(self._accounts, key=str.encode)

    def _user(self, name: str) -> User:
        account = self._accounts.get(name)
        if account is None:
            raise errors.USER_NOT_FOUND
        return account.user

    # -- Roles

    def role_add(self, name: str) -> None:
        """Add a role. Raises ROLE_EMPTY, NAME_TOO_LONG, ROLE_ALREADY_EXIST."""
        if not name:
            raise errors.ROLE_EMPTY
        check_name(name)
        if name in self._roles:
            raise errors.ROLE_ALREADY_EXIST
        self._put_role(Role(name=name.encode()))
        self._done("created a role", role_name=name)

    def role_delete(self, name: str) -> None:
        """Delete a role and take it from all users. Raises INVALID_AUTH_MGMT, ROLE_NOT_FOUND."""
        if self.enabled and name == ROOT:
            raise errors.INVALID_AUTH_MGMT
        stored = self._role(name).name
        self._report_revoked(name, self._read_grants_of_role(name))
        del self._roles[name]
        self._backend.delete(AUTH_ROLES, stored)
        holders = [account.user for account in self._accounts.values() if name in account.user.roles]
        for user in holders:
            self._put_user(_without_role(user, name))
        self._done("deleted a role", role_name=name)

    def role_grant(self, request: AuthRoleGrantPermissionRequest) -> None:
        """Add a permission to a role, or change its type.

        Raises PERMISSION_NOT_GIVEN, INVALID_AUTH_MGMT, ROLE_NOT_FOUND.
        """
        if not request.HasField("perm"):
            raise errors.PERMISSION_NOT_GIVEN
        given = request.perm  # an entry from upstream etcd may have unknown fields here, which etcd does not store
        perm = Permission(permType=given.permType, key=given.key, range_end=given.range_end)
        if not valid_grant(perm.key, perm.range_end):
            raise errors.INVALID_AUTH_MGMT
        role = self._role(request.name)
        # As in etcd, only the first permission with this key is compared, so a later one can be added twice.
        first = next((one for one in role.keyPermission if one.key >= perm.key), None)
        if first is not None and first.key == perm.key and first.range_end == perm.range_end:
            if not _ranges_of([perm], False):
                self._report_revoked(request.name, _ranges_of([first], False))
            first.permType = perm.permType
        else:
            # Go's order among equal keys decides which permission a later grant finds first.
            perms = go_sorted([*role.keyPermission, perm], _has_lower_key)
            role = Role(name=role.name, keyPermission=perms)
        self._put_role(role)
        kind = _type_name(perm.permType)
        self._done("granted/updated a permission to a user", user_name=request.name, permission_name=kind)

    def role_revoke(self, request: AuthRoleRevokePermissionRequest) -> None:
        """Take a permission from a role. Raises ROLE_NOT_FOUND, PERMISSION_NOT_GRANTED."""
        role = self._role(request.role)
        kept = [perm for perm in role.keyPermission if perm.key != request.key or perm.range_end != request.range_end]
        if len(kept) == len(role.keyPermission):
            raise errors.PERMISSION_NOT_GRANTED
        gone = [perm for perm in role.keyPermission if perm.key == request.key and perm.range_end == request.range_end]
        self._report_revoked(request.role, _ranges_of(gone, False))
        self._put_role(Role(name=role.name, keyPermission=kept))
        self._done("revoked a permission on range", role_name=request.role)

    def role_permissions(self, name: str) -> list[Permission]:
        """Return the permissions of a role, sorted by key. Raises ROLE_NOT_FOUND."""
        role = self._role(name)
        if name == ROOT:
            return [Permission(permType=Permission.READWRITE, range_end=FROM_KEY)]
        return list(role.keyPermission)

    def roles(self) -> list[str]:
        """Return the names of all roles, sorted."""
        return sorted(self._roles, key=str.encode)

    def _role(self, name: str) -> Role:
        role = self._roles.get(name)
        if role is None:
            raise errors.ROLE_NOT_FOUND
        return role

    # -- Passwords and read grants, for open streams

    def stored_password(self, username: str) -> bytes | None:
        """Return the hash of a user's password, which is b"" if it has none, or None if there is no such user."""
        account = self._accounts.get(username)
        return None if account is None else account.user.password

    def read_grants(self, username: str) -> list[KeyRange]:
        """Return the ranges that a user's roles let it read; none if there is no such user."""
        account = self._accounts.get(username)
        if account is None:
            return []
        return [grant for role in account.user.roles for grant in self._read_grants_of_role(role)]

    def _read_grants_of_role(self, name: str) -> list[KeyRange]:
        if name == ROOT:
            return [(FROM_KEY, FROM_KEY)]
        return _ranges_of(self._roles[name].keyPermission, False) if name in self._roles else []

    def _report_revoked(self, role: str, grants: list[KeyRange]) -> None:
        for username, account in self._accounts.items():
            if role in account.user.roles:
                self.on_revoked(username, grants)

    # -- Permission checks. Only meaningful while authentication is enabled.

    def info(self, username: str) -> AuthInfo:
        """Return a user's AuthInfo at the current revision."""
        found = self._infos.get(username)
        if found is None:
            found = self._infos[username] = AuthInfo(username, self.revision)
        return found

    def root(self) -> AuthInfo:
        """Return the identity that the member uses for its own requests."""
        return self.info(ROOT)

    def has_role(self, username: str, role: str) -> bool:
        """Return whether a user has a role."""
        account = self._accounts.get(username)
        return account is not None and role in account.user.roles

    def admin_error(self, info: AuthInfo) -> RpcError | None:
        """Return the error if the user lacks the root role, else None. The auth revision is not checked."""
        if not info.username:
            return errors.USER_EMPTY
        account = self._accounts.get(info.username)
        if account is None:
            return errors.USER_NOT_FOUND
        return None if account.root else errors.PERMISSION_DENIED_ERROR

    def read_error(self, info: AuthInfo, key: bytes, end: bytes) -> RpcError | None:
        """Return the error if the user may not read the range, else None."""
        return self._range_error(info, key, end, False)

    def write_error(self, info: AuthInfo, key: bytes, end: bytes) -> RpcError | None:
        """Return the error if the user may not write the range, else None."""
        return self._range_error(info, key, end, True)

    def _range_error(self, info: AuthInfo, key: bytes, end: bytes, write: bool) -> RpcError | None:
        rights = self.permitted_ranges(info, write)
        if not isinstance(rights, RangeSet):
            return rights
        return None if rights.covers(key, end) else errors.PERMISSION_DENIED_ERROR

    def permitted_ranges(self, info: AuthInfo, write: bool) -> RangeSet | RpcError | None:
        """Return the ranges that the user may read or write, None if it may access everything, or an error."""
        if info.revision == 0:
            return errors.USER_EMPTY
        if info.revision < self.revision:
            return errors.AUTH_OLD_REVISION
        account = self._accounts.get(info.username)
        if account is None:
            return errors.PERMISSION_DENIED_ERROR
        if account.root:
            return None
        return (account.writable if write else account.readable) or self._granted(account, write)

    def _granted(self, account: _Account, write: bool) -> RangeSet:
        ranges: list[KeyRange] = []
        for name in account.user.roles:
            role = self._roles.get(name)
            if role is not None:
                ranges += _ranges_of(role.keyPermission, write)
        granted = RangeSet(ranges)
        if write:
            account.writable = granted
        else:
            account.readable = granted
        return granted


def _ranges_of(perms: Iterable[Permission], write: bool) -> list[KeyRange]:
    wanted = (Permission.READWRITE, Permission.WRITE if write else Permission.READ)
    return [(perm.key, perm.range_end) for perm in perms if perm.permType in wanted]


def _without_role(user: User, role: str) -> User:
    kept = [one for one in user.roles if one != role]
    other = User(name=user.name, password=user.password, roles=kept)
    if user.HasField("options"):
        other.options.CopyFrom(user.options)
    return other


def _has_lower_key(one: Permission, other: Permission) -> bool:
    return one.key < other.key


def _type_name(kind: int) -> str:
    return _TYPE_NAMES[kind] if 0 <= kind < len(_TYPE_NAMES) else str(kind)
