"""etcd's Go client is never worse off through `etcd grpc-proxy` or `etcd gateway` than if it talked to the member.

The same clients run on all three paths at once, and live through the same events. They must all observe the same. All
changes bypass the proxy and the gateway. The cluster has one member until the last event, so that a busy machine causes
no election.
"""

import secrets
import shutil
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import pytest

from quorate.proxy.upstream import CONNECT_S
from tests.e2e.proxy.commands import Proxy
from tests.e2e.proxy.go_client import GoClients
from tests.support.cluster import Cluster
from tests.support.go import go_build
from tests.support.oracle import ROOT, Member, has_upstream
from tests.support.ports import free_port
from tests.support.tiers import BOTH_KINDS

pytestmark = [
    pytest.mark.skipif(not has_upstream(), reason="needs etcd 3.7; run make upstream"),
    pytest.mark.skipif(not shutil.which("go"), reason="needs Go"),
    pytest.mark.tier("release"),
]

FLAGS = ["--heartbeat-interval=50", "--election-timeout=500", "--bcrypt-cost=4"]
SUBCOMMANDS = {"proxy": "grpc-proxy", "gateway": "gateway"}  # by path
ROOT_USER = "--user=root:root"
SHORT_TOKEN_TTL_S = 2
# On any path, a Mutex fails if its token becomes invalid just before it begins to watch. Events that risk this omit it.
RPC_ONLY = ("lock-rpc",)

INVALID_TOKEN = "etcdserver: invalid auth token"
LOGIN_FAILED = "etcdserver: authentication failed, invalid user ID or password"
COMPACTED = "etcdserver: mvcc: required revision has been compacted"
NO_LEADER = "etcdserver: no leader"


class Scenario:
    """A member, a proxy, a gateway and their clients. The events are methods, which must be called in their order."""

    def __init__(self, stack: ExitStack, program: Path, kind: str, tokens: str) -> None:
        self.stack = stack
        self.tokens = tokens
        self.auth = tokens != "none"
        self.cluster = stack.enter_context(closing(Cluster([kind])))
        self.member = self.cluster.members[0]
        self.jwt_key = Path(self.member.owned, "jwt.key")
        self.jwt_key.write_text(secrets.token_hex())
        self.set_token_ttl(SHORT_TOKEN_TTL_S)
        self.member.start()
        self.ports = {path: free_port() for path in SUBCOMMANDS}
        self.proxies = stack.enter_context(ExitStack())
        self.start_proxies()
        endpoints = {"direct": self.member.endpoint} | {path: f"127.0.0.1:{port}" for path, port in self.ports.items()}
        self.clients = stack.enter_context(closing(GoClients(program, endpoints)))
        self.watches: set[str] = set()  # the open watches of the key "busy"
        self.value = "initial"  # of the key "busy"

    def set_token_ttl(self, seconds: int) -> None:
        """Set the TTL for the member's next start."""
        jwt = f"--auth-token=jwt,priv-key={self.jwt_key},sign-method=HS256,ttl={seconds}s"
        self.member.flags = [*FLAGS, jwt if self.tokens == "jwt" else f"--auth-token-ttl={seconds}"]

    def start_proxies(self) -> None:
        endpoints = f"--endpoints={self.member.endpoint}"
        started = [Proxy("quorate", SUBCOMMANDS[path], endpoints, port=port) for path, port in self.ports.items()]
        for proxy in started:
            self.proxies.callback(proxy.close)
        for proxy in started:
            proxy.wait_listening()

    def etcdctl(self, *args: str) -> str:
        return self.cluster.ctl(self.member, ROOT_USER, *args)

    def connect(self, name: str, action: str, first: str, user: str = "alice", **options: object) -> None:
        """Start an action with a new client, which has its own token."""
        self.clients.start(name, action, first, user=user if self.auth else "", **options)

    def end_watch(self, name: str, error: str) -> None:
        self.watches.remove(name)
        self.clients.expect(name, error)

    def read(self, name: str, client: str, result: str, action: str = "serializable", **options: object) -> None:
        self.clients.start(name, action, result, client_of=client, key="busy", poll_for=result, **options)

    def write(self, value: str) -> None:
        self.etcdctl("put", "busy", value)
        self.changed(value, f"PUT {value}")

    def advance_revision(self) -> int:
        """Write an unwatched key. Until its first event, a watch resumes at the revision at which it was created."""
        return self.cluster.ctl_json(self.member, ROOT_USER, "put", "other", "")["header"]["revision"]

    def changed(self, value: str, event: str) -> None:
        self.value = value
        for name in self.watches:
            self.clients.expect(name, event)

    def check_clients(self, event: str) -> None:
        """Check that watches and reads see the last change, and that the old keepalive stream still renews leases."""
        self.read(f"linearizable read after {event}", "reader", self.value, "linearizable")
        self.read(f"serializable read after {event}", "reader", self.value)
        self.clients.start(f"keepalive after {event}", "keepalive", "renewed", client_of="keepalive")
        self.clients.check(f"after {event}")

    @contextmanager
    def event(self, event: str, locks: tuple[str, ...] = ("mutex", "lock-rpc")) -> Iterator[None]:
        """Surround an event. Each lock has a holder and a waiter before it, and passes to the waiter afterwards."""
        for lock in locks:
            self.connect(f"{lock} during {event}", lock, "holder, waiter")
        self.clients.check(f"before {event}")
        yield
        for lock in locks:
            self.clients.resume(f"{lock} during {event}", "holder, waiter", "waiter")
        self.check_clients(event)

    def start_clients(self) -> None:
        self.write(self.value)
        if self.auth:
            for user in ("root", "alice", "bob"):
                self.etcdctl("user", "add", f"{user}:{user}")
            self.etcdctl("role", "add", "app")
            self.etcdctl("role", "grant-permission", "app", "readwrite", "", "--prefix")
            for user, role in (("root", "root"), ("alice", "app"), ("bob", "app")):
                self.etcdctl("user", "grant-role", user, role)
            self.etcdctl("auth", "enable")
        self.advance_revision()
        # This watch comes first, so that the proxy would use its token if it shared the watch with other users.
        self.connect("watch with a fixed token", "watch", "created", key="busy", fixed_token=True)
        self.clients.check("at the start")
        self.connect("watch", "watch", "created", key="busy")
        self.connect("watch of bob", "watch", "created", "bob", key="busy")
        self.connect("watch that requires a leader", "watch", "created", key="busy", require_leader=True)
        self.watches = set(self.clients.expected)
        self.connect("quiet watch", "watch", "created", key="quiet")
        self.connect("keepalive", "keepalive", "renewed")
        self.connect("reader", "serializable", self.value, key="busy", poll_for=self.value)

    def expire_tokens(self) -> None:
        """Open watches continue. Any other use of an expired token fails, and clients with a password log in again."""
        self.connect("streams with one token", "streams", "opened", fixed_token=True)
        self.connect("fixed reader", "serializable", self.value, key="busy", poll_for=self.value, fixed_token=True)
        with self.event("token expiry", RPC_ONLY):
            if self.auth:
                time.sleep(SHORT_TOKEN_TTL_S + 1.2)  # etcd looks for expired simple tokens once a second
            self.clients.resume("streams with one token", *[INVALID_TOKEN if self.auth else "renewed"] * 3)
            self.read("read with an expired token", "fixed reader", INVALID_TOKEN if self.auth else self.value)
            self.write("expired")

    def restart_member(self) -> None:
        """The watches have expired tokens, so only clients with a password can resume them."""
        with self.event("a member restart", RPC_ONLY):
            self.member.kill()
            self.set_token_ttl(3600)
            self.member.start()
            if self.auth:
                self.end_watch("watch with a fixed token", INVALID_TOKEN)
            self.write("restarted")

    def compact(self) -> None:
        """Of two equal watches on one stream, only the older one cannot resume. The proxy may know that it can."""
        self.write("compacted")
        self.clients.check("before a compaction")
        self.etcdctl("compact", "--physical", str(self.advance_revision()))
        self.clients.start("new quiet watch", "watch", "created", key="quiet", client_of="quiet watch")
        self.clients.start("second watch", "watch", "created", key="busy", client_of="watch")
        self.watches.add("second watch")
        with self.event("a compaction and a member restart"):
            self.member.kill()
            self.member.start()
            self.etcdctl("put", "quiet", "once")
            self.clients.expect("quiet watch", COMPACTED)
            self.clients.better["quiet watch"] = ["created", "PUT once"]
            self.clients.expect("new quiet watch", "PUT once")
            self.write("after compaction")

    def restart_proxies(self) -> None:
        with self.event("a proxy restart"):
            self.proxies.close()
            self.write("while the proxy was down")
            self.start_proxies()

    def delete_user(self) -> None:
        """The user's reads fail, and its watch ends at the next restart. Equal watches of other users continue."""
        self.connect("reader bob", "serializable", self.value, "bob", key="busy", poll_for=self.value)
        with self.event("a deleted user and a member restart", RPC_ONLY):
            self.etcdctl("user", "delete", "bob")
            self.read("read of a deleted user", "reader bob", LOGIN_FAILED)
            self.clients.check("after a deleted user")
            self.member.kill()
            self.member.start()
            self.end_watch("watch of bob", LOGIN_FAILED)
            self.write("without bob")

    def restart_proxies_during_outage(self) -> None:
        with self.event("a proxy restart during an outage"):
            self.member.kill()
            self.proxies.close()
            self.start_proxies()
            # Outlast the proxy's wait for a member. With authentication, only logins would reach the proxy meanwhile.
            time.sleep(1 if self.auth else CONNECT_S + 1)
            self.member.start()
            self.write("after the outage")

    def lose_quorum(self) -> None:
        """Adding a second voter costs the quorum until that member starts."""
        second = Member(self.member.kind, flags=self.member.flags, name="m2")
        self.cluster.members.append(second)
        second.initial_cluster, second.initial_cluster_state = self.cluster.initial_cluster(), "existing"
        self.connect("keepalive that requires a leader", "keepalive", "renewed", require_leader=True)
        with self.event("lost quorum"):
            self.etcdctl("member", "add", second.name, f"--peer-urls={second.peer_url}")
            self.end_watch("watch that requires a leader", NO_LEADER)
            self.clients.expect("keepalive that requires a leader", "closed")
            self.clients.check("without quorum")
            self.read("serializable read without quorum", "reader", self.value)
            self.read("read that requires a leader", "reader", NO_LEADER, "linearizable", require_leader=True)
            self.clients.check("without quorum")
            second.start()
            self.cluster.retry(self.member, ROOT_USER, "del", "busy")  # unlike a put, this is safe to retry
            self.changed("missing", "DELETE")


@pytest.fixture(scope="module")
def program(tmp_path_factory: pytest.TempPathFactory) -> Path:
    source = Path(__file__).with_name("go_client.go")
    return go_build(tmp_path_factory.mktemp("go") / "client", source, module=ROOT / "tests/upstream/3.7.4")


@pytest.mark.parametrize("tokens", ["none", "simple", "jwt"])
@pytest.mark.parametrize("kind", BOTH_KINDS)
def test_go_client_sees_the_same_on_every_path(program: Path, kind: str, tokens: str) -> None:
    with ExitStack() as stack:
        scenario = Scenario(stack, program, kind, tokens)
        scenario.start_clients()
        scenario.expire_tokens()
        scenario.restart_member()
        scenario.compact()
        scenario.restart_proxies()
        if scenario.auth:
            scenario.delete_user()
        scenario.restart_proxies_during_outage()
        scenario.lose_quorum()
