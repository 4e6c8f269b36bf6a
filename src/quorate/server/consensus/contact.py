"""Decides whether this member can serve the calls that require a leader.

    situation                                                   new calls   open streams
    ----------------------------------------------------------  ----------  ------------
    it knows a leader                                           served      stay
    it has just lost its leader, and is connected to a quorum   served      stay
    it has no leader                                            refused     stay
    it has had no leader for three election timeouts            refused     end
    it hears a leader that does not respond to it (cut off)     refused     end

The second row hides a leadership transfer or a fast failover, during which every member is without a leader.

A follower whose messages do not arrive still gets heartbeats, but soon no entries, so its watches would be silent.
While streams require a leader, a follower that has no other reads therefore makes one in each election timeout. It is
cut off if no response arrives within the request timeout. Time that it spends waiting for its own disk does not count.
"""

from collections.abc import Callable
from typing import Final

from quorate.interfaces import Callback
from quorate.server.consensus.raft_loop import RaftLoop
from quorate.server.shared.components import ServerComponents
from quorate.server.shared.state import FILES_GONE

NO_LEADER_ELECTIONS: Final = 3


class LeaderContact:
    """Follows this member's contact with its leader. The services set the public attributes."""

    def __init__(self, components: ServerComponents, raft: RaftLoop, read: Callable[[Callback], None]) -> None:
        """`read` starts a linearizable read."""
        self.on_lost: Callable[[], None] | None = None  # ends the streams that require a leader
        self.is_required: Callable[[], bool] | None = None  # returns whether an open stream requires a leader
        self._components = components
        self._raft = raft
        self._read = read
        self._election_ticks = components.config.election_ticks
        self._cut_off_ticks = self._election_ticks + components.config.request_timeout_ticks
        self._expected_until_ns = 0
        self._leaderless_ticks = 0
        self._silent_ticks = 0  # since the leader last responded to a read
        self._responses = 0

    def has_leader(self) -> bool:
        """Return whether this member knows a leader, and is not cut off from it."""
        return self._raft.leader != 0 and self._silent_ticks < self._cut_off_ticks

    def is_leaderless(self) -> bool:
        """Return whether this member has had no leader for three election timeouts."""
        return self._leaderless_ticks >= NO_LEADER_ELECTIONS * self._election_ticks

    def expects_leader(self) -> bool:
        """Return whether this member has just lost its leader, and will probably have another in a moment."""
        components = self._components
        if components.loop.monotonic_ns() >= self._expected_until_ns:
            return False
        voters = [member.id for member in components.cluster.voters()]
        active = [each for each in voters if each == components.member_id or components.transport.active_since_ns(each)]
        return 2 * len(active) > len(voters)

    def leader_changed(self) -> None:
        components = self._components
        self._silent_ticks = 0
        self._expected_until_ns = components.loop.monotonic_ns() + components.config.election_ns // 2

    def tick(self) -> None:
        raft = self._raft
        # Raft itself learns of a new leader while a stalled disk holds up the Raft loop.
        if raft.leader == 0 and (self._components.state.phase == FILES_GONE or self._components.node.raft.lead == 0):
            self._count_leaderless()
            return
        self._leaderless_ticks = 0
        if raft.leading or raft.reads.responses != self._responses:
            self._responses = raft.reads.responses
            self._silent_ticks = 0
        elif not raft.waits_for_disk():
            self._count_silence()

    def _count_leaderless(self) -> None:
        self._leaderless_ticks += 1
        if self.is_leaderless() and self._leaderless_ticks % self._election_ticks == 0 and self.on_lost is not None:
            self.on_lost()

    def _count_silence(self) -> None:
        self._silent_ticks += 1
        if self._silent_ticks == self._election_ticks and (self.is_required is None or not self.is_required()):
            self._silent_ticks = 0
        elif self._silent_ticks % self._election_ticks == 0:
            self._read(lambda _error: None)
        if self._silent_ticks == self._cut_off_ticks:
            text = "the leader does not respond to this member; ending the streams that require a leader"
            advice = "check the network from this member to the leader"
            self._components.log.warn(
                "server/consensus/contact.py", text, leader=f"{self._raft.leader:x}", advice=advice
            )
            if self.on_lost is not None:
                self.on_lost()
