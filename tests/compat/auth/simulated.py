"""A simulated member with its API services, which tests call as a client would."""

from quorate.errors import RpcError
from quorate.interfaces import Disk
from quorate.proto import rpc_pb2 as pb
from quorate.proto.auth_pb2 import Permission
from quorate.server.shared.config import ServerConfig
from tests.support.node import Node
from tests.unit.api.fakes import FakeCall

AUTH, KV, LEASE = "/etcdserverpb.Auth/", "/etcdserverpb.KV/", "/etcdserverpb.Lease/"
READ, WRITE, READWRITE = 0, 1, 2


class Call(FakeCall):
    """A fake gRPC call, which can carry a client certificate."""

    name: str | None = None

    def common_name(self) -> str | None:
        return self.name


class SimulatedMember:
    """One simulated member. In its methods, `token` is the caller's auth token, or b"" for an anonymous caller."""

    def __init__(self, config: ServerConfig | None = None, disk: Disk | None = None) -> None:
        config = config or ServerConfig()
        config.bcrypt_cost = 4
        self.node = Node(disk, config)
        self.node.start()
        self.server = self.node.server
        self.loop = self.node.loop
        self.router = self.node.router

    def restart(self) -> SimulatedMember:
        """Stop the member and start it again on the same simulated disk."""
        self.node.stop()
        return SimulatedMember(self.node.config, self.node.disk)

    def begin(self, path: str, request: object, token: bytes = b"", name: str | None = None) -> Call:
        """Start a unary call without waiting for its response."""
        call = Call({b"token": token} if token else {}, path.encode())
        call.name = name
        method = self.router.methods[path.encode()]
        assert method.unary is not None
        method.unary(call, request.SerializeToString())  # type: ignore[attr-defined]
        return call

    def finish(self, call: Call) -> bytes:
        """Wait for a call to complete. Returns its response or raises its error."""
        self.loop.run_until(lambda: call.ended)
        if call.error is not None:
            raise call.error.with_traceback(None)
        return call.messages[0]

    def call(self, path: str, request: object, token: bytes = b"", name: str | None = None) -> bytes:
        return self.finish(self.begin(path, request, token, name))

    def error(self, path: str, request: object, token: bytes = b"", name: str | None = None) -> RpcError | None:
        """Return the error of a call, or None if it succeeds."""
        call = self.begin(path, request, token, name)
        self.loop.run_until(lambda: call.ended)
        return call.error

    def stream(self, path: str, *requests: object, token: bytes = b"") -> Call:
        """Open a stream and send requests."""
        call = Call({b"token": token} if token else {}, path.encode())
        method = self.router.methods[path.encode()]
        assert method.stream is not None
        method.stream(call)
        for request in requests:
            call.receive(request)
        self.loop.settle()
        return call

    # Helpers that manage users and roles

    def add_user(self, name: str, *roles: str, password: str = "pw", token: bytes = b"") -> None:
        self.call(AUTH + "UserAdd", pb.AuthUserAddRequest(name=name, password=password), token)
        for role in roles:
            self.call(AUTH + "UserGrantRole", pb.AuthUserGrantRoleRequest(user=name, role=role), token)

    def add_role(self, name: str, *grants: tuple[int, bytes, bytes], token: bytes = b"") -> None:
        self.call(AUTH + "RoleAdd", pb.AuthRoleAddRequest(name=name), token)
        for kind, key, end in grants:
            perm = Permission(permType=kind, key=key, range_end=end)  # type: ignore[arg-type]
            self.call(AUTH + "RoleGrantPermission", pb.AuthRoleGrantPermissionRequest(name=name, perm=perm), token)

    def enable(self) -> None:
        self.call(AUTH + "AuthEnable", pb.AuthEnableRequest())

    def log_in(self, name: str, password: str = "pw") -> bytes:
        raw = self.call(AUTH + "Authenticate", pb.AuthenticateRequest(name=name, password=password))
        return pb.AuthenticateResponse.FromString(raw).token.encode()


def member_with_auth(config: ServerConfig | None = None) -> tuple[SimulatedMember, bytes, bytes]:
    """Return a member with authentication enabled, root's token, and the token of an ordinary user.

    That user may read and write the keys from "a" up to, but not including, "c".
    """
    simulated = SimulatedMember(config)
    simulated.add_role("r", (READWRITE, b"a", b"c"))
    simulated.add_user("root", "root")
    simulated.add_user("u", "r")
    simulated.enable()
    return simulated, simulated.log_in("root"), simulated.log_in("u")
