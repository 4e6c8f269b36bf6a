"""Message dispatch and ticks. `step` checks a message's term, then calls the handler for the member's role.

Timeouts and storage reports are messages too, so they pass through the same function.
"""

from quorate.raft import candidate, follower, leader
from quorate.raft.core import CANDIDATE, FOLLOWER, LEADER, PRE_CANDIDATE, Handler, ProposalDropped, Raft
from quorate.raft.election import (
    ELECTION,
    PRE_ELECTION,
    TRANSFER_CONTEXT,
    answer_vote_request,
    ignore_vote_request,
    in_lease,
    reject_vote_request,
    start_election,
)
from quorate.raft.log import entries_size, payload_size
from quorate.raft.logger import DEBUG, INFO
from quorate.raft.replication import broadcast_append, maybe_commit, maybe_send_append
from quorate.raft.types import (
    ENTRY_CONF_CHANGE_V2,
    MESSAGE_NAMES,
    MSG_APP,
    MSG_APP_RESP,
    MSG_BEAT,
    MSG_CHECK_QUORUM,
    MSG_HEARTBEAT,
    MSG_HUP,
    MSG_PRE_VOTE,
    MSG_PRE_VOTE_RESP,
    MSG_PROP,
    MSG_SNAP,
    MSG_STORAGE_APPEND_RESP,
    MSG_STORAGE_APPLY_RESP,
    MSG_VOTE,
    NO_LIMIT,
    NONE,
    ConfState,
    Entry,
    Message,
)


def _by_role() -> list[list[Handler]]:
    tables = [follower.HANDLERS] * 4
    tables[FOLLOWER] = follower.HANDLERS
    tables[CANDIDATE] = candidate.HANDLERS
    tables[PRE_CANDIDATE] = candidate.HANDLERS
    tables[LEADER] = leader.HANDLERS
    return tables


_HANDLERS: list[list[Handler]] = _by_role()


def step(raft: Raft, message: Message) -> None:
    """Process a message. Raises ProposalDropped if it is a proposal that was not accepted."""
    kind = message.type
    if message.term != 0:
        if message.term > raft.term:
            if not _newer_term(raft, message):
                return
        elif message.term < raft.term:
            _older_term(raft, message)
            return
    if kind == MSG_HUP:
        start_election(raft, PRE_ELECTION if raft.config.pre_vote else ELECTION)
    elif kind in (MSG_VOTE, MSG_PRE_VOTE):
        answer_vote_request(raft, message)
    elif kind == MSG_STORAGE_APPEND_RESP:
        if message.index != 0:
            raft.log.stable_to(message.index, message.log_term)
        _snapshot_stored(raft, message)
    elif kind == MSG_STORAGE_APPLY_RESP:
        entries = message.entries
        if entries:
            applied_to(raft, entries[-1].index, entries_size(entries))
            reduce_uncommitted_size(raft, entries)
    elif kind < len(MESSAGE_NAMES):
        _HANDLERS[raft.role][kind](raft, message)


def _newer_term(raft: Raft, message: Message) -> bool:
    # Returns whether the message should be passed to its handler.
    kind = message.type
    if kind in (MSG_VOTE, MSG_PRE_VOTE) and message.context != TRANSFER_CONTEXT and in_lease(raft):
        ignore_vote_request(raft, message)
        return False
    if kind == MSG_PRE_VOTE or (kind == MSG_PRE_VOTE_RESP and not message.reject):
        # These refer to a future term, so they do not change the current one.
        return True
    if raft.logger.level <= INFO:
        raft.logger.info(
            f"{raft.id:x} [term: {raft.term}] received a {MESSAGE_NAMES[kind]} message with higher term from "
            f"{message.frm:x} [term: {message.term}]"
        )
    is_leaders = kind in (MSG_APP, MSG_HEARTBEAT, MSG_SNAP)
    raft.become_follower(message.term, message.frm if is_leaders else NONE)
    return True


def _older_term(raft: Raft, message: Message) -> None:
    kind = message.type
    config = raft.config
    if (config.check_quorum or config.pre_vote) and kind in (MSG_HEARTBEAT, MSG_APP):
        # The sender leads an older term. This member can neither follow it nor win an election while the others follow
        # it. Responding with the newer term makes the sender step down.
        raft.send(Message(MSG_APP_RESP, to=message.frm))
    elif kind == MSG_PRE_VOTE:
        # While pre-vote is being enabled across a cluster, a candidate may be stuck in an old term. The rejection gives
        # it the newer term.
        reject_vote_request(raft, message)
    elif kind == MSG_STORAGE_APPEND_RESP:
        # A newer leader may have replaced the reported entries, in pathological orders even with the same index and
        # term on disk. A report for the current term will follow. A snapshot cannot have been replaced.
        if message.index != 0:
            raft.info(
                f"{raft.id:x} [term: {raft.term}] ignored entry appends from a {MESSAGE_NAMES[kind]} message with "
                f"lower term [term: {message.term}]"
            )
        _snapshot_stored(raft, message)
    elif raft.logger.level <= INFO:
        raft.logger.info(
            f"{raft.id:x} [term: {raft.term}] ignored a {MESSAGE_NAMES[kind]} message with lower term from "
            f"{message.frm:x} [term: {message.term}]"
        )


# ---------------------------------------------------------------------------------------------------- applying


def _snapshot_stored(raft: Raft, message: Message) -> None:
    snapshot = message.snapshot
    if snapshot is not None and not snapshot.is_empty():
        raft.log.stable_snapshot_to(snapshot.index)
        applied_to(raft, snapshot.index, 0)


def applied_to(raft: Raft, index: int, size: int) -> None:
    """Record the applied index. A leader then proposes to leave a joint configuration that has `auto_leave`."""
    log = raft.log
    log.applied_to(max(index, log.applied), size)
    config = raft.tracker.config
    if not config.auto_leave or raft.role != LEADER or log.applied < raft.pending_conf_index:
        return
    # An entry without data is an empty change, which leaves the joint configuration and passes every size limit. During
    # a leadership transfer it is dropped, and it is proposed again when the next entry is applied.
    change = Message(MSG_PROP, entries=[Entry(ENTRY_CONF_CHANGE_V2)])
    try:
        step(raft, change)
    except ProposalDropped as error:
        if raft.logger.level <= DEBUG:
            raft.logger.debug(
                f"not initiating automatic transition out of joint configuration {config.describe()}: {error}"
            )
    else:
        raft.info(f"initiating automatic transition out of joint configuration {config.describe()}")


def reduce_uncommitted_size(raft: Raft, entries: list[Entry]) -> None:
    """Subtract applied entries from the leader's uncommitted size."""
    if raft.config.max_uncommitted_size < NO_LIMIT:
        # Entries from earlier terms were never counted, so clamp at zero.
        raft.uncommitted_size = max(raft.uncommitted_size - payload_size(entries), 0)


def configuration_changed(raft: Raft, state: ConfState) -> None:
    """On the leader, react to a new configuration: step down, commit under the new quorum, or probe new members."""
    if raft.role != LEADER:
        return
    if raft.is_learner or raft.id not in raft.tracker.progress:
        # By default a removed leader continues until it is stopped or a quorum check fails, because the other members
        # may still commit its entries.
        if raft.config.step_down_on_removal:
            raft.become_follower(raft.term, NONE)
        return
    if not state.voters:
        return
    if maybe_commit(raft):
        leader.release_reads(raft)
        broadcast_append(raft)
    else:
        for member in raft.tracker.ids:
            if member != raft.id:
                maybe_send_append(raft, member, raft.tracker.progress[member], False)
    if raft.lead_transferee != NONE and not raft.tracker.config.is_voter(raft.lead_transferee):
        raft.lead_transferee = NONE


# ---------------------------------------------------------------------------------------------------- the clock


def tick(raft: Raft) -> None:
    """Let one unit of time pass."""
    raft.election_elapsed += 1
    if raft.role == LEADER:
        _tick_leader(raft)
    elif raft.election_elapsed >= raft.randomized_election_timeout and raft.promotable():
        raft.election_elapsed = 0
        step(raft, Message(MSG_HUP, frm=raft.id))


def _tick_leader(raft: Raft) -> None:
    raft.heartbeat_elapsed += 1
    if raft.election_elapsed >= raft.config.election_tick:
        raft.election_elapsed = 0
        if raft.config.check_quorum:
            step(raft, Message(MSG_CHECK_QUORUM, frm=raft.id))
        if raft.role != LEADER:
            return
        # Abort a transfer that has not completed within one election timeout, and accept proposals again.
        raft.lead_transferee = NONE
    if raft.heartbeat_elapsed >= raft.config.heartbeat_tick:
        raft.heartbeat_elapsed = 0
        step(raft, Message(MSG_BEAT, frm=raft.id))
