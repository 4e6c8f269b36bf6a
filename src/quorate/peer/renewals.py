"""Lease renewals between Quorate members: in batches, on the connections that carry Raft messages.

They therefore reach every leader that Raft messages reach. They bypass Raft itself, so they never wait for a disk. Both
messages have a list of pairs of signed 64-bit big-endian numbers in their `context`:

    MSG_RENEW     request ID, lease ID
    MSG_RENEWED   request ID, TTL in seconds; 0 if the lease does not exist, and -1 if the member could not renew it

Each renewal gets its own request ID, so it is answered only from a request that was sent after it had arrived. A
message has what one event-loop iteration has produced. The leader answers each request when it can, so a renewal that
waits delays no other.

Messages can be lost, and a stream can go silent for seconds before it is replaced, which short leases would not
survive. An overdue request is therefore sent again, both on the stream and by etcd's POST /leases, and the first
success counts. Until the leader responds on the stream again, new requests take both routes at once.
"""

import struct
from collections.abc import Callable
from functools import partial
from typing import Final

from quorate.base.units import SECOND
from quorate.errors import NOT_LEADER, TIMEOUT, RpcError
from quorate.interfaces import Loop
from quorate.peer.peer import Peer
from quorate.raft.types import Message
from quorate.server.cluster.leasing import RenewCallback

MSG_RENEW: Final = 100  # far above Raft's own types
MSG_RENEWED: Final = 101
OVERDUE_NS: Final = SECOND // 4

_FAILED: Final = -1
_PAIR_BYTES: Final = 16

Post = Callable[[int, int, int, RenewCallback], None]  # the leader, the lease, a timeout, and the callback


class _Request:
    """A renewal that waits for the leader's response."""

    def __init__(self, leader_id: int, lease_id: int, deadline_ns: int, then: RenewCallback) -> None:
        self.leader_id = leader_id
        self.lease_id = lease_id
        self.sent_ns = 0
        self.deadline_ns = deadline_ns
        self.then = then
        self.posting = False


class Renewals:
    """Both sides of the protocol."""

    def __init__(self, loop: Loop, member_id: int, peers: dict[int, Peer], post: Post) -> None:
        self._loop = loop
        self._member_id = member_id
        self._peers = peers
        self._post = post
        self._silent_id = 0  # a leader that has not responded on the stream since a request became overdue
        self._request_id = loop.random_bits(60)  # a response to an earlier process of this member must not match
        self._requests: dict[int, _Request] = {}  # by request ID
        self._asking: dict[int, list[int]] = {}  # the pairs of the next messages, by recipient
        self._answering: dict[int, list[int]] = {}

    # -- The follower

    def ask(self, leader_id: int, lease_id: int, limit_ns: int, then: RenewCallback) -> None:
        """Ask the leader to renew a lease."""
        now_ns = self._loop.monotonic_ns()
        self._request_id += 1
        request = self._requests[self._request_id] = _Request(leader_id, lease_id, now_ns + limit_ns, then)
        self._attempt(self._request_id, request, now_ns)

    def _attempt(self, request_id: int, request: _Request, now_ns: int) -> None:
        request.sent_ns = now_ns
        self._add(self._asking, request.leader_id, request_id, request.lease_id)
        if request.leader_id == self._silent_id and not request.posting:
            request.posting = True
            then = partial(self._posted, request_id, request)
            self._post(request.leader_id, request.lease_id, request.deadline_ns - now_ns, then)

    def _posted(self, request_id: int, request: _Request, ttl_s: int, error: RpcError | None) -> None:
        request.posting = False
        if error is None:
            self._finish(request_id, ttl_s, None)

    def answered(self, message: Message) -> None:
        """Handle a MSG_RENEWED."""
        if message.frm == self._silent_id:
            self._silent_id = 0
        for request_id, ttl_s in _pairs(message):
            self._finish(request_id, max(ttl_s, 0), NOT_LEADER if ttl_s == _FAILED else None)

    def _finish(self, request_id: int, ttl_s: int, error: RpcError | None) -> None:
        request = self._requests.pop(request_id, None)
        if request is not None:
            request.then(ttl_s, error)

    def tick(self, now_ns: int) -> None:
        """Send the overdue requests again, or fail them if their time is up."""
        for request_id, request in list(self._requests.items()):
            if now_ns >= request.deadline_ns:
                self._finish(request_id, 0, TIMEOUT)
            elif now_ns - request.sent_ns >= OVERDUE_NS:
                self._silent_id = request.leader_id
                self._attempt(request_id, request, now_ns)

    # -- The leader

    def serve(self, message: Message, renew: Callable[[int, RenewCallback], None]) -> None:
        """Handle a MSG_RENEW."""
        for request_id, lease_id in _pairs(message):
            renew(lease_id, partial(self._renewed, message.frm, request_id))

    def _renewed(self, peer_id: int, request_id: int, ttl_s: int, error: RpcError | None) -> None:
        self._add(self._answering, peer_id, request_id, ttl_s if error is None else _FAILED)

    # -- Batches

    def _add(self, batches: dict[int, list[int]], peer_id: int, request_id: int, value: int) -> None:
        numbers = batches.get(peer_id)
        if numbers is None:
            numbers = batches[peer_id] = []
            self._loop.soon(self._flush)
        numbers.append(request_id)
        numbers.append(value)

    def _flush(self) -> None:
        self._send(MSG_RENEW, self._asking)
        self._send(MSG_RENEWED, self._answering)

    def _send(self, kind: int, batches: dict[int, list[int]]) -> None:
        for peer_id, numbers in batches.items():
            peer = self._peers.get(peer_id)
            if peer is not None and (kind == MSG_RENEWED or peer.serves_renewals()):
                context = struct.pack(f">{len(numbers)}q", *numbers)
                peer.send(Message(kind, peer_id, self._member_id, context=context))
                peer.flush()
        batches.clear()


def _pairs(message: Message) -> list[tuple[int, int]]:
    """Return a message's pairs, or none if it is malformed."""
    data = message.context or b""
    return [] if len(data) % _PAIR_BYTES else list(struct.iter_unpack(">qq", data))
