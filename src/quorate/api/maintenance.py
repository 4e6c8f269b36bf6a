"""etcdserverpb.Maintenance: alarms, status, hashes, defragmentation, snapshots, leadership transfer and downgrade.

Contract: alarms and downgrades go through the Raft log and affect all members. The other methods act on the member that
receives the call. Unknown alarm actions and types are refused here, because such an entry would crash an upstream etcd
member.

Source: etcd's server/etcdserver/api/v3rpc/maintenance.go.
"""

from typing import Final

from quorate import errors
from quorate.api.check import LEARNER_ALWAYS, Guard, add_raw, add_server_stream, add_unary, answer
from quorate.api.snapshot import Pieces, SnapshotCall
from quorate.auth.needs import CHECKS_REQUEST, NEEDS_ROOT, NEEDS_USER
from quorate.errors import RpcError
from quorate.membership.version import parse_downgrade_target
from quorate.proto import rpc_pb2 as pb
from quorate.sched.pacing import PACED_HEADER
from quorate.server.core import Server
from quorate.server.logs.prototext import loggable
from quorate.server.shared.entry import ALARM
from quorate.storage.schema import META, STORAGE_VERSION, TERM, encode_alarm, layout_version
from quorate.version import ETCD_VERSION
from quorate.wire.rpc import Router, ServerCall

_CALLER: Final = "v3rpc/maintenance.go"
_BAD_ALARM: Final = RpcError(errors.INVALID_ARGUMENT, "etcdserver: invalid alarm request")
_VALIDATE: Final = 0
_CANCEL: Final = 2


class MaintenanceService:
    """The Maintenance service over a server."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._pieces = Pieces()

    def register(self, router: Router, guard: Guard) -> None:
        prefix = "/etcdserverpb.Maintenance/"
        add_raw(router, guard, prefix + "Alarm", pb.AlarmRequest, self.alarm, need=CHECKS_REQUEST)
        add_unary(router, guard, prefix + "Status", pb.StatusRequest, self.status, LEARNER_ALWAYS, need=NEEDS_USER)
        add_unary(router, guard, prefix + "Defragment", pb.DefragmentRequest, self.defragment, need=NEEDS_ROOT)
        add_unary(router, guard, prefix + "Hash", pb.HashRequest, self.hash, need=NEEDS_ROOT)
        add_unary(router, guard, prefix + "HashKV", pb.HashKVRequest, self.hash_kv, need=NEEDS_ROOT)
        add_unary(router, guard, prefix + "MoveLeader", pb.MoveLeaderRequest, self.move_leader, need=NEEDS_ROOT)
        add_unary(router, guard, prefix + "Downgrade", pb.DowngradeRequest, self.downgrade, need=NEEDS_ROOT)
        add_server_stream(
            router, guard, prefix + "Snapshot", pb.SnapshotRequest, self.snapshot, LEARNER_ALWAYS, need=NEEDS_ROOT
        )

    def alarm(self, call: ServerCall, request: pb.AlarmRequest, raw: bytes) -> None:
        need = NEEDS_USER if request.action == pb.AlarmRequest.GET else NEEDS_ROOT
        error = self._server.authorizer.call_error(need, call, request)
        if error is not None:
            call.fail(error)
        elif not _is_valid_alarm(request):
            call.fail(_BAD_ALARM)
        else:
            self._server.proposer.submit(ALARM, request, raw, call)

    def status(self, call: ServerCall, _: pb.StatusRequest) -> None:
        server = self._server
        problems: list[str] = []
        if server.state.error is not None:
            problems.append(server.state.error.text)
        elif server.raft.leader == 0:
            problems.append("etcdserver: no leader")
        for alarm, member_id in server.alarms.list():
            problems.append(loggable(pb.AlarmMember.FromString(encode_alarm(member_id, alarm))))
        downgrade, backend = server.cluster.downgrade, server.backend
        response = pb.StatusResponse(
            version=ETCD_VERSION,
            dbSize=backend.size(),
            leader=server.raft.leader,
            raftIndex=server.raft.committed_index,
            raftTerm=server.raft.term,
            raftAppliedIndex=server.applier.applied_index,
            errors=problems,
            dbSizeInUse=backend.size_in_use(),
            isLearner=server.cluster.is_local_learner(),
            storageVersion=layout_version(backend.get(META, STORAGE_VERSION), backend.get(META, TERM)),
            dbSizeQuota=server.config.quota_bytes,
            downgradeInfo=pb.DowngradeInfo(enabled=downgrade.enabled, targetVersion=downgrade.target_version),
        )
        call.complete(server.current_header() + response.SerializeToString())

    def defragment(self, call: ServerCall, _: pb.DefragmentRequest) -> None:
        log = self._server.log
        log.info(_CALLER, "starting defragment")

        def done(error: Exception | None) -> None:
            if error is not None:
                text = str(error)
                if isinstance(error, OSError) and error.filename:
                    text = f"{error.filename}: {errors.reason_of(error)}"
                log.warn(_CALLER, "failed to defragment", error=text)
                call.fail(error if isinstance(error, RpcError) else RpcError(errors.UNKNOWN, text))
            else:
                log.info(_CALLER, "finished defragment")
                call.complete(b"")

        self._server.defragment(call.guarded(done))

    def hash(self, call: ServerCall, _: pb.HashRequest) -> None:
        rev = self._server.store.current_rev

        def done(found: int) -> None:
            call.complete(self._server.header(rev) + pb.HashResponse(hash=found).SerializeToString())

        self._server.backend.hash(call.guarded(done), call)

    def hash_kv(self, call: ServerCall, request: pb.HashKVRequest) -> None:
        asked, awaited = request.revision, call.metadata(PACED_HEADER) is None

        def done(found: int, rev: int, compact_rev: int) -> None:
            if not awaited:  # it is slow on purpose, which must not show in the latency metrics or as a slow request
                call.arrived_ns = self._server.loop.monotonic_ns()
            if 0 < asked < compact_rev:
                call.fail(errors.COMPACTED)
                return
            response = pb.HashKVResponse(hash=found, compact_revision=compact_rev, hash_revision=asked or rev)
            call.complete(self._server.header(rev) + response.SerializeToString())

        try:
            self._server.store.hash_by_rev(asked, call.guarded(done), call, awaited)
        except RpcError as error:
            call.fail(error)

    def move_leader(self, call: ServerCall, request: pb.MoveLeaderRequest) -> None:
        if not self._server.raft.leading:
            call.fail(errors.NOT_LEADER)
        else:
            self._server.transfers.move(request.targetID, answer(call, bytes))

    def downgrade(self, call: ServerCall, request: pb.DowngradeRequest) -> None:
        if not _VALIDATE <= request.action <= _CANCEL:
            call.fail(errors.UNKNOWN_METHOD)
            return
        target = ""
        if request.action != _CANCEL:
            try:
                target = str(parse_downgrade_target(request.version))
            except ValueError:
                call.fail(errors.WRONG_DOWNGRADE_VERSION_FORMAT)
                return

        def response() -> bytes:
            version = self._server.cluster.version
            text = "" if version is None else version.cluster()
            return self._server.current_header() + pb.DowngradeResponse(version=text).SerializeToString()

        self._server.versions.downgrade(request.action, target, answer(call, response), call)

    def snapshot(self, call: ServerCall, _: pb.SnapshotRequest) -> None:
        # The storage version in the database. Below 3.6 there is none.
        stored = self._server.backend.get(META, STORAGE_VERSION) or b""
        SnapshotCall(self._server, call, stored.decode("utf-8", "replace"), self._pieces)


def _is_valid_alarm(request: pb.AlarmRequest) -> bool:
    """An undefined type cannot be raised here. It can be listed and disarmed, because upstream members raise it."""
    if request.action == pb.AlarmRequest.ACTIVATE:
        return request.alarm in pb.AlarmType.values()
    return request.action in pb.AlarmRequest.AlarmAction.values()
