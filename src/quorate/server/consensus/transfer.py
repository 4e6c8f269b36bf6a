"""Leadership transfer, on request (MoveLeader) or before the leader shuts down."""

from typing import Final

from quorate import errors
from quorate.errors import RpcError
from quorate.interfaces import Callback
from quorate.raft.types import NONE
from quorate.server.consensus.raft_loop import RaftLoop
from quorate.server.shared.components import ServerComponents

TRANSFER_TIMEOUT: Final = RpcError(errors.UNKNOWN, "etcdserver: request timed out, leader transfer took too long")


class Transfers:
    """The leadership transfers in progress. A transfer is complete when the target is seen as the leader."""

    def __init__(self, components: ServerComponents, raft: RaftLoop) -> None:
        self._loop = components.loop
        self._timeout_ns = components.config.request_timeout_ns
        self._cluster = components.cluster
        self._node = components.node
        self._transport = components.transport
        self._raft = raft
        self._waiting: list[tuple[int, int, Callback]] = []  # target, deadline, callback
        self._asked: set[int] = set()  # voters that were offered leadership during shutdown

    def move(self, target_id: int, then: Callback) -> None:
        """Transfer leadership to a voter. Calls back with NOT_LEADER, BAD_LEADER_TRANSFEREE, a timeout, or None."""
        member = self._cluster.member(target_id)
        if not self._raft.leading:
            then(errors.NOT_LEADER)
        elif member is None or member.is_learner:
            then(errors.BAD_LEADER_TRANSFEREE)
        elif target_id == self._cluster.local_id:
            then(None)
        else:
            self._waiting.append((target_id, self._loop.monotonic_ns() + self._timeout_ns, then))
            self._raft.transfer_leader(target_id)

    def settle(self) -> None:
        """Complete the requests whose target leads, or whose time is up."""
        if not self._waiting:
            return
        now_ns = self._loop.monotonic_ns()
        transfers, self._waiting = self._waiting, []
        for target_id, deadline_ns, then in transfers:
            if self._raft.leader == target_id:
                then(None)
            elif deadline_ns <= now_ns:
                then(TRANSFER_TIMEOUT)
            else:
                self._waiting.append((target_id, deadline_ns, then))

    def fail_all(self, error: RpcError) -> None:
        transfers, self._waiting = self._waiting, []
        for _, _, then in transfers:
            then(error)

    def hand_over(self) -> None:
        """Offer leadership to a voter before shutdown. `Server.stop` repeats this until another member leads.

        The connected voter with the longest log is tried first. Raft aborts a transfer after an election timeout, and
        the next voter is tried then.
        """
        if not self.needed():
            return
        status = self._node.status()
        progress = status.progress
        able = [member_id for member_id in self._others() if member_id in progress]
        if status.lead_transferee != NONE or not able:
            return
        new = [member_id for member_id in able if member_id not in self._asked]
        target_id = max(new or able, key=lambda member_id: progress[member_id].match)
        self._asked.add(target_id)
        self._raft.transfer_leader(target_id)

    def needed(self) -> bool:
        """Return whether this member leads and another voter could take over."""
        return self._raft.leading and bool(self._others())

    def _others(self) -> list[int]:
        """Return the other voters that are connected."""
        ids = [member.id for member in self._cluster.voters() if member.id != self._cluster.local_id]
        return [member_id for member_id in ids if self._transport.active_since_ns(member_id) != 0]
