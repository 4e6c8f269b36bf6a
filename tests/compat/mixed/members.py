"""The processes of a mixed cluster, and calls to them that tell a refusal from an outage."""

import functools
import subprocess
import time
from contextlib import suppress
from typing import Any, NamedTuple

import grpc

from quorate.proto import rpc_pb2 as pb
from tests.support.cluster import QUICK_RECONNECT, Cluster
from tests.support.oracle import Member
from tests.support.rpc import Client, unary
from tests.support.waiting import PAUSE_S, until

OUTAGE_LIMIT_S = 120
OUTAGE_CODES = ("UNAVAILABLE", "DEADLINE_EXCEEDED", "CANCELLED")
# Upstream returns these errors of an election or an overload with other codes.
OUTAGE_TEXTS = ("proposal dropped", "not a primary lessor", "deadline exceeded", "timed out", "too many requests")


class Refusal(NamedTuple):
    """The error that a call has returned."""

    code: str
    text: str


def is_outage(outcome: object) -> bool:
    """Return whether a call failed for a reason other than its request. A write may still be applied after that."""
    return isinstance(outcome, Refusal) and (
        outcome.code in OUTAGE_CODES or any(text in outcome.text for text in OUTAGE_TEXTS)
    )


class Members:
    """One connection to each member of a running cluster."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.clients = {member: Client(member.endpoint, QUICK_RECONNECT) for member in cluster.members}
        self._stub = functools.cache(lambda member, method: unary(self.clients[member].channel, method))
        status = pb.AuthStatusRequest()
        self.ids = {member: self.ask(member, "Auth/AuthStatus", status).header.member_id for member in self.clients}

    def close(self) -> None:
        for client in self.clients.values():
            client.channel.close()

    def running(self, kind: str = "") -> list[Member]:
        """Return the running members, or only those of one kind."""
        return [member for member in self.cluster.running() if kind in ("", member.kind)]

    def send(self, member: Member, method: str, request: Any, token: str = "") -> Any:
        """Make one call. Returns the response or a `Refusal`."""
        try:
            return self._stub(member, method)(request, timeout=30, metadata=[("token", token)] if token else [])
        except grpc.RpcError as error:
            self.check_alive()
            return Refusal(error.code().name, error.details() or "")

    def ask(self, member: Member, method: str, request: Any, token: str = "") -> Any:
        """Like `send`, for a request that is safe to repeat. It is retried during an outage."""
        deadline_s = time.monotonic() + OUTAGE_LIMIT_S
        while is_outage(outcome := self.send(member, method, request, token)):
            assert time.monotonic() < deadline_s, f"{method} on {member.name}: {outcome}\n{member.log_tail()}"
            time.sleep(PAUSE_S)
        return outcome

    def check_alive(self) -> None:
        """Fail if a member has exited unexpectedly."""
        for member in self.running():
            assert member.process.poll() is None, f"{member.name} ({member.kind}) has exited:\n{member.log_tail()}"

    def leader(self) -> Member:
        """Wait until exactly one member is the leader. Unlike `Cluster.leader`, this needs no token."""

        def only_leader() -> Member | None:
            self.check_alive()
            with suppress(OSError):
                leaders = [member for member in self.running() if member.metric("etcd_server_is_leader")]
                return leaders[0] if len(leaders) == 1 else None

        return until(only_leader, OUTAGE_LIMIT_S, "no leader")

    def stop(self, member: Member, signal: int) -> None:
        """Stop a member, and wait until the others have a leader."""
        with suppress(subprocess.TimeoutExpired):  # the member has been killed instead
            member.stop(signal)
        self.leader()
