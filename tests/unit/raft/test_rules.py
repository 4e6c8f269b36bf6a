"""Raft rules that etcd-io/raft's scripts do not cover.

Each test cites the section of the Raft paper or of Ongaro's thesis, or the etcd behaviour, that it checks.
"""

import random
import re

import pytest

from quorate.errors import CorruptError
from quorate.raft import codec
from quorate.raft.core import CANDIDATE, FOLLOWER, LEADER, PRE_CANDIDATE, READ_ONLY_LEASE_BASED, Config, ProposalDropped
from quorate.raft.logger import DEBUG, Logger
from quorate.raft.node import StepError
from quorate.raft.storage import MemoryStorage
from quorate.raft.types import (
    ADD_LEARNER_NODE,
    ADD_NODE,
    ENTRY_CONF_CHANGE,
    ENTRY_NORMAL,
    MSG_APP,
    MSG_APP_RESP,
    MSG_HEARTBEAT,
    MSG_HEARTBEAT_RESP,
    MSG_HUP,
    MSG_PRE_VOTE,
    MSG_PRE_VOTE_RESP,
    MSG_PROP,
    MSG_READ_INDEX,
    MSG_SNAP,
    MSG_TIMEOUT_NOW,
    MSG_VOTE,
    MSG_VOTE_RESP,
    REMOVE_NODE,
    ConfChange,
    ConfChangeSingle,
    ConfChangeV2,
    ConfState,
    Entry,
    HardState,
    Message,
    Snapshot,
)
from tests.unit.raft.group import Group, Member, storage_with


def entries(*terms: int, first: int = 2) -> list[Entry]:
    return [Entry(ENTRY_NORMAL, term, first + place, b"x") for place, term in enumerate(terms)]


def follower(*terms: int, term: int = 0, commit: int = 1, voters: int = 3, **options: object) -> Member:
    storage = storage_with(entries(*terms), list(range(1, voters + 1)), HardState(term, 0, commit))
    member = Member(1, storage, **options)
    member.work()
    return member


def leader(*terms: int, term: int = 1, voters: int = 3, **options: object) -> Member:
    """Return member 1 as the leader of `term` + 1, before any follower has acknowledged an append."""
    member = follower(*terms, term=term, voters=voters, **options)
    member.node.campaign()
    member.work()
    for id in range(2, voters // 2 + 2):
        member.step(Message(MSG_VOTE_RESP, to=1, frm=id, term=member.raft.term))
    assert member.raft.role == LEADER
    return member


def of_type(messages: list[Message], kind: int) -> list[Message]:
    return [message for message in messages if message.type == kind]


# -- terms (Raft paper 5.1)


def test_higher_term_forces_step_down_and_only_leader_messages_set_the_leader_id() -> None:
    member = leader()
    member.step(Message(MSG_APP_RESP, to=1, frm=2, term=9))
    assert (member.raft.role, member.raft.term, member.raft.lead, member.raft.vote) == (FOLLOWER, 9, 0, 0)
    member.step(Message(MSG_HEARTBEAT, to=1, frm=3, term=10))
    assert (member.raft.term, member.raft.lead) == (10, 3)


def test_granting_a_pre_vote_echoes_its_term_without_changing_local_state() -> None:
    member = follower(term=3)
    (response,) = member.step(Message(MSG_PRE_VOTE, to=1, frm=2, term=9, index=9, log_term=3))
    assert (response.type, response.term, response.reject) == (MSG_PRE_VOTE_RESP, 9, False)
    assert (member.raft.term, member.raft.vote) == (3, 0)


def test_pre_vote_rejection_carries_the_local_term() -> None:
    member = follower(5, term=5)
    (response,) = member.step(Message(MSG_PRE_VOTE, to=1, frm=2, term=9, index=9, log_term=4))
    assert (response.term, response.reject) == (5, True)


def test_stale_leader_is_sent_the_current_term_with_pre_vote_or_check_quorum() -> None:
    for option in ({"pre_vote": True}, {"check_quorum": True}, {}):
        member = follower(term=5, **option)
        responses = member.step(Message(MSG_APP, to=1, frm=2, term=4, index=1, log_term=1))
        assert [(m.type, m.term, m.index) for m in responses] == ([(MSG_APP_RESP, 5, 0)] if option else [])


def test_an_old_pre_vote_is_rejected_and_other_old_messages_ignored() -> None:
    member = follower(term=5)
    (response,) = member.step(Message(MSG_PRE_VOTE, to=1, frm=2, term=4, index=9, log_term=9))
    assert (response.reject, response.term) == (True, 5)
    assert member.step(Message(MSG_VOTE, to=1, frm=2, term=4, index=9, log_term=9)) == []


# -- votes (Raft paper 5.2, 5.4.1)


def test_member_votes_only_for_the_first_candidate_of_a_term() -> None:
    member = follower(term=1)
    (first,) = member.step(Message(MSG_VOTE, to=1, frm=2, term=2, index=1, log_term=1))
    (second,) = member.step(Message(MSG_VOTE, to=1, frm=3, term=2, index=1, log_term=1))
    (again,) = member.step(Message(MSG_VOTE, to=1, frm=2, term=2, index=1, log_term=1))
    assert (first.reject, second.reject, again.reject) == (False, True, False)


@pytest.mark.parametrize(
    ("log_term", "index", "granted"),
    [(1, 9, False), (2, 2, False), (2, 3, True), (2, 4, True), (3, 1, True)],
)
def test_vote_is_granted_only_if_the_candidate_log_is_up_to_date(log_term: int, index: int, granted: bool) -> None:
    member = follower(1, 2, term=2)
    (response,) = member.step(Message(MSG_VOTE, to=1, frm=2, term=3, index=index, log_term=log_term))
    assert response.reject is not granted


def test_vote_is_sent_only_after_it_is_persisted() -> None:
    # Raft paper 5.1, Raft thesis 3.8: currentTerm and votedFor are updated on stable storage before responding.
    member = follower(term=1)
    member.node.step(Message(MSG_VOTE, to=1, frm=2, term=2, index=1, log_term=1))
    ready = member.node.ready()
    assert ready.hard_state is not None
    assert (ready.hard_state.term, ready.hard_state.vote, ready.must_sync) == (2, 2, True)
    assert ([m.type for m in ready.messages], ready.early) == ([MSG_VOTE_RESP], 0)


def test_a_candidates_own_vote_counts_after_it_is_stored() -> None:
    member = follower(voters=1)
    member.node.campaign()
    ready = member.node.ready()
    assert (member.raft.role, ready.must_sync) == (CANDIDATE, True)
    member.store(ready)
    member.node.advance(ready)
    assert member.raft.role == LEADER


def test_vote_resets_the_election_timer_but_pre_vote_does_not() -> None:
    member = follower(term=1)
    for _ in range(5):
        member.node.tick()
    member.step(Message(MSG_PRE_VOTE, to=1, frm=2, term=2, index=1, log_term=1))
    assert member.raft.election_elapsed == 5
    member.step(Message(MSG_VOTE, to=1, frm=2, term=2, index=1, log_term=1))
    assert member.raft.election_elapsed == 0


def test_vote_requests_are_ignored_while_the_leader_is_alive() -> None:
    # Raft thesis 4.2.3: for one election timeout after hearing from a leader, a member ignores vote requests, even
    # those with a higher term.
    member = follower(term=1, check_quorum=True)
    member.step(Message(MSG_HEARTBEAT, to=1, frm=3, term=1))
    request = Message(MSG_VOTE, to=1, frm=2, term=9, index=9, log_term=9)
    assert member.step(request) == []
    assert member.raft.term == 1
    request.context = b"CampaignTransfer"
    (response,) = member.step(request)
    assert (response.reject, member.raft.term) == (False, 9)


def test_votes_and_pre_votes_are_counted_separately() -> None:
    member = follower(term=1, pre_vote=True)
    member.node.campaign()
    member.work()
    assert member.raft.role == PRE_CANDIDATE
    member.step(Message(MSG_VOTE_RESP, to=1, frm=2, term=1))
    assert member.raft.role == PRE_CANDIDATE
    member.step(Message(MSG_PRE_VOTE_RESP, to=1, frm=2, term=2))
    assert (member.raft.role, member.raft.term) == (CANDIDATE, 2)
    member.step(Message(MSG_PRE_VOTE_RESP, to=1, frm=3, term=2))
    assert member.raft.role == CANDIDATE


def test_duplicate_vote_counts_once() -> None:
    member = follower(voters=5)
    member.node.campaign()
    member.work()
    for _ in range(3):
        member.step(Message(MSG_VOTE_RESP, to=1, frm=2, term=1))
    assert member.raft.role == CANDIDATE
    member.step(Message(MSG_VOTE_RESP, to=1, frm=3, term=1))
    assert member.raft.role == LEADER


def test_candidate_that_loses_the_election_becomes_follower_in_the_same_term() -> None:
    member = follower()
    member.node.campaign()
    member.work()
    for id in (2, 3):
        member.step(Message(MSG_VOTE_RESP, to=1, frm=id, term=1, reject=True))
    assert (member.raft.role, member.raft.term) == (FOLLOWER, 1)


def test_election_timeouts_are_spread_by_the_injected_randomness() -> None:
    # Raft paper 5.2: at each change of role or term, a member picks a random election timeout between one and two times
    # the configured timeout.
    draws = [0, 4, 9]
    storage = storage_with([], [1, 2, 3])
    member = Member.__new__(Member)
    config = Config(1, storage, lambda bound: draws[member.drawn % 3] % bound, applied=1)  # type: ignore[attr-defined]
    member.drawn = 1  # type: ignore[attr-defined]
    from quorate.raft.node import RawNode

    node = RawNode(config)
    assert node.raft.randomized_election_timeout == 14
    for _ in range(13):
        node.tick()
    assert node.raft.role == FOLLOWER
    member.drawn = 2  # type: ignore[attr-defined]
    node.tick()
    assert (node.raft.role, node.raft.randomized_election_timeout) == (CANDIDATE, 19)


def test_no_campaign_while_a_configuration_change_is_committed_and_not_applied() -> None:
    change = Entry(ENTRY_CONF_CHANGE, 1, 2, codec.encode_conf_change(ConfChange(0, ADD_NODE, 4)))
    storage = storage_with([change], [1, 2, 3], HardState(1, 0, 2))
    member = Member(1, storage)
    member.node.campaign()
    assert member.raft.role == FOLLOWER
    member.work()
    member.node.campaign()
    assert member.raft.role == CANDIDATE
    assert member.raft.tracker.config.voters == [1, 2, 3, 4]


def test_non_members_learners_and_members_restoring_a_snapshot_do_not_campaign() -> None:
    non_member = Member(9, storage_with([], [1, 2, 3]))
    learner = Member(9, storage_with([], [1, 2, 3], learners=[9]))
    restoring = follower()
    snapshot = Snapshot(None, 7, 1, ConfState([1, 2, 3]))
    restoring.node.step(Message(MSG_SNAP, to=1, frm=2, term=1, snapshot=snapshot))
    for member in (non_member, learner, restoring):
        member.node.campaign()
        assert member.raft.role == FOLLOWER
    restoring.work()
    restoring.node.campaign()
    assert restoring.raft.role == CANDIDATE


def test_timeout_now_skips_pre_vote_and_campaigns_as_a_leader_transfer() -> None:
    # Raft thesis 3.10: the target of a leadership transfer starts an election as soon as it receives TimeoutNow.
    member = follower(term=1, pre_vote=True)
    requests = member.step(Message(MSG_TIMEOUT_NOW, to=1, frm=2, term=1))
    assert member.raft.role == CANDIDATE
    assert {(m.type, m.context, m.term) for m in requests} == {(MSG_VOTE, b"CampaignTransfer", 2)}


# -- the log (Raft paper 5.3)


def test_mismatched_append_is_rejected_with_a_hint() -> None:
    # End of Raft paper 5.3: the hint in a rejection lets the leader skip a whole term of conflicting entries at once.
    member = follower(1, 3, 3, 3, term=4)
    (response,) = member.step(Message(MSG_APP, to=1, frm=2, term=4, index=5, log_term=2))
    assert (response.reject, response.index, response.reject_hint, response.log_term) == (True, 5, 2, 1)


def test_leader_uses_the_rejection_hint_to_skip_conflicting_terms() -> None:
    member = leader(2, 5, 5, 5, term=5)
    progress = member.raft.tracker.progress[2]
    member.raft.tracker.progress[2].next = 6
    member.step(Message(MSG_APP_RESP, to=1, frm=2, term=6, index=5, reject=True, reject_hint=5, log_term=3))
    assert progress.next == 3


def test_stale_append_does_not_truncate_matching_entries() -> None:
    # Raft paper figure 2, AppendEntries rule 3: only a conflicting entry truncates the log.
    member = follower(1, 1, 1, 1, term=1)
    (response,) = member.step(Message(MSG_APP, to=1, frm=2, term=1, index=1, log_term=1, entries=entries(1, 1)))
    assert (response.index, member.raft.log.last_index()) == (3, 5)


def test_append_replaces_conflicting_entries_at_the_end_of_the_log() -> None:
    member = follower(1, 1, 1, 1, term=1)
    new = entries(1, 2)
    (response,) = member.step(Message(MSG_APP, to=1, frm=2, term=2, index=1, log_term=1, entries=new))
    assert (response.index, member.storage.last_index(), member.storage.term(3)) == (3, 3, 2)


def test_conflict_with_a_committed_entry_is_fatal() -> None:
    member = follower(1, 1, term=1, commit=3)
    message = Message(MSG_APP, to=1, frm=2, term=2, index=3, log_term=1, entries=entries(2, first=4))
    member.step(message)
    member.raft.log.committed = 4
    member.raft.log.applied = member.raft.log.applying = 4
    conflict = [*entries(1, first=3), *entries(3, first=4)]
    with pytest.raises(CorruptError, match="conflict with committed entry"):
        member.raft.log.maybe_append(2, 1, conflict, 4)


def test_follower_commits_only_up_to_the_last_entry_of_the_append() -> None:
    # Raft paper figure 2, AppendEntries rule 5: commitIndex = min(leaderCommit, index of the last new entry).
    member = follower(1, 1, 1, term=1)
    member.step(Message(MSG_APP, to=1, frm=2, term=1, index=1, log_term=1, entries=entries(1), commit=9))
    assert member.raft.log.committed == 2


def test_a_commit_beyond_the_log_is_fatal() -> None:
    member = follower(1, term=1)
    with pytest.raises(CorruptError, match=r"tocommit\(9\) is out of range \[lastIndex\(2\)\]"):
        member.step(Message(MSG_HEARTBEAT, to=1, frm=2, term=1, commit=9))


def test_a_stale_append_is_answered_with_the_commit_index() -> None:
    member = follower(1, 1, term=1, commit=3)
    (response,) = member.step(Message(MSG_APP, to=1, frm=2, term=1, index=1, log_term=1))
    assert (response.index, response.reject) == (3, False)


def test_append_is_acknowledged_only_after_its_entries_are_persisted() -> None:
    member = follower(term=1)
    member.node.step(Message(MSG_APP, to=1, frm=2, term=1, index=1, log_term=1, entries=entries(1)))
    ready = member.node.ready()
    assert (len(ready.entries), ready.early, ready.must_sync) == (1, 0, True)
    assert [m.type for m in ready.messages] == [MSG_APP_RESP]


def test_leader_replicates_before_its_fsync_but_counts_toward_quorum_only_after() -> None:
    # Raft thesis 10.2.1: the leader writes to its disk in parallel with replication.
    member = leader(voters=3)
    member.node.propose([b"a", b"b"])
    ready = member.node.ready()
    assert ready.early == len(ready.messages) == len(of_type(ready.messages, MSG_APP))
    member.node.step(Message(MSG_APP_RESP, to=1, frm=2, term=2, index=2))
    last = ready.entries[-1].index
    member.node.step(Message(MSG_APP_RESP, to=1, frm=2, term=2, index=last))
    assert member.raft.log.committed == 2
    member.store(ready)
    member.node.advance(ready)
    assert member.raft.log.committed == last


def test_replication_continues_while_earlier_entries_are_being_applied() -> None:
    member = follower(1, 1, 1, term=1)
    member.node.step(Message(MSG_APP, to=1, frm=2, term=1, index=4, log_term=1, commit=2))
    ready = member.node.ready()
    assert [entry.index for entry in ready.committed_entries] == [2]
    member.node.advance(ready, False)
    assert member.raft.log.applied == 1
    member.node.step(Message(MSG_APP, to=1, frm=2, term=1, index=4, log_term=1, entries=entries(1, first=5), commit=4))
    ready = member.node.ready()
    assert ([entry.index for entry in ready.entries], ready.committed_entries) == ([5], [])
    member.store(ready)
    member.node.advance(ready, False)
    assert not member.node.has_ready()
    member.node.applied_to(2)
    assert member.raft.log.applied == 2
    ready = member.node.ready()
    assert [entry.index for entry in ready.committed_entries] == [3, 4]
    member.node.advance(ready, False)
    member.node.applied_to(3)
    assert member.raft.log.applied == 3
    assert member.raft.log.applying_paused
    member.node.applied_to(4)
    assert member.raft.log.applied == 4
    assert not member.raft.log.applying_paused


# -- commit (Raft paper 5.4.2)


def test_entries_of_earlier_terms_commit_only_with_an_entry_of_the_current_term() -> None:
    # Raft paper figure 8: an entry from an earlier term can still be overwritten after a quorum has stored it.
    member = leader(1, 2, term=3)
    member.step(Message(MSG_APP_RESP, to=1, frm=2, term=4, index=3))
    assert member.raft.log.committed == 1
    member.step(Message(MSG_APP_RESP, to=1, frm=2, term=4, index=4))
    assert member.raft.log.committed == 4


def test_new_leader_appends_an_empty_entry_and_probes_its_followers() -> None:
    member = follower(1, term=1)
    member.node.campaign()
    member.work()
    messages = of_type(member.step(Message(MSG_VOTE_RESP, to=1, frm=2, term=2)), MSG_APP)
    assert [(m.to, m.index, len(m.entries), m.entries[0].data) for m in messages] == [(2, 2, 1, None), (3, 2, 1, None)]
    assert member.raft.pending_conf_index == 2
    assert [p.describe() for p in member.raft.tracker.progress.values()][
        1
    ] == "StateProbe match=0 next=3 paused inactive"


def test_heartbeat_commit_index_is_capped_at_the_follower_match_index() -> None:
    member = leader(1, 1)
    member.step(Message(MSG_APP_RESP, to=1, frm=2, term=2, index=4))
    member.raft.tracker.progress[3].match = 2
    member.node.tick()
    beats = of_type(member.work(), MSG_HEARTBEAT)
    assert {beat.to: beat.commit for beat in beats} == {2: 4, 3: 2}


def test_an_acknowledgement_beyond_the_log_is_ignored() -> None:
    member = leader()
    member.step(Message(MSG_APP_RESP, to=1, frm=2, term=2, index=99))
    assert member.raft.tracker.progress[2].match == 0


def test_match_index_never_decreases() -> None:
    member = leader(1, 1)
    for index in (4, 2, 3):
        member.step(Message(MSG_APP_RESP, to=1, frm=2, term=2, index=index))
    assert member.raft.tracker.progress[2].match == 4


# -- proposals


def test_proposal_batch_is_sent_as_one_append() -> None:
    member = leader()
    member.step(Message(MSG_APP_RESP, to=1, frm=2, term=2, index=2))
    member.node.propose([b"a", b"b", b"c"])
    ready = member.node.ready()
    assert [entry.data for entry in ready.entries] == [b"a", b"b", b"c"]
    assert [(m.to, len(m.entries)) for m in of_type(ready.messages, MSG_APP)] == [(2, 3)]


def test_proposals_are_dropped_without_a_leader_and_during_leader_transfer() -> None:
    with pytest.raises(ProposalDropped):
        follower().node.propose([b"a"])
    member = leader()
    member.node.transfer_leader(2)
    with pytest.raises(ProposalDropped):
        member.node.propose([b"a"])
    group = Group(3, disable_proposal_forwarding=True)
    group.elect(1)
    with pytest.raises(ProposalDropped):
        group[2].node.propose([b"a"])


def test_follower_forwards_proposals_in_a_message_without_a_term() -> None:
    group = Group(3)
    group.elect(1)
    group[2].node.propose([b"a", b"b"])
    (message,) = group[2].work()
    assert (message.type, message.to, message.frm, message.term, len(message.entries)) == (MSG_PROP, 1, 2, 0, 2)


def test_forwarded_proposal_that_is_delivered_twice_is_appended_twice() -> None:
    group = Group(3)
    group.elect(1)
    group[2].node.propose([b"a"])
    (message,) = group[2].work()
    group[1].node.step(message)
    group[1].node.step(message)
    group.settle()
    assert [entry.index for entry in group[3].applied] == [2, 3, 4]
    assert [entry.data for entry in group[3].applied] == [None, b"a", b"a"]


def test_uncommitted_size_is_limited_and_freed_when_applied() -> None:
    group = Group(3, max_uncommitted_size=10)
    group.elect(1)
    node = group[1].node
    node.propose([b"0123456789abc"])  # The first proposal is accepted even if it exceeds the limit.
    with pytest.raises(ProposalDropped):
        node.propose([b"x"])
    node.propose([b""])  # Empty proposals are always accepted.
    group.settle()
    node.propose([b"x"])


def test_empty_proposal_batch_is_a_no_op() -> None:
    member = leader()
    member.node.propose([])
    assert not member.node.has_ready()


# -- size limits and flow control


def test_append_respects_max_message_size_but_has_at_least_one_entry() -> None:
    group = Group(2, max_size_per_msg=60)
    group.elect(1)
    group.delivered = []
    group[1].node.propose([b"x" * 20] * 5 + [b"y" * 100] * 2)
    group.settle()
    assert [len(m.entries) for m in group.delivered if m.type == MSG_APP and m.entries] == [2, 2, 1, 1, 1]


def test_committed_entries_per_ready_respect_the_size_limit() -> None:
    member = Member(1, storage_with([], [1]), max_committed_size_per_ready=70)
    member.node.campaign()
    member.work()
    member.node.propose([b"x" * 20] * 5)
    counts = []
    while member.node.has_ready():
        ready = member.node.ready()
        member.store(ready)
        counts.append(len(ready.committed_entries))
        member.node.advance(ready)
    assert counts == [0, 2, 2, 1]


def test_full_inflight_window_pauses_appends_until_a_heartbeat_response() -> None:
    group = Group(2, max_inflight_msgs=2)
    group.elect(1)
    group.isolated = {2}
    for _ in range(5):
        group[1].node.propose([b"x"])
        group.settle()
    appends = [m for m in group.dropped if m.type == MSG_APP]
    assert len(appends) == 2
    assert group[1].raft.tracker.progress[2].describe() == "StateReplicate match=2 next=5 paused inflight=2[full]"
    responses = group[1].step(Message(MSG_HEARTBEAT_RESP, to=1, frm=2, term=1))
    assert [(m.type, m.index, len(m.entries)) for m in responses] == [(MSG_APP, 4, 0)]


def test_inflight_window_also_limits_bytes() -> None:
    group = Group(2, max_size_per_msg=50, max_inflight_bytes=50)
    group.elect(1)
    group.isolated = {2}
    for _ in range(5):
        group[1].node.propose([b"x" * 30])
        group.settle()
    assert len([m for m in group.dropped if m.type == MSG_APP]) == 2


def test_unreachable_peers_are_probed() -> None:
    group = Group(2)
    group.elect(1)
    group[1].node.report_unreachable(2)
    assert group[1].raft.tracker.progress[2].describe() == "StateProbe match=2 next=3"


def test_a_snapshot_goes_to_an_active_peer_whose_entries_are_compacted_away() -> None:
    group = Group(3)
    group.elect(1)
    group.isolated = {3}
    for _ in range(5):
        group[1].node.propose([b"x"])
        group.settle()
    leader_storage = group[1].storage
    leader_storage.create_snapshot(6, None, b"state")
    leader_storage.compact(6)
    group.isolated = set()
    group.tick(1, 1)
    assert group[3].raft.log.last_index() == 7
    assert group[3].storage.snapshot().index == 6
    assert group[1].raft.tracker.progress[3].describe().startswith("StateReplicate match=7")


def test_member_restoring_a_snapshot_appends_and_votes_but_does_not_apply_or_campaign() -> None:
    member = Member(1, storage_with([], [1, 2, 3]))
    member.step(Message(MSG_SNAP, to=1, frm=2, term=1, snapshot=Snapshot(None, 7, 1, ConfState([1, 2, 3]))))
    member.node.restoring(True)
    entries = [Entry(ENTRY_NORMAL, 1, 8, b"x")]
    (response,) = member.step(Message(MSG_APP, to=1, frm=2, term=1, log_term=1, index=7, commit=8, entries=entries))
    assert (response.type, response.index, response.reject) == (MSG_APP_RESP, 8, False)
    assert (member.raft.log.committed, member.applied) == (8, [])
    member.node.campaign()
    assert (member.work(), member.raft.role) == ([], FOLLOWER)
    (response,) = member.step(Message(MSG_VOTE, to=1, frm=3, term=2, log_term=1, index=8, context=b"CampaignTransfer"))
    assert (response.type, response.reject) == (MSG_VOTE_RESP, False)
    member.node.restoring(False)
    member.work()
    assert member.applied == entries
    member.node.campaign()
    assert {message.type for message in member.work()} == {MSG_VOTE}


def test_member_ignores_a_snapshot_whose_configuration_excludes_it() -> None:
    member = follower(term=1)
    snapshot = Snapshot(None, 9, 1, ConfState([2, 3], learners_next=[1]))
    (response,) = member.step(Message(MSG_SNAP, to=1, frm=2, term=1, snapshot=snapshot))
    assert (response.type, response.index, member.raft.log.last_index()) == (MSG_APP_RESP, 1, 1)


def test_an_old_snapshot_is_answered_with_the_commit_index() -> None:
    member = follower(1, 1, 1, term=1, commit=4)
    member.storage.compact(4)
    for index in (2, 4):
        snapshot = Snapshot(None, index, 1, ConfState([1, 2, 3]))
        (response,) = member.step(Message(MSG_SNAP, to=1, frm=2, term=1, snapshot=snapshot))
        assert (response.index, member.raft.log.committed, member.raft.log.first_index()) == (4, 4, 5)


def test_snapshot_already_covered_by_the_log_only_advances_the_commit_index() -> None:
    member = follower(1, 1, 1, term=1)
    snapshot = Snapshot(None, 3, 1, ConfState([1, 2, 3]))
    (response,) = member.step(Message(MSG_SNAP, to=1, frm=2, term=1, snapshot=snapshot))
    assert (response.index, member.raft.log.committed, member.raft.log.last_index()) == (3, 3, 4)


# -- timeouts and leader transfer


def test_leader_steps_down_without_a_quorum_of_voters_even_if_learners_respond() -> None:
    # Raft thesis 6.2: a leader steps down if it cannot reach a quorum.
    group = Group(4, learners=[4], check_quorum=True)
    group.elect(1)
    group.tick(1, 10)
    assert group[1].raft.role == LEADER
    group.isolated = {2, 3}
    group.tick(1, 20)
    assert group[1].raft.role == FOLLOWER


def test_leader_transfer_is_aborted_after_an_election_timeout() -> None:
    group = Group(3)
    group.elect(1)
    group.isolated = {2}
    group[1].node.propose([b"x"])
    group.settle()
    group[1].node.transfer_leader(2)
    with pytest.raises(ProposalDropped):
        group[1].node.propose([b"x"])
    group.tick(1, 9)
    assert group[1].raft.lead_transferee == 2
    group.tick(1, 1)
    group[1].node.propose([b"x"])


def test_leader_transfer_first_brings_the_target_up_to_date() -> None:
    group = Group(3, pre_vote=True, check_quorum=True)
    group.elect(1)
    group.isolated = {2}
    group[1].node.propose([b"x"])
    group.settle()
    group.isolated = set()
    group[1].node.transfer_leader(2)
    group.settle()
    group.tick(1, 1)
    assert (group[2].raft.role, group[1].raft.role) == (LEADER, FOLLOWER)
    assert group[2].raft.log.last_index() == group[1].raft.log.last_index() == 4


def test_leader_transfer_ignores_invalid_targets_and_uses_the_latest_valid_target() -> None:
    group = Group(4, learners=[4])
    group.elect(1)
    for target in (1, 4, 9):
        group[1].node.transfer_leader(target)
        assert group[1].raft.lead_transferee == 0
    group.isolated = {2, 3}
    group[1].node.transfer_leader(2)
    group[1].node.transfer_leader(3)
    assert group[1].raft.lead_transferee == 3


# -- configuration (Raft paper 6, Raft thesis 4)


def test_second_conf_change_is_not_accepted_until_the_first_is_applied() -> None:
    group = Group(3)
    group.elect(1)
    node = group[1].node
    node.propose_conf_change(ConfChange(0, ADD_LEARNER_NODE, 4))
    node.propose_conf_change(ConfChange(0, ADD_LEARNER_NODE, 5))
    group.settle()
    assert [entry.type for entry in group[2].applied] == [ENTRY_NORMAL, ENTRY_CONF_CHANGE, ENTRY_NORMAL]
    assert group[2].raft.tracker.config.learners == [4]
    node.propose_conf_change(ConfChange(0, ADD_LEARNER_NODE, 5))
    group.settle()
    assert group[3].raft.tracker.config.describe() == "voters=(1 2 3) learners=(4 5)"


def test_the_configuration_changes_when_the_entry_is_applied_not_when_it_is_appended() -> None:
    member = leader(voters=1)
    member.node.propose_conf_change(ConfChange(0, ADD_NODE, 2))
    ready = member.node.ready()
    member.store(ready)
    member.node.advance(ready)
    assert (member.raft.tracker.config.voters, member.raft.log.committed) == ([1], 3)
    member.work()
    assert member.raft.tracker.config.voters == [1, 2]


def test_conf_change_for_member_id_zero_is_a_no_op() -> None:
    member = leader()
    state = member.node.apply_conf_change(ConfChange(0, REMOVE_NODE, 0))
    assert state.voters == [1, 2, 3]


def test_applying_an_invalid_conf_change_is_fatal() -> None:
    member = leader(voters=1)
    for change in (
        ConfChange(0, REMOVE_NODE, 1),
        ConfChange(0, 77, 2),
        ConfChangeV2(),
    ):
        with pytest.raises(CorruptError, match="conf change"):
            member.node.apply_conf_change(change)
    assert member.raft.tracker.config.voters == [1]


def test_removed_leader_stays_leader_but_drops_proposals() -> None:
    group = Group(3)
    group.elect(1)
    group[1].node.propose_conf_change(ConfChange(0, REMOVE_NODE, 1))
    group.settle()
    assert group[1].raft.role == LEADER
    with pytest.raises(ProposalDropped):
        group[1].node.propose([b"x"])


def test_removed_member_votes_for_the_last_voter_despite_having_a_longer_log() -> None:
    group = Group(2)
    group.elect(1)
    group[1].node.propose_conf_change(ConfChange(0, REMOVE_NODE, 1))
    group[1].node.propose([b"before it knows"])
    group.settle()
    removed = group[1]
    removal = removed.raft.log.last_index() - 1
    # Both candidates lack the entry that follows the removal. Only member 2, the last voter, gets the pre-vote.
    for frm, granted in ((2, True), (3, False)):
        request = Message(MSG_PRE_VOTE, to=1, frm=frm, term=9, index=removal, log_term=1)
        assert [response.reject for response in of_type(removed.step(request), MSG_PRE_VOTE_RESP)] == [not granted]


def test_pending_entries_commit_when_a_removal_shrinks_the_quorum() -> None:
    group = Group(2)
    group.elect(1)
    group[1].node.propose_conf_change(ConfChange(0, REMOVE_NODE, 2))
    group[1].node.propose([b"x"])
    group.settle()
    last = group[1].raft.log.last_index()
    assert group[1].raft.log.committed == last == 4


def test_joint_configurations_need_both_majorities() -> None:
    # Raft paper 6: in joint consensus, a commit needs a quorum of both the old and the new configuration.
    group = Group(3)
    group.elect(1)
    steps = [ConfChangeSingle(ADD_NODE, 4), ConfChangeSingle(REMOVE_NODE, 3), ConfChangeSingle(ADD_NODE, 5)]
    group[1].node.propose_conf_change(ConfChangeV2(2, steps))
    group.settle()
    assert group[1].raft.tracker.config.describe() == "voters=(1 2 4 5)&&(1 2 3)"
    group[1].node.propose([b"x"])
    group.settle()
    # Members 4 and 5 are not running, so the new configuration has no quorum.
    assert group[1].raft.log.committed == 3
    group[1].step(Message(MSG_APP_RESP, to=1, frm=4, term=1, index=4))
    assert group[1].raft.log.committed == 4


# -- reads (Raft paper 8, Raft thesis 6.4)


def read(member: Member, context: bytes = b"ctx") -> None:
    member.node.read_index(context)


def test_sole_voter_serves_reads_only_after_the_first_commit_of_its_term() -> None:
    member = follower(1, 1, term=1, voters=1)
    member.node.campaign()
    ready = member.node.ready()
    member.store(ready)
    member.node.advance(ready)
    # The new leader's log ends at index 4, but its commit index is still the stale value from disk.
    assert (member.raft.role, member.raft.log.committed) == (LEADER, 1)
    read(member, b"early")
    member.work()
    read(member, b"late")
    member.work()
    assert [(state.context, state.index) for state in member.reads] == [(b"early", 4), (b"late", 4)]


def test_removed_leader_does_not_serve_reads_without_the_remaining_voter() -> None:
    group = Group(2)
    group.elect(1)
    group[1].node.propose_conf_change(ConfChange(0, REMOVE_NODE, 1))
    group.settle()
    assert group[1].raft.tracker.config.is_singleton()
    group.isolated = {2}
    read(group[1])
    group.settle()
    assert group[1].reads == []


def test_one_round_of_heartbeats_confirms_all_reads_before_it() -> None:
    group = Group(3)
    group.elect(1)
    group.isolated = {2, 3}
    for number in range(3):
        read(group[1], b"%d" % number)
        group.settle()
    assert group[1].reads == []
    group.isolated = {3}
    group.tick(1, 1)
    assert [state.context for state in group[1].reads] == [b"0", b"1", b"2"]
    assert {state.index for state in group[1].reads} == {2}


def test_heartbeat_response_confirms_only_reads_requested_before_that_heartbeat() -> None:
    member = leader()
    member.step(Message(MSG_APP_RESP, to=1, frm=2, term=2, index=2))
    read(member, b"first")
    (beat, _) = of_type(member.work(), MSG_HEARTBEAT)
    read(member, b"second")
    member.work()
    member.step(Message(MSG_HEARTBEAT_RESP, to=1, frm=2, term=2, context=beat.context))
    assert [state.context for state in member.reads] == [b"first"]


@pytest.mark.parametrize("context", [b"\xff" * 8, b"\x01", b"\x09" + bytes(7), b"longer than eight bytes"])
def test_heartbeat_response_with_unknown_context_confirms_no_read(context: bytes) -> None:
    member = leader()
    member.step(Message(MSG_APP_RESP, to=1, frm=2, term=2, index=2))
    read(member)
    member.work()
    member.step(Message(MSG_HEARTBEAT_RESP, to=1, frm=2, term=2, context=context))
    assert member.reads == []


def test_a_follower_reads_through_its_leader() -> None:
    group = Group(3)
    group.elect(1)
    read(group[2])
    group.settle()
    assert [(state.index, state.context) for state in group[2].reads] == [(2, b"ctx")]


def test_a_read_without_a_leader_is_dropped() -> None:
    member = follower()
    read(member)
    assert member.work() == []


def test_lease_based_reads_need_no_heartbeat_round() -> None:
    group = Group(3, read_only=READ_ONLY_LEASE_BASED, check_quorum=True)
    group.elect(1)
    group.isolated = {2, 3}
    read(group[1])
    group.settle()
    assert [state.index for state in group[1].reads] == [2]


def test_pending_reads_are_dropped_when_the_term_changes() -> None:
    member = leader()
    read(member)
    assert len(member.raft.postponed_reads) == 1
    member.step(Message(MSG_HEARTBEAT, to=1, frm=2, term=9))
    assert (member.raft.postponed_reads, member.reads) == ([], [])


# -- start and restart


def test_bootstrap_entries_define_the_initial_voters() -> None:
    storage = MemoryStorage()
    changes = [ConfChange(0, ADD_NODE, 1, b"one"), ConfChange(0, ADD_NODE, 2, None)]
    first = [Entry(ENTRY_CONF_CHANGE, 1, change.node_id, codec.encode_conf_change(change)) for change in changes]
    storage.append(first)
    storage.set_hard_state(HardState(1, 0, 2))
    member = Member.__new__(Member)
    member.storage = storage
    from quorate.raft.node import RawNode

    member.node = RawNode(Config(1, storage, lambda _bound: 0))
    member.raft = member.node.raft
    member.applied, member.reads = [], []
    member.work()
    assert member.raft.tracker.config.voters == [1, 2]
    assert codec.decode_conf_change(first[0].data or b"").context == b"one"


@pytest.mark.parametrize("commit", [0, 9])
def test_a_stored_commit_index_outside_of_the_log_is_fatal(commit: int) -> None:
    storage = storage_with(entries(1), [1], HardState(1, 0, commit))
    with pytest.raises(CorruptError, match="is out of range"):
        Member(1, storage)


def test_restart_redelivers_committed_entries_after_the_applied_index() -> None:
    storage = storage_with(entries(1, 1, 1), [1, 2], HardState(1, 0, 3))
    member = Member(1, storage)
    member.work()
    assert [entry.index for entry in member.applied] == [2, 3]


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"id": 0}, "none as id"),
        ({"id": 2**64 - 1}, "local target"),
        ({"heartbeat_tick": 0}, "heartbeat tick"),
        ({"election_tick": 1}, "election tick"),
        ({"max_inflight_msgs": 0}, "inflight messages"),
        ({"max_inflight_bytes": 5, "max_size_per_msg": 6}, "inflight bytes"),
        ({"read_only": READ_ONLY_LEASE_BASED}, "CheckQuorum"),
    ],
)
def test_contradictory_raft_settings_are_refused(options: dict[str, int], text: str) -> None:
    given = {"id": 1, "storage": MemoryStorage(), "random": lambda _bound: 0, **options}
    with pytest.raises(ValueError, match=text):
        Config(**given).validate()


# -- Ready, the batch of work that Raft hands to the server


def test_a_new_commit_index_alone_needs_no_sync() -> None:
    member = leader()
    member.node.step(Message(MSG_APP_RESP, to=1, frm=2, term=2, index=2))
    ready = member.node.ready()
    assert ready.hard_state is not None
    assert (ready.hard_state.commit, ready.must_sync, len(ready.committed_entries)) == (2, False, 1)


def test_raw_node_requires_advance_between_two_ready_calls() -> None:
    member = leader()
    assert not member.node.has_ready()
    member.node.propose([b"x"])
    first = member.node.ready()
    with pytest.raises(AssertionError, match="two accepted Ready"):
        member.node.ready()
    member.store(first)
    member.node.advance(first)
    assert not member.node.has_ready()


def test_entries_proposed_between_ready_and_advance_appear_in_the_next_ready() -> None:
    member = leader(voters=1)
    member.node.propose([b"a"])
    first = member.node.ready()
    member.node.propose([b"b"])
    member.store(first)
    member.node.advance(first)
    second = member.node.ready()
    assert [entry.data for entry in second.entries] == [b"b"]
    assert [entry.data for entry in second.committed_entries] == [b"a"]


def test_raft_logger_is_called_only_for_enabled_levels() -> None:
    class Strict(Logger):
        def write(self, level: int, text: str) -> None:
            raise AssertionError(f"unwanted line {level} {text}")

    class Collect(Logger):
        def __init__(self) -> None:
            super().__init__(DEBUG)
            self.lines: list[tuple[int, str]] = []

        def write(self, level: int, text: str) -> None:
            self.lines.append((level, text))

    group = Group(3, logger=Strict())
    group.elect(1)
    collect = Collect()
    member = Member(1, storage_with([], [1]), logger=collect)
    member.node.campaign()
    member.work()
    assert collect.lines[-1] == (1, "1 became leader at term 1")


# -- hostile peers


@pytest.mark.parametrize(
    "message",
    [
        Message(99, to=1, frm=2, term=1),
        Message(MSG_HUP, to=1, frm=2, term=1),
        Message(MSG_VOTE, to=1, frm=2, term=0),
        Message(MSG_APP, to=1, frm=2, term=0),
        Message(MSG_APP, to=1, frm=0, term=1),
        Message(MSG_APP_RESP, to=1, frm=7, term=1),
        Message(MSG_PROP, to=1, frm=2),
        Message(MSG_PROP, to=1, frm=2, term=1, entries=entries(0)),
        Message(MSG_PROP, to=1, frm=2, entries=[Entry(9)]),
        Message(MSG_PROP, to=1, frm=2, entries=[Entry(ENTRY_CONF_CHANGE, data=b"\xff")]),
        Message(MSG_READ_INDEX, to=1, frm=2),
        Message(MSG_SNAP, to=1, frm=2, term=1),
        Message(MSG_SNAP, to=1, frm=2, term=1, snapshot=Snapshot(None, 9, 7)),
        Message(MSG_APP, to=1, frm=2, term=1, index=1, log_term=1, entries=entries(1, first=3)),
        Message(MSG_APP, to=1, frm=2, term=1, index=1, log_term=1, entries=entries(2)),
        Message(MSG_APP, to=1, frm=2, term=9, index=1, log_term=1, entries=entries(3, 2)),
        Message(MSG_APP, to=1, frm=2, term=1, index=1, log_term=2),
        Message(MSG_HUP, to=1, frm=2**64 - 1),
    ],
    ids=repr,
)
def test_invalid_messages_are_rejected_without_changing_state(message: Message) -> None:
    member = follower(1, term=1)
    with pytest.raises(StepError, match="raft"):
        member.node.step(message)
    assert not member.node.has_ready()
    assert (member.raft.term, member.raft.log.last_index()) == (1, 2)


def random_message(rng: random.Random, member: Member) -> Message:
    def small() -> int:
        return rng.choice([0, 0, 1, 1, 2, 3, 4, 5, 2**64 - 1])

    last = member.raft.log.last_index()
    term = member.raft.term
    index = rng.choice([0, 1, last, last - 1, last + 1, small()])
    count = rng.randrange(3)
    first = rng.choice([index + 1, index + 1, small()])
    new = [
        Entry(rng.choice([0, 0, 0, 1, 2, 3]), rng.choice([1, term, small()]), first + n, rng.choice([b"", b"x"]))
        for n in range(count)
    ]
    snapshot = Snapshot(None, rng.choice([last + 2, small()]), rng.choice([1, term, small()]), ConfState([1, 2, 3]))
    return Message(
        rng.randrange(26),
        to=1,
        frm=rng.choice([2, 3, 2, 3, 0, 1, 9, 2**64 - 1, 2**64 - 2]),
        term=rng.choice([0, term, term, term, term + 1, max(term - 1, 0), 2**64 - 1 if rng.random() < 0.01 else term]),
        log_term=rng.choice([0, 1, term, small()]),
        index=index,
        entries=new,
        commit=rng.choice([0, 1, last, small()]) if rng.random() < 0.5 else 0,
        snapshot=snapshot if rng.random() < 0.2 else None,
        reject=rng.random() < 0.3,
        reject_hint=rng.choice([0, last, small()]),
        context=rng.choice([None, b"", b"CampaignTransfer", bytes(8), b"\x01" + bytes(7)]),
        responses=[Message()] if rng.random() < 0.05 else [],
    )


@pytest.mark.parametrize("role", [FOLLOWER, CANDIDATE, LEADER])
@pytest.mark.parametrize("seed", range(40))
def test_random_messages_never_violate_log_invariants(role: int, seed: int) -> None:
    # After each random message, the member must keep running or report corruption. It may report corruption only for a
    # commit index beyond its log, a conflict with a committed entry, or an invalid configuration change.
    rng = random.Random(seed)
    member = leader(1, 1, max_size_per_msg=30) if role == LEADER else follower(1, 1, term=1, max_size_per_msg=30)
    if role == CANDIDATE:
        member.node.campaign()
    for _ in range(60):
        try:
            member.step(random_message(rng, member))
        except StepError, ProposalDropped:
            continue
        except CorruptError as error:
            assert re.search("tocommit|conflict with committed|conf change", error.text)  # noqa: PT017
            return
        log = member.raft.log
        assert log.applied <= log.applying <= log.committed <= log.last_index()
        if rng.random() < 0.2:
            member.node.tick()
