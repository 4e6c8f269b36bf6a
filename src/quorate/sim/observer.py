"""Check Raft's invariants across all members after every event of a process.

- Election safety: each term has at most one leader.
- Leader completeness: a new leader has every committed entry.
- Log matching: entries with the same index and term are equal, and so are their predecessors.
- State machine safety: all members apply the same entry at an index, with the same effect.
- Terms and commit indexes never decrease. A restart loses no term, vote or entry that the member had acknowledged.
- Committed entries are durable on a quorum. This is sampled, because it requires reading the WALs.
- Raft's configuration and the cluster's member list both match the applied entries.
- A write is never committed if its call ended while the write was still waiting to be proposed.
- No leader's comparison finds a difference in the members' data.
- Autopilot never defragments two members at once, unless a leader found one of them down under NOSPACE.
  Clients' own defragmentations may overlap with anything.

The first member to apply an entry feeds it to the model and the membership. Each member's revisions, lease count and
members are compared with these after every batch of entries. Its whole state is compared after a start, after a
snapshot, and after a sample of the batches.
"""

import zlib
from collections import Counter, defaultdict
from typing import Final

from quorate.base.units import SECOND
from quorate.interfaces import NullLog
from quorate.raft.types import ENTRY_NORMAL, MSG_APP_RESP, MSG_VOTE, MSG_VOTE_RESP, NO_LIMIT, Entry, Message
from quorate.server.autopilot.journal import Journal
from quorate.server.shared.stats import ServerStats
from quorate.sim.disk import SimDisk
from quorate.sim.environment import Environment, Violation
from quorate.sim.membership import Configuration
from quorate.sim.node import Node
from quorate.sim.state import difference, quick_difference
from quorate.storage.wal import Wal, WalOptions
from quorate.storage.wal_reader import valid_snapshots
from quorate.storage.wal_record import WalSnapshot
from quorate.wire.rpc import ServerCall

_DURABLE_GAP_NS: Final = 2 * SECOND
_THOROUGH_SHARE: Final = 0.05
_WAL_DIR: Final = "d/member/wal"


class Seen:
    """What has been observed of one member, both across restarts and in its current process."""

    def __init__(self) -> None:
        # Sent to other members, so it must survive a restart.
        self.term = 0
        self.votes: dict[int, int] = {}
        self.acked: dict[int, int] = {}  # the highest index acknowledged, by term
        self.forget()

    def forget(self) -> None:
        """Begin with a new process."""
        self.now_term = 0
        self.turns = -1
        self.applied = 0
        self.consistent = 0
        self.commit = 0
        self.last = (0, 0)
        self.log: dict[int, Entry] = {}  # by index, including the entries that the member has discarded
        self.voters: list[int] = []
        self.leading = 0  # the term in which it was last seen to lead


class Observer:
    """Observes all members. `nodes` is keyed by name, and `names` by member ID."""

    def __init__(self, environment: Environment, nodes: dict[str, Node], names: dict[int, str]) -> None:
        self.model = environment.model
        self.membership = environment.membership
        self.rng = environment.stream("observer")
        self.sample = environment.plan.durable_sample
        self._environment = environment
        self._nodes = nodes
        self._names = names
        self._seen = defaultdict[str, Seen](Seen)  # by member's name
        self._down: dict[int, int] = {}  # members that a leader has found down under NOSPACE: its applied index then
        self.leaders: dict[int, str] = {}
        self.entries: dict[tuple[int, int], tuple[int, int]] = {}  # (index, term): (CRC of it, term of the one before)
        self.appended: dict[tuple[int, int], int] = {}  # when it was first seen in a log
        self.committed: list[tuple[int, int]] = [(0, 0)]  # by index: (term, CRC)
        self.commit = 0
        self.durable_checks = 0
        self.state_checks = 0
        self._durable_next_ns = 0
        self.snapshots_installed = 0
        self.abandoned: set[bytes] = set()  # entries that were not proposed when their calls ended
        self._journals: list[Journal] = []  # of every process
        self._stats: list[ServerStats] = []

    def seen(self, node: Node) -> Seen:
        return self._seen[node.name]

    # -- A process begins

    def booted(self, node: Node) -> None:
        """Check the state that a member has recovered from its disk."""
        seen = self.seen(node)
        seen.forget()
        server, components = node.member()
        self._journals.append(server.autopilot.journal)
        self._stats.append(server.stats)
        storage = components.raft_storage
        state = storage.hard_state()
        if state.term < seen.term:
            raise Violation(f"{node.name} acknowledged term {seen.term} but restarted with {state.term}")
        voted = seen.votes.get(state.term, 0)
        if voted and state.vote != voted:
            raise Violation(f"{node.name} voted {voted:x} in term {state.term} but restarted with {state.vote:x}")
        acked = seen.acked.get(state.term, 0)
        if storage.last_index() < acked:
            raise Violation(
                f"{node.name} acknowledged entry {acked} in term {state.term} but restarted with {storage.last_index()}"
            )
        if server.applier.consistent_index <= self.model.index:
            self.compare_state(node)
        seen.applied = storage.snapshot().index
        self._check_members(node, seen.applied)
        self.look(node)

    def record_sent(self, node: Node, message: Message) -> None:
        """Record an outgoing vote or acknowledgement, which must survive a restart."""
        seen = self.seen(node)
        if message.reject or message.type not in (MSG_VOTE, MSG_VOTE_RESP, MSG_APP_RESP):
            return
        seen.term = max(seen.term, message.term)
        if message.type == MSG_APP_RESP:
            seen.acked[message.term] = max(seen.acked.get(message.term, 0), message.index)
        else:
            seen.votes[message.term] = node.member_id if message.type == MSG_VOTE else message.to

    # -- After each event

    def look(self, node: Node) -> None:
        """Check a member against all earlier observations."""
        server, components = node.server, node.components
        if server is None or components is None:
            return
        if server.alarms.no_space:
            self._down.update(dict.fromkeys(server.autopilot.absence.down, server.applier.applied_index))
        elif server.applier.applied_index > self._down.get(node.member_id, 0) and not server.quota.defragmentations:
            self._down.pop(node.member_id, None)
        if server.autopilot.agent.defragmenting:
            self._check_defragmenting(node)
        if warning := server.autopilot.journal.warnings.get(("data-differs", 0)):
            raise Violation(f"{node.name}: {warning.text}")
        for pending in server.raft.proposals.unproposed():
            if isinstance(pending.done, ServerCall) and pending.done.ended:
                self.abandoned.add(pending.data)
        seen = self.seen(node)
        turns = server.stats.turns_total
        if turns == seen.turns:
            return  # the state below changes only in an iteration of the server's loop
        seen.turns = turns
        if server.raft.term < seen.now_term:
            raise Violation(f"{node.name}: term went from {seen.now_term} to {server.raft.term}")
        seen.now_term = server.raft.term
        if server.raft.leading and seen.leading != server.raft.term:
            self._elected(node)
        storage = components.raft_storage
        last = storage.last_index()
        if seen.last != (last, storage.term(last)):
            self._note_log(node)
        commit = server.raft.committed_index
        if commit < seen.commit:
            raise Violation(f"{node.name}: commit index went from {seen.commit} to {commit}")
        seen.commit = commit
        if server.applier.applied_index != seen.applied:
            self._note_applied(node)
        if commit > self.commit:
            self._note_commit(node, commit)
        seen.voters = list(components.node.raft.tracker.config.voters)

    def _check_defragmenting(self, node: Node) -> None:
        busy = [
            each.name
            for each in self._nodes.values()
            if each.server is not None
            and each.server.autopilot.agent.defragmenting
            and each.member_id not in self.membership.removed
            and each.member_id not in self._down
        ]
        if len(busy) > 1:
            raise Violation(f"{node.name}: autopilot defragments {' and '.join(busy)} at once")

    def repeated_proposals(self) -> int:
        return sum(stats.proposals_repeated_total for stats in self._stats)

    def autopilot_counts(self) -> dict[str, int]:
        """Return how often autopilot has completed each action."""
        done = Counter(each.action for journal in self._journals for each in journal.actions if each.outcome == "done")
        return {f"autopilot {action}": done[action] for action in sorted(done)}

    def _elected(self, node: Node) -> None:
        server, components = node.member()
        term = server.raft.term
        other = self.leaders.setdefault(term, node.name)
        if other != node.name:
            raise Violation(f"term {term} has two leaders, {other} and {node.name}")
        self.seen(node).leading = term
        self._environment.say(f"{node.name} leads in term {term}")
        if term < max(self.leaders):
            return  # a newer leader exists, and this one need not have that leader's commits
        log = components.node.raft.log
        index = len(self.committed) - 1
        found = log.term(index)
        if index > 0 and index > log.last_index():
            raise Violation(f"{node.name} leads in term {term} without committed entry {index}")
        if found > 0 and found != self.committed[index][0]:
            raise Violation(f"{node.name} leads in term {term} with a different entry {index} than was committed")

    def _note_log(self, node: Node) -> None:
        storage = node.member()[1].raft_storage
        seen = self.seen(node)
        last = storage.last_index()
        first = storage.first_index()
        seen.last = (last, storage.term(last))
        low = last
        while low >= first and (low not in seen.log or seen.log[low].term != storage.term(low)):
            low -= 1
        if low + 1 > last:
            return
        for entry in storage.entries(low + 1, last + 1, NO_LIMIT):
            seen.log[entry.index] = entry
            self._note_entry(node, entry, storage.term(entry.index - 1))

    def _note_entry(self, node: Node, entry: Entry, before: int) -> None:
        key = (entry.index, entry.term)
        known = self.entries.get(key)
        crc = zlib.crc32(entry.data or b"", entry.type)
        if known is None:
            self.entries[key] = (crc, before)
            self.appended[key] = self._environment.clock.now_ns
        elif known[0] != crc or (before > 0 and known[1] > 0 and known[1] != before):
            raise Violation(f"{node.name}: entry {entry.index} of term {entry.term} differs from another member's")

    def _note_applied(self, node: Node) -> None:
        (server, components), seen = node.member(), self.seen(node)
        applied = server.applier.applied_index
        if applied < seen.applied:
            raise Violation(f"{node.name}: applied index went from {seen.applied} to {applied}")
        storage = components.raft_storage
        # One event can apply many entries and then discard them, before any other member has applied them.
        while len(self.committed) < storage.first_index() and len(self.committed) in seen.log:
            self._compare(node, seen.log[len(self.committed)])
        low = seen.applied + 1
        installed = low < storage.first_index()
        if installed:
            low = storage.first_index()
            self.snapshots_installed += 1
        seen.applied = applied
        if low <= applied:
            for entry in storage.entries(low, applied + 1, NO_LIMIT):
                self._compare(node, entry)
        consistent = server.applier.consistent_index
        if consistent < seen.consistent or consistent < applied:
            raise Violation(f"{node.name}: consistent index {consistent} after {seen.consistent}, applied {applied}")
        seen.consistent = consistent
        self._check_members(node, applied)
        if applied == consistent:  # otherwise it is replaying entries that its database already has
            self.compare_state(node, installed or self.rng.random() < _THOROUGH_SHARE)

    def _check_members(self, node: Node, applied: int) -> None:
        """Compare raft's configuration, and the members that the state names, with what the log says."""
        server, components = node.member()
        config = components.node.raft.tracker.config
        found: Configuration = (tuple(sorted(config.voters)), tuple(sorted(config.learners)))
        expected = self.membership.at(applied)
        index = max(applied, server.applier.consistent_index)
        # On startup the member list comes from the database, which may be ahead of the entries being replayed. Also, a
        # snapshot changes Raft's configuration once it is accepted, while older entries or snapshots are being applied.
        stored = (components.node.raft.log.snapshot or components.raft_storage.snapshot()).index
        if found not in (expected, self.membership.at(index), self.membership.at(max(index, stored))):
            raise Violation(f"{node.name} at index {applied}: raft's members are {found}, should be {expected}")
        members = server.cluster.members.values()
        voters = tuple(sorted(member.id for member in members if not member.is_learner))
        found = (voters, tuple(sorted(member.id for member in members if member.is_learner)))
        expected = self.membership.at(index)
        if found != expected:
            raise Violation(f"{node.name} at index {index}: the cluster's members are {found}, should be {expected}")

    def _compare(self, node: Node, entry: Entry) -> None:
        crc = zlib.crc32(entry.data or b"", entry.type)
        index = entry.index
        if index == len(self.committed):
            if entry.data in self.abandoned:
                raise Violation(f"entry {index} was proposed after its call had ended")
            self.committed.append((entry.term, crc))
            if entry.type != ENTRY_NORMAL:
                self.membership.apply(index, entry.data or b"")
            now_ns = self._environment.clock.now_ns
            self.model.apply(index, entry.term, entry.data or b"", entry.type == ENTRY_NORMAL, now_ns)
            self._environment.clock.note(b"%d %d %d" % (index, entry.term, self.model.rev))
        elif index > len(self.committed):
            raise Violation(f"{node.name} applied entry {index} before any member applied {len(self.committed)}")
        elif self.committed[index] != (entry.term, crc):
            raise Violation(f"{node.name} applied a different entry {index} (term {entry.term}) than other members")

    def compare_state(self, node: Node, thorough: bool = True) -> None:
        """Compare a member with the model at the last entry that its database has."""
        server = node.member()[0]
        index = server.applier.consistent_index
        if thorough and server.applier.machine.unfinished is None:
            self.state_checks += 1
            problem = difference(self.model, server)
        else:
            problem = quick_difference(self.model, server)
        if problem:
            raise Violation(f"{node.name} at index {index}: {problem}")

    def _note_commit(self, node: Node, commit: int) -> None:
        self.commit = commit
        if commit <= self._environment.plan.members:
            return  # the first entries are committed by definition
        if self.rng.random() < self.sample and self._environment.clock.now_ns >= self._durable_next_ns:
            self._durable_next_ns = self._environment.clock.now_ns + _DURABLE_GAP_NS
            self._check_durable(node, commit)

    def _check_durable(self, node: Node, index: int) -> None:
        """Check that an entry is durable on a quorum."""
        raft = node.member()[1].node.raft
        term = raft.log.term(index)
        # The entry may itself be an applied configuration change, so also accept a quorum of the previous voters.
        configurations = (list(raft.tracker.config.voters), self.seen(node).voters)
        names = {name for voters in configurations for name in [self._names.get(voter, "") for voter in voters] if name}
        have = [name for name in sorted(names) if durable_term(self._nodes[name].disk, index) in (term, -1)]
        self.durable_checks += 1
        if not any(_is_quorum(voters, [self._nodes[name].member_id for name in have]) for voters in configurations):
            raise Violation(f"{node.name} committed entry {index} (term {term}), durable on {have} only")


def _is_quorum(voters: list[int], members: list[int]) -> bool:
    return sum(member in members for member in voters) > len(voters) // 2


def durable_term(disk: SimDisk, index: int) -> int:
    """Return an entry's term in the durable WAL: 0 if it is missing, -1 if a snapshot covers it."""
    copy, log = disk.durable_copy(_WAL_DIR), NullLog()
    if not copy.list_dir(_WAL_DIR):
        return 0
    snapshots = valid_snapshots(copy, _WAL_DIR, log)
    start = snapshots[-1] if snapshots else WalSnapshot()
    if start.index >= index:
        return -1
    wal, contents = Wal.open(copy, _WAL_DIR, start, log, WalOptions())
    wal.close()
    return next((entry.term for entry in contents.entries if entry.index == index), 0)
