"""Who leads the cluster, as raft has last told, and what follows for this member.

A leader's state is complete once an entry of its own term is applied here (`term_begun`): before that it may lack what
the leader before has answered. A sole voter then needs nobody's word for its reads (`reads_at_once`).
"""

from __future__ import annotations

from quorate.errors import RpcError
from quorate.raft.core import LEADER
from quorate.raft.types import ConfState
from quorate.server.shared.parts import ServerParts
from quorate.server.shared.timeouts import Timeouts


class Leadership:
    """Public attributes are read-only for others."""

    def __init__(self, parts: ServerParts) -> None:
        config = parts.config
        self._loop = parts.loop
        self._log = parts.log
        self._node = parts.node
        self._member_id = parts.member_id
        self._ticks = parts.ticks
        self._timeouts = Timeouts(parts.member_id, config.election_ticks, config.tick_ns, parts.transport, parts.ticks)
        self._conf_state = ConfState()
        self._led_since_tick = 0  # when the present leader was elected
        self.term = 0
        self.leader = 0  # 0: nobody is known to lead
        self.leading = False
        self.committed_index = parts.raft_storage.snapshot().index
        self.sole_voter = False
        self.term_begun = False
        self.reads_at_once = False

    def leads_now(self) -> bool:
        """Tell whether we lead and raft agrees. It may know better while a sync is under way, which can take long."""
        raft = self._node.raft
        return self.leading and raft.role == LEADER and raft.term == self.term

    def late_error(self, start_tick: int) -> RpcError:
        """Return the error of a request that was made at a tick and takes too long."""
        members = [*self._conf_state.voters, *self._conf_state.learners]
        now_ns = self._loop.monotonic_ns()
        return self._timeouts.reason(start_tick, now_ns, self.leader, self._led_since_tick, members)

    def _follow(self, leader: int) -> None:
        """Take note of another leader, or none, and say so in the lines of raft's node.go, which operators look for."""
        who = f"raft.node: {self._member_id:x}"
        if leader == 0:
            text = f"{who} lost leader {self.leader:x} at term {self.term}"
        elif self.leader == 0:
            text = f"{who} elected leader {leader:x} at term {self.term}"
        else:
            text = f"{who} changed leader from {self.leader:x} to {leader:x} at term {self.term}"
        self._log.info("etcdserver/zap_raft.go", text, logger="raft")
        self.leader = leader
        self.leading = leader == self._member_id
        if leader != 0:
            self._led_since_tick = self._ticks.now

    def _configure(self, state: ConfState) -> None:
        """Take note of another configuration."""
        self._conf_state = state
        self.sole_voter = state.voters == [self._member_id] and not state.voters_outgoing
        self.reads_at_once = self.sole_voter and self.leading and self.term_begun
