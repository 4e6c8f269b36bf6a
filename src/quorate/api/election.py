"""v3electionpb.Election: candidates wait in a `lock_queue`. The first is the leader, and its key holds its value.

Campaign returns when all earlier candidates are gone. A caller that cancels before then leaves the queue. Proclaim and
Resign change the caller's own key, guarded by the create revision that Campaign returned. Observe streams the leader,
each value that it proclaims, and the later leaders. Like a watch, it sends nothing while its `permit` does not allow
that. etcd checks the token again at each change of the leader.

Source: etcd's server/etcdserver/api/v3election/election.go and client/v3/concurrency/election.go.
"""

from collections.abc import Generator
from typing import Final

from quorate.api.check import Guard, add_server_stream, add_unary
from quorate.api.kv import KVService
from quorate.api.lock_queue import LockQueue
from quorate.api.lockout import Lockout
from quorate.api.permit import Permit
from quorate.api.procedures import (
    Ask,
    Current,
    NextSentEvent,
    Pause,
    Procedure,
    Scheduled,
    Step,
    Task,
    counted,
    first_created,
    grant_lease,
    read_range,
    run_txn,
)
from quorate.auth.needs import CHECKS_REQUEST
from quorate.base.units import MILLISECOND
from quorate.errors import UNKNOWN, RpcError
from quorate.mvcc.record import is_deletion
from quorate.mvcc.watch.group import prefix_end
from quorate.mvcc.watch.watcher import FILTER_NO_DELETE
from quorate.proto import rpc_pb2 as pb
from quorate.proto import v3election_pb2
from quorate.proto.kv_pb2 import Event
from quorate.server.core import Server
from quorate.wire.rpc import Router, ServerCall

_DENIED_PAUSE_NS: Final = 200 * MILLISECOND  # between the checks of an Observe stream that may not read the leader

_NO_LEADER: Final = RpcError(UNKNOWN, "election: no leader")
_NOT_LEADER: Final = RpcError(UNKNOWN, "election: not leader")
_MISSING_LEADER: Final = RpcError(UNKNOWN, '"leader" field must be provided')


class ElectionService:
    """The Election service over a server."""

    def __init__(self, server: Server, kv: KVService, lockout: Lockout) -> None:
        self._lockout = lockout
        self._server = server
        self._kv = kv
        self._queue = LockQueue(server, kv)

    def register(self, router: Router, guard: Guard) -> None:
        prefix = "/v3electionpb.Election/"
        add_unary(
            router, guard, prefix + "Campaign", v3election_pb2.CampaignRequest, self.campaign, need=CHECKS_REQUEST
        )
        add_unary(
            router, guard, prefix + "Proclaim", v3election_pb2.ProclaimRequest, self.proclaim, need=CHECKS_REQUEST
        )
        add_unary(router, guard, prefix + "Leader", v3election_pb2.LeaderRequest, self.leader, need=CHECKS_REQUEST)
        add_unary(router, guard, prefix + "Resign", v3election_pb2.ResignRequest, self.resign, need=CHECKS_REQUEST)
        add_server_stream(
            router, guard, prefix + "Observe", v3election_pb2.LeaderRequest, self.observe, need=CHECKS_REQUEST
        )

    def campaign(self, call: ServerCall, request: v3election_pb2.CampaignRequest) -> None:
        Task(call, counted(self._server, call, request, self._campaign(call, request)))

    def proclaim(self, call: ServerCall, request: v3election_pb2.ProclaimRequest) -> None:
        Task(call, self._proclaim(call, request))

    def leader(self, call: ServerCall, request: v3election_pb2.LeaderRequest) -> None:
        Task(call, self._leader(call, request.name + b"/"))

    def resign(self, call: ServerCall, request: v3election_pb2.ResignRequest) -> None:
        Task(call, self._resign(call, request))

    def observe(self, call: ServerCall, request: v3election_pb2.LeaderRequest) -> None:
        Task(call, counted(self._server, call, request, self._observe(call, request.name + b"/")))

    def _session(self, lease: int) -> Generator[Step, None, int]:
        """Return the lease, or grant a new one if it is 0."""
        if lease != 0:
            return lease
        grant = grant_lease(self._server)
        yield grant
        return grant.response.ID

    def _campaign(self, call: ServerCall, request: v3election_pb2.CampaignRequest) -> Procedure:
        entry = yield from self._queue.wait(call, request.name, request.lease, request.value, _NOT_LEADER)
        leader = v3election_pb2.LeaderKey(name=request.name, key=entry.key, rev=entry.created, lease=entry.lease)
        call.complete(v3election_pb2.CampaignResponse(header=entry.header, leader=leader).SerializeToString())

    def _proclaim(self, call: ServerCall, request: v3election_pb2.ProclaimRequest) -> Procedure:
        if not request.HasField("leader"):
            raise _MISSING_LEADER
        leader = request.leader
        lease = yield from self._session(leader.lease)
        put = pb.PutRequest(key=leader.key, value=request.value, lease=lease)
        changed = self._change(leader, pb.RequestOp(request_put=put))
        yield changed
        if not changed.response.succeeded:
            raise _NOT_LEADER
        call.complete(v3election_pb2.ProclaimResponse(header=changed.response.header).SerializeToString())

    def _resign(self, call: ServerCall, request: v3election_pb2.ResignRequest) -> Procedure:
        if not request.HasField("leader"):
            raise _MISSING_LEADER
        leader = request.leader
        yield from self._session(leader.lease)
        changed = self._change(leader, pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=leader.key)))
        yield changed
        call.complete(v3election_pb2.ResignResponse(header=changed.response.header).SerializeToString())

    def _change(self, leader: v3election_pb2.LeaderKey, op: pb.RequestOp) -> Ask[pb.TxnResponse]:
        """Run an operation on a key if it is still the key that Campaign returned."""
        same = pb.Compare(
            result=pb.Compare.CompareResult.EQUAL,
            target=pb.Compare.CompareTarget.CREATE,
            key=leader.key,
            create_revision=leader.rev,
        )
        return run_txn(self._kv, pb.TxnRequest(compare=[same], success=[op]))

    def _leader(self, call: ServerCall, prefix: bytes) -> Procedure:
        first = read_range(self._server, first_created(prefix))
        yield first
        if not first.response.kvs:
            raise _NO_LEADER
        call.complete(
            v3election_pb2.LeaderResponse(header=first.response.header, kv=first.response.kvs[0]).SerializeToString()
        )

    def _observe(self, call: ServerCall, prefix: bytes) -> Procedure:
        keys = prefix, prefix_end(prefix)
        permit = Permit(self._server, self._lockout.revocations, call, lambda: [keys])
        # As in etcd, a failure here ends the stream without an error.
        try:
            yield Current(self._server)
            if self._server.authorizer.read_error(call, *keys) is not None:
                call.finish()
                return
            permit.accept()
            while True:
                key, rev = yield from self._show_leader(permit, prefix)
                if not key:
                    key, rev = yield from self._show_candidate(permit, prefix, rev + 1)
                yield from self._follow(permit, key, rev + 1)
                yield Current(self._server)
        except RpcError:
            call.finish()
        finally:
            permit.close()

    def _show_leader(self, permit: Permit, prefix: bytes) -> Generator[Step, None, tuple[bytes, int]]:
        """Send the current leader, if there is one. Return its key (or b"") and the revision of the read."""
        call, keys, request = permit.call, (prefix, prefix_end(prefix)), first_created(prefix)
        request.serializable = True
        while True:
            while not permit.allows(keys):
                yield Pause(self._server, _DENIED_PAUSE_NS)
            yield Scheduled(self._server, call)
            first = read_range(self._server, request, permitted=True)
            yield first
            rev = first.response.header.revision
            if not first.response.kvs:
                return b"", rev
            if permit.allows(keys) and not call.backpressured():  # otherwise read it again later, and hold nothing
                leader = first.response.kvs[0]
                call.send(self._server.header(rev) + v3election_pb2.LeaderResponse(kv=leader).SerializeToString())
                return leader.key, rev

    def _show_candidate(self, permit: Permit, prefix: bytes, rev: int) -> Generator[Step, None, tuple[bytes, int]]:
        """Wait for the next candidate and send it. Return its key and revision."""
        call = permit.call
        put = NextSentEvent(self._server, call, prefix, prefix_end(prefix), rev, (FILTER_NO_DELETE,), permit)
        try:
            yield put
        finally:
            put.close()
        leader = Event.FromString(put.event).kv
        self._show(call, leader.mod_revision, put.event)
        return leader.key, leader.mod_revision

    def _follow(self, permit: Permit, key: bytes, rev: int) -> Procedure:
        """Send what a leader proclaims, until its key is deleted."""
        call = permit.call
        change = NextSentEvent(self._server, call, key, b"", rev, (), permit)
        try:
            yield change
            while not is_deletion(change.event):
                self._show(call, change.rev, change.event)
                yield change
        finally:
            change.close()

    def _show(self, call: ServerCall, rev: int, put: bytes) -> None:
        """Send the KeyValue of a put event. Its field number is the same in Event and LeaderResponse."""
        call.send(self._server.header(rev) + put)
