"""The members of the cluster under test, their state, and the operations on them."""

import json
import random
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import ExitStack, suppress
from typing import Any

import grpc

from quorate.proto import rpc_pb2 as pb
from tests.e2e.cluster.partition import CuttableCluster
from tests.e2e.crash.history import Record
from tests.e2e.crash.writers import RESPONSE_TIMEOUT_S, Client, Load, Writer
from tests.support.cluster import NO_RECONFIG_CHECK
from tests.support.oracle import Member, close_all
from tests.support.waiting import until

RECOVERY_S = 30.0
"""The time limit for electing a leader after any disturbance. It is generous, because the machine may be busy."""
SNAPSHOT_COUNTS = (3, 10, 30, 200, 5000)
CATCHUP_ENTRIES = (1, 10, 100)


class Fleet(CuttableCluster):
    """The cluster of a crash test. Its members get new random snapshot settings each time they start."""

    def __init__(self, kind: str, count: int, seed: int, election_ms: int = 1000, comparing: bool = False) -> None:
        """With `comparing`, members compare their data through autopilot, and one of them runs upstream etcd."""
        super().__init__([kind] * (count - 1) + ["3.7" if comparing and count > 1 else kind])
        self.comparing = comparing
        self.comparisons: Counter[str] = Counter()  # sums of the figures that leaders have logged
        self._log_offsets: dict[Member, int] = {}
        self.kind = kind
        self.rng = random.Random(seed)
        self.election_ms = election_ms
        self.ids: dict[str, int] = {}
        self.removed: list[Member] = []
        self.former: set[int] = set()
        self.record = Record()
        self._writers = 0

    def bootstrap(self) -> None:
        """Start all members of a new cluster, and record their IDs."""
        self.start_members(self.members)
        self.leader()
        self.record_new_ids()

    def record_new_ids(self) -> None:
        """Record the ID of each member that has none in `ids`."""
        for member in self.members:
            if member.name not in self.ids:
                self.ids[member.name] = int(self.id_of(member), 16)

    def close(self) -> None:
        """Kill all members, and remove their directories."""
        try:
            super().close()
        finally:
            close_all(self.removed)

    def halt(self) -> None:
        """Kill all members, but keep their directories."""
        with ExitStack() as stack:  # even if the check of a member's log fails
            for member in (*self.members, *self.removed):
                stack.callback(member.kill)

    def directories(self) -> dict[str, str]:
        """Return the directories that `halt` keeps, by name."""
        return {member.name: member.owned for member in self.members}

    def client(self, member: Member) -> Client:
        """Return a client of a member."""
        return Client(member.endpoint)

    def connect(self, rng: random.Random) -> Client:
        """Return a worker's client of a random current member."""
        return self.client(rng.choice([*self.members]))

    # -- Starting and checking member processes

    def start_members(self, members: Iterable[Member]) -> None:
        """Start members with new random snapshot settings, without waiting until they are ready."""
        for member in members:
            member.flags = [NO_RECONFIG_CHECK, f"--election-timeout={self.election_ms}"]
            member.flags.append(f"--heartbeat-interval={self.election_ms // 10}")
            if member.kind == self.kind:
                member.flags.append(f"--snapshot-count={self.rng.choice(SNAPSHOT_COUNTS)}")
                member.flags.append(f"--snapshot-catchup-entries={self.rng.choice(CATCHUP_ENTRIES)}")
            if self.comparing:
                member.env["ETCD_AUTOPILOT"] = "true"
            member.start(wait=False)

    def pause(self, timeouts: float) -> None:
        """Wait for a random time of at most `timeouts` election timeouts."""
        time.sleep(timeouts * self.election_ms / 1000 * self.rng.random())

    def check_running(self) -> None:
        """Assert that no current member has exited unexpectedly, or has logged an internal error."""
        for member in self.running():
            assert member.process is not None
            status = member.process.poll()
            member.errors.check(status)
            assert status is None, f"{member.name} has exited with {status}: {member.log_tail()}"

    def check_comparisons(self) -> None:
        """Assert that no comparison has found a difference since the last call, and count the comparisons."""
        for member in self.members:
            with open(member.log_path, "rb") as log:
                log.seek(self._log_offsets.get(member, 0))
                lines = [line for line in log if line.endswith(b"\n")]
            self._log_offsets[member] = self._log_offsets.get(member, 0) + sum(map(len, lines))
            for found in [json.loads(line) for line in lines if b"compared the members' data" in line]:
                assert found["different-pairs"] == 0, f"{member.name} has found a difference: {found}"
                self.comparisons.update(comparisons=1, attempts=found["attempts"], pairs=found["equal-pairs"])

    def raft_status(self, member: Member) -> Any:
        """Return a member's status, and fail early if any member has exited."""
        self.check_running()
        return self.call(member, "Maintenance/Status", pb.StatusRequest(), RESPONSE_TIMEOUT_S)

    def leader(self, timeout: float = RECOVERY_S) -> Member:
        """Wait until all running members report the same leader, and return that member."""
        if self.comparing:
            # etcd does not set its applied index when it installs a snapshot. If that is more than 5,000 entries
            # ahead, a new member refuses its own first proposal as "too many requests" until another entry arrives.
            with suppress(AssertionError):
                return super().leader(timeout / 3)
            self.write([member for member in self.running() if member.kind == self.kind], 5)
        return super().leader(timeout)

    def writer(self, members: list[Member], limit: int = sys.maxsize) -> Writer:
        """Return a writer that has its own key prefix, and sends its requests to `members`."""
        self._writers += 1
        name, seed = f"f{self._writers}-", self.rng.randrange(1 << 32)
        return Writer(name, lambda rng: self.client(rng.choice(members)), self.record, seed, limit)

    def write(self, members: list[Member], count: int) -> None:
        """Send `count` random requests to `members`, one at a time."""
        with Load([self.writer(members, count)]) as load:
            load.workers[0].join()

    # -- Membership changes

    def add(self, former: Member | None = None, learner: bool = False) -> Member:
        """Add a member without starting it. If `former` is given, reuse that member's peer URL."""
        needs_upstream = self.comparing and all(each.kind == self.kind for each in self.members)
        member = self._make("3.7" if needs_upstream else self.kind)
        if former is not None:
            member.peer_port, member.peer_listen_port = former.peer_port, former.peer_listen_port
        member.initial_cluster_state = "existing"

        def added(listed: list[pb.Member]) -> bool:
            for entry in listed:
                if member.peer_url in entry.peerURLs and entry.ID not in self.former:
                    self.ids[member.name] = entry.ID
            return member.name in self.ids

        self._change("MemberAdd", pb.MemberAddRequest(peerURLs=[member.peer_url], isLearner=learner), added)
        self.members.append(member)
        member.initial_cluster = self.initial_cluster()
        return member

    def promote(self, member: Member) -> None:
        """Promote a learner, and retry until it has caught up."""
        member_id = self.ids[member.name]
        voter = pb.MemberPromoteRequest(ID=member_id)
        self._change("MemberPromote", voter, lambda listed: any(member_id == m.ID and not m.isLearner for m in listed))

    def remove(self, member: Member) -> None:
        """Remove a member from the cluster without stopping its process."""
        member_id = self.ids.pop(member.name)
        self.members.remove(member)
        self.removed.append(member)
        self.former.add(member_id)
        self._change(
            "MemberRemove", pb.MemberRemoveRequest(ID=member_id), lambda listed: all(member_id != m.ID for m in listed)
        )

    def wait_for_exit(self, member: Member) -> None:
        """Wait until a removed member exits, and check that its exit status is 0."""
        process = member.process
        if process is not None:
            until(lambda: process.poll() is not None, RECOVERY_S)
            assert member.stop() == 0, f"{member.name} was removed: {member.log_tail()}"
        self.removed.remove(member)
        member.close()

    def _change(self, method: str, request: Any, done: Callable[[list[pb.Member]], bool]) -> None:
        """Retry a membership change on each member in turn, until a member list shows the change.

        A response may be lost, or the change may be rejected temporarily. The list is read without quorum, because
        adding a member can cost the cluster its quorum until that member starts. The list has only committed changes.
        """
        deadline = time.monotonic() + RECOVERY_S
        refusals: set[str] = set()
        while time.monotonic() < deadline:
            for member in self.members:
                try:
                    with self.client(member) as client:
                        if done(client.call("Cluster/MemberList", pb.MemberListRequest()).members):
                            return
                        if done(client.call(f"Cluster/{method}", request).members):
                            return
                except grpc.RpcError as error:
                    refusals.add(f"{member.name}: {error.details()}")
            time.sleep(0.05)
        logs = "\n".join(member.log_tail(1500) for member in self.members)
        raise AssertionError(f"{method} {request}: {refusals}\n{logs}")
