"""One member's Raft state, and the operations that all roles share: change role, send, switch configuration.

`Raft` holds the data. The handlers are in `follower`, `candidate`, `election` and `leader`, one function per message
type, and `step` looks them up in a table. They are functions instead of methods so that each role has its own file.

Invariants (paper 5.1, figure 2; thesis 3.8):

- The term never decreases.
- The vote changes only when the term changes, or from NONE to a member.
- Commit and match indexes never decrease within a term.
- Votes and append acknowledgements wait in `msgs_after_append` until the state that they depend on is durable.

Not implemented: quiescing, and the tracing hooks of etcd-io/raft.
"""

from collections.abc import Callable
from typing import Final

from quorate.raft import confchange
from quorate.raft.log import Log, log_corrupt
from quorate.raft.logger import INFO, WARN, Logger
from quorate.raft.read_only import ReadOnly, ReadState
from quorate.raft.storage import MemoryStorage
from quorate.raft.tracker import Configuration, Progress, Tracker
from quorate.raft.types import (
    LOCAL_APPLY_THREAD,
    MSG_APP_RESP,
    MSG_PRE_VOTE,
    MSG_PRE_VOTE_RESP,
    MSG_PROP,
    MSG_READ_INDEX,
    MSG_VOTE,
    MSG_VOTE_RESP,
    NO_LIMIT,
    NONE,
    ConfState,
    Message,
)

FOLLOWER: Final = 0
CANDIDATE: Final = 1
LEADER: Final = 2
PRE_CANDIDATE: Final = 3
ROLE_NAMES: Final = ("StateFollower", "StateCandidate", "StateLeader", "StatePreCandidate")

READ_ONLY_SAFE: Final = 0
"""A leader confirms reads with a round of heartbeats."""
READ_ONLY_LEASE_BASED: Final = 1
"""A leader trusts its lease (the quorum check) and the clocks of all members."""


class ProposalDropped(Exception):  # noqa: N818 - etcd's word for it
    """The proposal was dropped: no leader, a leadership transfer in progress, or a size limit. It may be retried."""

    def __init__(self) -> None:
        super().__init__("raft proposal dropped")


class Config:
    """The parameters of one member. Ticks are the caller's unit of time; sizes are bytes, 0 meaning "no limit"."""

    # Long: a plain record with the fields of etcd-io/raft's Config.
    def __init__(
        self,
        id: int,
        storage: MemoryStorage,
        random: Callable[[int], int],
        election_tick: int = 10,
        heartbeat_tick: int = 1,
        applied: int = 0,
        max_size_per_msg: int = NO_LIMIT,
        max_committed_size_per_ready: int = 0,
        max_uncommitted_size: int = 0,
        max_inflight_msgs: int = 512,
        max_inflight_bytes: int = 0,
        pre_vote: bool = False,
        check_quorum: bool = False,
        read_only: int = READ_ONLY_SAFE,
        async_storage_writes: bool = False,
        disable_proposal_forwarding: bool = False,
        disable_conf_change_validation: bool = False,
        step_down_on_removal: bool = False,
        logger: Logger | None = None,
        thrifty: bool = False,
    ) -> None:
        self.id: int = id
        self.storage: MemoryStorage = storage
        self.random: Callable[[int], int] = random
        """Returns a uniform integer in [0, n). It is the only source of randomness for elections."""
        self.election_tick: int = election_tick
        self.heartbeat_tick: int = heartbeat_tick
        self.applied: int = applied
        """The last index that the state machine has applied already; entries up to it are not handed out again."""
        self.max_size_per_msg: int = max_size_per_msg
        """The encoded size of the entries in one append; here 0 means one entry at a time."""
        self.max_committed_size_per_ready: int = max_committed_size_per_ready or max_size_per_msg or 1
        """Limit on the encoded size of entries handed out but not yet applied. One entry is always allowed."""
        self.max_uncommitted_size: int = max_uncommitted_size or NO_LIMIT
        """The data size of a leader's uncommitted entries beyond which proposals are dropped."""
        self.max_inflight_msgs: int = max_inflight_msgs
        self.max_inflight_bytes: int = max_inflight_bytes or NO_LIMIT
        self.pre_vote: bool = pre_vote
        self.check_quorum: bool = check_quorum
        self.read_only: int = read_only
        self.async_storage_writes: bool = async_storage_writes
        self.disable_proposal_forwarding: bool = disable_proposal_forwarding
        self.disable_conf_change_validation: bool = disable_conf_change_validation
        self.step_down_on_removal: bool = step_down_on_removal
        self.logger: Logger = Logger() if logger is None else logger
        self.thrifty: bool = thrifty
        """Send fewer messages than etcd-io/raft does. See `thrift`."""

    def validate(self) -> None:
        """Raise ValueError when the parameters contradict each other."""
        if self.id == NONE:
            raise ValueError("cannot use none as id")
        if self.id >= LOCAL_APPLY_THREAD:
            raise ValueError("cannot use local target as id")
        if self.heartbeat_tick <= 0:
            raise ValueError("heartbeat tick must be greater than 0")
        if self.election_tick <= self.heartbeat_tick:
            raise ValueError("election tick must be greater than heartbeat tick")
        if self.max_inflight_msgs <= 0:
            raise ValueError("max inflight messages must be greater than 0")
        if self.max_inflight_bytes < self.max_size_per_msg:
            raise ValueError("max inflight bytes must be >= max message size")
        if self.read_only == READ_ONLY_LEASE_BASED and not self.check_quorum:
            raise ValueError("CheckQuorum must be enabled when ReadOnlyOption is ReadOnlyLeaseBased")


class Raft:
    """The state of one member. Only `step`, `node` and the role modules touch it."""

    def __init__(self, config: Config) -> None:
        config.validate()
        self.id: int = config.id
        self.config: Config = config
        self.logger: Logger = config.logger
        self.log: Log = Log(config.storage, config.max_committed_size_per_ready, config.logger)
        self.tracker: Tracker = Tracker(config.max_inflight_msgs, config.max_inflight_bytes)
        self.role: int = FOLLOWER
        self.term: int = 0
        self.vote: int = NONE
        self.lead: int = NONE
        self.is_learner: bool = False
        self.may_campaign: Callable[[], bool] | None = None  # lets the application forbid a campaign
        self.removed: bool = False
        """This member was removed from the configuration. That is permanent, because etcd never reuses an ID."""
        self.msgs: list[Message] = []
        """Messages to other members that may be sent immediately."""
        self.msgs_after_append: list[Message] = []
        """Messages to any member, including this one, that may be sent once the unstable state is durable."""
        self.read_states: list[ReadState] = []
        self.read_only: ReadOnly = ReadOnly()
        self.postponed_reads: list[Message] = []
        """Reads that came before the leader had committed an entry of its own term."""
        self.lead_transferee: int = NONE
        self.pending_conf_index: int = 0
        """The log has no configuration change after this index. Only one change may be unapplied at a time."""
        self.uncommitted_size: int = 0
        """An estimate of the data size of the leader's uncommitted entries; kept only when it is limited."""
        self.may_defer: bool = False
        """The caller allows a leader to defer heartbeats, and will call `send_deferred` soon. See `thrift`."""
        self.deferred: bool = False
        """A heartbeat has been deferred since the last `send_deferred`."""
        self.stamp: int = 0
        """Set by the caller before a tick, for a quorum to confirm with that tick's heartbeats. See `read_only`."""
        self.acknowledged: int = 0
        """The index in this follower's latest acknowledgement to the leader of this term."""
        self.election_elapsed: int = 0
        self.heartbeat_elapsed: int = 0
        self.randomized_election_timeout: int = 0
        self._start()

    def _start(self) -> None:
        config = self.config
        log = self.log
        last = log.last_index()
        last_term = log.last_term()
        stored = config.storage.conf_state()
        try:
            switched, progress = confchange.restore(self.tracker, last, stored)
        except confchange.ConfChangeError as error:
            raise log_corrupt(f"unable to restore config {stored}: {error}") from error
        self.set_configuration(switched, progress)
        state = config.storage.hard_state()
        if not state.is_empty():
            if not log.committed <= state.commit <= last:
                raise log_corrupt(f"{self.id:x} state.commit {state.commit} is out of range [{log.committed}, {last}]")
            log.committed = state.commit
            self.term = state.term
            self.vote = state.vote
        if config.applied > 0:
            if not log.applied <= config.applied <= log.committed:
                raise log_corrupt(
                    f"applied({config.applied}) is out of range "
                    f"[prevApplied({log.applied}), committed({log.committed})]"
                )
            log.applied_to(config.applied, 0)
        self.become_follower(self.term, NONE)
        if self.logger.level <= INFO:
            peers = ",".join([f"{voter:x}" for voter in self.tracker.config.all_voters()])
            self.logger.info(
                f"newRaft {self.id:x} [peers: [{peers}], term: {self.term}, commit: {log.committed}, "
                f"applied: {log.applied}, lastindex: {last}, lastterm: {last_term}]"
            )

    # -- roles

    def become_follower(self, term: int, lead: int) -> None:
        """Become a follower of `lead` (NONE if unknown) in `term`."""
        self.reset(term)
        self.lead = lead
        self.role = FOLLOWER
        if self.logger.level <= INFO:
            self.logger.info(f"{self.id:x} became follower at term {self.term}")

    def become_pre_candidate(self) -> None:
        """Start a pre-vote, which tests whether an election could be won without changing any term (thesis 9.6)."""
        assert self.role != LEADER, "invalid transition [leader -> pre-candidate]"
        self.tracker.votes = {}
        self.lead = NONE
        self.role = PRE_CANDIDATE
        if self.logger.level <= INFO:
            self.logger.info(f"{self.id:x} became pre-candidate at term {self.term}")

    def become_candidate(self) -> None:
        """Start a new term and vote for oneself."""
        assert self.role != LEADER, "invalid transition [leader -> candidate]"
        self.reset(self.term + 1)
        self.vote = self.id
        self.role = CANDIDATE
        if self.logger.level <= INFO:
            self.logger.info(f"{self.id:x} became candidate at term {self.term}")

    def reset(self, term: int) -> None:
        """Clear the state of the current role. If the term changes, also clear the vote."""
        assert term >= self.term, (term, self.term)
        if term != self.term:
            self.term = term
            self.vote = NONE
        self.lead = NONE
        self.election_elapsed = 0
        self.heartbeat_elapsed = 0
        timeout = self.config.election_tick
        self.randomized_election_timeout = timeout + self.config.random(timeout)
        self.lead_transferee = NONE
        tracker = self.tracker
        tracker.votes = {}
        last = self.log.last_index()
        for member, old in tracker.progress.items():
            match = last if member == self.id else 0
            tracker.progress[member] = Progress(match, last + 1, tracker.new_inflights(), old.is_learner, False)
        self.pending_conf_index = 0
        self.uncommitted_size = 0
        self.acknowledged = 0
        self.read_only = ReadOnly()
        self.postponed_reads = []

    def promotable(self) -> bool:
        """Return whether this member may become leader: it is a voter and is not storing or restoring a snapshot."""
        own = self.tracker.progress.get(self.id)
        return own is not None and not own.is_learner and self.log.snapshot is None and not self.log.restoring

    # -- configuration

    def set_configuration(self, config: Configuration, progress: dict[int, Progress]) -> ConfState:
        """Switch to this configuration and return its stored form."""
        self.removed = self.id not in progress and (self.removed or self.id in self.tracker.progress)
        self.tracker.switch(config, progress)
        if self.logger.level <= INFO:
            self.logger.info(f"{self.id:x} switched to configuration {config.describe()}")
        own = progress.get(self.id)
        self.is_learner = own is not None and own.is_learner
        return config.conf_state()

    # -- sending

    def send(self, message: Message) -> None:
        """Queue a message, filling in the sender and the term.

        For vote messages the caller sets the term of the election. Forwarded proposals and reads carry no term, because
        the leader treats them like requests of its own clients.
        """
        kind = message.type
        if message.frm == NONE:
            message.frm = self.id
        if kind in (MSG_VOTE, MSG_VOTE_RESP, MSG_PRE_VOTE, MSG_PRE_VOTE_RESP):
            assert message.term != 0, f"term should be set when sending {message!r}"
        else:
            assert message.term == 0, f"term should not be set when sending {message!r}"
            if kind != MSG_PROP and kind != MSG_READ_INDEX:
                message.term = self.term
        if kind in (MSG_APP_RESP, MSG_VOTE_RESP, MSG_PRE_VOTE_RESP):
            self.msgs_after_append.append(message)
        else:
            assert message.to != self.id, f"message should not be self-addressed when sending {message!r}"
            self.msgs.append(message)

    def warn(self, text: str) -> None:
        """Log an infrequent warning."""
        if self.logger.level <= WARN:
            self.logger.warn(text)

    def info(self, text: str) -> None:
        """Log an infrequent info line. Hot paths check the level themselves before they format a line."""
        if self.logger.level <= INFO:
            self.logger.info(text)


Handler = Callable[[Raft, Message], None]
"""Handles one message type in one role."""


def ignore(raft: Raft, message: Message) -> None:
    """Ignore a message that has no meaning in this role."""
