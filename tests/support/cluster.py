"""Clusters of Quorate and upstream etcd processes, in any mix, on their own loopback ports."""

import json
import re
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import grpc

from quorate.proto.rpc_pb2 import HashKVRequest, MemberListRequest, PutRequest, StatusRequest
from tests.support.oracle import Member, close_all
from tests.support.rpc import unary
from tests.support.waiting import until

NOWHERE = "--advertise-client-urls=http://127.0.0.1:1"  # makes members advertise an unreachable client URL
# Without this flag, membership changes are rejected until the members have been connected for 5 s.
NO_RECONFIG_CHECK = "--strict-reconfig-check=false"
QUICK_RECONNECT = [
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 200),
    ("grpc.use_local_subchannel_pool", 1),
]


class CommandError(Exception):
    """An etcdctl command or a gRPC call failed."""


class Cluster:
    """A cluster of member processes, named m1, m2, ... in order of creation."""

    member_class = Member

    def __init__(self, kinds: list[str], flags: list[str] | None = None) -> None:
        self.flags = flags or []
        self.members: list[Member] = []
        self._count = 0
        for kind in kinds:
            self.members.append(self._make(kind))
        for member in self.members:
            member.initial_cluster = self.initial_cluster()

    def _make(self, kind: str) -> Member:
        self._count += 1
        return self.member_class(kind, flags=[*self.flags], name=f"m{self._count}")

    def initial_cluster(self) -> str:
        return ",".join(f"{member.name}={member.peer_url}" for member in self.members)

    def start(self) -> Cluster:
        for member in self.members:
            member.start(wait=False)
        self.wait_healthy()
        return self

    def wait_healthy(self) -> None:
        """Wait until each member passes a linearizable read, and so has applied all earlier writes."""
        for member in self.members:
            member.wait_healthy()

    def close(self) -> None:
        close_all(self.members)

    # -- Operations on the cluster

    def ctl(self, member: Member, *args: str, timeout: float = 30) -> str:
        done = member.etcdctl(*args, timeout=timeout)
        if done.returncode:
            raise CommandError(done.stderr.strip() or done.stdout.strip())
        return done.stdout

    def ctl_json(self, member: Member, *args: str) -> Any:
        return json.loads(self.ctl(member, "-w", "json", *args))

    def retry(self, member: Member, *args: str, timeout: float = 60) -> str:
        """Retry an etcdctl command until it succeeds, for example during an election."""
        deadline = time.monotonic() + timeout
        while True:
            try:
                return self.ctl(member, *args)
            except CommandError as error:
                if time.monotonic() > deadline:
                    raise AssertionError(f"{args}: {error}\n{member.log_tail()}") from None
                time.sleep(0.2)

    def call(self, member: Member, method: str, request: Any, timeout: float = 30) -> Any:
        """Make a gRPC call, which is much cheaper than running etcdctl. Retry while the member is unavailable."""
        deadline = time.monotonic() + timeout
        while True:
            try:
                with self.channel(member) as channel:
                    return unary(channel, method)(request, timeout=timeout)
            except grpc.RpcError as error:
                if error.code() != grpc.StatusCode.UNAVAILABLE or time.monotonic() > deadline:
                    raise CommandError(f"{method} on {member.name}: {error.details()}") from None
            time.sleep(0.05)

    def id_of(self, member: Member) -> str:
        listed = self.call(self.running()[0], "Cluster/MemberList", MemberListRequest(linearizable=True)).members
        for entry in listed:
            if member.peer_url in entry.peerURLs:
                return f"{entry.ID:x}"
        raise AssertionError(f"{member.name} is not in {listed}")

    def running(self) -> list[Member]:
        return [member for member in self.members if member.process is not None]

    def join(self, kind: str, *flags: str) -> Member:
        """Run `member add`, and start the new member."""
        return self.add(kind, *flags).start()

    def add(self, kind: str, *flags: str) -> Member:
        """Run `member add`, and return the new member, which has --initial-cluster-state=existing."""
        member = self._make(kind)
        self.retry(self.running()[0], "member", "add", member.name, f"--peer-urls={member.peer_url}", *flags)
        self.members.append(member)
        member.initial_cluster = self.initial_cluster()
        member.initial_cluster_state = "existing"
        return member

    def leave(self, member: Member) -> None:
        """Run `member remove`, and wait until the remaining members have a leader."""
        member_id = self.id_of(member)
        others = [other for other in self.running() if other is not member]
        self.retry(others[0], "member", "remove", member_id)
        self.members.remove(member)
        self.leader()

    def move_leader(self, member: Member) -> None:
        """Make `member` the leader."""
        if (leader := self.leader()) is not member:
            self.ctl(leader, "move-leader", self.id_of(member))
            assert self.leader() is member

    def channel(self, member: Member) -> grpc.Channel:
        return grpc.insecure_channel(member.endpoint, QUICK_RECONNECT)

    def puts(self, member: Member, keys: list[str], value: str = "x") -> None:
        """Put keys over gRPC, with one Raft entry for each key."""
        with self.channel(member) as channel:
            put = unary(channel, "KV/Put")
            for key in keys:
                put(PutRequest(key=key.encode(), value=value.encode()), timeout=10)

    # -- Queries of the cluster's state

    def status(self, member: Member) -> dict[str, Any]:
        status: dict[str, Any] = self.ctl_json(member, "endpoint", "status")[0]["Status"]
        return status

    def raft_status(self, member: Member) -> Any:
        return self.call(member, "Maintenance/Status", StatusRequest())

    def leader(self, timeout: float = 15) -> Member:
        """Wait until all running members report the same leader, and return that member."""
        deadline = time.monotonic() + timeout
        while time.monotonic() < deadline:
            try:
                found = [self.raft_status(member) for member in self.running()]
            except CommandError:
                found = []
            leaders = {status.leader for status in found}
            if len(leaders) == 1 and 0 not in leaders:
                for member, status in zip(self.running(), found, strict=True):
                    if status.header.member_id in leaders:
                        return member
            time.sleep(0.1)
        raise AssertionError("no leader: " + "\n".join(member.log_tail(1500) for member in self.running()))

    def followers(self) -> list[Member]:
        leader = self.leader()
        return [member for member in self.running() if member is not leader]

    def hashes(self) -> dict[str, tuple[int, int]]:
        """Return the revision and key-value hash (HashKV) of each running member."""
        found = {}
        for member in self.running():
            got = self.call(member, "Maintenance/HashKV", HashKVRequest())
            found[member.name] = (got.header.revision, got.hash)
        return found

    def agree(self, timeout: float = 15) -> int:
        """Wait until all members have the same hash at the same revision; return the revision."""

        def revision() -> int:
            found = set(self.hashes().values())
            return found.pop()[0] if len(found) == 1 else 0

        return until(revision, timeout, lambda: f"members differ: {self.hashes()}")


def metric_sum(member: Member, name: str, **labels: str) -> float:
    """Return the sum of all series of the metric `name` that have the given labels.

    Only the lines of this metric are parsed, so the function is fast enough for polling.
    """
    series = re.findall(rf"\n{name}(\{{.*\}})? (\S+)", member.get("/metrics").decode())
    wanted = [f'{label}="{text}"' for label, text in labels.items()]
    return sum(float(number) for found, number in series if all(each in found for each in wanted))


def peer_get(member: Member, path: str, headers: dict[str, str] | None = None) -> tuple[int, dict[str, str], bytes]:
    """Send an HTTP GET to a member's peer port, and return the status, headers and body."""
    request = urllib.request.Request(member.peer_url + path, headers=headers or {})
    try:
        with urllib.request.urlopen(request, timeout=5) as response:
            return response.status, dict(response.headers), response.read()
    except urllib.error.HTTPError as error:
        return error.code, dict(error.headers), error.read()


@contextmanager
def cluster(kinds: list[str], flags: list[str] | None = None) -> Iterator[Cluster]:
    made = Cluster(kinds, flags)
    try:
        yield made.start()
    finally:
        made.close()
