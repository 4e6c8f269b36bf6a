"""etcdserverpb.KV: validates requests in etcd's order and with etcd's errors, then passes them to the server.

    Put    quota -> empty key -> value with ignore_value -> lease with ignore_lease
    Range  empty key -> sort enums; for RangeStream -> sorted -> filtered
    Txn    quota -> structure, depth first -> puts and deletes of one branch do not touch the same key twice

The call itself is passed to the server as the Completion, so a put allocates nothing here except its parsed request.
Plain gets, plain puts and Kubernetes' transactions are not parsed but scanned, by `server.kv.key_read` and
`server.kv.key_write`. The scanners accept only valid requests.

Source: etcd's server/etcdserver/api/v3rpc/{key,quota}.go.
"""

from quorate import errors
from quorate.api.check import LEARNER_SERIALIZABLE, Guard, add_raw, add_server_stream
from quorate.api.decode_errors import strict_error
from quorate.api.validation import Validator
from quorate.auth.needs import CHECKS_REQUEST, NEEDS_ROOT
from quorate.errors import RpcError
from quorate.interfaces import Completion
from quorate.proto import rpc_pb2 as pb
from quorate.sched.limit_actions import REFUSED
from quorate.sched.limit_table import TXN_OPERATIONS
from quorate.server.core import Server
from quorate.server.kv.key_read import scan_range
from quorate.server.kv.key_write import KeyWrite, scan_put, scan_txn
from quorate.server.kv.quota import cost_of_key_write, cost_of_put
from quorate.server.kv.txn import is_read_only
from quorate.server.read.range_stream import RangeStream
from quorate.server.shared.entry import COMPACTION, DELETE_RANGE, PUT, TXN
from quorate.wire.rpc import Router, ServerCall


class KVService:
    """The KV service over a server."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._validator = Validator(server.config)

    def register(self, router: Router, guard: Guard) -> None:
        prefix = "/etcdserverpb.KV/"
        path, get = prefix + "Range", self._scanned_get
        add_raw(
            router,
            guard,
            path,
            pb.RangeRequest,
            self.range,
            LEARNER_SERIALIZABLE,
            logged=False,
            shortcut=get,
            need=CHECKS_REQUEST,
        )
        add_server_stream(
            router, guard, prefix + "RangeStream", pb.RangeRequest, self.range_stream, need=CHECKS_REQUEST
        )
        add_raw(router, guard, prefix + "Put", pb.PutRequest, self.put, shortcut=self._scanned_put, need=CHECKS_REQUEST)
        add_raw(router, guard, prefix + "DeleteRange", pb.DeleteRangeRequest, self.delete_range, need=CHECKS_REQUEST)
        add_raw(
            router,
            guard,
            prefix + "Txn",
            pb.TxnRequest,
            self.txn,
            check=self._check_txn_bytes,
            shortcut=self._scanned_txn,
            need=CHECKS_REQUEST,
        )
        add_raw(router, guard, prefix + "Compact", pb.CompactionRequest, self.compact, need=NEEDS_ROOT)

    def _scanned_get(self, call: ServerCall, raw: bytes) -> bool:
        read = scan_range(raw)
        if read is not None:
            self._server.reads.get(read, call)
        return read is not None

    def range(self, call: ServerCall, request: pb.RangeRequest, raw: bytes) -> None:
        error = self._validator.check_range(request)
        if error is not None:
            # A range's bytes are checked strictly only once the request has failed validation.
            call.fail(strict_error(pb.RangeRequest, raw) or error)
            return
        self._server.reads.range(request, call)

    def range_stream(self, call: ServerCall, request: pb.RangeRequest) -> None:
        error = self._validator.check_range_stream(request)
        if error is not None:
            call.fail(error)
        else:
            RangeStream(self._server.reads, request, call, self._server.config.max_request_bytes).start()

    def _scanned_put(self, call: ServerCall, raw: bytes) -> bool:
        return self._submit(call, scan_put(raw, 0, len(raw)))

    def _check_txn_bytes(self, call: ServerCall, raw: bytes) -> RpcError | None:
        if not self._validator.has_too_many_operations(raw):
            return None
        self._server.budgets.actions.note(TXN_OPERATIONS, REFUSED, call.peer())
        return errors.TOO_MANY_OPS

    def _scanned_txn(self, call: ServerCall, raw: bytes) -> bool:
        return self._server.config.max_txn_ops > 0 and self._submit(call, scan_txn(raw, 0, len(raw)))

    def _submit(self, call: ServerCall, write: KeyWrite | None) -> bool:
        """Submit a scanned write, and return whether there was one."""
        if write is None:
            return False
        proposer = self._server.proposer
        if proposer.has_capacity(cost_of_key_write(write)):
            proposer.submit(write.kind, write, write.data, call)
        else:
            proposer.refuse_no_space(call)
        return True

    def put(self, call: ServerCall, request: pb.PutRequest, raw: bytes) -> None:
        if not self._server.proposer.has_capacity(cost_of_put(request)):
            self._server.proposer.refuse_no_space(call)
            return
        error = self._validator.check_put(request)
        if error is not None:
            call.fail(error)
        else:
            self._server.proposer.submit(PUT, request, raw, call)

    def delete_range(self, call: ServerCall, request: pb.DeleteRangeRequest, raw: bytes) -> None:
        if not request.key:
            call.fail(errors.EMPTY_KEY)
        else:
            self._server.proposer.submit(DELETE_RANGE, request, raw, call)

    def txn(self, done: Completion, request: pb.TxnRequest, raw: bytes) -> None:
        """Serve Txn, for a client or for a service here that is built on transactions."""
        form = self._validator.examine_txn(request)
        if form.is_deep:  # unknown fields must not reach the Raft log, where they could crash upstream members
            canonical = request.SerializeToString()
            error = None if canonical == raw else strict_error(pb.TxnRequest, raw)
            if error is not None:
                done.fail(error)
                return
            raw = canonical
        if form.left >= 0 and not self._server.proposer.has_capacity_for_txn(request, len(raw)):
            self._server.proposer.refuse_no_space(done)
        elif form.error is not None:
            if form.exceeded is not None:
                self._server.budgets.actions.note(form.exceeded, REFUSED, done.peer())
            done.fail(form.error)
        elif form.duplicate:
            done.fail(errors.DUPLICATE_KEY)
        elif is_read_only(request):  # served without a Raft entry (etcd: isTxnReadonly)
            self._server.reads.txn(request, done)
        else:
            self._server.proposer.submit(TXN, request, raw, done)

    def compact(self, call: ServerCall, request: pb.CompactionRequest, raw: bytes) -> None:
        self._server.proposer.submit(COMPACTION, request, raw, call)
