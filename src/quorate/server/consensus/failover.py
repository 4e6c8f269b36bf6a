"""Fast failover: an election without the election timeout, when the leader's streams end and its port refuses.

A voter that sees this forgets the leader, so that it grants pre-votes. The voters then campaign in turns, ordered by
ID. A pre-vote succeeds only if a quorum has lost the leader. Raft's election timer keeps running as the fallback.
A member's turns grow with its election timeout, so one with a much longer timeout than the others comes after them.

    state     event                                          action             next state
    --------  ---------------------------------------------  -----------------  ---------------------------
    (none)    the leader refuses, and `plan_turns` allows    forget the leader  waiting
    waiting   its turn, in the same term and with no leader  campaign           waiting; over after ROUNDS
    waiting   its turn, in a later term or with a leader                        over

The old leader may be alive behind a firewall, and still renew leases. A successor must extend leases for that (see
`Leasing.term_begun`). Upstream etcd does not, so no member forgets the leader if an upstream member could succeed it.
"""

from functools import partial
from typing import Final

from quorate.raft.types import NONE
from quorate.server.consensus.raft_loop import RaftLoop
from quorate.server.shared.components import ServerComponents
from quorate.server.shared.state import STOPPED

ROUNDS: Final = 3  # a voter ignores pre-votes until it has noticed the failure itself
DEFAULT_ELECTION_TICKS: Final = 10


class Turns:
    """One voter's turns to campaign after the leader of `term` has failed. It has no clock and does no I/O."""

    def __init__(self, term: int, first_ns: int, round_ns: int) -> None:
        self.wait_ns = first_ns  # until the next turn
        self._term = term
        self._round_ns = round_ns
        self._left = ROUNDS

    def take(self, term: int, leader: int) -> bool:
        """Return whether to campaign, now that `wait_ns` has passed. False is final."""
        if term != self._term or leader != NONE or self._left == 0:
            self._left = 0
            return False
        self._left -= 1
        self.wait_ns = self._round_ns
        return True


def plan_turns(member_id: int, leader: int, term: int, voters: list[int], tick_ns: int) -> Turns | None:
    """Return a member's turns, or None if it is no voter or the voters have no quorum without the leader."""
    candidates = sorted([voter for voter in voters if voter != leader])
    if member_id not in candidates or 2 * len(candidates) <= len(voters):
        return None
    notice_ns = tick_ns // 5  # for the other voters to notice the failure too
    turn_ns = tick_ns // 2
    return Turns(term, notice_ns + candidates.index(member_id) * turn_ns, len(candidates) * turn_ns)


class Failover:
    """Connects `Turns` to the transport, the clock and Raft."""

    def __init__(self, components: ServerComponents, raft: RaftLoop) -> None:
        self._loop = components.loop
        self._config = components.config
        self._cluster = components.cluster
        self._transport = components.transport
        self._node = components.node
        self._raft = raft
        self._state = components.state

    def refused(self, peer_id: int) -> None:
        """A peer's streams have ended, and it refuses new connections."""
        state = self._node.raft
        if peer_id != state.lead or not self._config.pre_vote or self._state.phase == STOPPED:
            return
        # Learners count, because this member may not have heard of a promotion yet.
        others = [member_id for member_id in self._cluster.members if member_id not in (state.id, peer_id)]
        if not all(self._transport.runs_quorate(member_id) for member_id in others):
            return
        tick_ns = max(self._config.tick_ns, self._config.election_ns // DEFAULT_ELECTION_TICKS)
        turns = plan_turns(state.id, peer_id, state.term, state.tracker.config.all_voters(), tick_ns)
        if turns is not None:
            self._node.forget_leader()
            self._raft.schedule()
            self._wait(turns)

    def _wait(self, turns: Turns) -> None:
        self._loop.later(turns.wait_ns, partial(self._take, turns))

    def _take(self, turns: Turns) -> None:
        state = self._node.raft
        if not self._state.is_stopping() and turns.take(state.term, state.lead):
            self._raft.campaign()
            self._wait(turns)
