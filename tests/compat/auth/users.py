"""Creates users and roles on a member, and reads and writes as those users."""

from typing import Any

import grpc

from quorate.proto import rpc_pb2 as pb
from quorate.proto.auth_pb2 import Permission
from tests.support import rpc
from tests.support.oracle import Member

DENIED = "etcdserver: permission denied"


class Client(rpc.Client):
    """A client of a member, with the token of the last user that logged in."""

    def __init__(self, member: Member) -> None:
        super().__init__(member.endpoint)
        self.token = ""

    def call(self, method: str, request: Any, timeout: float = 10, **how: Any) -> Any:
        """Return the response, or the error message."""
        metadata = [("token", self.token)] if self.token else []
        try:
            return super().call(method, request, timeout, wait_for_ready=True, metadata=metadata, **how)
        except grpc.RpcError as error:
            return error.details()

    def log_in(self, name: str, password: str) -> None:
        self.token = ""
        request = pb.AuthenticateRequest(name=name, password=password)
        response = self.call("Auth/Authenticate", request)
        assert isinstance(response, pb.AuthenticateResponse), response
        self.token = response.token

    def put(self, key: bytes) -> object:
        return self.call("KV/Put", pb.PutRequest(key=key, value=b"v"))


def set_up(client: Client) -> None:
    for name in ("root", "alice", "bob"):
        client.call("Auth/UserAdd", pb.AuthUserAddRequest(name=name, password=name))
    cn = pb.AuthUserAddRequest(name="cn")
    cn.options.no_password = True
    client.call("Auth/UserAdd", cn)
    client.call("Auth/RoleAdd", pb.AuthRoleAddRequest(name="dev"))
    for key, end in ((b"a", b"b"), (b"m", b""), (b"x", b"\0")):
        perm = Permission(permType=2, key=key, range_end=end)
        grant = pb.AuthRoleGrantPermissionRequest(name="dev", perm=perm)
        client.call("Auth/RoleGrantPermission", grant)
    for name, role in (("root", "root"), ("alice", "dev")):
        request = pb.AuthUserGrantRoleRequest(user=name, role=role)
        client.call("Auth/UserGrantRole", request)
    client.call("Auth/AuthEnable", pb.AuthEnableRequest())


def write_as_users(client: Client, number: int) -> None:
    """Put keys as several users, so that the Raft log also holds writes that fail the permission check."""
    for name in ("alice", "bob", "root"):
        client.log_in(name, name)
        outcomes = [client.put(b"%c%d" % (first, number)) for first in b"abxz"]
        for _ in range(8):
            client.put(b"a")
        refused = [outcome for outcome in outcomes if outcome == DENIED]
        assert len(refused) == {"alice": 1, "bob": 4, "root": 0}[name]
    client.log_in("root", "root")
    role = pb.AuthRoleAddRequest(name=f"role{number}")
    assert isinstance(client.call("Auth/RoleAdd", role), pb.AuthRoleAddResponse)


def view(client: Client) -> list[object]:
    """Return the users, roles and keys, and the errors that unauthorized callers get."""
    client.token = ""
    found: list[object] = [
        client.put(b"a"),
        client.call("Auth/UserList", pb.AuthUserListRequest()),
        client.call("Auth/Authenticate", pb.AuthenticateRequest(name="bob", password="x")),
    ]
    client.log_in("bob", "bob")
    found.append(client.put(b"a"))
    client.log_in("root", "root")
    status = client.call("Auth/AuthStatus", pb.AuthStatusRequest())
    assert isinstance(status, pb.AuthStatusResponse), status
    found += [status.enabled, status.authRevision]  # type: ignore[attr-defined]
    for name in ("root", "alice", "bob", "cn"):
        user = client.call("Auth/UserGet", pb.AuthUserGetRequest(name=name))
        found.append(list(user.roles))  # type: ignore[attr-defined]
    found.append(str(client.call("Auth/RoleGet", pb.AuthRoleGetRequest(role="dev")).perm))
    everything = pb.RangeRequest(key=b"\0", range_end=b"\0")
    keys = client.call("KV/Range", everything)
    found.append(str(keys.kvs))  # type: ignore[attr-defined]
    return found
