"""Each kind of caller tries every registered gRPC method and HTTP route. The result must match its `auth.needs`."""

import http.client
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

import grpc
import pytest
from google.protobuf.json_format import MessageToJson
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from quorate.auth import needs
from quorate.base.urls import parse_urls
from quorate.gateway.routes import PATHS, ROUTES
from quorate.proto.rpc_pb2 import DESCRIPTOR, AuthenticateResponse
from quorate.runtime.embedded import MemberThread
from quorate.runtime.log.zap import ZapLog
from quorate.runtime.settings import MemberSettings
from quorate.runtime.tls.info import TlsInfo
from quorate.server.shared.config import ServerConfig
from tests.e2e.proxy.commands import Proxy
from tests.support.certificates import Authority
from tests.support.ports import free_port
from tests.support.tls_members import client_context

pytestmark = [pytest.mark.process, pytest.mark.tier("release")]

# "owner" may read and write the keys in REQUESTS. "other" is a user without a role.
TOKENS = ["no credentials", "invalid token", "deleted user", "other", "owner", "root"]
CERTIFICATES = ["CN=unknown", "CN=other", "CN=owner", "CN=root"]
ROOTS = {"root", "CN=root"}
OWNERS = ROOTS | {"owner", "CN=owner"}
USERS = OWNERS | {"other", "CN=other", "CN=unknown"}  # as in etcd, a certificate's name need not exist
ALLOWED = {
    needs.ANONYMOUS: {*TOKENS, *CERTIFICATES},
    needs.ANY_PEER: {*TOKENS, *CERTIFICATES},
    needs.CHECKS_TOKEN: USERS | {"no credentials"},
    needs.NEEDS_USER: USERS,
    needs.CHECKS_USER: USERS,
    needs.CHECKS_REQUEST: OWNERS,
    needs.NEEDS_ROOT: ROOTS,
    needs.CHECKS_ROOT: ROOTS,
}
STRICTER = {
    "Alarm": ROOTS,  # only root may disarm
    "LeaseLeases": OWNERS,  # the user also needs the permission for the keys of all leases
}
REFUSALS = ("permission denied", "user name is empty", "invalid auth token", "user name not found")

KEY, LEASE, SPARE_LEASE = b"k/election/leader", 7, 8
LEADER = {"leader": {"name": b"k/election", "key": KEY, "rev": 1, "lease": LEASE}}
REQUESTS = {
    **{name: {"key": b"k/1"} for name in ("Range", "RangeStream", "Put", "DeleteRange", "Search", "Unlock")},
    "Txn": {"success": [{"request_range": {"key": KEY}}]},
    "etcdserverpb.Watch/Watch": {"create_request": {"key": KEY}},
    "Space": {"prefix": b"k/"},
    "LeaseRevoke": {"ID": SPARE_LEASE},
    "LeaseKeepAlive": {"ID": LEASE},
    "LeaseTimeToLive": {"ID": LEASE, "keys": True},
    "Lock": {"name": b"k/lock", "lease": LEASE},
    "Campaign": {"name": b"k/campaign", "lease": LEASE},
    "Leader": {"name": b"k/election"},
    "Observe": {"name": b"k/election"},
    "Proclaim": LEADER,
    "Resign": LEADER,
    "Alarm": {"action": "DEACTIVATE", "alarm": "NOSPACE"},
    "UserAdd": {"name": "spare", "password": "pw"},
    "UserGet": {"name": "owner"},
    "RoleGet": {"role": "owner"},
    "UserDelete": {"name": "root"},
    "UserChangePassword": {"name": "spare", "password": "pw"},
    "UserGrantRole": {"user": "spare"},
    "UserRevokeRole": {"name": "spare"},
}
"""By the end of the path. The other methods get an empty request."""


def request_of(path: str, fields: dict | None = None) -> Message:
    method = DESCRIPTOR.pool.FindMethodByName(path[1:].replace("/", "."))
    if fields is None:
        fields = next((each for name, each in REQUESTS.items() if path.endswith("/" + name)), {})
    return GetMessageClass(method.input_type)(**fields)


def is_served(response: bytes) -> bool:
    """Return whether a response or an error is not a refusal. Observe refuses with no response."""
    return bool(response) and not any(text.encode() in response for text in REFUSALS)


class Site:
    """A member with every optional route, a client port with optional TLS, and its callers."""

    def __init__(self, stack: ExitStack, folder: Path) -> None:
        authority = Authority(folder)
        pair = authority.issue("server", hosts=["127.0.0.1"])
        tls = TlsInfo(
            cert_file=str(pair.cert), key_file=str(pair.key), trusted_ca_file=str(authority.cert), client_cert_auth=True
        )
        peer_url = f"http://127.0.0.1:{free_port()}"
        settings = MemberSettings(
            ServerConfig(name="e", data_dir=str(folder / "data"), bcrypt_cost=4, client_cert_auth=True),
            listen_client_urls=parse_urls(["http://127.0.0.1:0", "https://127.0.0.1:0"]),
            listen_metrics_urls=parse_urls(["http://127.0.0.1:0"]),
            listen_peer_urls=parse_urls([peer_url]),
            advertise_peer_urls=parse_urls([peer_url]),
            initial_cluster=f"e={peer_url}",
            client_tls=tls,
            enable_pprof=True,
            unsafe_no_fsync=True,
        )
        thread = MemberThread(settings, ZapLog(level="fatal")).start()
        stack.callback(thread.stop)
        self.member = thread.member
        self.port = self.member.listeners.clients[0].address[1]
        self.endpoint = f"127.0.0.1:{self.port}"
        self.channels = dict.fromkeys(TOKENS, stack.enter_context(grpc.insecure_channel(self.endpoint)))
        self.contexts = {}
        for caller in CERTIFICATES:
            own = authority.issue(caller[3:], caller[3:])
            keys = grpc.ssl_channel_credentials(*[each.read_bytes() for each in (authority.cert, own.key, own.cert)])
            self.channels[caller] = stack.enter_context(grpc.secure_channel(self.endpoint, keys))
            self.contexts[caller] = client_context(authority, own)
        self.tokens = {"invalid token": "invalid"}
        self.admin("Auth/RoleAdd", name="owner")
        self.admin("Auth/RoleGrantPermission", name="owner", perm={"permType": 2, "key": b"k", "range_end": b"l"})
        for user in ("root", "owner", "other", "spare"):
            self.admin("Auth/UserAdd", name=user, password="pw")
        for user in ("root", "owner"):
            self.admin("Auth/UserGrantRole", user=user, role=user)
        self.attach(KEY, LEASE)
        self.enable()

    def admin(self, method: str, **fields: object) -> bytes:
        path = "/etcdserverpb." + method
        return self.channels["CN=root"].unary_unary(path)(request_of(path, fields).SerializeToString(), timeout=30)

    def attach(self, key: bytes, lease: int) -> None:
        if self.member.server.lessor.lookup(lease) is None:
            self.admin("Lease/LeaseGrant", ID=lease, TTL=3600)
            self.admin("KV/Put", key=key, lease=lease)

    def enable(self) -> None:
        self.admin("Auth/UserAdd", name="deleted user", password="pw")
        self.admin("Auth/AuthEnable")
        for user in TOKENS[2:]:
            login = self.admin("Auth/Authenticate", name=user, password="pw")
            self.tokens[user] = AuthenticateResponse.FromString(login).token
        self.admin("Auth/UserDelete", name="deleted user")

    def request(self, path: str) -> Message:
        """Undo what the last call has changed, and return a request that changes nothing else that matters."""
        self.attach(b"k/spare", SPARE_LEASE)
        if not self.member.server.auth.enabled:
            self.enable()
        if path.endswith("/MemberAdd"):  # with a URL that is taken
            return request_of(path, {"peerURLs": self.member.settings.peer_urls()})
        return request_of(path)

    def over_grpc(self, path: str, caller: str, channel: grpc.Channel | None = None) -> bool:
        requests = iter([self.request(path).SerializeToString()])
        metadata = [("token", self.tokens[caller])] if caller in self.tokens else []
        call = (channel or self.channels[caller]).stream_stream(path)(requests, timeout=30, metadata=metadata)
        try:
            response = next(call, None)
            # Quorate's reports quote the errors of other calls, so only a watch's response is searched.
            return response is not None and ("Watch" not in path or is_served(response))
        except grpc.RpcError as error:
            if error.code().name in ("UNIMPLEMENTED", "UNAVAILABLE", "DEADLINE_EXCEEDED", "INTERNAL"):
                pytest.fail(f"{path} for {caller}: {error.details()}")
            return is_served(error.details().encode())
        finally:
            call.cancel()

    def send(self, port: int, method: str, path: str, caller: str, body: str = "") -> tuple[int, bytes]:
        """Return the status and the first line of an HTTP response."""
        if caller in self.contexts:
            connection = http.client.HTTPSConnection("127.0.0.1", port, timeout=30, context=self.contexts[caller])
        else:
            connection = http.client.HTTPConnection("127.0.0.1", port, timeout=30)
        with closing(connection):
            connection.request(
                method, path, body, {"Authorization": self.tokens[caller]} if caller in self.tokens else {}
            )
            with connection.getresponse() as response:
                return response.status, response.readline()

    def over_gateway(self, route: str, caller: str) -> bool:
        body = MessageToJson(self.request(ROUTES[route].rpc_path.decode()))
        line = self.send(self.port, "POST", route, caller, body)[1]
        return is_served(line) and not line.startswith(b"CommonName")

    def over_http(self, port: int, route: str, caller: str) -> bool:
        promotes = route == "/members/promote/"
        for method in ("GET", "POST", "PUT"):
            status, line = self.send(port, method, route + ("1" if promotes else "?seconds=0"), caller)
            if status != 405:
                break
        assert status != 405, route
        return line != b"404 page not found\n" and status not in ((500,) if promotes else (401, 403))

    def allowed(self, path: str) -> set[str]:
        declared = ALLOWED[self.member.router.needs[path]]
        return declared & STRICTER.get(path.rpartition("/")[2], declared)


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with ExitStack() as stack:
        yield Site(stack, tmp_path_factory.mktemp("callers"))


def mismatches(name: str, call: Callable[[str], bool], callers: list[str], allowed: set[str]) -> list[str]:
    wrong = [caller for caller in callers if call(caller) != (caller in allowed)]
    return [f"{name} {'refuses' if caller in allowed else 'serves'} {caller}" for caller in wrong]


def test_every_method_and_route_serves_exactly_the_callers_that_it_declares(site: Site) -> None:
    wrong = []
    for path in map(bytes.decode, site.member.router.methods):
        wrong += mismatches(path, partial(site.over_grpc, path), TOKENS + CERTIFICATES, site.allowed(path))
    # Over HTTP, a certificate identifies no user.
    for route, target in ROUTES.items():
        allowed = site.allowed(target.rpc_path.decode()) - {"CN=root"}
        wrong += mismatches(route, partial(site.over_gateway, route), [*TOKENS, "CN=root"], allowed)
    ports = site.member.listeners
    (client,), (metrics,), (peer,) = ports.clients, ports.metrics, ports.peers
    raft = peer.listener.handler.handler
    tables = {
        client: client.listener.handler.handler.mux.needs,
        metrics: metrics.listener.handler.needs,
        peer: raft.needs | raft.others.needs | raft.others.others.needs,
    }
    for port, table in tables.items():
        assert (needs.ANY_PEER in table.values()) == (port is peer)
        assert bool(port.listener.router.methods) == (port is client)
        for route, need in table.items():
            call = partial(site.over_http, port.address[1], route)
            allowed = ALLOWED[need] if need == needs.ANONYMOUS else ALLOWED[need] - {"CN=root"}
            wrong += mismatches(route, call, [*TOKENS, "CN=root"] if port is client else TOKENS, allowed)
    assert not wrong, "\n".join(wrong)


def test_grpc_proxy_serves_the_same_callers_as_the_member(site: Site) -> None:
    wrong = []
    with (
        Proxy("quorate", "grpc-proxy", f"--endpoints={site.endpoint}", "--advertise-client-url=") as proxy,
        grpc.insecure_channel(proxy.endpoint) as channel,
    ):
        for name in PATHS:
            path = "/" + "/".join(name.rsplit(".", 1))
            wrong += mismatches(path, partial(site.over_grpc, path, channel=channel), TOKENS, site.allowed(path))
    assert not wrong, "\n".join(wrong)
