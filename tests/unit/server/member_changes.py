"""Changes the membership of a simulated member."""

from quorate.errors import RpcError
from tests.support.fakes.loop import SECOND
from tests.support.node import Node


def change_members(node: Node) -> tuple[int, int]:
    """Add a learner, remove it, and add another one at the same URL."""
    ids = []
    for _ in range(2):
        found: list[object] = []
        node.server.members.add(["http://x:1"], True, lambda member, error, found=found: found.extend([member, error]))
        node.loop.run_until(lambda found=found: bool(found))
        assert found[1] is None
        ids.append(found[0].id)  # type: ignore[attr-defined]
        if len(ids) == 1:
            node.loop.advance(SECOND)
            outcomes: list[object] = []
            node.server.members.remove(ids[0], outcomes.append)
            node.loop.run_until(lambda outcomes=outcomes: bool(outcomes))
            assert outcomes == [None]
    return ids[0], ids[1]


def raft_members(node: Node) -> tuple[list[int], list[int]]:
    """Return the IDs of the voters and of the learners in the member's Raft configuration."""
    state = node.server.applier.membership.conf_state
    return state.voters, state.learners


def add_learner(node: Node, url: str) -> RpcError | None:
    outcomes: list[RpcError | None] = []
    node.server.members.add([url], True, lambda _, error: outcomes.append(error))
    node.loop.run_until(lambda: bool(outcomes))
    return outcomes[0]
