"""Keeps the recent slow calls with their time per phase, and counts each client's large lists.

    arrived_ns ..... waiting_ns ................. admitted_ns ....................... running_ns ............ end
               queue            queue (admission)             consensus, fsync, queue            apply, send

The services mark these times on the call, mostly from clock readings that they take anyway. The wait for Raft is
divided afterwards. While committed entries were waiting to be applied, it counts as queue. While this member's WAL was
in fsync, it counts as fsync. The rest is consensus.

Under overload every call is slow, so calls are sampled before anything is parsed or allocated. No value is kept.
"""

from collections import deque
from typing import Final

from google.protobuf.message import DecodeError

from quorate.errors import CODE_NAMES
from quorate.proto import rpc_pb2 as pb
from quorate.proto.clients_pb2 import SlowCall
from quorate.server.core import Server
from quorate.server.logs.sampling import Sampler
from quorate.wire.rpc import CallMonitor, Method, Router, ServerCall
from quorate.wire.traffic import KEY_BYTES_MAX, LARGE_BYTES

KEPT: Final = 512
KEPT_PER_SECOND: Final = 20
NAME_CHARS_MAX: Final = 256  # a longer user name is cut

_KV: Final = b"/etcdserverpb.KV/"
_RANGE_STREAM: Final = _KV + b"RangeStream"
_TXN: Final = _KV + b"Txn"
_READS: Final = (_KV + b"Range", _RANGE_STREAM, _TXN)
_WAIT_BY_DESIGN: Final = (b"/v3lockpb.Lock/Lock", b"/v3electionpb.Election/Campaign")
# Methods that may wait for the leader or for Raft without marking it on the call. Their own work is negligible.
_UNMARKED_WAITS: Final = (
    b"/etcdserverpb.Auth/Role",
    b"/etcdserverpb.Auth/User",
    b"/etcdserverpb.Cluster/",
    b"/etcdserverpb.Lease/",
    b"/etcdserverpb.Maintenance/Alarm",
    b"/etcdserverpb.Maintenance/Downgrade",
    b"/etcdserverpb.Maintenance/MoveLeader",
    b"/v3lockpb.",
    b"/v3electionpb.",
)


class SlowCalls(CallMonitor):
    """The slow calls of one member. A call is slow if it takes longer than --warning-apply-duration."""

    def __init__(self, server: Server) -> None:
        self._loop = server.loop
        self._raft = server.raft
        self._sampler = Sampler(KEPT_PER_SECOND)
        self.threshold_ns = server.config.warning_apply_ns
        self.kept: deque[bytes] = deque(maxlen=KEPT)  # encoded SlowCall messages, in the order in which they ended
        self.total = 0
        self._part = server.loop.supervisor.part("diagnostics", self.kept.clear)

    def attach(self, router: Router) -> None:
        """Monitor the registered methods that are expected to end promptly."""
        for path, method in router.methods.items():
            if (method.unary is not None or path == _RANGE_STREAM) and path not in _WAIT_BY_DESIGN:
                method.monitor = self
                method.notable_ns = self.threshold_ns

    def notable(self, call: ServerCall, method: Method, code: int, request: bytes, took_ns: int) -> None:
        if self._part.running:
            try:
                self._note(call, method, code, request, took_ns)
            except Exception as error:
                self._part.fail(error)

    def _note(self, call: ServerCall, method: Method, code: int, request: bytes, took_ns: int) -> None:
        end_ns = call.arrived_ns + took_ns
        traffic = call.traffic
        if call.sent_bytes >= LARGE_BYTES and traffic is not None and method.path in _READS:
            key, end = key_range(method.path, request)
            if end and not _is_page_of_names(method.path, request):
                traffic.note_list(key, end, call.sent_bytes, end_ns)
        if took_ns > self.threshold_ns:
            self.total += 1
            if self._sampler.accepts(end_ns, took_ns):
                self._keep(call, method.path, code, request, took_ns)

    def _keep(self, call: ServerCall, path: bytes, code: int, request: bytes, took_ns: int) -> None:
        key, end = key_range(path, request)
        slow = SlowCall(
            start_unix_nanos=self._loop.time_ns() - took_ns,
            address=call.peer(),
            user=shown_name(call.user),
            common_name=shown_name(call.common_name() or ""),
            method=path.decode().rpartition(".")[2],
            key=key[:KEY_BYTES_MAX],
            range_end=end[:KEY_BYTES_MAX],
            request_bytes=len(request),
            response_bytes=call.sent_bytes,
            outcome=CODE_NAMES[code],
            total_nanos=took_ns,
        )
        self._divide(slow, call, path, call.arrived_ns + took_ns)
        self.kept.append(slow.SerializeToString())

    def _divide(self, slow: SlowCall, call: ServerCall, path: bytes, end_ns: int) -> None:
        """Set the phases of a call that ended at `end_ns`."""
        waiting_ns, running_ns = call.waiting_ns, call.running_ns
        if not waiting_ns:
            waiting_ns = running_ns or min(call.arrived_ns + call.queue_ns, end_ns)
            if not running_ns and not path.startswith(_UNMARKED_WAITS):
                running_ns = waiting_ns
        unfinished = not running_ns  # it was still waiting when it ended
        running_ns = running_ns or end_ns
        admission = max(min(call.admitted_ns, running_ns) - waiting_ns, 0)
        waiting_ns += admission
        waited = running_ns - waiting_ns
        backlog = min(waited, self._raft.apply_backlogs.within(waiting_ns, running_ns, True))
        # An fsync that is still running did not delay a call that has run.
        fsync = min(waited - backlog, self._raft.fsyncs.within(waiting_ns, running_ns, unfinished))
        send = call.send_ns + (end_ns - call.sending_ns if call.sending_ns else 0)
        if path == _KV + b"Compact":
            send = 0  # with `physical`, the response waits until the revisions are deleted
        slow.queue_nanos = waiting_ns - call.arrived_ns + backlog
        slow.admission_nanos = admission
        slow.consensus_nanos = waited - backlog - fsync
        slow.fsync_nanos = fsync
        slow.apply_nanos = end_ns - running_ns - send
        slow.send_nanos = send


def _is_page_of_names(path: bytes, request: bytes) -> bool:
    """Return whether a served read asked for a limited number of keys without values, as key browsers do."""
    if path == _TXN:
        return False
    ranged = pb.RangeRequest.FromString(request)
    return ranged.keys_only and ranged.limit > 0


def shown_name(name: str) -> str:
    """Return a user or certificate name, cut to a bounded length, as valid Unicode."""
    return name[:NAME_CHARS_MAX].encode(errors="replace").decode()


def key_range(path: bytes, request: bytes) -> tuple[bytes, bytes]:
    """Return the key and range end of a KV request. Both are empty for other requests."""
    try:
        if path == _TXN:
            return _txn_range(pb.TxnRequest.FromString(request))
        if path in _READS or path == _KV + b"DeleteRange":
            ranged = pb.DeleteRangeRequest.FromString(request)  # a RangeRequest begins with the same two fields
            return ranged.key, ranged.range_end
        if path == _KV + b"Put":
            return pb.PutRequest.FromString(request).key, b""
    except DecodeError:
        pass
    return b"", b""


def _txn_range(txn: pb.TxnRequest) -> tuple[bytes, bytes]:
    """Return the first range among a transaction's first 128 operations, or else its first key."""
    first = txn.compare[0].key if txn.compare else b""
    ops = [*txn.success[:128], *txn.failure[:128]]
    for _ in range(128):
        if not ops:
            break
        op = ops.pop(0)
        if op.HasField("request_txn"):
            ops = [*op.request_txn.success[:128], *op.request_txn.failure[:128], *ops][:128]
        elif op.request_range.range_end:
            return op.request_range.key, op.request_range.range_end
        elif op.request_delete_range.range_end:
            return op.request_delete_range.key, op.request_delete_range.range_end
        else:
            first = first or op.request_put.key or op.request_range.key or op.request_delete_range.key
    return first, b""
