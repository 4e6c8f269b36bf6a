"""Keeps the proposals that followers forward while this leader transfers leadership, which Raft would drop.

If the transfer succeeds, they die with the term, and their senders repeat the marked ones (`apply.proposals`). If it is
aborted, the term goes on, and no sender could prove that they are lost. The leader then appends them after all.
"""

from __future__ import annotations

from quorate.raft.core import LEADER, Raft
from quorate.raft.log import entries_size
from quorate.raft.types import NONE, Message
from quorate.sched.limits import HELD_PROPOSAL_BYTES


class HeldProposals:
    """The forwarded proposals of one transfer."""

    def __init__(self, raft: Raft) -> None:
        self.messages: list[Message] = []
        self._raft = raft
        self._term = 0  # in which the first of them arrived
        self._bytes = 0

    def hold(self, message: Message) -> bool:
        """Keep a proposal if a transfer is in progress and the limit allows it. Return whether it was kept."""
        if self._raft.lead_transferee == NONE or self._bytes >= HELD_PROPOSAL_BYTES:
            return False
        if not self.messages:
            self._term = self._raft.term
        self.messages.append(message)
        self._bytes += entries_size(message.entries)
        return True

    def release(self) -> list[Message]:
        """Return the proposals to append now. Once the transfer has ended, none is held any longer."""
        raft = self._raft
        leads = raft.role == LEADER and raft.term == self._term
        if leads and raft.lead_transferee != NONE:
            return []
        messages, self.messages, self._bytes = self.messages, [], 0
        return messages if leads else []
