"""Real clients keep watching while users and roles change, until their own user has lost its permission for good."""

import json
import secrets
import shutil
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from subprocess import PIPE, Popen

import pytest
import websocket
from etcd3gw.client import Etcd3Client
from etcd3gw.watch import Watcher

from quorate import errors
from quorate.client import BlockingClient, CompactedError, PermissionDeniedError
from tests.compat.gateway.recorded import b64
from tests.e2e.proxy.commands import Proxy
from tests.e2e.proxy.go_client import GoClients
from tests.e2e.proxy.readers import metric, values
from tests.support.cluster import Cluster, cluster
from tests.support.go import go_build
from tests.support.oracle import QUORATE_ETCDCTL, ROOT, environment
from tests.support.waiting import until

pytestmark = [
    pytest.mark.tier("release"),
    pytest.mark.tier("ci"),
    pytest.mark.process,
    pytest.mark.skipif(not shutil.which("go"), reason="needs Go"),
]

KEY = "app/key"
DENIED = errors.PERMISSION_DENIED_ERROR.text


class Scenario:
    """A member and a gRPC proxy. The users alice and bob may read KEY, and their passwords equal their names."""

    def __init__(self, stack: ExitStack, members: Cluster, program: Path) -> None:
        self.stack, self.cluster, self.program = stack, members, program
        self.member = members.members[0]
        self.written: list[str] = []
        for role in ("app", "other"):
            self.etcdctl(f"role add {role}", f"role grant-permission {role} read {role}/ --prefix")
        for user, role in (("root", "root"), ("alice", "app"), ("bob", "app")):
            self.etcdctl(f"user add {user}:{user}", f"user grant-role {user} {role}")
        self.etcdctl(f"put {KEY} first", "put unwatched x", "auth enable")
        self.root = stack.enter_context(
            BlockingClient(self.member.endpoint, user="root", password="root", timeout_s=25)
        )
        self.proxy = stack.enter_context(Proxy("quorate", "grpc-proxy", f"--endpoints={self.member.endpoint}"))

    def etcdctl(self, *commands: str) -> None:
        for command in commands:
            self.cluster.ctl(self.member, "--user=root:root", *command.split())

    def write(self) -> None:
        self.written.append(f"v{len(self.written)}")
        self.root.put(KEY, self.written[-1])

    def go(self, **endpoints: str) -> GoClients:
        return self.stack.enter_context(closing(GoClients(self.program, endpoints)))

    def watch(self, user: str, endpoint: str, **options: bool):
        client = self.stack.enter_context(BlockingClient(endpoint, user=user, password=user))
        return self.stack.enter_context(client.watch(KEY, **options))

    def gateway(self, user: str) -> Etcd3Client:
        client = Etcd3Client("127.0.0.1", self.member.client_port, timeout=60, api_path="/v3/")
        self.stack.enter_context(client.session).trust_env = False
        login = client.post(client.get_url("/auth/authenticate"), json={"name": user, "password": user})
        client.session.headers["Authorization"] = login["token"]
        return client


@pytest.fixture(scope="module")
def program(tmp_path_factory: pytest.TempPathFactory) -> Path:
    source = ROOT / "tests/e2e/proxy/go_client.go"
    return go_build(tmp_path_factory.mktemp("go") / "client", source, module=ROOT / "tests/upstream/3.7.4")


@pytest.fixture(params=["simple", "jwt"])
def scenario(request: pytest.FixtureRequest, program: Path, tmp_path: Path) -> Iterator[Scenario]:
    (tmp_path / "key").write_text(secrets.token_hex())
    tokens = f"jwt,priv-key={tmp_path}/key,sign-method=HS256" if request.param == "jwt" else "simple"
    with cluster(["quorate"], ["--bcrypt-cost=4", f"--auth-token={tokens}"]) as members, ExitStack() as stack:
        yield Scenario(stack, members, program)


def test_clients_lose_no_event_while_users_and_roles_change(scenario: Scenario) -> None:
    endpoints = {"direct": scenario.member.endpoint, "proxy": scenario.proxy.endpoint}
    proxied_bob = scenario.watch("bob", endpoints["proxy"])
    go = scenario.go(**endpoints)
    go.start("password", "watch", "created", user="alice", key=KEY, require_leader=True)
    go.start("token", "watch", "created", user="alice", key=KEY, require_leader=True, fixed_token=True)
    go.start("bob", "watch", "created", user="bob", key="app/quiet")
    go.check("at the start")
    watches = [scenario.watch("alice", endpoint) for endpoint in endpoints.values()]
    events = []
    scenario.stack.callback(Watcher(scenario.gateway("alice"), KEY, events.append).stop)
    until(lambda: metric(scenario.proxy.port, "etcd_grpc_proxy_watchers_coalescing_total") == 2)  # all of alice's
    for change in ("user add carol:carol", "user grant-role carol app", "user delete carol", "role delete other"):
        scenario.etcdctl(change)
        scenario.write()
    # Each permission must be granted again within the grace period of 8 s, so no process is started in between.
    for request in (
        lambda: scenario.root.user_revoke_role("alice", "app"),
        lambda: scenario.root.user_grant_role("alice", "app"),
        lambda: scenario.root.role_revoke("app", "app/", prefix=True),
        lambda: scenario.root.role_grant("app", "read", "app/", prefix=True),
    ):
        request()
        scenario.write()
    for name in ("password", "token"):
        go.expect(name, *[f"PUT {value}" for value in scenario.written])
    go.check("after the short revocations")
    assert values(proxied_bob, len(scenario.written)) == scenario.written
    scenario.etcdctl("user revoke-role bob app")
    scenario.write()
    go.expect("bob", DENIED)  # this also shows that all earlier revocations have been checked
    for name in ("password", "token"):
        go.expect(name, f"PUT {scenario.written[-1]}")
    go.check("after the lock-out")
    with pytest.raises(PermissionDeniedError):
        proxied_bob.next(60)
    for watch in watches:
        assert values(watch, len(scenario.written)) == scenario.written
    until(lambda: len(events) >= len(scenario.written))
    assert [event["kv"]["value"].decode() for event in events] == scenario.written


def test_watches_resume_after_a_password_change_only_with_the_current_password(scenario: Scenario) -> None:
    endpoints = {"direct": scenario.member.endpoint, "proxy": scenario.proxy.endpoint}
    go = scenario.go(**endpoints)
    go.start("same", "watch", "created", user="alice", key=KEY)
    go.check("at the start")
    same, old = ([scenario.watch(user, each) for each in endpoints.values()] for user in ("alice", "bob"))
    scenario.root.put("unwatched", "x")
    scenario.root.compact(scenario.root.put("unwatched", "x").header.revision)
    scenario.root.compact(scenario.root.put("unwatched", "x").header.revision)
    root = scenario.gateway("root")
    for user, password in (("alice", "alice"), ("bob", "changed")):
        root.post(root.get_url("/auth/user/changepw"), json={"name": user, "password": password})
    scenario.write()
    go.expect("same", "PUT v0")
    go.check("after the same password was set")
    for watch in same:
        assert values(watch, 1) == ["v0"]
    for watch in old:
        with pytest.raises(PermissionDeniedError, match="authentication failed"):
            values(watch, 1)


@pytest.mark.parametrize("deleted", [True, False])
def test_other_user_of_upstreams_proxy_gets_an_error_and_can_watch_again(scenario: Scenario, deleted: bool) -> None:
    proxy = scenario.stack.enter_context(Proxy("upstream", "grpc-proxy", f"--endpoints={scenario.member.endpoint}"))
    go = scenario.go(proxy=proxy.endpoint)
    go.start("first", "watch", "created", user="alice", key="app/quiet")
    go.check("after the proxy has opened its stream with alice's token")
    bob = scenario.stack.enter_context(BlockingClient(proxy.endpoint, user="bob", password="bob"))
    with bob.watch(KEY) as watch:
        scenario.write()
        assert values(watch, 1) == ["v0"]
        if deleted:
            scenario.etcdctl("user delete alice")
        else:
            root = scenario.gateway("root")
            root.post(root.get_url("/auth/user/changepw"), json={"name": "alice", "password": "changed"})
        with pytest.raises(CompactedError) as canceled:
            watch.next(60)
    scenario.write()
    until(lambda: scenario.member.metric("etcd_debugging_mvcc_watch_stream_total") <= 1)
    with bob.watch(KEY, start_revision=canceled.value.compact_revision) as watch:
        assert values(watch, 1) == ["v1"]


def test_streams_end_on_every_transport_and_permitted_watches_continue(scenario: Scenario) -> None:
    scenario.etcdctl("user grant-role bob other")
    go = scenario.go(direct=scenario.member.endpoint, proxy=scenario.proxy.endpoint)
    go.start("lost", "watch", "created", user="bob", key=KEY)
    go.check("at the start")
    go.start("kept", "watch", "created", key="other/key", client_of="lost")
    go.check("with two watches on one stream")
    watch = scenario.watch("bob", scenario.member.endpoint)
    like_a_proxy = scenario.watch("bob", scenario.member.endpoint, prev_kv=True, progress_notify=True)
    flags = [f"--endpoints={scenario.member.endpoint}", "--user=bob:bob", "--prev-kv", "--progress-notify"]
    command = [*QUORATE_ETCDCTL, "watch", KEY, "--rev=1", *flags]
    etcdctl = scenario.stack.enter_context(Popen(command, env=environment(), stdout=PIPE, stderr=PIPE, text=True))
    scenario.stack.callback(etcdctl.kill)
    assert etcdctl.stdout.readline() == "PUT\n"
    gateway = scenario.gateway("bob")
    lines, sockets = [], []
    for path, body in (("watch", {"create_request": {"key": b64(KEY)}}), ("election/observe", {"name": b64("app")})):
        response = gateway.session.post(gateway.get_url(path), json=body, stream=True, timeout=60)
        lines.append(scenario.stack.enter_context(response).iter_lines())
        header = {"Authorization": gateway.session.headers["Authorization"]}
        socket = websocket.create_connection(f"ws://{scenario.member.endpoint}/v3/{path}", timeout=60, header=header)
        scenario.stack.callback(socket.shutdown)
        socket.send(json.dumps(body))
        sockets.append(socket)
        assert json.loads(socket.recv())["result"] == json.loads(next(lines[-1]))["result"]
    scenario.etcdctl(*["put unwatched x"] * 3, "compact 6")  # after the last revision that "kept" has seen
    scenario.etcdctl("user revoke-role bob app")
    stopped = {"error": {"code": errors.UNAVAILABLE, "message": errors.STOPPED.text}}
    for rest, socket in zip(lines, sockets, strict=True):
        assert [json.loads(line) for line in rest] == [json.loads(socket.recv())] == [stopped]
        assert int.from_bytes(socket.recv_frame().data) == websocket.STATUS_GOING_AWAY
    scenario.etcdctl("put other/key new")
    for each in (watch, like_a_proxy):
        with pytest.raises(PermissionDeniedError):
            each.next(60)
    assert DENIED in etcdctl.communicate(timeout=60)[1]
    go.better["lost"] = ["created", DENIED]  # the proxy ends the client's stream
    go.expect("lost", errors.COMPACTED.text)  # the Go client drops the reason of a cancellation
    go.expect("kept", "PUT new")
    go.check("after the lock-out")
    assert go.seen("proxy", "lost") == go.better["lost"]
