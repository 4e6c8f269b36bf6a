"""TLS on a listener: runs handshakes, checks clients, and logs rejected connections.

A connection passes these steps in order:

    handshake -> certificate chain -> --*-allowed-cn or --*-allowed-hostname
    -> the certificate names the client's address (peer and metrics ports only) -> revocation list -> open

Source: etcd's client/pkg/transport/listener_tls.go and server/embed/config_logging.go.
"""

import asyncio
import time
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from quorate.base import tls_errors
from quorate.base.gotext import quote, quote_all
from quorate.base.units import SECOND
from quorate.interfaces import Log
from quorate.runtime.bind import address_text, host_text
from quorate.runtime.lookups import Lookups, leads_to
from quorate.runtime.loop import UvLoop
from quorate.runtime.sockets import SocketGroup
from quorate.runtime.tls.hello import KEPT_BYTES, server_name_of
from quorate.runtime.tls.pipe import TlsPipe
from quorate.sched.limit_actions import CLOSED
from quorate.sched.limit_table import HANDSHAKE, TLS_CHAIN
from quorate.sched.limits import CLIENT_SLICE_NS
from quorate.sched.scheduler import CLIENT
from quorate.tls import TlsError

if TYPE_CHECKING:
    from quorate.runtime.tls.contexts import ServerContext
    from quorate.runtime.tls.engine import Session
    from quorate.tls.identity import Identity
    from quorate.tls.verify import Chain

ON_CLIENTS: Final = "rejected connection on client endpoint"
ON_PEERS: Final = "rejected connection on peer endpoint"
_CALLER: Final = "embed/config_logging.go"


class TlsGate:
    """Admits the TLS connections of one listener."""

    def __init__(
        self,
        loop: UvLoop,
        context: ServerContext,
        log: Log,
        rejected: str,
        check_address: bool,
        allow_plaintext: bool = False,
    ) -> None:
        """`rejected` is the log message for a rejected connection.

        With `check_address`, a certificate that has subject alternative names must name the client's address. With
        `allow_plaintext`, clients without TLS are served too.
        """
        self.allow_plaintext = allow_plaintext
        self.loop = loop
        self.context = context
        self.check_address = check_address
        self.waiting: dict[ServerPipe, None] = {}
        """Connections that are not open yet."""

        self._log = log
        self._rejected = rejected
        self._handshakes: deque[ServerPipe] = deque()
        self._scheduled = False
        self._lookups = Lookups(loop.aio)
        self._tasks: set[asyncio.Task[tuple[bool, str]]] = set()

    def close(self) -> None:
        """Close all connections that are not open yet."""
        for pipe in list(self.waiting):
            pipe.refuse("use of closed network connection")

    def queue_handshake(self, pipe: ServerPipe) -> None:
        """Queue the next step of a handshake.

        A handshake is the most expensive work that an unauthenticated client can cause. Handshakes therefore run in
        time slices, so that many of them cannot delay other work, such as Raft heartbeats.
        """
        self._handshakes.append(pipe)
        if not self._scheduled:
            self._scheduled = True
            self.loop.aio.call_soon(self._run_handshakes)

    def _run_handshakes(self) -> None:
        until_ns = self.loop.scheduler.slice_end(CLIENT, CLIENT_SLICE_NS)
        try:
            while self._handshakes:
                self._handshakes.popleft().resume()
                if self.loop.monotonic_ns() >= until_ns:
                    break
        finally:
            self._scheduled = bool(self._handshakes)
            if self._scheduled:
                self.loop.aio.call_soon(self._run_handshakes)

    def check(self, pipe: ServerPipe, identity: Identity) -> None:
        """Check the client's address and the revocation list, then open or refuse the pipe. This may wait for DNS."""
        if not self.check_address or not (identity.addresses or identity.dns_names):
            self._check_revoked(pipe)
            return
        host = pipe.remote_host
        if identity.addresses and identity.is_for(host):
            self._check_revoked(pipe)
        elif not identity.dns_names:
            pipe.refuse(identity.not_for(host))
        else:
            pipe.pause_reading()
            task = self.loop.aio.create_task(leads_to(self._lookups, host, identity.dns_names))
            self._tasks.add(task)
            task.add_done_callback(lambda _: self._check_names(pipe, identity, host, task))

    def _check_names(
        self, pipe: ServerPipe, identity: Identity, host: str, task: asyncio.Task[tuple[bool, str]]
    ) -> None:
        self._tasks.discard(task)
        if task.cancelled() or pipe not in self.waiting:
            return
        try:
            found, problem = task.result()
        except RuntimeError as error:  # no thread could be started
            found, problem = False, str(error)
        if not found:
            text = f"tls: {quote(host)} does not match any of DNSNames {quote_all(identity.dns_names)}"
            pipe.refuse(f"{text} ({problem})" if problem else text)
            return
        pipe.resume_reading()
        self._check_revoked(pipe)

    def _check_revoked(self, pipe: ServerPipe) -> None:
        if problem := self.context.revocation(pipe.certificates):
            pipe.refuse(problem)
        else:
            pipe.open()

    def rejected(self, pipe: ServerPipe, problem: str) -> None:
        fields: dict[str, object] = {"remote-addr": pipe.remote, "server-name": server_name_of(pipe.hello)}
        if pipe.certificates:
            identity = pipe.certificates[0].identity
            fields["ip-addresses"] = [str(each) for each in identity.addresses]
            fields["dns-names"] = identity.dns_names
        write = self._log.debug if problem == tls_errors.EOF else self._log.warn
        write(_CALLER, self._rejected, **fields, error=problem)


class ServerPipe(TlsPipe):
    """An accepted TLS connection."""

    def __init__(self, gate: TlsGate, make: Callable[[], asyncio.Protocol], group: SocketGroup) -> None:
        super().__init__(gate.loop, make, group.eager)
        self.timeout_s = group.limits.handshake_ns / SECOND
        self._actions = group.stats.actions
        self.gate = gate
        self.certificates: Chain = []
        self.remote = ""
        self.remote_host = ""
        self.hello = b""
        """The first bytes of the client, until the connection is open."""

        self._local = ""
        self._queued_ns = 0  # since when a step has been in the gate's queue; 0 if none is
        self._excused_ns = 0  # the time that steps have spent there, which does not count toward the timeout

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        name = transport.get_extra_info("peername")
        self.remote = address_text(name) or "@"
        self.remote_host = host_text(name) or "@"
        self._local = address_text(transport.get_extra_info("sockname")) or "@"
        self.gate.waiting[self] = None

    def begin(self, first: bytes) -> Session:
        """Start a session with the current certificate."""
        self.hello = first[:KEPT_BYTES]
        return self.gate.context.engine().session()

    def not_tls(self, first: bytes) -> None:
        """Serve the client in plaintext if the port allows that."""
        if self.gate.allow_plaintext:
            self.gate.waiting.pop(self, None)
            self.switch_to_plaintext(first)
        else:
            super().not_tls(first)

    def advance_handshake(self) -> None:
        """Queue the handshake. Its next step processes all input that has arrived by then."""
        if not self._queued_ns:
            self._queued_ns = time.monotonic_ns()
            self.gate.queue_handshake(self)

    def resume(self) -> None:
        self._excused_ns += time.monotonic_ns() - self._queued_ns
        self._queued_ns = 0
        super().advance_handshake()

    def _on_timeout(self) -> None:
        if self._queued_ns or self._excused_ns:
            self._timer = self._aio.call_later(self._excused_ns / SECOND or 1.0, self._on_timeout)
            self._excused_ns = 0
            return
        self._actions.note(TLS_CHAIN if self._thread_ns else HANDSHAKE, CLOSED, self.remote)
        super()._on_timeout()

    def _on_thread_done(self, step: asyncio.Future[TlsError | None]) -> None:
        if self in self.gate.waiting:
            self._actions.waited(TLS_CHAIN, self.remote, time.monotonic_ns() - self._thread_ns)
        super()._on_thread_done(step)

    def verify(self, session: Session, quick: bool) -> None:
        """Verify the client's certificates, if it was asked for any."""
        self.certificates = self.gate.context.verify(session, quick)
        if self.certificates:
            self.gate.context.info.check_allowed(self.certificates[0].identity)

    def on_handshake_done(self) -> None:
        """Check the client's address and the revocation list."""
        if not self.certificates:
            self.open()
            return
        identity = self.certificates[0].identity
        self.common_name = identity.common_name
        self.gate.check(self, identity)

    def open(self) -> None:
        self.gate.waiting.pop(self, None)
        self.hello = b""
        super().open()

    def failed(self, problem: str) -> None:
        self.gate.waiting.pop(self, None)
        if problem.startswith("read: "):
            problem = f"read tcp {self._local}->{self.remote}: {problem if 'timeout' not in problem else problem[6:]}"
        self.gate.rejected(self, problem)
