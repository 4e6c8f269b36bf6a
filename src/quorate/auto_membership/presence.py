"""A running member's report, and its check of who answers at the members' addresses.

Every member with peers asks its own registered URLs, with or without --auto-membership, because a copy of a data
directory must not act under the ID of the original. The rest needs the setting: a member that has moved announces that,
and those who hear of it dial the new addresses and, as the leader, correct the member list.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Final

from quorate.auto_membership.admission import Admission
from quorate.auto_membership.calls import Contacts, ask_all, serve_report
from quorate.auto_membership.decisions import (
    Moves,
    Reports,
    decide_moves,
    is_at_home,
    is_copy,
    parse_listed,
    redirects,
    sift_settings,
)
from quorate.auto_membership.report import RUNNING, PeerReport
from quorate.auto_membership.state import StateFile
from quorate.base.units import SECOND
from quorate.errors import RpcError
from quorate.membership.member import Member, format_initial_cluster, hex_id
from quorate.peer.exchange import Dialer, Dialled
from quorate.peer.network import Network
from quorate.server.boot.bootstrap import BootstrapOptions
from quorate.server.core import Server
from quorate.server.history.quarantine import COPY, CopyError, Quarantine
from quorate.server.shared.components import ServerComponents
from quorate.server.shared.state import STOPPED
from quorate.wire.web import HttpHandler, HttpReply, HttpRequest

STEP_NS: Final = 1 * SECOND
UNCONFIRMED_NS: Final = 5 * SECOND  # between checks while the registered URLs do not lead to this process
CONFIRMED_NS: Final = 60 * SECOND
GATE_NS: Final = 1 * SECOND  # a member that advertises its registered URLs waits no longer for the first check
CALLER: Final = "auto_membership/presence.py"


class Gate(Dialer):
    """Holds back a member's connections to its peers until `open`. Peers dial only the original, so that suffices."""

    def __init__(self, dialer: Dialer) -> None:
        self.dialer = dialer
        self._held: list[tuple[str, Dialled]] | None = []

    def dial(self, url: str, dialled: Dialled) -> None:
        """Dial now, or when the gate opens."""
        if self._held is None:
            self.dialer.dial(url, dialled)
        else:
            self._held.append((url, dialled))

    def open(self) -> None:
        """Open the gate for good."""
        held, self._held = self._held or [], None
        for url, dialled in held:
            if not dialled.closed:
                self.dialer.dial(url, dialled)


class Presence(HttpHandler):
    """Serves /auto-membership. It works from `start` until the server stops."""

    def __init__(
        self,
        server: Server,
        components: ServerComponents,
        gate: Gate,
        options: BootstrapOptions,
        file: StateFile | None,
    ) -> None:
        """`gate` is the dialer of the server's network. `file` is None without --auto-membership."""
        network = components.transport
        assert isinstance(network, Network)
        self._server = server
        self._network = network
        self._gate = gate
        self._listed = options.initial_cluster
        self._file = file
        self._quarantine = Quarantine(components.disk, server.config.snap_dir)
        self._admission = None if file is None else Admission(server, network, gate.dialer)
        self._own = PeerReport(
            RUNNING, server.config.name, sorted(options.peer_urls), server.member_id, server.cluster_id
        )
        self._own.token = server.loop.random_bits(63) + 1
        self._movers = Contacts(server.loop)
        self._checked: list[str] = []  # the registered URLs at the latest check
        self._due_ns = 0
        self._updating = False
        # A sole member has no peer to harm, so it may leave its old URLs to its original, as in a recovery drill.
        self._left_behind = self._registered() if len(server.cluster.members) == 1 and self._is_moving() else []
        self._followed: list[Member] | None = None  # the member list of the previous round, if it had no reports
        self._shuns = False  # whether a restart would not dial the outdated entries either

    def start(self) -> None:
        """Begin the rounds, which open the gate, and the admission of other members."""
        server, network, gate, file = self._server, self._network, self._gate, self._file
        if self._admission is not None:
            self._admission.start()
        if file is not None:
            self._sift_settings(file)
            self._shuns = bool(file.state.outdated)
            network.redirect(redirects(server.cluster.member_list(), file.state.outdated, self._listed))
        if self._registered() == self._own.peer_urls:
            server.loop.later(GATE_NS, gate.open)
        self._when_stored(self._step)

    # -- The peer port

    def handle(self, request: HttpRequest, reply: HttpReply) -> None:
        """Answer a request for a report."""
        serve_report(request, reply, self._answer)

    def _answer(self, caller: PeerReport) -> PeerReport | None:
        server = self._server
        if server.state.phase == STOPPED:  # a successor may have its files already
            return None
        if self._admission is None:
            return self._report() if (caller.phase, caller.member_id) == (RUNNING, server.member_id) else None
        if not self._shunned().isdisjoint(caller.peer_urls):
            return PeerReport(note="a majority has moved, and no longer talks to this address")
        if caller.moving and caller.cluster_id == server.cluster_id:
            self._movers.add(caller.peer_urls)
        return replace(
            self._report(),
            note=self._admission.asked_by(caller),
            members=server.cluster.member_list(),
            leading=server.raft.leading,
            ready=server.members.published,
            caller_removed=caller.member_id in server.cluster.removed,
            shuns=self._shuns,
            database_bytes=server.backend.size(),
        )

    def _report(self) -> PeerReport:
        return replace(self._own, history=self._server.history.id, moving=self._is_moving())

    def _registered(self) -> list[str]:
        own = self._server.cluster.member(self._server.member_id)
        return [] if own is None else sorted(own.peer_urls)

    def _is_moving(self) -> bool:
        """Return whether its settings have changed, as opposed to its entry, which `member update` changes first."""
        urls = self._own.peer_urls
        return self._file is not None and urls != self._file.state.peer_urls and urls != self._registered()

    def _shunned(self) -> set[str]:
        """Return the old URLs at which the originals of this member and its peers may run."""
        outdated = [] if self._file is None else self._file.state.outdated
        old = set(self._left_behind).union(*(member.peer_urls for member in outdated))
        return old.difference(self._own.peer_urls, *self._listed.values())

    # -- One round

    def _when_stored(self, then: Callable[[], None]) -> None:
        if self._file is None:
            then()
        else:
            self._file.flush(then)

    def _step(self) -> None:
        server, registered = self._server, self._registered()
        if server.state.is_stopping():
            return
        members, movers = server.cluster.member_list(), self._movers.urls()
        due = registered != self._checked or server.loop.monotonic_ns() >= self._due_ns
        urls = registered if due and len(members) > 1 else []
        searching = bool(movers) or (bool(registered) and self._is_moving())
        if searching:
            urls = [url for each in (movers, *self._listed.values(), *(m.peer_urls for m in members)) for url in each]
        then = partial(self._decide, registered, searching)
        ask_all(server.loop, self._gate.dialer, set(urls) - self._shunned(), self._report(), then)

    def _decide(self, registered: list[str], searching: bool, reports: Reports) -> None:
        server, own = self._server, self._report()
        if server.state.is_stopping():
            return
        if registered != self._left_behind:
            self._left_behind = []
        if registered == self._registered():
            if is_copy(own, registered, reports):
                self._stay_out(registered)
                return
            at_home = is_at_home(own, registered, reports)
            if reports:
                self._checked = registered
                self._due_ns = server.loop.monotonic_ns() + (CONFIRMED_NS if at_home else UNCONFIRMED_NS)
            if self._file is not None and (at_home or registered == own.peer_urls):
                self._file.remember(peer_urls=own.peer_urls)
        moves = None if self._file is None else self._decide_moves(self._file, reports if searching else {})
        self._when_stored(partial(self._act, moves))

    def _act(self, moves: Moves | None) -> None:
        """End a round. Its decisions are durable, so a restart cannot lead a moved majority back to the originals."""
        server = self._server
        if server.state.is_stopping():
            return
        if moves is not None:
            self._follow(moves)
        self._gate.open()
        server.loop.later(STEP_NS, self._step)

    def _stay_out(self, registered: list[str]) -> None:
        found = f"another process answers as member {hex_id(self._own.member_id)} at {','.join(registered)}"
        try:
            self._quarantine.write(COPY, found)
        except OSError as error:
            self._server.log.warn(CALLER, "failed to record that this member is a copy", error=str(error))
        self._server.raft.close()
        self._server.loop.fatal(CopyError(self._quarantine.copy_advice(found)))

    # -- Moves

    def _sift_settings(self, file: StateFile) -> None:
        members, matched = self._server.cluster.member_list(), parse_listed(file.state.initial_cluster)
        reported, matched = sift_settings(members, self._listed, matched)
        self._own.initial_cluster = format_initial_cluster(dict(reported))
        file.remember(initial_cluster=format_initial_cluster(dict(matched)))

    def _decide_moves(self, file: StateFile, reports: Reports) -> Moves | None:
        """Return None if nothing has changed since the previous round."""
        members = self._server.cluster.member_list()
        if not reports and members == self._followed:
            return None
        self._followed = None if reports else [member.clone() for member in members]
        self._sift_settings(file)
        moves = decide_moves(self._report(), members, file.state.outdated, reports)
        file.remember(outdated=moves.outdated)
        return moves

    def _follow(self, moves: Moves) -> None:
        server = self._server
        self._shuns = bool(moves.outdated)
        wanted = {**redirects(server.cluster.member_list(), moves.outdated, self._listed), **moves.found}
        for member_id, urls in wanted.items():
            if urls != self._network.redirects.get(member_id):
                text = "dialing a member at the address in --initial-cluster, instead of its registered one"
                server.log.warn(CALLER, text, member_id=hex_id(member_id), peer_urls=urls)
        self._network.redirect(wanted)
        if moves.update is not None and server.raft.term_begun and not self._updating:
            self._updating = True
            server.members.update(moves.update.id, moves.update.peer_urls, partial(self._updated, moves.update))

    def _updated(self, member: Member, error: RpcError | None) -> None:
        self._updating = False
        if error is None:
            text = "changed the peer URLs of a member that has moved"
            self._server.log.info(CALLER, text, member_id=hex_id(member.id), peer_urls=member.peer_urls)
