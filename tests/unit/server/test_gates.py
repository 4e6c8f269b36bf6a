"""The feature gates of 3.7 that change what a loaded member does."""

from __future__ import annotations

from functools import partial

from quorate.errors import TOO_MANY_REQUESTS, RpcError
from quorate.proto.rpc_pb2 import LeaseRevokeRequest, PutRequest
from quorate.sched.limits import APPLY_BACKLOG
from quorate.server.shared.config import ServerConfig
from quorate.server.shared.entry import PUT
from tests.unit.server.world import Answer, Node


def renewals(node: Node, lease_id: int) -> list[tuple[int, RpcError | None]]:
    """Renew a lease while one committed entry waits to be applied, and return what was answered at once."""
    outcomes: list[tuple[int, RpcError | None]] = []
    node.server.raft.committed_index += 1
    node.server.leasing.renew(lease_id, lambda ttl, error: outcomes.append((ttl, error)))
    found = list(outcomes)
    node.server.raft.committed_index -= 1
    node.loop.run_until(lambda: bool(outcomes))
    return found


def test_a_known_lease_is_renewed_before_everything_is_applied() -> None:
    node = Node().start()
    node.grant(5, 100)
    assert renewals(node, 5) == [(100, None)]
    assert renewals(node, 6) == []  # its grant may be among what waits
    patient = Node(config=ServerConfig(fast_lease_keep_alive=False)).start()
    patient.grant(5, 100)
    assert renewals(patient, 5) == []


def refused(node: Node) -> list[bool]:
    """Put a key and revoke a lease behind a long backlog; tell which of both was refused."""
    found = []
    node.server.raft.committed_index += APPLY_BACKLOG + 1
    for method, request in (
        (partial(node.server.proposer.submit, PUT), PutRequest(key=b"k")),
        (node.server.leasing.revoke, LeaseRevokeRequest(ID=5)),
    ):
        answer = Answer()
        method(request, request.SerializeToString(), answer)  # type: ignore[operator]
        found.append(answer.error is TOO_MANY_REQUESTS)
    return found


def test_revocations_are_taken_when_other_requests_are_refused() -> None:
    for priority, wanted in ((False, [True, True]), (True, [True, False])):
        node = Node(config=ServerConfig(priority_request=priority)).start()
        node.grant(5, 100)
        assert refused(node) == wanted
