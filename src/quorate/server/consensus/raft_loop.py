"""The loop around Raft: passes each iteration's requests and messages through Raft, to the WAL, and into the state.

    proposals, reads ---> raft.propose, raft.read_index
    raft.ready() -------> leader: send messages, so that followers write while it does
                          wal.save, fsync
                          meanwhile: apply entries that are committed AND durable here, and respond
                          send the other messages, which acknowledge that the entries are durable
    raft.advance() -----> entries committed by this are in the next Ready

While an fsync runs in the WAL thread, new requests accumulate for the next batch, so batches grow with the load.

A member can send nothing during an fsync, so Raft's timers pause until it ends, as in etcd. Otherwise a slow or paused
disk would make the member campaign, or step down, for a silence that it has caused. Nothing else pauses. Raft's ticks
therefore do not measure time, and leases rely on `led_at_ns` instead.

Invariants:
- An entry is applied only when it is durable here, so the backend is never ahead of the WAL.
- A configuration change takes effect only once the WAL durably records it as committed. Otherwise the remaining one of
  two members could restart after a crash and wait for the vote of the removed one.
- While a large entry is applied in chunks, everything continues except the applying of later entries (`_resume`).
- At most one Ready is in flight.
- A leader's log contains every entry that its database has applied.
- A write is acknowledged only after its entry is durable on a quorum, and so committed.
- Any error of the disk, the state or Raft stops the member (`Loop.fatal`), even if it occurs in a call whose caller
  would catch it. No request succeeds after that. Only a missing file does not: see `maintenance.lost_files`.

A new leader's state is complete once it has applied an entry of its own term (`term_begun`). Until then it may lack
writes that the previous leader acknowledged. From then on, a sole voter serves reads without a read index
(`can_read_locally`).

A snapshot from the leader replaces the log and the state (see `snapshots`). Once the snapshot and the entries after it
are durable, Raft continues: it stores entries, votes, responds to the leader, and accepts another snapshot. Committed
entries wait until the latest snapshot is installed.

The loop is in one state of each of these three groups. The member's phase (`shared.state`) says when it ends.

    state (attribute)               event                                       next state
    ------------------------------  ------------------------------------------  ------------------------------
    idle                            a Ready needs no fsync, or an inline one    idle
                                    a Ready needs a longer fsync                syncing
                                    a snapshot's record needs a longer fsync    recording
                                    a Ready has a snapshot                      storing, and restoring
    syncing (`_in_flight`)          `_sync_done`                                idle
    recording (in `DurableLog`)     `_record_done`                              idle
    storing (`_in_flight`)          `snapshot_stored`                           idle
    ------------------------------  ------------------------------------------  ------------------------------
    applying                        entries outlast a time slice                backlogged
    backlogged (in `Applier`)       `_resume` applies the last one              applying
                                    Raft has a snapshot                         backlogged; no Ready is taken
    restoring (`_restoring`)        `snapshot_installed`                        applying
    ------------------------------  ------------------------------------------  ------------------------------
    not leading                     a Ready names this member as the leader     elected
    elected (`leading`)             an entry of this term is applied            established
    established (and `term_begun`)  a Ready has a new term, and this leader     elected
    elected or established          a Ready names another leader, or none       not leading

Source: etcd server/etcdserver/raft.go (raftNode.start) and etcd-io/raft's doc.go.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from mypy_extensions import mypyc_attr

from quorate.errors import LEADER_CHANGED, CorruptError, RpcError
from quorate.raft.core import LEADER, ProposalDropped
from quorate.raft.node import Ready, StepError
from quorate.raft.types import (
    ENTRY_NORMAL,
    MSG_HEARTBEAT,
    MSG_PROP,
    MSG_READ_INDEX,
    ConfChange,
    ConfState,
    Entry,
    Message,
)
from quorate.sched.limits import CONSENSUS_SLICE_NS, DEFER_NS
from quorate.sched.thresholds import thresholds
from quorate.server.apply.applier import Applier
from quorate.server.apply.proposals import Proposals
from quorate.server.consensus.apply_window import ApplyWindow
from quorate.server.consensus.durable_log import DurableLog
from quorate.server.consensus.held_proposals import HeldProposals
from quorate.server.consensus.periods import Periods
from quorate.server.consensus.read_index import Read, ReadIndex
from quorate.server.consensus.snapshots import SnapshotEvents, Snapshots
from quorate.server.shared.components import ServerComponents
from quorate.server.shared.encode import Headers
from quorate.server.shared.state import FILES_GONE, HALTED, STOPPED
from quorate.server.shared.timeouts import Timeouts
from quorate.storage.wal_record import WalSnapshot

_CALLER: Final = "etcdserver/raft.go"

POLL_INTERVAL_NS: Final = 5_000_000  # between checks whether the database has committed its backlog


@mypyc_attr(allow_interpreted_subclasses=True)
class RaftEvents:
    """The events that the Raft loop reports to the server."""

    def leader_changed(self) -> None:
        """There is a new leader, or none."""
        raise NotImplementedError

    def term_begun(self) -> None:
        """This member leads and has applied the first entry of its term, so its state is complete."""
        raise NotImplementedError

    def run_reads(self, reads: list[Read]) -> None:
        """Answer reads that may run now."""
        raise NotImplementedError

    def applied(self) -> None:
        """A batch of entries was applied."""
        raise NotImplementedError

    def restored(self) -> None:
        """A snapshot from the leader has replaced the state."""
        raise NotImplementedError

    def detach(self, path: str) -> None:
        """A write has failed, because this path does not exist."""
        raise NotImplementedError


class RaftLoop(SnapshotEvents):
    """Drives the Raft node and tracks the leader. Other classes only read the public attributes."""

    # Long: it only lists the loop's state, with each attribute's meaning.
    def __init__(
        self,
        components: ServerComponents,
        durable_log: DurableLog,
        applier: Applier,
        snapshots: Snapshots,
        proposals: Proposals,
        reads: ReadIndex,
        headers: Headers,
        events: RaftEvents,
    ) -> None:
        config = components.config
        self._loop = components.loop
        self._log = components.log
        self._node = components.node
        self._state = components.state
        self._member_id = components.member_id
        self._ticks = components.ticks
        self._timeouts = Timeouts(
            components.member_id, config.election_ticks, config.tick_ns, components.transport, components.ticks
        )
        self._conf_state = ConfState()
        self._led_since_tick = 0  # when the current leader was elected
        self._term_ns = 0  # when the term or the leader last changed
        self._applied_term = 0  # as of the last `_note_applied`
        self._held = HeldProposals(components.node.raft, proposals.budget)
        self._tick_due = False  # Raft gets a tick in the next run; several ticks during one fsync count as one
        self.term = 0
        self.leader = 0  # 0: no known leader
        self.leading = False  # as of the last Ready; see `leads_now`
        self.committed_index = components.raft_storage.snapshot().index
        self.sole_voter = False  # in the applied configuration; updated by `_configure`
        self.term_begun = False  # set by `_note_applied`, cleared by `_forget_term`; implies `leading`
        self.can_read_locally = False  # `sole_voter` and `term_begun`
        self._timeout_ticks = config.request_timeout_ticks
        self._transport = components.transport
        self._stats = components.stats
        self._prefetcher = components.store.write_prefetcher
        self._watch_hub = components.watch_hub
        self._durable_log = durable_log
        self._applier = applier
        self._membership = applier.membership
        self._snapshots = snapshots
        self._window = ApplyWindow(components.raft_storage, config.raft_log_bytes) if config.memory_bytes else None
        self._headers = headers
        self._events = events
        self.proposals = proposals
        self.reads = reads
        self.fsyncs = durable_log.fsyncs
        self.apply_backlogs = Periods()  # when committed entries were waiting to be applied
        self.heartbeat_ns = 0  # when a leader's latest heartbeat arrived in the phase FILES_GONE
        self._ask_again = False  # a new leader or term makes the next `_ask_reads` repeat its ReadIndex request
        self._proposing_paused = False  # `_propose` found too many unapplied or unforwarded entries
        self._dropped = False  # Raft drops proposals until the next tick or leader change
        self._scheduled = False  # from `schedule` until `run`
        self._running = False  # a method of this class is driving Raft, so a nested `run` does nothing
        self._request_ns = 0  # when this member, as the leader, last handled a write or a read
        self._deferring = False  # a timer will send Raft's deferred heartbeats
        self._snapshot_record: WalSnapshot | None = None
        self._in_flight: Ready | None = None  # waits for its fsync, or for its snapshot to be stored
        self._restoring = False  # the state is being replaced by a snapshot
        self._late: list[Entry] = []  # committed entries to apply after the fsync in flight

    # -- Running

    def schedule(self) -> None:
        """Schedule `run` after the events of this iteration."""
        if not self._scheduled:
            self._scheduled = True
            self._loop.soon(self.run)

    def run(self) -> None:
        """Process pending work. If an fsync is in flight, do nothing: its completion calls this again."""
        self._scheduled = False
        if self.waits_for_disk() or self._running or self._state.phase >= FILES_GONE:
            return
        self._running = True
        try:
            self._run()
        except Exception as error:
            self._die(error)
        self._running = False

    def _run(self) -> None:
        self._stats.turns_total += 1
        if self._tick_due:
            self._tick_due = False
            self._node.raft.stamp = 0 if self.sole_voter else self._loop.monotonic_ns()
            self._node.tick()
        record = self._snapshot_record
        if record is not None:
            self._snapshot_record = None
            if not self._durable_log.save_snapshot(record, partial(self._record_done, record)):
                return
            self._snapshots.recorded(record)
        if self._held.due():
            for message in self._held.release():
                self._step(message)
        self._propose()
        if self.reads.waiting():
            self.proposals.admission.window.note_other_client()
            self._ask_reads()
        node = self._node
        deadline_ns = self._loop.monotonic_ns() + CONSENSUS_SLICE_NS
        while node.has_ready() and self._state.phase < HALTED and not self._must_wait():
            if not self._process_ready(node.ready()):
                break
            if self._loop.monotonic_ns() > deadline_ns:
                self.schedule()
                break
        self._settle_reads()
        if node.raft.deferred and not self._deferring:
            self._deferring = True
            self._loop.later(DEFER_NS, self._send_deferred)
        waits = self._dropped or self._proposing_paused or self.leader == 0
        if self._in_flight is None and ((self.proposals.queue and not waits) or self._held.due()):
            self.schedule()

    def _send_deferred(self) -> None:
        self._deferring = False
        self._call_raft(self._node.send_deferred)

    def _note_request(self) -> None:
        """Let Raft ask only one quorum to confirm a read while requests follow each other closely."""
        now_ns = self._loop.monotonic_ns()
        self._node.raft.may_defer = now_ns - self._request_ns < DEFER_NS
        self._request_ns = now_ns

    def _must_wait(self) -> bool:
        """Return whether a received snapshot must wait, because an entry is still being applied to the old state."""
        return self._applier.unfinished() and self._node.raft.log.next_snapshot() is not None

    def _die(self, error: BaseException) -> None:
        if isinstance(error, FileNotFoundError):
            self._events.detach(str(error.filename))
        else:
            self.close()
            self._loop.fatal(error)

    def _propose(self) -> None:
        proposals = self.proposals
        self._dropped = False
        if proposals.leading:  # Raft may have lost leadership since, or lost and regained it
            proposals.offer_leading(self._node, self.leads_now())
        if not proposals.queue or self.leader == 0:
            return
        leader = self._node.raft.lead
        forwards = leader != self._member_id
        backlogged = self.committed_index > self._applier.applied_index + thresholds().unapplied_entries
        backlogged = backlogged or bool(self._held.messages)  # this member's writes must not overtake those
        # A transport without capacity schedules `run` once it has some.
        self._proposing_paused = backlogged or (forwards and not self._transport.has_capacity(leader, self.schedule))
        if self._proposing_paused:
            return
        marked = not forwards or self._transport.obeys_marks(leader)
        self._dropped = not proposals.offer(self._node, forwards, marked)

    # -- One Ready

    def _process_ready(self, ready: Ready) -> bool:
        """Process a Ready. Returns False if it continues in another thread."""
        assert not self.waits_for_disk(), "one Ready at a time"
        state = ready.hard_state
        if state is not None:
            self._note_state(state.term, state.commit)
        if ready.soft_state is not None:
            self._note_leader(ready.soft_state.lead)
        for read in ready.read_states:
            self.reads.confirm(read.context, read.index)
        if ready.early and (ready.entries or self.reads.waiting()):
            self._note_request()
        snapshot = ready.snapshot
        if snapshot is not None and not snapshot.is_empty():
            self._in_flight = ready
            self._restoring = True
            self.proposals.snapshot_accepted()
            self._snapshots.install(snapshot, state, ready.entries)
            return False
        if ready.early:
            self._transport.send(ready.messages[: ready.early])
            if ready.must_sync or ready.committed_entries:
                self._transport.flush()  # so that followers write and apply in parallel with this member

        durable_log = self._durable_log
        entries = ready.entries
        if state is not None or entries:
            durable_log.save(state, entries)
        committed = ready.committed_entries
        change = _has_conf_change(committed)
        if not ready.must_sync and not change:
            self._finish(ready, committed)
            return True
        if durable_log.sync(entries, self._sync_done):
            self._finish(ready, committed)
            return True
        self._in_flight = ready
        self._late = committed if change else self._apply_durable(committed)
        return False

    def _sync_done(self, took_ns: int | None, error: BaseException | None) -> None:
        """Continue after an fsync in the WAL thread."""
        ready = self._in_flight
        if ready is None or self._state.phase == STOPPED:
            return
        if error is not None:
            self._die(error)
            return
        self._in_flight = None
        self._running = True
        try:
            self._durable_log.synced(ready.entries, took_ns or 0)
            late = self._late
            self._late = []
            self._finish(ready, late)
        except Exception as trouble:
            self._die(trouble)
        self._running = False
        self.run()

    def _finish(self, ready: Ready, committed: list[Entry]) -> None:
        """Apply the remaining entries of a durable Ready, send its remaining messages, and advance Raft."""
        rest = self._apply_durable(committed)
        if rest:
            durable_index = self._durable_log.durable_index
            text = f"entry {rest[0].index} is committed, but the WAL is durable only up to index {durable_index}"
            raise CorruptError("raft log", -1, text)
        if len(ready.messages) > ready.early:
            assert self._durable_log.is_durable(), "these messages acknowledge entries, or grant a vote"
            self._transport.send(ready.messages[ready.early :])
        applier = self._applier
        self._node.advance(ready, not applier.unfinished())
        if applier.unfinished():
            self._node.applied_to(applier.applied_index)

    def _apply_durable(self, committed: list[Entry]) -> list[Entry]:
        """Apply the entries that are durable here and return the others."""
        if not committed:
            return committed
        last = committed[len(committed) - 1]
        rest: list[Entry] = []
        ahead = last.index - self._durable_log.durable_index
        if ahead > 0:
            durable = len(committed) - ahead
            if durable <= 0:
                return committed
            rest = committed[durable:]
            committed = committed[:durable]
        self._apply(committed)
        return rest

    def _apply(self, entries: list[Entry]) -> None:
        applier = self._applier
        assert not self._restoring, "a snapshot is about to replace the state"
        assert entries[len(entries) - 1].index <= self._node.raft.log.committed, "only committed entries are applied"
        was_unfinished = applier.unfinished()
        self._watch_hub.hold()
        applier.apply(entries)
        self._watch_hub.flush()
        self._applied()
        if applier.unfinished() and not was_unfinished:
            self.apply_backlogs.started_ns = self._loop.monotonic_ns()
            self._resume_soon()

    def _applied(self) -> None:
        """Send the responses of applied entries, and report the changes."""
        applier = self._applier
        if self.committed_index < applier.applied_index:
            self.committed_index = applier.applied_index
        applier.answer()
        self._note_applied()
        self._events.applied()

    def _resume(self) -> None:
        """Apply the next chunk of a large entry, or the next waiting entries, after other work has had time to run."""
        if self._state.phase == STOPPED:
            return
        self._stats.turns_total += 1
        self._running = True
        try:
            self._watch_hub.hold()
            finished = self._applier.resume()
            self._watch_hub.flush()
            if finished:
                self._applied()
            self._node.applied_to(self._applier.applied_index)
        except Exception as error:
            self._die(error)
        self._running = False
        if self._applier.unfinished():
            self._resume_soon()
        elif self.apply_backlogs.started_ns >= 0:
            self.apply_backlogs.add(self.apply_backlogs.started_ns, self._loop.monotonic_ns())
        self.schedule()  # not immediately: the backend may need to commit before the next large entry

    def _resume_soon(self) -> None:
        if self._prefetcher.stalls:
            self._prefetcher.prefetch(self._resume)
        elif self._applier.backlogged():
            self._loop.later(POLL_INTERVAL_NS, self._resume)
        else:
            self._loop.soon(self._resume)

    # -- SnapshotEvents

    def snapshot_written(self, record: WalSnapshot) -> None:
        """Write a snapshot record to the WAL in the next run, when no other thread is using the WAL."""
        self._snapshot_record = record
        self.schedule()

    def snapshot_failed(self, error: BaseException) -> None:
        self._die(error)

    def _record_done(self, record: WalSnapshot, took_ns: int | None, error: BaseException | None) -> None:
        if self._state.phase == STOPPED:
            return
        if error is not None:
            self._die(error)
            return
        self._durable_log.synced([], took_ns or 0)
        self._snapshots.recorded(record)
        self.run()

    def snapshot_stored(self) -> None:
        """Let Raft continue, except for applying, now that a received snapshot is durable."""
        ready = self._in_flight
        if ready is None or ready.snapshot is None or self._state.phase == STOPPED:
            return
        self._in_flight = None
        self._running = True
        try:
            self._durable_log.restart_after_snapshot(ready.snapshot, ready.hard_state, ready.entries)
            self.committed_index = max(self.committed_index, ready.snapshot.index)
            self._node.restoring(True)
            self._transport.send(ready.messages)
            self._node.advance(ready)
        except Exception as trouble:
            self._die(trouble)
        self._running = False
        self.run()

    def snapshot_installed(self) -> None:
        """Resume applying, now that the snapshot has replaced the state."""
        if self._state.phase == STOPPED:
            return
        self._restoring = False
        self._running = True
        try:
            self._node.restoring(False)
            self._note_applied()
            self._events.restored()
            self._events.applied()
        except Exception as trouble:
            self._die(trouble)
        self._running = False
        self.run()

    # -- Leadership

    def leads_now(self) -> bool:
        """Return whether this member leads and Raft agrees. `leading` can be out of date during a slow fsync."""
        raft = self._node.raft
        return self.leading and raft.role == LEADER and raft.term == self.term

    def led_at_ns(self) -> int:
        """Return the latest time at which this leader is known to have had no successor, or 0.

        A quorum has acknowledged a message that was sent after that time: a heartbeat, or the term's first entry.
        """
        if not self.term_begun:
            return 0
        if self.sole_voter:
            return self._loop.monotonic_ns()
        return max(self._term_ns, self._node.raft.read_only.confirmed_stamp)

    def late_error(self, start_tick: int) -> RpcError:
        """Return the error for a request that started at `start_tick` and has timed out."""
        members = [*self._conf_state.voters, *self._conf_state.learners]
        now_ns = self._loop.monotonic_ns()
        return self._timeouts.reason(start_tick, now_ns, self.leader, self._led_since_tick, members)

    def _follow(self, leader: int) -> None:
        """Record a new leader, or none, and log the lines of raft's node.go, which operators search for."""
        prefix = f"raft.node: {self._member_id:x}"
        term = self._node.raft.term  # after a restart, `self.term` is 0 until the hard state changes
        if leader == 0:
            text = f"{prefix} lost leader {self.leader:x} at term {term}"
        elif self.leader == 0:
            text = f"{prefix} elected leader {leader:x} at term {term}"
        else:
            text = f"{prefix} changed leader from {self.leader:x} to {leader:x} at term {term}"
        self._log.info("etcdserver/zap_raft.go", text, logger="raft")
        self.leader = leader
        self.leading = leader == self._member_id
        if leader != 0:
            self._led_since_tick = self._ticks.now

    def _configure(self, state: ConfState) -> None:
        """Record a new Raft configuration."""
        self._conf_state = state
        self.sole_voter = state.voters == [self._member_id] and not state.voters_outgoing
        self.can_read_locally = self.sole_voter and self.leading and self.term_begun

    def _note_state(self, term: int, commit: int) -> None:
        if term != self.term:
            self.term = term
            self._headers.set_term(term)
            self._forget_term()
        self.committed_index = max(self.committed_index, commit)

    def _note_leader(self, leader: int) -> None:
        if leader == self.leader:
            return
        self._dropped = self._proposing_paused = False
        self._follow(leader)
        if self.leading:
            self._durable_log.check_end(self._applier.consistent_index)
        self._forget_term()
        if leader != 0:
            self._stats.leader_changes_seen_total += 1
            self.reads.leader_changed()
        self._events.leader_changed()

    def _forget_term(self) -> None:
        self._term_ns = self._loop.monotonic_ns()
        self.term_begun = False
        self.can_read_locally = False
        self._ask_again = True
        self.schedule()
        self.proposals.withdraw(LEADER_CHANGED)

    def _note_applied(self) -> None:
        """Check the applied entries for a new configuration, and for the first entry of a term."""
        applier = self._applier
        if applier.applied_term != self._applied_term:
            self._applied_term = applier.applied_term
            self.proposals.repeat_lost(applier.applied_term)
        conf_state = self._membership.conf_state
        if conf_state is not self._conf_state:
            self._configure(conf_state)
        if self.leading and not self.term_begun and applier.applied_term == self.term:
            self.term_begun = True
            self.can_read_locally = self.sole_voter
            self._events.term_begun()

    # -- Reads

    def _ask_reads(self) -> None:
        reads = self.reads
        if self.sole_voter:  # `_ask_again` stays set, because a voter may be added before the term begins
            if self.can_read_locally:
                reads.confirm_all(self.committed_index)
            return
        again = self._ask_again
        self._ask_again = False
        context = reads.next_context(self.leader, again)
        if context and self.leader != 0:
            self._node.read_index(context)

    def _settle_reads(self) -> None:
        if not self.reads.waiting():
            return
        if self.can_read_locally:
            self.reads.confirm_all(self.committed_index)
        ready = self.reads.take_ready(self._applier.applied_index)
        if ready:
            self._events.run_reads(ready)

    # -- Calls from other components

    def pass_tick(self) -> None:
        self._ticks.now += 1
        self._tick_due = True
        self.proposals.tick(self._timeout_ticks, self.late_error)
        if self.reads.waiting():
            self.reads.expire()
        self.run()

    def admit_overdue(self) -> None:
        self.proposals.admit()
        self.schedule()

    def campaign(self) -> None:
        self._node.campaign()
        self.run()

    def step(self, message: Message) -> None:
        """Pass a peer's message to Raft. A message that Raft rejects is logged and dropped."""
        if self._state.phase >= FILES_GONE:
            if message.type == MSG_HEARTBEAT and message.term >= self.term:
                self.heartbeat_ns = self._loop.monotonic_ns()
            return
        window = self._window
        if window is not None and not window.admits(message, self._applier.applied_index, self.committed_index):
            return
        if message.type == MSG_READ_INDEX:
            self.proposals.admission.window.note_other_client()
        if message.type != MSG_PROP or not self._held.hold(message):
            self._step(message)

    def _step(self, message: Message) -> None:
        try:
            self._node.step(message)
        except (StepError, ProposalDropped) as refusal:
            self._log.warn(_CALLER, "failed to process Raft message", error=str(refusal))
            return
        except Exception as trouble:
            self._die(trouble)
            return
        if self._node.has_ready() or (self._node.raft.deferred and not self._deferring):
            self.schedule()

    def _call_raft(self, call: Callable[[], None]) -> bool:
        """Make a call into Raft. Returns False if Raft drops it.

        An exception stops the member here, because the caller might otherwise catch it and continue.
        """
        if self._state.phase >= FILES_GONE:
            return False
        try:
            call()
        except ProposalDropped:
            return False
        except Exception as trouble:
            self._die(trouble)
            return False
        self.schedule()
        return True

    def propose_conf_change(self, change: ConfChange) -> bool:
        """Propose a configuration change. Returns False if Raft does not accept one now."""
        return self._call_raft(lambda: self._node.propose_conf_change(change))

    def report_unreachable(self, member_id: int) -> None:
        """Tell raft that messages to a member were probably lost."""
        self._call_raft(lambda: self._node.report_unreachable(member_id))

    def report_snapshot(self, member_id: int, ok: bool) -> None:
        """Tell raft whether a snapshot reached a member."""
        self._call_raft(lambda: self._node.report_snapshot(member_id, ok))

    def transfer_leader(self, to: int) -> None:
        self._call_raft(lambda: self._node.transfer_leader(to))

    def detach(self) -> None:
        """Take no further part in Raft, and refuse the requests that need it. Entries that are being applied finish."""
        self._state.enter(FILES_GONE)
        self._note_leader(0)

    def close(self) -> None:
        """Stop the loop permanently."""
        self._state.enter(STOPPED)
        self._snapshots.close()

    def waits_for_disk(self) -> bool:
        """Return whether Raft is held up by an fsync, or by storing a snapshot."""
        return self._in_flight is not None or self._durable_log.syncing()

    def idle(self) -> bool:
        """Return whether no Ready, entry or snapshot installation is in progress."""
        return self._in_flight is None and not self._restoring and not self._applier.unfinished()


def _has_conf_change(entries: list[Entry]) -> bool:
    return any(entry.type != ENTRY_NORMAL for entry in entries)
