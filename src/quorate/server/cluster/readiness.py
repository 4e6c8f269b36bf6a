"""Leads a member from STARTING to SERVING, and decides whether it opens its client ports before that.

A member normally accepts clients only after it has published its attributes through the Raft log. Upstream etcd
therefore serves nothing if it restarts and finds no leader (etcd issue 13524). This member opens its ports after a few
election timeouts, and also if a fault of its data may keep it from publishing. It is still not ready: it does not log
so, and does not notify systemd.

That never applies to a member that has not been ready before, because its store may be empty, nor before the member has
applied its committed log.
"""

from collections.abc import Callable

from quorate.auth.store import AuthStore
from quorate.server.apply.applier import Applier
from quorate.server.cluster.members import Members
from quorate.server.consensus.raft_loop import RaftLoop
from quorate.server.shared.components import ServerComponents
from quorate.server.shared.state import DIVERGED, ENABLING_AUTH, NO_QUORUM, OTHER_HISTORY, SERVING, STARTING


class Readiness:
    """`member.assembly` sets `needs_auth` and the callbacks."""

    def __init__(
        self, components: ServerComponents, raft: RaftLoop, applier: Applier, members: Members, auth: AuthStore
    ) -> None:
        self.needs_auth = False  # it may also learn that authentication was disabled while it was down
        self.open_ports: Callable[[], None] | None = None
        self.on_ready: Callable[[], None] | None = None
        self.opened_ports = False
        self.has_restored_data = False  # so its store is not empty, although it has never been ready
        self._components = components
        self._state = components.state
        self._raft = raft
        self._applier = applier
        self._members = members
        self._auth = auth

    def update(self) -> None:
        """Follow a change of the leader, or of the applied state."""
        state = self._state
        if state.phase >= SERVING:
            return
        if self.needs_auth and not self._auth.enabled:
            state.enter(ENABLING_AUTH)
        elif self._members.published:
            state.enter(SERVING)
            if self.on_ready is not None:
                self.on_ready()
        else:
            state.enter(NO_QUORUM if self.opened_ports and self._raft.leader == 0 else STARTING)

    def open_if_stuck(self, leaderless: bool) -> None:
        """Open the client ports of a member that does not become ready."""
        components, applier = self._components, self._applier
        left_out = self._state.value in (OTHER_HISTORY, DIVERGED)
        if (
            self.open_ports is None
            or self.opened_ports
            or self._state.phase != STARTING
            or not (leaderless or left_out)
        ):
            return
        own = components.cluster.member(components.member_id)
        if own is None or not (own.client_urls or self.has_restored_data) or applier.membership.removed:
            return
        if applier.applied_index < self._raft.committed_index or applier.behind():
            return
        self.opened_ports = True
        self.update()
        if not left_out:
            text = "no leader; serving only status, member list and serializable reads until the cluster has quorum"
            advice = "start the other members, or see `quorate recover --help`"
            components.log.warn("server/cluster/readiness.py", text, advice=advice)
        self.open_ports()
