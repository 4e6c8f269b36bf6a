"""Every member's side of --limit-prefix-growth: refuses, before proposing, writes that create a key under a limit.

A refusal is a linearizable read: the write is held until this member is current, and is refused only if its compares
then choose a put of a key that is absent. The connection's later writes wait behind it, so they keep their order.
In every doubt the write is proposed. So is one without permission, which then fails as usual and learns nothing.

So a lagging member never refuses an update, and Kubernetes' create of an existing object still fails its compare. The
check does not see earlier writes that are still in flight, so a put can recreate a key that is being deleted.
"""

from collections import deque
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from typing import Final

from quorate import errors
from quorate.base.gotext import quote
from quorate.base.units import SECOND
from quorate.errors import RpcError
from quorate.interfaces import Completion
from quorate.proto.autopilot_peer_pb2 import GrowingPrefix
from quorate.proto.rpc_pb2 import PutRequest, RequestOp, TxnRequest
from quorate.sched.supervisor import Part
from quorate.server.audit.origin import OnBehalf
from quorate.server.consensus.proposer import Proposer
from quorate.server.kv.key_write import KeyWrite
from quorate.server.kv.txn import Planning
from quorate.server.read.reads import Reads
from quorate.server.shared.components import ServerComponents
from quorate.wire.rpc import ServerCall

EXPIRY_NS: Final = 30 * SECOND  # under a leader that decides nothing, such as upstream etcd
COMPARED_MAX: Final = 4000  # keys; a transaction that compares more is proposed
HELD_OVERHEAD: Final = 1000  # bytes of a held write, apart from its request
CLIENT_LEAD_MAX: Final = 1000
SAMPLED_WRITES: Final = 20  # after each poll, to find the client of a prefix that is not limited yet

_CALLER: Final = "server/autopilot/create_gate.py"


def is_kubernetes_lease(key: bytes) -> bool:
    """Return whether a key or prefix may belong to Kubernetes' leases, under any --etcd-prefix."""
    return b"/leases/" in key or b"/masterleases/" in key


@dataclass
class _Held:
    kind: int
    request: object
    raw: bytes
    done: Completion
    suspect: bool  # it may create a key under a limit
    waiting: bool  # for this member to be current
    error: RpcError | None = None  # of that wait


class CreateGate:
    """While it has work to do, `submit` is the proposer's gate, and gets all clients' writes."""

    def __init__(self, components: ServerComponents, part: Part, proposer: Proposer, reads: Reads) -> None:
        self.prefixes: list[GrowingPrefix] = []
        self.refusals = 0
        self._components = components
        self.part = part
        self._proposer = proposer
        self._reads = reads
        self._decided_ns = 0
        self._writes = 0  # since then
        self._held: dict[str, deque[_Held]] = {}  # by connection
        self._held_bytes = 0

    # -- The leader's decision

    def accept(self, prefixes: list[GrowingPrefix]) -> None:
        """Replace the prefixes, but keep what this member has seen of their clients."""
        known = {each.prefix: each for each in self.prefixes if each.client_lead}
        for each in prefixes:
            own = known.get(each.prefix)
            each.client, each.client_lead = (own.client, own.client_lead) if own else (each.client, 0)
        before, after = ({each.prefix for each in side if each.limited} for side in (self.prefixes, prefixes))
        for prefix in sorted(after - before):
            self._components.log.warn(_CALLER, "prefix growth limit set", prefix=quote(prefix)[1:-1])
        for prefix in sorted(before - after):
            self._components.log.info(_CALLER, "prefix growth limit lifted", prefix=quote(prefix)[1:-1])
        self.prefixes, self._decided_ns = prefixes, self._components.loop.monotonic_ns()
        self._writes = 0
        self._update_gate()

    def tick(self, has_leader: bool) -> None:
        """Drop a decision that the leader does not repeat, because nothing else would lift it."""
        now_ns = self._components.loop.monotonic_ns()
        if not has_leader:
            self._decided_ns = now_ns
        elif now_ns - self._decided_ns >= EXPIRY_NS:
            self.accept([])

    def reset(self) -> None:
        """Drop the decision, after a bug. The held writes are then proposed."""
        self.prefixes = []
        self._update_gate()

    def _update_gate(self) -> None:
        needed = any(each.limited or self._writes < SAMPLED_WRITES for each in self.prefixes)
        self._proposer.gate = self.submit if needed or self._held else None

    # -- Writes

    def submit(self, kind: int, request: object, raw: bytes, done: Completion) -> None:
        """Like `Proposer.submit`, but the write may be held, and refused."""
        connection, suspect = done.peer(), bool(self.part.run(self._is_suspect, request, done))
        budget = self._components.budgets.proposals
        if not suspect and connection not in self._held:
            self._proposer.submit_ungated(kind, request, raw, done)
        elif self._held_bytes >= budget.limit and connection in self._held:
            budget.note_rejection(connection)
            done.fail(errors.TOO_MANY_REQUESTS)
        else:
            held = _Held(kind, request, raw, done, suspect, waiting=suspect)
            self._held.setdefault(connection, deque()).append(held)
            self._held_bytes += HELD_OVERHEAD + len(raw)
            if suspect:
                self._reads.linearizable(partial(self._confirmed, connection, held))

    def _is_suspect(self, request: object, done: Completion) -> bool:
        self._writes += 1
        if self._writes == SAMPLED_WRITES:
            self._update_gate()
        growing = self._created_under(_put_keys(request))
        if growing is None or self._reads.authorizer.txn_error(done, _as_txn(request)) is not None:
            return False
        _vote(growing, done)
        return growing.limited

    def _confirmed(self, connection: str, held: _Held, error: RpcError | None) -> None:
        held.waiting, held.error = False, error
        while (queue := self._held.get(connection)) and not queue[0].waiting:
            first = queue.popleft()
            self._held_bytes -= HELD_OVERHEAD + len(first.raw)
            if not queue:
                del self._held[connection]
            first.done.guarded(self._release)(first)
        self.part.run(self._update_gate)

    def _release(self, held: _Held) -> None:
        error = held.error or (self.part.run(self._refusal, held) if held.suspect else None)
        if error is None:
            self._proposer.submit_ungated(held.kind, held.request, held.raw, held.done)
        else:
            held.done.fail(error)

    def _refusal(self, held: _Held) -> RpcError | None:
        request = _as_txn(held.request)
        if self._reads.authorizer.txn_error(held.done, request) is not None:
            return None
        with closing(Planning(self._components.store, request, False)) as planning:
            planning.step(COMPARED_MAX)
        growing = self._created_under([key for op in planning.steps.ops for key in _put_keys(op.request_put)])
        if growing is None or not growing.limited:
            return None
        self.refusals += 1
        return RpcError(
            errors.RESOURCE_EXHAUSTED,
            f"etcdserver: prefix growth limit: cannot create keys under {quote(growing.prefix)}, which is filling the "
            "database; delete keys there, or raise --quota-backend-bytes",
        )

    def _created_under(self, keys: list[bytes]) -> GrowingPrefix | None:
        """Return the first prefix under which one of the keys is absent on this member. Limited ones come first."""
        store = self._components.store
        for growing in self.prefixes:
            for key in keys:
                covered = key.startswith(growing.prefix) and not is_kubernetes_lease(key)
                if covered and not store.index.at(key, store.current_rev)[0]:
                    return growing
        return None


def _put_keys(request: object) -> list[bytes]:
    """Return the keys that any branch of a request could create."""
    if isinstance(request, KeyWrite):
        return [] if request.deletes else [request.key]
    keys, rest = [], [request]
    while rest:
        each = rest.pop()
        if isinstance(each, PutRequest) and not (each.ignore_value or each.ignore_lease):
            keys.append(each.key)
        elif isinstance(each, TxnRequest):
            ops = [*each.success, *each.failure]
            rest += [op.request_txn if op.HasField("request_txn") else op.request_put for op in ops]
    return keys


def _as_txn(request: object) -> TxnRequest:
    message = request.message() if isinstance(request, KeyWrite) else request
    if isinstance(message, PutRequest):
        return TxnRequest(success=[RequestOp(request_put=message)])
    assert isinstance(message, TxnRequest)
    return message


def _vote(growing: GrowingPrefix, done: Completion) -> None:
    """Count a create in a Boyer-Moore majority vote, which finds the main client in constant space."""
    call = done.call if isinstance(done, OnBehalf) else done
    assert isinstance(call, ServerCall)
    name = call.user or call.common_name()
    client = f"{call.peer()} ({quote(name)})" if name else call.peer()
    if not growing.client_lead:
        growing.client = client
    growing.client_lead = min(CLIENT_LEAD_MAX, growing.client_lead + (1 if client == growing.client else -1))


def client_host(growing: GrowingPrefix) -> str:
    """Return the host of the client that `_vote` has chosen."""
    return growing.client.partition(" ")[0].rpartition(":")[0]
