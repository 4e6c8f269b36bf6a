"""A turn of the loop around raft: what gathered since the last one goes through raft, to the disk, and into the state.

    proposals, reads ---> raft.propose, raft.read_index
    raft.ready() -------> leader: messages out (others may write while we do)
                          wal.save, sync
                          meanwhile: apply what was committed AND is durable here, give answers
                          the other messages out: they promise that the entries are durable
    raft.advance() -----> what this made committed is in the next Ready

While a sync is in the log's thread whatever arrives gathers for the next batch: batches grow with the load.

Invariants:
- An entry is applied only when it is durable here, so the backend is never ahead of the WAL.
- A change of the configuration is in force once the log knows durably that it is committed: the last one of two members
  may otherwise come back from a crash and wait for the vote of one that is gone.
- While an entry that changes many keys is applied, in parts, all goes on but the applying of others (`_resume`).
- At most one Ready is under way.
- Who leads has every entry in its log that its database has seen.
- An answer to a write is given after the sync that made its entry durable (on a quorum, which is what commits it).
- Any error of disk, state or raft ends the member (Loop.fatal), even when it comes up in a call from outside, whose
  caller would go on; nothing is given an answer after that.

A snapshot from the leader replaces log and state (`snapshots` does it). Once it is durable, with the log that begins
there, raft goes on: it stores what comes, votes, answers the leader, and takes a second snapshot. What is committed
waits until the state is the last snapshot's.
Source: etcd server/etcdserver/raft.go (raftNode.start) and etcd-io/raft's doc.go.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from mypy_extensions import mypyc_attr

from quorate.errors import LEADER_CHANGED, CorruptError
from quorate.raft.core import ProposalDropped
from quorate.raft.node import Ready, StepError
from quorate.raft.types import ENTRY_NORMAL, ConfChange, Entry, Message
from quorate.sched.limits import CONSENSUS_SLICE_NS
from quorate.server.apply.applier import Applier
from quorate.server.apply.proposals import Proposals
from quorate.server.consensus.durable_log import DurableLog
from quorate.server.consensus.leadership import Leadership
from quorate.server.consensus.read_index import Read, ReadIndex
from quorate.server.consensus.snapshots import Snapshots
from quorate.server.shared.encode import Headers
from quorate.server.shared.parts import ServerParts
from quorate.storage.wal_record import WalSnapshot

_CALLER: Final = "etcdserver/raft.go"

BACKLOG_MAX: Final = 1_000  # committed entries to be applied, beyond which no others are proposed
POLL_INTERVAL_NS: Final = 5_000_000  # whether the database has taken what waits for it


@mypyc_attr(allow_interpreted_subclasses=True)
class RaftEvents:
    """What the loop tells the node."""

    def leader_changed(self) -> None:
        """Another member leads, or nobody."""
        raise NotImplementedError

    def term_begun(self) -> None:
        """We lead and have applied the first entry of our term: the state is complete."""
        raise NotImplementedError

    def run_reads(self, reads: list[Read]) -> None:
        """Answer reads that may run now."""
        raise NotImplementedError

    def applied(self) -> None:
        """A batch of entries was applied."""
        raise NotImplementedError

    def restored(self) -> None:
        """The state is that of a snapshot from the leader."""
        raise NotImplementedError


class RaftLoop(Leadership):
    """The machine around raft. Public attributes are read-only for others."""

    def __init__(
        self,
        parts: ServerParts,
        durable_log: DurableLog,
        applier: Applier,
        snapshots: Snapshots,
        proposals: Proposals,
        reads: ReadIndex,
        headers: Headers,
        events: RaftEvents,
    ) -> None:
        super().__init__(parts)
        self._timeout_ticks = parts.config.request_timeout_ticks
        self._transport = parts.transport
        self._stats = parts.stats
        self._durable_log = durable_log
        self._applier = applier
        self._membership = applier.membership
        self._snapshots = snapshots
        self._headers = headers
        self._events = events
        self.proposals = proposals
        self.reads = reads
        self.stopping = False  # the member refuses requests
        self.halted = False  # it is about to stop: what is under way is finished, and nothing begun
        self.dead = False
        self._ask_again = False
        self._held = False  # so much waits to be applied, or to be sent to the leader, that nothing is proposed
        self._dropped = False  # raft takes no proposals until the next tick, or from another leader
        self._scheduled = False
        self._running = False
        self._snapshot_record: WalSnapshot | None = None
        self._under_way: Ready | None = None  # its sync is in the log's thread, or its snapshot waits
        self._restoring = False  # the state is being replaced by a snapshot
        self._late: list[Entry] = []  # committed, to be applied after the sync under way
        snapshots.on_written = self.record_snapshot
        snapshots.on_stored = self._snapshot_stored
        snapshots.on_loaded = durable_log.stay_on_loop  # no Ready may be under way when the state is replaced
        snapshots.on_adopted = durable_log.may_leave_loop
        snapshots.on_installed = self._snapshot_installed

    # -- Running

    def schedule(self) -> None:
        """See that a turn runs after the events of this one."""
        if not self._scheduled:
            self._scheduled = True
            self._loop.soon(self.run)

    def run(self) -> None:
        """Take a turn, unless a sync is under way, whose end does it."""
        self._scheduled = False
        if self._under_way is not None or self._running or self.dead:
            return
        self._running = True
        try:
            self._run()
        except Exception as error:
            self._die(error)
        self._running = False

    def _run(self) -> None:
        self._stats.turns_total += 1
        record = self._snapshot_record
        if record is not None:
            self._snapshot_record = None
            self._durable_log.save_snapshot(record)
            self._snapshots.recorded(record)
        self._propose()
        if self.reads.waiting():
            self._ask_reads()
        node = self._node
        end_ns = self._loop.monotonic_ns() + CONSENSUS_SLICE_NS
        while node.has_ready() and not self.halted and not self._must_wait():
            if not self._take(node.ready()):
                break
            if self._loop.monotonic_ns() > end_ns:
                self.schedule()
                break
        self._settle_reads()
        waits = self._dropped or self._held or self.leader == 0
        if self.proposals.queue and not waits and self._under_way is None:
            self.schedule()

    def _must_wait(self) -> bool:
        """Tell whether a snapshot has come that would replace the state while an entry is applied to it."""
        return self._applier.unfinished() and self._node.raft.log.next_snapshot() is not None

    def _die(self, error: BaseException) -> None:
        self.close()
        self._loop.fatal(error)

    def _propose(self) -> None:
        proposals = self.proposals
        self._dropped = False
        if proposals.leading:  # raft may have lost the lead since, or lost it and won it again
            proposals.offer_leading(self._node, self.leads_now())
        if not proposals.queue or self.leader == 0:
            return
        self._held = self.committed_index > self._applier.applied_index + BACKLOG_MAX or not self._room()
        if self._held:
            return
        self._dropped = not proposals.offer(self._node)

    def _room(self) -> bool:
        """Tell whether raft can pass proposals on; if not, a turn follows when it can."""
        leader = self._node.raft.lead
        return leader == self._member_id or self._transport.has_capacity(leader, self.schedule)

    # -- One Ready

    def _take(self, ready: Ready) -> bool:
        """Do what a Ready asks for; False when it waits for another thread."""
        state = ready.hard_state
        if state is not None:
            self._note_state(state.term, state.commit)
        if ready.soft_state is not None:
            self._note_leader(ready.soft_state.lead)
        for read in ready.read_states:
            self.reads.confirm(read.context, read.index)
        snapshot = ready.snapshot
        if snapshot is not None and not snapshot.is_empty():
            self._under_way = ready
            self._restoring = True
            self._snapshots.install(snapshot, state, ready.entries)
            return False
        if ready.early:
            self._transport.send(ready.messages[: ready.early])
            if ready.must_sync or ready.committed_entries:
                self._transport.flush()  # others write to their disks, and apply, while we do

        durable_log = self._durable_log
        entries = ready.entries
        if state is not None or entries:
            durable_log.save(state, entries)
        committed = ready.committed_entries
        change = _has_conf_change(committed)
        if not ready.must_sync and not change:
            self._finish(ready, committed)
            return True
        if change or durable_log.is_short(entries):
            durable_log.sync(entries)
            self._finish(ready, committed)
            return True
        self._under_way = ready
        durable_log.sync_in_thread(self._sync_done)
        self._late = self._apply_durable(committed)
        return False

    def _sync_done(self, result: object, error: BaseException | None) -> None:
        """Go on after the log's thread."""
        ready = self._under_way
        if ready is None or self.dead:
            return
        if error is not None:
            self._die(error)
            return
        self._under_way = None
        self._running = True
        try:
            self._durable_log.synced(ready.entries, result if isinstance(result, int) else 0)
            late = self._late
            self._late = []
            self._finish(ready, late)
        except Exception as trouble:
            self._die(trouble)
        self._running = False
        self.run()

    def _snapshot_stored(self) -> None:
        """Go on behind a snapshot, but for applying: it is on the disk."""
        ready = self._under_way
        if ready is None or ready.snapshot is None or self.dead:
            return
        self._under_way = None
        self._running = True
        try:
            self._durable_log.begin_behind(ready.snapshot, ready.hard_state, ready.entries)
            self.committed_index = max(self.committed_index, ready.snapshot.index)
            self._node.restoring(True)
            self._transport.send(ready.messages)
            self._node.advance(ready)
        except Exception as trouble:
            self._die(trouble)
        self._running = False
        self.run()

    def _snapshot_installed(self) -> None:
        """Go on applying: the state is what the snapshot says."""
        if self.dead:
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

    def _finish(self, ready: Ready, committed: list[Entry]) -> None:
        """Apply what is left of a Ready that is durable, and hand it back to raft."""
        rest = self._apply_durable(committed)
        if rest:
            durable_index = self._durable_log.durable_index
            raise CorruptError("raft log", -1, f"entry {rest[0].index} is committed, {durable_index} durable")
        if len(ready.messages) > ready.early:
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
        goes_on = applier.unfinished()
        applier.apply(entries)
        self._applied()
        if applier.unfinished() and not goes_on:
            self._resume_soon()

    def _applied(self) -> None:
        """Give answers, and see what has changed."""
        applier = self._applier
        if self.committed_index < applier.applied_index:
            self.committed_index = applier.applied_index
        applier.answer()
        self._note_applied()
        self._events.applied()

    def _resume(self) -> None:
        """Do the next part of an entry that changes many keys: all else that waits for the loop has had its turn."""
        if self.dead:
            return
        self._stats.turns_total += 1
        self._running = True
        try:
            if self._applier.resume():
                self._applied()
            self._node.applied_to(self._applier.applied_index)
        except Exception as error:
            self._die(error)
        self._running = False
        if self._applier.unfinished():
            self._resume_soon()
        self.schedule()  # not now: the backend may want to commit before the next such entry

    def _resume_soon(self) -> None:
        if self._applier.backlogged():
            self._loop.later(POLL_INTERVAL_NS, self._resume)
        else:
            self._loop.soon(self._resume)

    # -- Who leads

    def _note_state(self, term: int, commit: int) -> None:
        if term != self.term:
            self.term = term
            self._headers.set_term(term)
            self._forget_term()
        self.committed_index = max(self.committed_index, commit)

    def _note_leader(self, leader: int) -> None:
        if leader == self.leader:
            return
        self._dropped = self._held = False
        self._follow(leader)
        if self.leading:
            self._durable_log.check_end(self._applier.consistent_index)
        self._forget_term()
        if leader != 0:
            self._stats.leader_changes_seen_total += 1
            self._ask_again = True
            self.reads.leader_changed()
        self._events.leader_changed()

    def _forget_term(self) -> None:
        self.term_begun = False
        self.reads_at_once = False
        self.proposals.withdraw(LEADER_CHANGED)

    def _note_applied(self) -> None:
        """See what the applied entries mean for reads: the configuration, and the first entry of our term."""
        applier = self._applier
        conf_state = self._membership.conf_state
        if conf_state is not self._conf_state:
            self._configure(conf_state)
        if self.leading and not self.term_begun and applier.applied_term == self.term:
            self.term_begun = True
            self.reads_at_once = self.sole_voter
            self._ask_again = True
            self._events.term_begun()

    # -- Reads

    def _ask_reads(self) -> None:
        reads = self.reads
        again = self._ask_again
        self._ask_again = False
        if self.sole_voter:
            if self.reads_at_once:
                reads.confirm_all(self.committed_index)
            return
        context = reads.next_context(self.leader, again)
        if context and self.leader != 0:
            self._node.read_index(context)

    def _settle_reads(self) -> None:
        if not self.reads.waiting():
            return
        if self.reads_at_once:
            self.reads.confirm_all(self.committed_index)
        ready = self.reads.take_ready(self._applier.applied_index)
        if ready:
            self._events.run_reads(ready)

    # -- From outside

    def pass_tick(self) -> None:
        self._ticks.now += 1
        self._node.tick()
        self._stats.proposals_failed_total += self.proposals.expire(self._timeout_ticks, self.late_error)
        if self.reads.waiting():
            self.reads.expire()
        self.run()

    def campaign(self) -> None:
        self._node.campaign()
        self.run()

    def step(self, message: Message) -> None:
        """Take a peer's message. One that raft refuses is dropped: peers may send what they like."""
        if self.dead:
            return
        try:
            self._node.step(message)
        except (StepError, ProposalDropped) as refusal:
            self._log.warn(_CALLER, "failed to process Raft message", error=str(refusal))
            return
        except Exception as trouble:
            self._die(trouble)
            return
        self.schedule()

    def _tell(self, call: Callable[[], None]) -> bool:
        """Tell raft something; False when it does not take that now.

        If it breaks over that the member ends: whoever called us would catch the error.
        """
        if self.dead:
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
        """Propose a change of the configuration; False when raft does not take one now."""
        return self._tell(lambda: self._node.propose_conf_change(change))

    def report_unreachable(self, member_id: int) -> None:
        """Tell raft that messages to a member were probably lost."""
        self._tell(lambda: self._node.report_unreachable(member_id))

    def report_snapshot(self, member_id: int, ok: bool) -> None:
        """Tell raft whether a snapshot reached a member."""
        self._tell(lambda: self._node.report_snapshot(member_id, ok))

    def transfer_leader(self, to: int) -> None:
        self._tell(lambda: self._node.transfer_leader(to))

    def record_snapshot(self, record: WalSnapshot) -> None:
        """Write a snapshot's record to the WAL in the next turn, when nobody else writes there."""
        self._snapshot_record = record
        self.schedule()

    def close(self) -> None:
        """Take no further turn."""
        self.dead = True
        self._snapshots.close()

    def idle(self) -> bool:
        """Tell whether neither a sync, nor an entry, nor a snapshot's installation is under way."""
        return self._under_way is None and not self._restoring and not self._applier.unfinished()


def _has_conf_change(entries: list[Entry]) -> bool:
    return any(entry.type != ENTRY_NORMAL for entry in entries)
