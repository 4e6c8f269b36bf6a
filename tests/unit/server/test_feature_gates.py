"""The feature gates of etcd 3.7 that change how a member behaves with an apply backlog."""

from functools import partial

from quorate.errors import TOO_MANY_REQUESTS, RpcError
from quorate.proto.rpc_pb2 import LeaseRevokeRequest, PutRequest
from quorate.sched.limits import APPLY_BACKLOG
from quorate.server.shared.config import ServerConfig
from quorate.server.shared.entry import PUT
from tests.support.node import Answer, Node


def renewals(node: Node, lease_id: int) -> list[tuple[int, RpcError | None]]:
    """Renew a lease while one committed entry is unapplied, and return the immediate responses."""
    outcomes: list[tuple[int, RpcError | None]] = []
    node.server.raft.committed_index += 1
    node.server.leasing.renew(lease_id, lambda ttl, error: outcomes.append((ttl, error)))
    found = list(outcomes)
    node.server.raft.committed_index -= 1
    node.loop.run_until(lambda: bool(outcomes))
    return found


def test_fast_lease_keep_alive_renews_a_known_lease_despite_apply_backlog() -> None:
    node = Node().start()
    node.grant(5, 100)
    assert renewals(node, 5) == [(100, None)]
    # The renewal of unknown lease 6 gets no response yet, because an unapplied entry might grant that lease.
    assert renewals(node, 6) == []
    gate_off = Node(config=ServerConfig(fast_lease_keep_alive=False)).start()
    gate_off.grant(5, 100)
    assert renewals(gate_off, 5) == []


def refused(node: Node) -> list[bool]:
    """Send a put and a lease revocation during a long apply backlog, and return whether each was rejected."""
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


def test_priority_request_gate_accepts_lease_revocations_under_overload() -> None:
    for priority, wanted in ((False, [True, True]), (True, [True, False])):
        node = Node(config=ServerConfig(priority_request=priority)).start()
        node.grant(5, 100)
        assert refused(node) == wanted
