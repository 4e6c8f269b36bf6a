"""Send single messages by POST /raft, while no stream is established and to members that are not peers yet.

At most WORKERS requests are in flight, and QUEUE more messages can wait. Further messages are dropped. If there is no
response, or its status is not 204, the member is reported as unreachable. The exception is a response that says that
this member has been removed.

Only the other member can open a stream, and it cannot while its DNS cache has this member's former address. So the
pipeline may carry all messages for half a minute, and keeps its connections open. It never repeats a request, because a
proposal could then be applied twice.

Source: etcd server/etcdserver/api/rafthttp/pipeline.go.
"""

from collections import deque
from typing import Final

from quorate.base.units import SECOND
from quorate.interfaces import Loop
from quorate.peer.exchange import Dialer, Field
from quorate.peer.owner import Owner
from quorate.peer.pool import ConnectionPool
from quorate.peer.versions import Identity, says_removed

WORKERS: Final = 4
QUEUE: Final = 64
LIMIT_NS: Final = 5 * SECOND
MAX_REPLY_BYTES: Final = 64 << 10  # a response is empty, or an error message


class Pipeline:
    """POSTs messages to one member."""

    def __init__(self, loop: Loop, dialer: Dialer, identity: Identity, owner: Owner) -> None:
        self._pool = ConnectionPool(loop, dialer, idempotent=False, max_reply_bytes=MAX_REPLY_BYTES)
        self._identity = identity
        self._owner = owner
        self._queue: deque[bytes] = deque()
        self._in_flight = 0
        self._stopped = False

    def post(self, message: bytes) -> bool:
        """Send an encoded message. Return False if the queue is full or the pipeline is stopped."""
        if self._stopped or len(self._queue) >= QUEUE:
            return False
        self._queue.append(message)
        self._next()
        return True

    def take_queued(self) -> list[bytes]:
        """Remove and return the messages that wait, so that a stream can carry them."""
        queued = list(self._queue)
        self._queue.clear()
        return queued

    def accepts_proposals(self) -> bool:
        """Return whether the queue is empty."""
        return not self._queue

    def _next(self) -> None:
        while self._queue and self._in_flight < WORKERS:
            self._post(self._owner.url(), self._queue.popleft())

    def _post(self, url: str, message: bytes) -> None:
        size = len(message)

        def ended(status: int, body: bytes, error: str) -> None:
            self._in_flight -= 1
            self._ended(url, size, status, body, error)

        headers: list[Field] = [(b"Content-Type", b"application/protobuf"), *self._identity.headers]
        self._in_flight += 1
        self._pool.ask(url, "/raft", headers, message, LIMIT_NS, ended)

    def _ended(self, url: str, size: int, status: int, body: bytes, error: str) -> None:
        if self._stopped:
            return
        if status == 204:
            self._owner.posted(url, size)
        elif says_removed(status, body):
            self._owner.removed()
        else:
            self._owner.post_failed(url, error or f"unexpected http status {status}")
        self._next()
        self._owner.drained()

    def stop(self) -> None:
        self._stopped = True
        self._queue.clear()
        self._pool.stop()
