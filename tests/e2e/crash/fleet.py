"""The members of the cluster under test, their state, and the operations on them."""

from __future__ import annotations

import random
import sys
import time
from collections.abc import Callable, Iterable
from typing import Any

import grpc

from quorate.proto import rpc_pb2 as pb
from tests.e2e.cluster.harness import CommandError
from tests.e2e.cluster.partition import CuttableCluster
from tests.e2e.crash.history import Record
from tests.e2e.crash.writers import Client, Load, Writer
from tests.support.oracle import Member
from tests.support.waiting import until

ELECTION_S = 1.0
RECOVERY_S = 30 * ELECTION_S
"""Within this there is a leader that all know, whatever was done; generous, for machines that do other work, too."""
SNAPSHOT_COUNTS = (3, 10, 30, 200, 5000)
CATCHUP_ENTRIES = (1, 10, 100)


class Fleet(CuttableCluster):
    """A cluster whose members start with other settings each time; `members` and `ids` say who belongs to it."""

    def __init__(self, kind: str, count: int, rng: random.Random) -> None:
        super().__init__([kind] * count)
        self.kind = kind
        self.rng = rng
        self.ids: dict[str, int] = {}
        self.removed: list[Member] = []
        self.former: set[int] = set()
        self.record = Record()
        self._writers = 0

    def begin(self) -> None:
        """Start all members of a new cluster and learn their ids."""
        self.revive(self.members)
        self.leader()
        with Client(self.members[0].endpoint) as client:
            listed = client.call("Cluster/MemberList", pb.MemberListRequest()).members
        for member in self.members:
            self.ids[member.name] = next(entry.ID for entry in listed if member.peer_url in entry.peerURLs)

    def close(self) -> None:
        """End all processes and remove their folders."""
        super().close()
        for member in self.removed:
            member.close()

    def halt(self) -> None:
        """End all processes and leave their folders."""
        for member in (*self.members, *self.removed):
            member.kill()

    def endpoints(self) -> list[str]:
        """Return where clients may turn to."""
        return [member.endpoint for member in self.members]

    # -- Processes

    def revive(self, members: Iterable[Member]) -> None:
        """Start these, each with limits for its log that are drawn anew, and do not wait for them."""
        for member in members:
            member.flags = ["--strict-reconfig-check=false"]
            if member.kind == self.kind:
                member.flags.append(f"--snapshot-count={self.rng.choice(SNAPSHOT_COUNTS)}")
                member.flags.append(f"--snapshot-catchup-entries={self.rng.choice(CATCHUP_ENTRIES)}")
            member.start(wait=False)

    def pause(self, longest_s: float) -> None:
        """Wait for a random time."""
        time.sleep(longest_s * self.rng.random())

    def check_running(self) -> None:
        """Nobody has ended who was not removed."""
        for member in self.running():
            assert member.process is not None
            status = member.process.poll()
            assert status is None, f"{member.name} has ended with {status}: {member.log_tail()}"

    def status(self, member: Member) -> dict[str, Any]:
        """Return who leads, as this member sees it."""
        self.check_running()
        try:
            with Client(member.endpoint) as client:
                answer = client.call("Maintenance/Status", pb.StatusRequest())
        except grpc.RpcError as error:
            raise CommandError(str(error)) from None
        return {"leader": answer.leader, "header": {"member_id": answer.header.member_id}}

    def leader(self, timeout: float = RECOVERY_S) -> Member:
        """Return the member that leads, once all agree on it."""
        return super().leader(timeout)

    def writer(self, members: list[Member], limit: int = sys.maxsize) -> Writer:
        """Return one that writes at any of these members, with keys of its own."""
        self._writers += 1
        endpoints = [member.endpoint for member in members]
        name = f"f{self._writers}-"
        return Writer(name, lambda: endpoints, self.record, self.rng.randrange(1 << 32), limit)

    def write(self, members: list[Member], count: int) -> None:
        """Write so many times at these members, one after the other."""
        with Load([self.writer(members, count)]) as load:
            load.workers[0].join()

    # -- Membership

    def add(self, former: Member | None = None, learner: bool = False) -> Member:
        """Tell the cluster of a new member, at a peer URL of its own or at that of a former one; it is not started."""
        member = self._make(self.kind)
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
        """Make a voter of a learner, once it has caught up."""
        own = self.ids[member.name]
        voter = pb.MemberPromoteRequest(ID=own)
        self._change("MemberPromote", voter, lambda listed: any(own == m.ID and not m.isLearner for m in listed))

    def remove(self, member: Member) -> None:
        """Take a member out of the cluster; its process must find out by itself."""
        own = self.ids.pop(member.name)
        self.members.remove(member)
        self.removed.append(member)
        self.former.add(own)
        self._change("MemberRemove", pb.MemberRemoveRequest(ID=own), lambda listed: all(own != m.ID for m in listed))

    def see_off(self, member: Member) -> None:
        """Wait until a removed member has ended, as one does that knows it."""
        process = member.process
        if process is not None:
            until(lambda: process.poll() is not None, RECOVERY_S)
            assert member.stop() == 0, f"{member.name} was removed: {member.log_tail()}"
        self.removed.remove(member)
        member.close()

    def _change(self, method: str, request: Any, done: Callable[[list[pb.Member]], bool]) -> None:
        """Ask one member after the other until a list shows the change: an answer may be lost, or be a refusal for now.

        A member's own list will do, for it has only what is committed; a new member may cost the cluster its quorum
        until it is started.
        """
        deadline = time.monotonic() + RECOVERY_S
        refusals: set[str] = set()
        while time.monotonic() < deadline:
            for member in self.members:
                try:
                    with Client(member.endpoint) as client:
                        if done(client.call("Cluster/MemberList", pb.MemberListRequest()).members):
                            return
                        if done(client.call(f"Cluster/{method}", request).members):
                            return
                except grpc.RpcError as error:
                    refusals.add(f"{member.name}: {error.details()}")
            time.sleep(0.05)
        logs = "\n".join(member.log_tail(1500) for member in self.members)
        raise AssertionError(f"{method} {request}: {refusals}\n{logs}")
