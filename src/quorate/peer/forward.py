"""Requests to another member's peer port: what only the leader can answer (leases, promotion), and a member's hash.

Source: etcd server/lease/leasehttp/http.go, server/etcdserver/cluster_util.go (promoteMemberHTTP) and corrupt.go.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from google.protobuf.message import DecodeError
from mypy_extensions import mypyc_attr

from quorate import errors
from quorate.base.protowire import BYTES, FieldScanner, signed
from quorate.base.units import SECOND
from quorate.errors import NO_LEADER, RpcError
from quorate.interfaces import Log, Loop
from quorate.peer.exchange import TOO_LONG, Dialer, Exchange, Field, WholeReply, request_of
from quorate.peer.peer import Peer, PeerOwner
from quorate.peer.pool import ConnectionPool
from quorate.peer.versions import CLUSTER_ID, Identity
from quorate.proto.lease_pb2 import LeaseInternalRequest
from quorate.proto.rpc_pb2 import LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseTimeToLiveRequest
from quorate.server.shared.encode import AT_ONCE_BYTES
from quorate.server.shared.lease_lists import LeaseView
from quorate.server.shared.peer_hash import HASH_KV_PATH, PeerHash, hash_question, read_hash

LIMIT_NS: Final = 5 * SECOND  # for one URL of a leader
MAX_HASH_REPLY_BYTES: Final = 64 << 10
MAX_PROMOTED_BYTES: Final = 1 << 20

NOT_IN_TOUCH: Final = RpcError(errors.UNAVAILABLE, "etcdserver: request timed out, possibly due to connection lost")

TOO_MANY_KEYS: Final = RpcError(
    errors.RESOURCE_EXHAUSTED, "etcdserver: the lease has too many keys for another member than the leader to list them"
)

Answered = Callable[[int, bytes, str], None]  # status, body, error
Ask = Callable[[str, int, Answered], None]  # at a URL, for so long

_NO_URL: Final = "no peer URL"
_PROTOBUF: Final[list[Field]] = [(b"Content-Type", b"application/protobuf")]
_ANSWERS: Final = (200, 404, 412, 413)


@mypyc_attr(allow_interpreted_subclasses=True)
class Forward(PeerOwner):
    """The part of the network that asks one member, at one of its URLs after the other.

    What is asked of its lessor may arrive twice.
    """

    def __init__(self, loop: Loop, log: Log, dialer: Dialer, identity: Identity) -> None:
        super().__init__(loop, log, dialer, identity)
        self.peers: dict[int, Peer] = {}
        self._pool = ConnectionPool(loop, dialer)

    def renew_lease(
        self, leader_id: int, lease_id: int, limit_ns: int, then: Callable[[int, RpcError | None], None]
    ) -> None:
        def ended(status: int, body: bytes, error: str) -> None:
            ttl_s = 0
            problem = None if status in (200, 404) else _problem(status, error)
            if status == 200:
                try:
                    ttl_s = LeaseKeepAliveResponse.FromString(body).TTL
                except DecodeError:
                    problem = NOT_IN_TOUCH
            then(ttl_s, problem)

        request = LeaseKeepAliveRequest(ID=lease_id).SerializeToString()
        self._ask_lessor(leader_id, "/leases", request, limit_ns, ended)

    def lease_time_to_live(
        self,
        leader_id: int,
        lease_id: int,
        keys: bool,
        limit_ns: int,
        then: Callable[[LeaseView | None, RpcError | None], None],
    ) -> None:
        def ended(status: int, body: bytes, error: str) -> None:
            view: LeaseView | None = None
            problem: RpcError | None = None
            if status == 200:
                try:
                    view = _view_of(body)
                except ValueError:
                    problem = NOT_IN_TOUCH
            elif error == TOO_LONG:
                problem = TOO_MANY_KEYS
            elif status == 413:
                problem = RpcError(errors.RESOURCE_EXHAUSTED, body.decode(errors="replace").strip())
            elif status != 404:
                problem = _problem(status, error)
            then(view, problem)

        inner = LeaseTimeToLiveRequest(ID=lease_id, keys=keys)
        request = LeaseInternalRequest(LeaseTimeToLiveRequest=inner).SerializeToString()
        self._ask_lessor(leader_id, "/leases/internal", request, limit_ns, ended)

    def _ask_lessor(self, leader_id: int, path: str, request: bytes, limit_ns: int, then: Answered) -> None:
        def ask(url: str, url_limit_ns: int, answered: Answered) -> None:
            self._pool.ask(url, path, _PROTOBUF, request, url_limit_ns, answered)

        self._ask(leader_id, limit_ns, LIMIT_NS, ask, _is_answer, then)

    def promote_member(
        self, leader_id: int, member_id: int, token: bytes, limit_ns: int, then: Callable[[RpcError | None], None]
    ) -> None:
        def ended(status: int, body: bytes, error: str) -> None:
            if error:
                then(_problem(status, error))
            elif status == 200:
                then(None)
            elif status == 404:
                then(errors.MEMBER_NOT_FOUND)
            elif status == 412:
                then(errors.LEARNER_NOT_READY if b"in sync with leader" in body else errors.MEMBER_NOT_LEARNER)
            else:
                text = body.decode("utf-8", "replace")
                then(RpcError(errors.UNKNOWN, f"member promote: unknown error({text})"))

        headers: list[Field] = [(b"Authorization", token)] if token else []
        ask = self._once(b"POST", f"/members/promote/{member_id}", headers, b"", MAX_PROMOTED_BYTES)
        self._ask(leader_id, limit_ns, LIMIT_NS, ask, _is_answer, ended)

    def hash_kv(self, member_id: int, rev: int, limit_ns: int, then: Callable[[PeerHash], None]) -> None:
        """Ask a member for its hash of a revision; each of its URLs may take so long."""

        def is_answer(status: int, body: bytes, error: str) -> bool:
            return not _hash_of(member_id, status, body, error).error

        def ended(status: int, body: bytes, error: str) -> None:
            then(_hash_of(member_id, status, body, error))

        headers: list[Field] = [(b"Content-Type", b"application/json"), (CLUSTER_ID, self.identity.cluster_text)]
        ask = self._once(b"GET", HASH_KV_PATH, headers, hash_question(rev), MAX_HASH_REPLY_BYTES)
        self._ask(member_id, None, limit_ns, ask, is_answer, ended)

    def _once(self, method: bytes, path: str, headers: list[Field], body: bytes, most_bytes: int) -> Ask:
        """Return what asks on a connection of its own, so that the question arrives no more than once at a URL."""

        def ask(url: str, limit_ns: int, answered: Answered) -> None:
            request = request_of(method, url, path, headers, body)
            reply = WholeReply(most_bytes, answered)
            self.dialer.dial(url, Exchange(self.loop.monotonic_ns, request, reply, limit_ns))

        return ask

    def _ask(
        self,
        member_id: int,
        limit_ns: int | None,
        url_limit_ns: int,
        ask: Ask,
        is_answer: Callable[[int, bytes, str], bool],
        then: Answered,
    ) -> None:
        """Ask at each of a member's URLs until one answers.

        `limit_ns` is how long it may take (None: as long as all URLs may), `url_limit_ns` how long each URL may.
        """
        member = self.peers.get(member_id)
        if member is None or not member.urls:
            then(0, b"", _NO_URL)
            return
        all_ns = url_limit_ns * len(member.urls) if limit_ns is None else limit_ns
        _Round(self.loop, member, all_ns, url_limit_ns, ask, is_answer, then).resume()


class _Round:
    """One question, on its way from one of a member's URLs to the next. The member hears which do not answer."""

    def __init__(
        self,
        loop: Loop,
        member: Peer,
        limit_ns: int,
        url_limit_ns: int,
        ask: Ask,
        is_answer: Callable[[int, bytes, str], bool],
        then: Answered,
    ) -> None:
        self._loop = loop
        self._member = member
        self._end_ns = loop.monotonic_ns() + limit_ns
        self._url_limit_ns = url_limit_ns
        self._ask = ask
        self._is_answer = is_answer
        self._then = then
        self._urls = member.urls_in_turn()

    def resume(self) -> None:
        """Ask at the next URL."""
        self._ask(self._urls[0], min(self._end_ns - self._loop.monotonic_ns(), self._url_limit_ns), self._ended)

    def _ended(self, status: int, body: bytes, error: str) -> None:
        url = self._urls.pop(0)
        answered = self._is_answer(status, body, error)
        if error and not answered:
            self._member.url_failed(url)
        if answered or not self._urls or self._loop.monotonic_ns() >= self._end_ns:
            self._then(status, body, error)
        else:
            self.resume()


def _is_answer(status: int, _body: bytes, error: str) -> bool:
    return status in _ANSWERS or error == TOO_LONG


def _hash_of(member_id: int, status: int, body: bytes, error: str) -> PeerHash:
    return PeerHash(member_id, error) if error else read_hash(member_id, status, body)


def _problem(status: int, error: str) -> RpcError:
    """Return what a client is told when there is no answer."""
    if error == _NO_URL:
        return NO_LEADER
    return errors.TIMEOUT if status == 408 else NOT_IN_TOUCH


def _view_of(body: bytes) -> LeaseView:
    """Return what a LeaseInternalResponse says. Its keys are the last fields. Raises ValueError."""
    ttl_s = remaining_s = 0
    outer = FieldScanner(body)
    while outer.next():
        if outer.number != 1 or outer.wire != BYTES:
            continue
        inner = FieldScanner(body, outer.start, outer.end)
        while inner.next():
            if inner.number == 3:
                remaining_s = signed(inner.value)
            elif inner.number == 4:
                ttl_s = signed(inner.value)
            elif inner.number == 5:
                return LeaseView(ttl_s, remaining_s, _parts(body, inner.tag_at, outer.end))
    return LeaseView(ttl_s, remaining_s, [])


def _parts(body: bytes, start: int, end: int) -> list[bytes]:
    """Cut fields into parts of some whole ones, for whoever passes them on in steps."""
    parts: list[bytes] = []
    fields = FieldScanner(body, start, end)
    while fields.next():
        if fields.end - start >= AT_ONCE_BYTES or fields.end == end:
            parts.append(body[start : fields.end])
            start = fields.end
    return parts
