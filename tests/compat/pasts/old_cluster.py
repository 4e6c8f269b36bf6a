"""A cluster of old etcd members, and what an operator can do to it."""

import time
import urllib.request
from contextlib import suppress
from typing import Any

import grpc

from quorate.proto import rpc_pb2 as pb
from tests.support.cluster import NO_RECONFIG_CHECK, QUICK_RECONNECT, Cluster, CommandError
from tests.support.oracle import LONG_TIMEOUT_FLAGS, Member, close_all, run, upstream_release
from tests.support.ports import free_port
from tests.support.rpc import Client, unary
from tests.support.waiting import until

VERSIONS = ("3.4", "3.5", "3.5.9", "3.5.37", "3.6")  # "3.5" is 3.5.1
ENABLE_V2 = "--enable-v2"
FLAGS = (NO_RECONFIG_CHECK, "--heartbeat-interval=50", "--election-timeout=500", "--bcrypt-cost=4")
PASSWORD = "secret"
_RETRIED = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.UNAUTHENTICATED)


def restore_flags(member: Member) -> list[str]:
    """Return the flags with which a restore creates the member's data directory."""
    flags = [f"--name={member.name}", f"--data-dir={member.data_dir}", f"--initial-cluster={member.initial_cluster}"]
    return [*flags, f"--initial-advertise-peer-urls={member.peer_url}"]


class _OldMember(Member):
    def get(self, path: str, timeout: float = 20) -> bytes:
        """On 3.4, replace /health by a read. It would leave a v2 request in the WAL, on which etcd 3.6 panics."""
        if (self.kind, path) != ("3.4", self.health_path):
            return super().get(path, timeout)
        try:
            with Client(self.endpoint, QUICK_RECONNECT) as client:
                client.call("KV/Range", pb.RangeRequest(key=b"health"), timeout)
        except grpc.RpcError as error:
            if "learner" not in error.details() and "user name is empty" not in error.details():
                return b""
        return b'"health":"true"'


class OldCluster(Cluster):
    """`members` and `learners` are what the operator has made, whatever the cluster lists."""

    member_class = _OldMember

    def __init__(self, version: str, size: int, flags: list[str] | None = None) -> None:
        super().__init__([version] * size, [*FLAGS, *(flags or [])])
        self.version = version
        self.learners: list[Member] = []
        self.has_auth = False
        self._former_ports: list[int] = []
        self.first_peer_ports = [member.peer_port for member in self.members]

    def voters(self) -> list[Member]:
        return [member for member in self.members if member not in self.learners]

    def call(self, member: Member, method: str, request: Any, timeout: float = 30) -> Any:
        """Make a gRPC call, as root if authentication is enabled. Retry during elections and restarts."""
        deadline = time.monotonic() + timeout
        while True:
            try:
                with self.channel(member) as channel:
                    return unary(channel, method)(request, timeout=3, metadata=self._login(channel))
            except grpc.RpcError as error:
                if error.code() not in _RETRIED or time.monotonic() > deadline:
                    raise CommandError(f"{method} on {member.name} ({member.kind}): {error.details()}") from None
            time.sleep(0.05)

    def _login(self, channel: grpc.Channel) -> list[tuple[str, str]]:
        if not self.has_auth:
            return []
        request = pb.AuthenticateRequest(name="root", password=PASSWORD)
        return [("token", unary(channel, "Auth/Authenticate")(request, timeout=3).token)]

    def ask(self, method: str, request: Any) -> Any:
        """Make a call to a running voter."""
        return self.call(next(each for each in self.voters() if each.process), method, request)

    def client_flags(self, *members: Member) -> list[str]:
        """Return the flags with which a command reaches these members."""
        user = [f"--user=root:{PASSWORD}"] if self.has_auth else []
        return [f"--endpoints={','.join(each.endpoint for each in members)}", *LONG_TIMEOUT_FLAGS, *user]

    def old_etcdctl(self, *words: str, api: int = 3) -> str:
        """Run the `etcdctl` of the cluster's version."""
        done = run(upstream_release(self.version, "etcdctl"), *words, env={"ETCDCTL_API": str(api)})
        if done.returncode:
            raise CommandError(f"etcdctl {' '.join(words)}: {done.stderr.strip()[-500:]}")
        return done.stdout

    def own_id(self, member: Member) -> int:
        with self.channel(member) as channel:  # a learner refuses logins, but responds to this without one
            try:
                return unary(channel, "Maintenance/Status")(pb.StatusRequest(), timeout=10).header.member_id
            except grpc.RpcError:
                listed = self.ask("Cluster/MemberList", pb.MemberListRequest()).members
                return next(each.ID for each in listed if member.url in each.clientURLs)

    def stop_all(self) -> None:
        for member in self.members:
            member.stop()

    def restart(self, member: Member, kind: str = "") -> None:
        """Restart a member, optionally with another program."""
        member.stop()
        member.kind = kind or member.kind
        member.start()

    # -- Members

    def add(self, is_learner: bool = False, reuses_url: bool = False) -> Member:
        """With `reuses_url`, the member gets the peer URL of a former member, if there is one."""
        member = self._make(self.version)
        free = [port for port in self._former_ports if all(port != each.peer_port for each in self.members)]
        member.peer_port = free[-1] if free and reuses_url else member.peer_port
        try:
            self.ask("Cluster/MemberAdd", pb.MemberAddRequest(peerURLs=[member.peer_url], isLearner=is_learner))
        finally:
            self.members.append(member)
        self.learners += [member] * is_learner
        member.initial_cluster, member.initial_cluster_state = self.initial_cluster(), "existing"
        for _ in range(3):  # a member that has not applied the addition yet makes the new one exit
            with suppress(RuntimeError):
                return member.start()
            time.sleep(0.3)
        return member.start()

    def promote(self, member: Member) -> bool:
        """Return False if etcd refuses, because `member update` has made it take the learner for a voter."""
        request, errors = pb.MemberPromoteRequest(ID=self.own_id(member)), []

        def is_answered() -> bool:
            errors.clear()
            try:
                self.ask("Cluster/MemberPromote", request)
            except CommandError as error:
                errors.append(str(error))
            return not any("in sync with leader" in each for each in errors)

        until(is_answered, why=errors)
        if not errors:
            self.learners.remove(member)
        return not errors

    def move(self, member: Member) -> None:
        """Give a member another peer URL."""
        port, member_id = free_port(), self.own_id(member)
        self.ask("Cluster/MemberUpdate", pb.MemberUpdateRequest(ID=member_id, peerURLs=[f"http://127.0.0.1:{port}"]))
        self.wait_healthy()
        member.stop()
        member.peer_port = port
        member.initial_cluster = self.initial_cluster()
        member.start()

    def remove(self, member: Member) -> None:
        request = pb.MemberRemoveRequest(ID=self.own_id(member))
        others = [each for each in self.voters() if each is not member]
        if member in self.voters() and self.leader() is member:
            self.call(member, "Maintenance/MoveLeader", pb.MoveLeaderRequest(targetID=self.own_id(others[0])))
        self.call(others[0], "Cluster/MemberRemove", request)
        self.wait_healthy_without(member)

    def wait_healthy_without(self, *gone: Member) -> None:
        """Forget some members, and wait for the others."""
        self.members = [each for each in self.members if each not in gone]
        self.learners = [each for each in self.learners if each not in gone]
        self._former_ports += [each.peer_port for each in gone]
        close_all(gone)
        self.wait_healthy()

    def leader(self, timeout: float = 15) -> Member:
        leader_id = until(lambda: self.ask("Maintenance/Status", pb.StatusRequest()).leader, timeout)
        return next(each for each in self.voters() if each.process and self.own_id(each) == leader_id)

    # -- The whole cluster

    def upgrade(self, version: str) -> None:
        self.version = version
        for member in self.members:
            self.restart(member, version)
        raised = f'"etcdcluster":"{version[:3]}.0"'.encode()
        with suppress(AssertionError):  # former members that the database still lists can prevent this
            until(lambda: all(raised in each.get("/version") for each in self.members), 8)

    def restore(self, tool: str, peer_ports: list[int], token: str = "etcd-cluster") -> None:
        """Replace the cluster by one that the tools of the version `tool` restore. Port 0 stands for a new one."""
        source = self.voters()[0]
        path = f"{source.owned}/snapshot.db"
        self.old_etcdctl(*self.client_flags(source), "snapshot", "save", path)
        name = "etcdctl" if tool == "3.4" else "etcdutl"
        command = [upstream_release(tool, name), "snapshot", "restore", path, f"--initial-cluster-token={token}"]
        self.replace_all(self.version, peer_ports, command)

    def replace_all(self, kind: str, peer_ports: list[int], restore: list[str]) -> None:
        """Replace all members by new ones, whose data directories the command `restore` creates."""
        old, self.members, self.learners = self.members, [self._make(kind) for _ in peer_ports], []
        try:
            for member, port in zip(self.members, peer_ports, strict=True):
                member.peer_port = port or member.peer_port
            for member in self.members:
                member.initial_cluster = self.initial_cluster()
                done = run(*restore, *restore_flags(member), env={"ETCDCTL_API": "3"})
                assert done.returncode == 0, done.stderr
        finally:
            close_all(old)
        self.start()

    def force_new_cluster(self, survivor: Member) -> None:
        learner_ids = [self.own_id(each) for each in self.learners]
        self.wait_healthy()
        for member in self.members:
            member.kill()
        survivor.flags.append("--force-new-cluster")
        survivor.start(wait=False)
        survivor.flags.pop()
        self.wait_healthy_without(*[each for each in self.members if each is not survivor])
        for listed in self.ask("Cluster/MemberList", pb.MemberListRequest()).members:
            if listed.ID in learner_ids:  # before 3.5.25, learners stay
                self.ask("Cluster/MemberRemove", pb.MemberRemoveRequest(ID=listed.ID))

    def enable_auth(self) -> None:
        self.ask("Auth/UserAdd", pb.AuthUserAddRequest(name="root", password=PASSWORD))
        self.ask("Auth/RoleAdd", pb.AuthRoleAddRequest(name="root"))
        self.ask("Auth/UserGrantRole", pb.AuthUserGrantRoleRequest(user="root", role="root"))
        self.ask("Auth/AuthEnable", pb.AuthEnableRequest())
        self.has_auth = True
        self.wait_healthy()

    # -- The v2 API, which needs ENABLE_V2

    def put_v2(self, key: str, exists: bool = False) -> None:
        """Set a key. An update of one that `exists` keeps its create index."""
        url = f"{self.voters()[0].url}/v2/keys{key}{'?prevExist=true' if exists else ''}"
        urllib.request.urlopen(urllib.request.Request(url, b"value=v2", method="PUT"), timeout=10).close()

    def convert(self) -> None:
        """Convert the v2 keys with `etcdctl migrate`. The cluster must run 3.4."""
        self.wait_healthy()
        self.stop_all()
        for member in self.members:
            self.old_etcdctl("migrate", f"--data-dir={member.data_dir}")
        self.start()
