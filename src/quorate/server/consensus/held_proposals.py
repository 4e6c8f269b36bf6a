"""Keeps the forwarded proposals that this leader's Raft would drop, because no sender could prove that they are lost.

- During a leadership transfer. If it succeeds, they die with the term, and their senders repeat the marked ones
  (`apply.proposals`). If it is aborted, the leader appends them after all.
- While too many bytes wait to be applied. A follower's window opens when that follower applies, so followers can outrun
  a leader whose database is slow. Holding their proposals keeps their windows closed.

They are released all together, and the leader's own writes wait for that. So no write overtakes a held one, whose
client may have given up, and each member gets its turn.
"""

from quorate.raft.core import LEADER, Raft
from quorate.raft.log import entries_size
from quorate.raft.types import NONE, Message
from quorate.sched.budget import Budget


class HeldProposals:
    """The forwarded proposals that wait, oldest first."""

    def __init__(self, raft: Raft, budget: Budget) -> None:
        """Of Raft's limit on unapplied entries, the size of `budget` is left for this member's writes."""
        self.messages: list[Message] = []
        self._raft = raft
        self._budget = budget
        self._limit = raft.config.max_uncommitted_size - budget.limit  # of the unapplied bytes, and of the held ones
        self._term = 0  # in which the first of them arrived
        self._bytes = 0

    def hold(self, message: Message) -> bool:
        """Keep a proposal if it must wait and the limit allows it. Return whether it was kept."""
        size = entries_size(message.entries)
        if not self.messages:
            if self._can_append(size):
                return False
            self._term = self._raft.term
        elif self._bytes >= self._limit:
            if not self._can_append(size):
                self._budget.note_rejection(f"member {message.frm:x}", count=len(message.entries))
            return False
        self.messages.append(message)
        self._bytes += size
        return True

    def due(self) -> bool:
        """Return whether it is time to call `release`."""
        return bool(self.messages) and (not self._leads() or self._can_append(self._bytes))

    def release(self) -> list[Message]:
        """Stop holding the proposals, and return those to append."""
        messages, self.messages, self._bytes = self.messages, [], 0
        return messages if self._leads() else []

    def _leads(self) -> bool:
        return self._raft.role == LEADER and self._raft.term == self._term

    def _can_append(self, size: int) -> bool:
        raft = self._raft
        fits = raft.uncommitted_size == 0 or raft.uncommitted_size + size <= self._limit
        return fits and raft.lead_transferee == NONE
