"""etcdserverpb.Lease: grants and revocations go through the Raft log, keepalives are a stream, the rest are queries.

Contract of the keepalive stream: each request gets one response, in request order. An unknown or expired lease gets TTL
0, and any other error ends the stream. The header is taken before the renewal, so that a client never sees a renewal at
a revision at which the lease was already revoked.

Source: etcd's server/etcdserver/api/v3rpc/lease.go.
"""

from collections import deque
from typing import Final

from google.protobuf.message import DecodeError
from librt.strings import BytesWriter

from quorate import errors
from quorate.api.check import Guard, add_bidi_stream, add_raw, add_unary
from quorate.api.decode_errors import stream_error
from quorate.auth.needs import CHECKS_REQUEST, CHECKS_USER, NEEDS_USER
from quorate.base.protowire import scan_number
from quorate.base.varint_writer import write_varint_field
from quorate.errors import RpcError
from quorate.interfaces import Timer
from quorate.proto import rpc_pb2 as pb
from quorate.sched.limit_actions import CANCELED, DELAY_NS, DELAYED
from quorate.sched.limit_table import QUEUED_KEEPALIVES
from quorate.sched.limits import BACKLOG_BYTES, KEEPALIVES_MAX, STEP_NS
from quorate.sched.scheduler import CONSENSUS
from quorate.server.core import Server
from quorate.server.kv.quota import LEASE_COST
from quorate.server.shared.lease_lists import LeaseView
from quorate.wire.rpc import Router, ServerCall

_BATCH_SIZE: Final = 100  # renewals of one stream per step
_TOO_MANY_WAITING: Final = RpcError(
    errors.RESOURCE_EXHAUSTED,
    f"etcdserver: more than {KEEPALIVES_MAX} lease keepalive requests are waiting on this stream",
)


class LeaseService:
    """The Lease service over a server."""

    def __init__(self, server: Server) -> None:
        self._server = server

    def register(self, router: Router, guard: Guard) -> None:
        prefix = "/etcdserverpb.Lease/"
        add_raw(router, guard, prefix + "LeaseGrant", pb.LeaseGrantRequest, self.grant, need=CHECKS_USER)
        add_raw(router, guard, prefix + "LeaseRevoke", pb.LeaseRevokeRequest, self.revoke, need=CHECKS_REQUEST)
        add_unary(
            router, guard, prefix + "LeaseTimeToLive", pb.LeaseTimeToLiveRequest, self.time_to_live, need=CHECKS_REQUEST
        )
        add_unary(router, guard, prefix + "LeaseLeases", pb.LeaseLeasesRequest, self.leases, need=NEEDS_USER)
        add_bidi_stream(router, guard, prefix + "LeaseKeepAlive", self.keep_alive, need=CHECKS_REQUEST)

    def grant(self, call: ServerCall, request: pb.LeaseGrantRequest, raw: bytes) -> None:
        if not self._server.proposer.has_capacity(LEASE_COST):
            self._server.proposer.refuse_no_space(call)
        else:
            self._server.leasing.grant(request, raw, call)

    def revoke(self, call: ServerCall, request: pb.LeaseRevokeRequest, raw: bytes) -> None:
        self._server.leasing.revoke(request, raw, call)

    def time_to_live(self, call: ServerCall, request: pb.LeaseTimeToLiveRequest) -> None:
        server = self._server
        error = server.authorizer.call_error(NEEDS_USER, call)
        if error is None and request.keys:
            lease = server.lessor.lookup(request.ID)
            error = server.authorizer.lease_keys_error(call, [] if lease is None else [lease])
        if error is not None:
            call.fail(error)
            return
        auth, revision = server.auth, server.auth.revision

        def then(view: LeaseView | None, error: RpcError | None) -> None:
            if error is None and request.keys and auth.enabled and auth.revision != revision:
                error = errors.AUTH_OLD_REVISION
            if error is not None:
                call.fail(error)
                return
            response = pb.LeaseTimeToLiveResponse(ID=request.ID, TTL=-1)
            keys: list[bytes] = []
            if view is not None:
                response.TTL = view.remaining_s
                response.grantedTTL = view.ttl_s
                keys = view.keys
            server.reads.responses.send(call, [server.current_header(), response.SerializeToString(), *keys])

        server.leasing.time_to_live(request.ID, request.keys, call.peer(), call.guarded(then), call.is_canceled)

    def leases(self, call: ServerCall, _: pb.LeaseLeasesRequest) -> None:
        self._server.leasing.all_leases(call)

    def keep_alive(self, call: ServerCall) -> None:
        _KeepAlive(self._server, call)


def scan_keep_alive(raw: bytes) -> int:
    """Return the positive ID of a canonical LeaseKeepAliveRequest, or 0. Parsing takes a tenth of a renewal."""
    if not raw or raw[0] != 0x08:
        return 0
    lease_id, end = scan_number(raw, 1, len(raw))
    return lease_id if end == len(raw) else 0


class _KeepAlive:
    """A LeaseKeepAlive call. At most one renewal is in flight, and further requests wait for it.

    When KEEPALIVES_MAX of them wait, flow control stops the client.
    """

    def __init__(self, server: Server, call: ServerCall) -> None:
        self._server = server
        self._call = call
        self._waiting: deque[int] = deque()
        self._current = 0
        self._header = b""
        self._renewing = False
        self._working = False
        self._half_closed = False
        self._pause: Timer | None = None  # set while the call is paused
        call.on_message = self._on_message
        call.on_half_close = self._on_half_close
        call.on_end = self._on_end
        call.on_drain = self._work

    def _on_message(self, raw: bytes) -> None:
        try:
            lease_id = scan_keep_alive(raw) or pb.LeaseKeepAliveRequest.FromString(raw).ID
        except DecodeError:
            self._end(stream_error(pb.LeaseKeepAliveRequest, raw))
            return
        if len(self._waiting) >= KEEPALIVES_MAX:  # this transport cannot make the client wait
            self._note(CANCELED)
            self._end(_TOO_MANY_WAITING)
            return
        self._waiting.append(lease_id)
        if len(self._waiting) >= KEEPALIVES_MAX and self._pause is None:
            self._pause = self._server.loop.later(DELAY_NS, lambda: self._note(DELAYED))
            self._call.pause()
        self._work()

    def _note(self, action: str) -> None:
        if not self._call.ended:
            self._server.budgets.actions.note(QUEUED_KEEPALIVES, action, self._call.peer())

    def _on_half_close(self) -> None:
        self._half_closed = True
        self._work()

    def _on_end(self) -> None:
        self._waiting.clear()

    def _end(self, error: RpcError) -> None:
        self._waiting.clear()
        self._call.fail(error)

    def _work(self) -> None:
        """Process waiting renewals one by one. A renewal that completes immediately re-enters here and returns."""
        if self._working:
            return
        self._working = True
        loop = self._server.loop
        left, end_ns = _BATCH_SIZE, loop.monotonic_ns() + STEP_NS
        while self._waiting and not self._renewing and self._call.queued_bytes() < BACKLOG_BYTES:
            if left == 0 or loop.monotonic_ns() > end_ns:
                loop.scheduler.submit(CONSENSUS, self._call.guarded(self._resume))
                return
            left -= 1
            self._current = self._waiting.popleft()
            self._header = self._server.current_header()
            error = self._server.authorizer.lease_error(self._call, self._current)
            if error is not None:
                self._end(error)
                break
            self._renewing = True
            self._server.leasing.renew(self._current, self._call.guarded(self._renewed))
        self._working = False
        if self._pause is not None and len(self._waiting) <= KEEPALIVES_MAX // 2:
            self._pause.cancel()
            self._pause = None
            self._call.resume()
        if self._half_closed and not self._waiting and not self._renewing and not self._call.ended:
            self._call.finish()

    def _resume(self) -> None:
        self._working = False
        self._work()

    def _renewed(self, ttl_s: int, error: RpcError | None) -> None:
        self._renewing = False
        if self._call.ended:
            return
        if error is not None and error is not errors.LEASE_NOT_FOUND:
            self._end(error)
            return
        response = BytesWriter()
        response.write(self._header)
        if self._current != 0:
            write_varint_field(response, 0x10, self._current)
        if error is None and ttl_s != 0:
            write_varint_field(response, 0x18, ttl_s)
        self._call.send(response.getvalue())
        self._work()
