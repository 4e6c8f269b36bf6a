"""Carries out a member's decisions before Raft runs, and answers on the peer port meanwhile.

    must_wait -> run: rounds of (ask the peers, decide, store) -> configure -> Bootstrap -> started -> Raft

A decision is stored before it takes effect. A member with data goes straight to `configure`. If its start then proves
that its files are `damaged`, it begins again at `run`.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from typing import Final, Protocol

from quorate.auto_membership.calls import PATH, Contacts, ask_all, serve_report
from quorate.auto_membership.damaged_files import DamagedFiles
from quorate.auto_membership.decisions import (
    Action,
    Decision,
    Reports,
    decide_damaged,
    decide_empty,
    has_quorum,
    has_successor,
)
from quorate.auto_membership.report import COPY, DAMAGED, EMPTY, REMOVED, STARTING, Report, check_urls
from quorate.auto_membership.state import State, StateFile
from quorate.base.promotion_mark import with_promotion_mark
from quorate.base.start_error import StartError
from quorate.base.units import MILLISECOND, SECOND
from quorate.errors import CorruptError, LostEntriesError
from quorate.interfaces import Disk, Log, Loop
from quorate.membership.cluster import Cluster
from quorate.membership.member import format_initial_cluster, hex_id
from quorate.peer.exchange import Dialer
from quorate.peer.versions import PEER_URLS, value_of
from quorate.server.boot import damage
from quorate.server.boot.bootstrap import BootstrapOptions
from quorate.server.boot.has_data import has_data
from quorate.server.boot.initial_cluster import check_initial
from quorate.server.history import quarantine
from quorate.server.history.id_file import read_owner
from quorate.server.shared.components import ServerComponents
from quorate.server.shared.config import ServerConfig
from quorate.wire.web import HttpHandler, HttpReply, HttpRequest

ROUND_NS: Final = 250 * MILLISECOND
LISTEN_NS: Final = 3 * SECOND  # before it promises anything, a member lets unlisted peers dial in for this long
FORCE_WAIT_NS: Final = 10 * SECOND  # how long --force-new-cluster looks for a quorum
REMOVED_ROUND_NS: Final = 2 * SECOND
ARCHIVE_RETRY_NS: Final = 10 * SECOND
LOG_MIN_NS: Final = 1 * SECOND
LOG_REPEAT_NS: Final = 30 * SECOND
CALLER: Final = "auto_membership/startup.py"

_REVERTED_TO_OLD_ID: Final = "its volume was reverted to the time of an earlier member ID"


class Backups(Protocol):
    """The archive of --backup-url. Both calls report later, with an error text or ""."""

    may_restore: bool

    def find(self, then: Callable[[str, str], None]) -> None:
        """Call `then(backup, error)`, with `backup` as in `Report`."""

    def restore(self, token: str, then: Callable[[str], None]) -> None:
        """Restore the data directory as a cluster of this member alone, with IDs that derive from `token`."""


class Startup(HttpHandler):
    """One start of a member with --auto-membership. The constructor raises StartError, CorruptError or OSError."""

    def __init__(
        self, loop: Loop, disk: Disk, log: Log, config: ServerConfig, options: BootstrapOptions, backups: Backups | None
    ) -> None:
        self._loop = loop
        self._disk = disk
        self._log = log
        self._config = config
        self._options = options
        self._backups = backups
        self.reason = "contacting the other members"
        """Why the member has not started yet."""

        self._contacts = Contacts(loop)
        self._files = DamagedFiles(disk, config)
        self._quarantine = quarantine.Quarantine(disk, config.snap_dir)
        self._diagnosis = ""  # of a damaged member
        self._stopped = False
        self._began_ns = loop.monotonic_ns()
        self._logged = ("", self._began_ns)
        self._archive_due_ns = 0
        self._force_flag = options.force_new_cluster
        self._token = loop.random_bits(63) + 1
        self._fingerprint: list[object] = []  # of the files because of which the member waits
        self.file = StateFile(loop, disk, log, config.data_dir)
        self._begin()

    def _begin(self) -> None:
        config, options = self._config, self._options
        self._own = Report(STARTING, config.name, sorted(options.peer_urls), token=self._token)
        self.file.load(lambda: has_data(self._loop, self._disk, config))
        if self._files.is_moving(self.file.state.replacing):
            self._move_aside()
        elif has_data(self._loop, self._disk, config):
            self._begin_with_data()
        else:
            options.force_new_cluster = False
            if not self.file.state.is_decided:
                self._begin_empty()

    def _begin_with_data(self) -> None:
        config, (finding, reason) = self._config, self._quarantine.read()
        if finding == quarantine.COPY:
            self._fingerprint = self._files.fingerprint()
            self._own.phase, self.reason = COPY, self._quarantine.copy_advice(reason)
        elif self.file.state.removed:
            self._begin_without_raft(REMOVED)
            files = " and the files in ".join(filter(None, [config.member_dir, config.dedicated_wal_dir]))
            self.reason = f"it was removed from its cluster; to join again, stop it and move {files} aside"
            if self.file.state.replacing:
                self._begin_damaged(_REVERTED_TO_OLD_ID)
        elif finding == quarantine.REVERTED:
            undo = f"deleting {self._quarantine.path} lets it vote again, which can lose acknowledged writes"
            self._begin_damaged(f"its volume was reverted to an earlier state ({reason}); {undo}")
        elif self._force_flag and self.file.state.force_flag_seen:
            self._ignore_force("the previous start had it too; to use it again, start once without it")

    def _begin_without_raft(self, phase: str) -> None:
        own = self._own
        own.phase = phase
        own.peer_urls = sorted(self._options.initial_cluster.get(own.name, []))
        own.cluster_id, own.member_id, own.history = read_owner(self._disk, self._config.snap_dir)

    def _begin_damaged(self, diagnosis: str) -> None:
        self._begin_without_raft(DAMAGED)
        self._options.force_new_cluster = False
        self.reason = self._diagnosis = diagnosis
        self._fingerprint = self._files.fingerprint()

    def _begin_empty(self) -> None:
        own, listed = self._own, self._options.initial_cluster
        check_initial(own.name, listed, None)
        if not self.file.state.member_id:
            self.file.save(State(self._random_id(), self.file.state.cluster_id))
        own.phase, own.member_id, own.cluster_id, own.history = EMPTY, 0, 0, ""
        if own.peer_urls != sorted(listed[own.name]):  # not an error, because both may resolve to one address
            text = "--initial-cluster and --initial-advertise-peer-urls differ for this member; using the former"
            self._log.warn(CALLER, text, name=own.name, listed=listed[own.name], advertised=own.peer_urls)
        own.peer_urls = sorted(listed[own.name])
        own.initial_cluster = format_initial_cluster(listed)
        own.archive_checked = self._backups is None
        own.may_restore = self._backups is not None and self._backups.may_restore

    def _random_id(self) -> int:
        return with_promotion_mark(self._loop.random_bits(64), True)

    # -- The steps of a start

    @property
    def phase(self) -> str:
        """The phase that the member reports to its peers."""
        return self._own.phase

    def must_wait(self) -> bool:
        """Return whether the member needs `run` before it can start."""
        return self._own.phase != STARTING or self._options.force_new_cluster

    def run(self, dialer: Dialer, then: Callable[[], None]) -> None:
        """Call `then` once the member may start. For a copy, or a member that was removed on purpose, that is never."""
        self._dialer = dialer
        self._then = then
        self._stopped = False
        self._loop.soon(self._ask)

    def stop(self) -> None:
        """Make no more decisions."""
        self._stopped = True

    def damaged(self, error: BaseException) -> bool:
        """Take the error of a failed start. Return whether it proves damage, so that the member should `run` again."""
        if damage.is_damage(error):
            self._begin_damaged(f"its files are damaged ({error})")
        return damage.is_damage(error)

    def failed(self, error: BaseException) -> None:
        """Record a running member's fatal error, if it proves a revert. The next start could not detect that."""
        if isinstance(error, LostEntriesError) and self._quarantine.read()[0] != quarantine.DIVERGED:
            self._quarantine.write(quarantine.REVERTED, error.text)

    def configure(self) -> None:
        """Put the decided first start, if there is one, into the bootstrap options."""
        state, options = self.file.state, self._options
        options.new_cluster = state.founding
        if state.is_decided:
            options.assigned = Cluster(self._log, self._config.max_learners)
            options.assigned.set_id(state.member_id, state.cluster_id)
            options.assigned.members = {member.id: member for member in state.members}

    def started(self, components: ServerComponents) -> None:
        """Record that the WAL now holds the member's ID. This must precede its first Raft message."""
        cluster = components.cluster
        # Until its own log lists it, a member may know no peer that could tell it of its removal.
        peers = [] if components.member_id in cluster.members else self.file.state.members
        components.first_peers.update({member.id: member.peer_urls for member in peers})
        old = self.file.state
        state = State(0, cluster.cluster_id, peers, force_flag_seen=self._force_flag, peer_urls=old.peer_urls)
        state.initial_cluster, state.outdated = old.initial_cluster, old.outdated
        if old.member_id or (self._force_flag and not old.force_flag_seen):
            self.file.save(state)  # otherwise a later start could reuse the ID, or force a new cluster again
        else:
            self.file.remember(**vars(state))

    # -- The peer port

    def handle(self, request: HttpRequest, reply: HttpReply) -> None:
        """Answer a request on the peer port."""
        if request.path() == PATH.encode():
            serve_report(request, reply, self._answer)
            return
        with suppress(ValueError):
            urls = value_of(request.headers, PEER_URLS).decode().split(",")
            check_urls(urls)
            self._contacts.add(urls)
        reply.error(503, "member has not started")

    def _answer(self, caller: Report) -> Report:
        self._contacts.add(caller.peer_urls)
        return self._report()

    def _report(self) -> Report:
        own, state = self._own, self.file.state
        member_id = state.replacing or own.member_id or state.member_id
        return replace(own, member_id=member_id, cluster_id=own.cluster_id or state.cluster_id)

    # -- One round

    def _ask(self) -> None:
        if self._stopped:
            return
        own = self._report()
        urls = set(self._contacts.urls()).union(*self._options.initial_cluster.values()) - set(own.peer_urls)
        if own.phase == REMOVED:
            own.peer_urls = []  # or empty members would count it among their peers
        ask_all(self._loop, self._dialer, [] if own.phase == COPY else urls, own, self._decide)

    def _decide(self, reports: Reports) -> None:
        if self._stopped:
            return
        self._contacts.add([url for each in reports.values() for member in each.members for url in member.peer_urls])
        listed, phase = self._options.initial_cluster, self._own.phase
        if phase in (DAMAGED, COPY) and self._files.fingerprint() != self._fingerprint:
            self._begin_again()
        elif phase == EMPTY:
            self._carry_out(decide_empty(self._report(), listed, reports))
        elif phase == DAMAGED:
            self._repair(reports)
        elif phase == REMOVED and has_successor(self._report(), reports):
            self._begin_damaged(_REVERTED_TO_OLD_ID)
            self._wait(self.reason)
        elif phase != STARTING:
            self._wait(self.reason, REMOVED_ROUND_NS)
        elif has_quorum(self._own, listed, reports):
            self._ignore_force("this member's cluster has a quorum")
            self._then()
        elif self._loop.monotonic_ns() < self._began_ns + FORCE_WAIT_NS:
            self._wait("checking that the cluster has no quorum before --force-new-cluster is obeyed")
        else:
            self._then()

    def _ignore_force(self, reason: str) -> None:
        self._options.force_new_cluster = False
        self._log.warn(CALLER, "ignoring --force-new-cluster; remove the flag", reason=reason)

    def _carry_out(self, decision: Decision) -> None:
        action, own = decision.action, self._own
        own.joining = action is Action.ASK
        if decision.plan and self._loop.monotonic_ns() >= self._began_ns + LISTEN_NS:
            own.plan = decision.plan
        if action in (Action.FOUND, Action.JOIN):
            self._start(decision)
        elif action is Action.RESTORE:
            self._restore(decision)
        elif action is Action.CHECK_ARCHIVE:
            self._check_archive(decision.reason)
        else:
            if action is not Action.WAIT:
                member_id = self._random_id() if action is Action.NEW_ID else self.file.state.member_id
                if (state := State(member_id, decision.cluster_id)) != self.file.state:
                    self.file.save(state)
                own.archive_checked = self._backups is None  # a running cluster changes the archive
            self._wait(decision.reason)

    def _start(self, decision: Decision) -> None:
        founding = decision.action is Action.FOUND
        members = [replace(member, client_urls=[]) for member in decision.members]  # as in every founder's entries
        self.file.save(State(decision.member_id, decision.cluster_id, members, founding, self._force_flag))
        self._own.phase = STARTING
        text = "forming a new cluster, because all members were empty" if founding else "joining the cluster"
        self._log.info(CALLER, text, cluster_id=hex_id(decision.cluster_id), local_member_id=hex_id(decision.member_id))
        self._then()

    def _wait(self, reason: str, pause_ns: int = ROUND_NS) -> None:
        self.reason = reason
        now_ns = self._loop.monotonic_ns()
        logged, logged_ns = self._logged
        if now_ns >= logged_ns + (LOG_REPEAT_NS if reason == logged else LOG_MIN_NS):
            self._logged = (reason, now_ns)
            self._log.warn(CALLER, "member is waiting", reason=reason)
        self._loop.later(pause_ns, self._ask)

    # -- Damage

    def _obstacle(self, database_bytes: int) -> str:
        finding, reason = self._quarantine.read()
        if finding == quarantine.DIVERGED:
            return reason
        try:
            return self._files.obstacle(self._loop.time_ns(), database_bytes)
        except OSError as error:
            return str(error)

    def _begin_again(self) -> None:
        self._log.info(CALLER, "the member's files have changed; starting again")
        try:
            self._begin()
        except (StartError, CorruptError, OSError) as error:
            self._loop.fatal(error)
        else:
            (self._ask if self.must_wait() else self._then)()

    def _repair(self, reports: Reports) -> None:
        advice = damage.advice(self._config.data_dir, self._config.dedicated_wal_dir)
        decision = decide_damaged(self._report(), bool(self.file.state.replacing), self._obstacle, reports, advice)
        self._own.joining = decision.action is Action.ASK
        if decision.action is Action.MOVE_ASIDE:
            self._move_aside()
            self._ask()
            return
        state = replace(self.file.state, cluster_id=decision.cluster_id, replacing=decision.member_id)
        if decision.action is Action.ASK and state != self.file.state:
            self.file.save(state)
        self._wait(f"{self._diagnosis}; {decision.reason}")

    def _move_aside(self) -> None:
        member_id = self.file.state.replacing
        assert member_id, "only an ID that the cluster has removed at this member's request gives up its files"
        suffix = self._files.move_aside(member_id, self._loop.time_ns())
        text = "moved the damaged files aside; delete them when the cluster is healthy"
        self._log.warn(CALLER, text, directory=self._config.member_dir, suffix=suffix)
        self.file.save(State(self._random_id(), self.file.state.cluster_id))
        self._options.force_new_cluster = False
        self._begin_empty()

    # -- The archive

    def _check_archive(self, reason: str) -> None:
        def found(backup: str, error: str) -> None:
            if error:
                self._archive_failed(f"cannot read --backup-url: {error}")
            else:
                self._own.backup, self._own.archive_checked, self._own.note = backup, True, ""
                self._ask()

        assert self._backups is not None
        if self._loop.monotonic_ns() < self._archive_due_ns:
            self._wait(self._own.note)
        else:
            self.reason = reason
            self._backups.find(found)

    def _restore(self, decision: Decision) -> None:
        def restored(error: str) -> None:
            if self._stopped:
                return
            if has_data(self._loop, self._disk, self._config):
                self._then()
            else:
                self.file.save(self.file.state)  # a restore replaces the directory
                self._own.phase = EMPTY
                self._archive_failed(f"failed to restore the backup: {error}")

        assert self._backups is not None
        self._own.phase = STARTING
        self.reason = self._own.note = decision.reason
        self._backups.restore(hex_id(self._random_id()), restored)

    def _archive_failed(self, error: str) -> None:
        self._own.archive_checked = False
        self._own.note = f"all members are empty, and {self._own.name} {error}"
        self._archive_due_ns = self._loop.monotonic_ns() + ARCHIVE_RETRY_NS
        self._wait(self._own.note)
