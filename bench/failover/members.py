"""A cluster with the settings of deploy/, with or without TLS, in which one member can run another executable."""

import os
import shutil
from pathlib import Path
from unittest import mock

from bench.kubernetes.processes import BenchmarkError, Generator
from bench.settings import tuned
from quorate.proto.rpc_pb2 import MemberAddRequest, MoveLeaderRequest, RangeRequest
from tests.e2e.cluster.partition import Network
from tests.support.certificates import Authority
from tests.support.cluster import Cluster
from tests.support.oracle import Member
from tests.support.tls_members import TlsCluster

FLAGS = ("--auto-compaction-retention=1h",)
DISTANT_FLAGS = ("--heartbeat-interval=300", "--election-timeout=3000")


class Deployment:
    """The members, and the load that connects to them.

    `other` is "upstream" or the path of a Quorate executable. If it is set, the first member runs that server.
    """

    def __init__(self, folder: Path, load: Path, kinds: list[str], tls: bool, other: str | None) -> None:
        self.other = other
        self._proxies: Network | None = None
        self.load_command = [str(load)]
        if other == "upstream":
            kinds = [other, *kinds[1:]]
        if tls:
            authority = Authority(folder / "certs")
            pair = authority.issue("bench", "bench")
            self.cluster: Cluster = TlsCluster(kinds, authority, pair, pair, [*FLAGS])
            self.load_command += [f"-cacert={authority.cert}", f"-cert={pair.cert}", f"-key={pair.key}"]
        else:
            self.cluster = Cluster(kinds, [*FLAGS])
        self.members = self.cluster.members
        self.ids: dict[Member, int] = {}
        # The members that start another Quorate build than the one of QUORATE_ETCD.
        self.executables = {self.members[0]: other} if other and other != "upstream" else {}
        for member in self.members:
            # If a process group with a stopped process becomes orphaned, all of its processes get SIGHUP.
            member.launcher = ["setsid"]

    def make_distant(self) -> None:
        """Before the start, give the members long timeouts, and put a proxy in front of each peer port."""
        self._proxies = Network()
        for member in self.members:
            member.flags = [*member.flags, *DISTANT_FLAGS]
            self._proxies.add_proxy(member)

    def start(self) -> None:
        if self.other:
            # Automatic membership forms a new cluster only if all members have it, so a mixed cluster enables it later.
            for member in self.members:
                self.launch(member)
            self.cluster.wait_healthy()
        for member in self.members:
            member.stop()
            self.launch(tuned(member))
        self.cluster.wait_healthy()
        self.ids = {member: self.cluster.raft_status(member).header.member_id for member in self.members}

    def launch(self, member: Member) -> None:
        """Start a member's process, and do not wait for it."""
        build = {"QUORATE_ETCD": self.executables[member], "QUORATE_PATH": ""} if member in self.executables else {}
        with mock.patch.dict(os.environ, build):
            member.start(wait=False)

    def add_again(self, member: Member, through: Member) -> None:
        """Empty a removed member, and add it with a new ID."""
        member.kill()
        shutil.rmtree(member.data_dir)
        added = self.cluster.call(through, "Cluster/MemberAdd", MemberAddRequest(peerURLs=[member.peer_url]))
        self.ids[member] = added.member.ID
        for other in self.cluster.running():  # the new member may ask any of them for the member list
            other.wait_healthy()
        member.initial_cluster_state = "existing"
        self.launch(member)

    def close(self) -> None:
        try:
            self.cluster.close()
        finally:
            if self._proxies is not None:
                self._proxies.close()

    def load(self, prefix: str, members: list[Member]) -> Generator:
        """Start clients that write keys with this prefix through these members."""
        return Generator([*self.load_command, f"-prefix={prefix}", *(member.url for member in members)])

    def move_leader(self, leader: Member, target: Member) -> None:
        if target is not leader:
            self.cluster.call(leader, "Maintenance/MoveLeader", MoveLeaderRequest(targetID=self.ids[target]))
            if self.cluster.leader() is not target:
                raise BenchmarkError(f"failed to move the leadership from {leader.name} to {target.name}")

    def versions(self, member: Member, prefix: str) -> dict[str, int]:
        """Return the version of each key with this prefix, from a linearizable read on this member."""
        request = RangeRequest(key=prefix.encode(), range_end=prefix.encode() + b"\xff")
        return {pair.key.decode(): pair.version for pair in self.cluster.call(member, "KV/Range", request).kvs}
