"""Carries out a member's decisions before Raft runs, and answers on the peer port meanwhile.

    must_wait -> run: rounds of (ask the peers, decide, store) -> configure -> Bootstrap -> started -> Raft

A decision is stored before it takes effect. A member with data goes straight to `configure`.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final, Protocol

from quorate.auto_membership.calls import PATH, ask_all, serve_report
from quorate.auto_membership.decisions import Action, Decision, Reports, decide_empty, has_quorum
from quorate.auto_membership.report import EMPTY, REMOVED, STARTING, URLS_MAX, Report, check_urls
from quorate.auto_membership.state import State, load_state, save_state
from quorate.base.promotion_mark import with_promotion_mark
from quorate.base.units import MILLISECOND, SECOND
from quorate.interfaces import DISK_FULL, Disk, Log, Loop
from quorate.membership.cluster import Cluster
from quorate.membership.member import format_initial_cluster, hex_id
from quorate.peer.exchange import Dialer
from quorate.peer.versions import PEER_URLS, value_of
from quorate.server.boot.bootstrap import BootstrapOptions
from quorate.server.boot.has_data import has_data
from quorate.server.boot.initial_cluster import check_initial
from quorate.server.shared.components import ServerComponents
from quorate.server.shared.config import ServerConfig
from quorate.wire.web import HttpHandler, HttpReply, HttpRequest

ROUND_NS: Final = 250 * MILLISECOND
LISTEN_NS: Final = 3 * SECOND  # before it promises anything, a member lets unlisted peers dial in for this long
FORCE_WAIT_NS: Final = 10 * SECOND  # how long --force-new-cluster looks for a quorum
CONTACT_NS: Final = 30 * SECOND  # how long an unlisted peer is asked after it was last heard of
ARCHIVE_RETRY_NS: Final = 10 * SECOND
SAVE_RETRY_NS: Final = 10 * SECOND
LOG_MIN_NS: Final = 1 * SECOND
LOG_REPEAT_NS: Final = 30 * SECOND
CALLER: Final = "auto_membership/startup.py"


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

        self._contacts: dict[str, int] = {}  # peer URLs, and when they were last heard of
        self._stopped = False
        self._closed = False
        self._began_ns = loop.monotonic_ns()
        self._logged = ("", self._began_ns)
        self._archive_due_ns = 0
        self._force_flag = options.force_new_cluster
        self._own = Report(STARTING, config.name, sorted(options.peer_urls))
        self._state = load_state(disk, config.data_dir)
        if not has_data(loop, disk, config):
            options.force_new_cluster = False
            if not self._state.is_decided:
                self._begin_empty()
        elif self._state.removed:
            self._own.phase = REMOVED
            files = " and the files in ".join(filter(None, [config.member_dir, config.dedicated_wal_dir]))
            self.reason = f"it was removed from its cluster; to join again, stop it and move {files} aside"
        elif self._force_flag and self._state.force_flag_seen:
            self._ignore_force("the previous start had it too; to use it again, start once without it")

    def _begin_empty(self) -> None:
        own, listed = self._own, self._options.initial_cluster
        check_initial(own.name, listed, None)
        if not self._state.member_id:
            self._save(State(self._random_id(), self._state.cluster_id))
        own.phase = EMPTY
        if own.peer_urls != sorted(listed[own.name]):  # not an error, because both may resolve to one address
            text = "--initial-cluster and --initial-advertise-peer-urls differ for this member; using the former"
            self._log.warn(CALLER, text, name=own.name, listed=listed[own.name], advertised=own.peer_urls)
        own.peer_urls = sorted(listed[own.name])
        own.initial_cluster = format_initial_cluster(listed)
        own.archive_checked = self._backups is None
        own.may_restore = self._backups is not None and self._backups.may_restore

    def _random_id(self) -> int:
        return with_promotion_mark(self._loop.random_bits(64), True)

    def _save(self, state: State) -> None:
        if state != self._state:
            save_state(self._disk, self._config.data_dir, state)
            self._state = state

    # -- The steps of a start

    def must_wait(self) -> bool:
        """Return whether the member needs `run` before it can start."""
        return self._own.phase != STARTING or self._options.force_new_cluster

    def run(self, dialer: Dialer, then: Callable[[], None]) -> None:
        """Call `then` once the member may start. For a removed member, that is never."""
        self._dialer = dialer
        self._then = then
        self._loop.soon(self._ask)

    def stop(self) -> None:
        """Make no more decisions."""
        self._stopped = True

    def configure(self) -> None:
        """Put the decided first start, if there is one, into the bootstrap options."""
        state, options = self._state, self._options
        options.new_cluster = state.founding
        if state.is_decided:
            options.assigned = Cluster(self._log, self._config.max_learners)
            options.assigned.set_id(state.member_id, state.cluster_id)
            options.assigned.members = {member.id: member for member in state.members}

    def started(self, components: ServerComponents) -> None:
        """Record that the WAL now holds the member's ID. This must precede its first Raft message."""
        cluster = components.cluster
        # Until its own log lists it, a member may know no peer that could tell it of its removal.
        peers = [] if components.member_id in cluster.members else self._state.members
        components.first_peers.update({member.id: member.peer_urls for member in peers})
        state = State(0, cluster.cluster_id, peers, force_flag_seen=self._force_flag)
        if self._state.member_id or (self._force_flag and not self._state.force_flag_seen):
            self._save(state)  # otherwise a later start could reuse the ID, or force a new cluster again
        else:
            self._save_when_possible(state, first=True)

    def _save_when_possible(self, state: State, first: bool = False) -> None:
        """Store a state that Raft need not wait for. While the disk is full, keep the old file and retry."""
        if self._closed or self._state.removed:
            return
        try:
            self._save(state)
        except OSError as error:
            if error.errno not in DISK_FULL:
                raise
            if first:
                self._log.warn(CALLER, "failed to update member/auto-membership; retrying", error=str(error))
            self._loop.later(SAVE_RETRY_NS, partial(self._save_when_possible, state))

    def close(self) -> None:
        """Stop writing to the data directory."""
        self._closed = True

    def removed(self) -> None:
        """Record that the cluster has removed this member."""
        self._save(replace(self._state, removed=True))

    # -- The peer port

    def handle(self, request: HttpRequest, reply: HttpReply) -> None:
        """Answer a request on the peer port."""
        if request.path() == PATH.encode():
            serve_report(request, reply, self._answer)
            return
        with suppress(ValueError):
            urls = value_of(request.headers, PEER_URLS).decode().split(",")
            check_urls(urls)
            self._heard_of(urls)
        reply.error(503, "member has not started")

    def _answer(self, caller: Report) -> Report:
        self._heard_of(caller.peer_urls)
        return self._report()

    def _report(self) -> Report:
        return replace(self._own, member_id=self._state.member_id, cluster_id=self._state.cluster_id)

    def _heard_of(self, urls: list[str]) -> None:
        for url in urls:
            if url in self._contacts or len(self._contacts) < URLS_MAX:
                self._contacts[url] = self._loop.monotonic_ns()

    # -- One round

    def _ask(self) -> None:
        if self._stopped:
            return
        if self._own.phase == REMOVED:
            self._wait(self.reason)
            return
        oldest_ns = self._loop.monotonic_ns() - CONTACT_NS
        self._contacts = {url: heard_ns for url, heard_ns in self._contacts.items() if heard_ns > oldest_ns}
        urls = set(self._contacts).union(*self._options.initial_cluster.values()) - set(self._own.peer_urls)
        ask_all(self._loop, self._dialer, urls, self._report(), self._decide)

    def _decide(self, reports: Reports) -> None:
        if self._stopped:
            return
        self._heard_of([url for each in reports.values() for member in each.members for url in member.peer_urls])
        listed = self._options.initial_cluster
        if self._own.phase == EMPTY:
            self._carry_out(decide_empty(self._report(), listed, reports))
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
                member_id = self._random_id() if action is Action.NEW_ID else self._state.member_id
                self._save(State(member_id, decision.cluster_id))
                own.archive_checked = self._backups is None  # a running cluster changes the archive
            self._wait(decision.reason)

    def _start(self, decision: Decision) -> None:
        founding = decision.action is Action.FOUND
        members = [replace(member, client_urls=[]) for member in decision.members]  # as in every founder's entries
        self._save(State(decision.member_id, decision.cluster_id, members, founding, self._force_flag))
        self._own.phase = STARTING
        text = "forming a new cluster, because all members were empty" if founding else "joining the cluster"
        self._log.info(CALLER, text, cluster_id=hex_id(decision.cluster_id), local_member_id=hex_id(decision.member_id))
        self._then()

    def _wait(self, reason: str) -> None:
        self.reason = reason
        now_ns = self._loop.monotonic_ns()
        logged, logged_ns = self._logged
        if now_ns >= logged_ns + (LOG_REPEAT_NS if reason == logged else LOG_MIN_NS):
            self._logged = (reason, now_ns)
            self._log.warn(CALLER, "member is waiting", reason=reason)
        self._loop.later(ROUND_NS, self._ask)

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
                save_state(self._disk, self._config.data_dir, self._state)  # a restore replaces the directory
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
