"""Mutations of the rules that let requests survive a leader change without being applied twice."""

from typing import Final

from tests.mutation.fault import Edit, Fault, Seeds, Suite

_PROPOSALS: Final = "server/apply/proposals.py"
_LOOP: Final = "server/consensus/raft_loop.py"
_HELD: Final = "server/consensus/held_proposals.py"
_CONTACT: Final = "server/consensus/contact.py"
_SCENARIO: Final = "--scenario leader-changes"


def _tests(names: str) -> Suite:
    return Suite(f"tests/sim/test_leader_changes.py -k {names}")


LEADER_CHANGES: Final = (
    Fault(
        "mark-ignored",
        "A former leader forwards a marked proposal, which its sender also repeats.",
        Seeds(14, _SCENARIO),
        (Edit("raft/node.py", "if message.is_marked() and (", "if False and ("),),
    ),
    Fault(
        "mark-of-any-term-accepted",
        "A leader appends a proposal that was marked for one of its earlier terms.",
        _tests("later_term_of_the_same_leader"),
        (Edit("raft/node.py", " or self.raft.term != message.log_term", ""),),
    ),
    Fault(
        "unmarked-proposal-repeated",
        "A proposal is repeated although it was sent without a mark.",
        Seeds(7, _SCENARIO),
        (Edit(_PROPOSALS, "        if marked:\n", "        if True:\n"),),
    ),
    Fault(
        "repeated-at-the-election",
        "Proposals are repeated when the term changes, before the log shows whether they are lost.",
        Seeds(3, _SCENARIO),
        (Edit(_LOOP, "self.proposals.withdraw(LEADER_CHANGED)", "self.proposals.repeat_lost(self.term)"),),
    ),
    Fault(
        "repeated-after-a-snapshot",
        "A proposal is repeated although a snapshot has brought its result.",
        Seeds(5, _SCENARIO),
        (Edit(_LOOP, "self.proposals.snapshot_accepted()", "pass"),),
    ),
    Fault(
        "mark-sent-without-negotiation",
        "A marked proposal is sent by POST, or on the stream of a process that ignores marks.",
        Suite("tests/unit/peer/test_peer.py -k marked_proposal"),
        (Edit("peer/peer.py", "if message.is_marked() and not self.obeys_marks():", "if False:"),),
    ),
    Fault(
        "canceled-call-repeated",
        "A lost proposal is repeated after its client has given up.",
        _tests("canceled_call"),
        (Edit("wire/rpc.py", "        return self.ended\n", "        return False\n"),),
    ),
    Fault(
        "abandoned-write-proposed",
        "A write that has waited for a leader is first proposed after its call has ended.",
        Seeds(1, _SCENARIO),
        (
            Edit(_PROPOSALS, "if pending.done.is_canceled():", "if False:"),
            Edit(_PROPOSALS, "pending in lost] +", "pending in lost if not pending.done.is_canceled()] +"),
        ),
    ),
    Fault(
        "leader-only-proposal-repeated",
        "A deposed leader sends its lost checkpoint or revocation to its successor.",
        _tests("own_decisions"),
        (
            Edit(
                _PROPOSALS,
                "                node.propose(self.leading)\n",
                "                node.propose(self.leading)\n"
                "                for data in self.leading:\n"
                "                    self._pending[data[-self._suffix_bytes :]].term = node.raft.term\n",
            ),
        ),
    ),
    Fault(
        "held-proposals-dropped",
        "A leader whose transfer fails does not append the proposals that it has held.",
        _tests("transfer_fails"),
        (Edit(_HELD, "return messages if self._leads() else []", "return []"),),
    ),
    Fault(
        "held-proposals-outlive-the-term",
        "A former leader forwards the proposals that it has held.",
        _tests("die_with_the_term"),
        (
            Edit(_HELD, "not self._leads() or", "self._raft.lead != NONE and"),
            Edit(_HELD, "return messages if self._leads() else []", "return messages"),
        ),
    ),
    Fault(
        "reads-not-asked-again",
        "Reads in flight wait for their retry timer after a leader change.",
        _tests("no_request_fails"),
        (Edit(_LOOP, "again = self._ask_again", "again = False"),),
    ),
    Fault(
        "renewals-share-a-response",
        "A renewal is answered from an earlier request for the same lease.",
        _tests("sent_after_it"),
        (Edit("peer/renewals.py", "self._request_id += 1", "self._request_id = lease_id"),),
    ),
    Fault(
        "renewals-wait-for-a-silent-stream",
        "Renewals use only the Raft stream, so short leases expire before a silent one is replaced.",
        _tests("another_route"),
        (Edit("peer/renewals.py", "self._silent_id = request.leader_id", "pass"),),
    ),
    Fault(
        "mute-follower-keeps-watches",
        "A follower that cannot reach the leader keeps its watches open.",
        _tests("cannot_reach"),
        (Edit(_CONTACT, "if self.on_lost is not None:", "if False:"),),
    ),
    Fault(
        "own-disk-counts-as-silence",
        "A follower whose disk stalls blames the leader, and ends its keepalive streams.",
        _tests("stalled_disk"),
        (Edit(_CONTACT, "elif not raft.waits_for_disk():", "else:"),),
    ),
)
