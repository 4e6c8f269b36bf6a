"""What a member serves if it restarts and finds no leader. Upstream etcd serves nothing then (etcd issue 13524).

A member normally accepts clients only after it has published its attributes through the Raft log. If it has been
without a leader for a few election timeouts by then, it starts to answer the calls that need no quorum: status, and the
member list and reads if they are serializable. All other calls are refused at once, so that clients fail over.
Authentication applies as usual. A password login needs quorum, so only client certificates and JWTs work.

This never applies to a member that has not been ready before, because its store may be empty, nor before the member has
applied its committed log. The member is still not ready: it does not log so, and does not notify systemd.

The restriction replaces the router's handlers while it lasts, so it costs a ready member nothing.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from quorate.api.check import failover_error
from quorate.api.local_calls import READS, STATUS, is_serializable_read
from quorate.errors import NOT_READY
from quorate.server.core import Server
from quorate.server.shared.refusals import DIVERGED, OTHER_HISTORY
from quorate.wire.rpc import Method, Router, ServerCall

_LOCAL: Final = (STATUS, b"/quorate.")  # Quorate's own services only report local state


class NoQuorumMode:
    """Restricts the router's methods, and calls `serve`, once a starting member qualifies. `end` lifts that.

    With `needs_auth`, the member does not qualify while authentication is disabled.
    """

    def __init__(self, server: Server, router: Router, serve: Callable[[], None], needs_auth: bool = False) -> None:
        self._server = server
        self._needs_auth = needs_auth
        self._router = router
        self._serve = serve
        self._restricted: list[_Restricted] = []
        self._waiting = True
        server.contact.on_leaderless.append(self._begin)
        server.loop.later(server.config.election_ns, self._watch_refusals)

    def _lacks_auth(self) -> bool:
        return self._needs_auth and not self._server.auth.enabled

    def _is_left_out(self) -> bool:
        return self._server.refusals.cause in (OTHER_HISTORY, DIVERGED)

    def _watch_refusals(self) -> None:
        """Open the ports of a member that cannot publish itself, such as a diverged one that needs a snapshot."""
        if self._is_left_out():
            self._begin()
        if self._waiting and not self._server.raft.stopping:
            self._server.loop.later(self._server.config.election_ns, self._watch_refusals)

    def _begin(self) -> None:
        server = self._server
        if not self._waiting or server.raft.stopping or server.applier.membership.removed:
            return
        own = server.cluster.member(server.member_id)
        if own is None or not own.client_urls or self._lacks_auth():
            return
        if server.applier.applied_index < server.raft.committed_index or server.applier.behind():
            return
        self._waiting = False
        methods = self._router.methods.values()
        self._restricted = [
            _Restricted(server, method, self._lacks_auth) for method in methods if not method.path.startswith(_LOCAL)
        ]
        if not self._is_left_out():
            text = "no leader; serving only status, member list and serializable reads until the cluster has quorum"
            server.log.warn("api/no_quorum.py", text, advice="start the other members, or see `quorate recover --help`")
        self._serve()

    def end(self) -> None:
        """Restore all methods, because the member is ready."""
        self._waiting = False
        for each in self._restricted:
            each.restore()
        self._restricted = []


class _Restricted:
    """Takes the place of a method's handler. While there is no leader, it refuses the calls that need one."""

    def __init__(self, server: Server, method: Method, lacks_auth: Callable[[], bool]) -> None:
        self._lacks_auth = lacks_auth  # the member may learn that authentication was disabled while it was down
        self._server = server
        self._method = method
        self._unary = method.unary
        self._stream = method.stream
        if method.unary is not None:
            method.unary = self._call
        else:
            method.stream = self._open

    def restore(self) -> None:
        self._method.unary = self._unary
        self._method.stream = self._stream

    def _is_lifted(self) -> bool:
        """Return whether the method's own handler gets all calls: to serve them, or to explain its refusal."""
        return self._server.raft.leader != 0 or self._server.refusals.cause == OTHER_HISTORY

    def _allows(self, raw: bytes) -> bool:
        return not self._lacks_auth() and (self._is_lifted() or is_serializable_read(self._method.path, raw))

    def _call(self, call: ServerCall, raw: bytes) -> None:
        if self._unary is not None and self._allows(raw):
            self._unary(call, raw)
        else:
            _refuse(call)

    def _open(self, call: ServerCall) -> None:
        stream = self._stream
        assert stream is not None

        def take(raw: bytes) -> None:
            call.on_message = None
            if not self._allows(raw):
                _refuse(call)
                return
            stream(call)
            _deliver(call, raw)

        if self._is_lifted() and not self._lacks_auth():
            stream(call)
        elif self._method.path not in READS:
            _refuse(call)
        else:
            call.on_message = take


def _refuse(call: ServerCall) -> None:
    """Refuse with an error that clients retry. After etcd's plain "no leader", the Go client ends its watches."""
    call.fail(failover_error(call, NOT_READY))


def _deliver(call: ServerCall, raw: bytes) -> None:
    if not call.ended and call.on_message is not None:
        call.on_message(raw)
