"""Single messages by POST /raft: while no stream stands, and to members that are not peers yet.

At most WORKERS requests are under way at a time; QUEUE messages wait, more are dropped. A status other than 204, or no
answer, is reported as unreachable, unless it says that this member was removed.
Source: etcd server/etcdserver/api/rafthttp/pipeline.go.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from quorate.base.units import SECOND
from quorate.interfaces import Loop
from quorate.peer.exchange import Dialer, Exchange, Field, WholeReply, request_of
from quorate.peer.owner import Owner
from quorate.peer.versions import Identity, says_removed

WORKERS: Final = 4
QUEUE: Final = 64
LIMIT_NS: Final = 5 * SECOND


class Pipeline:
    """POSTs messages to one member."""

    def __init__(self, loop: Loop, dialer: Dialer, identity: Identity, owner: Owner) -> None:
        self._loop = loop
        self._dialer = dialer
        self._identity = identity
        self._owner = owner
        self._queue: deque[bytes] = deque()
        self._under_way: dict[Exchange, None] = {}
        self._stopped = False

    def post(self, message: bytes) -> bool:
        """Send an encoded message; False when there is no room for it."""
        if self._stopped or len(self._queue) >= QUEUE:
            return False
        self._queue.append(message)
        self._next()
        return True

    def roomy(self) -> bool:
        """Tell whether nothing waits."""
        return not self._queue

    def _next(self) -> None:
        while self._queue and len(self._under_way) < WORKERS:
            self._post(self._owner.url(), self._queue.popleft())

    def _post(self, url: str, message: bytes) -> None:
        size = len(message)

        def ended(status: int, body: bytes, error: str) -> None:
            self._under_way.pop(exchange, None)
            self._ended(url, size, status, body, error)

        headers: list[Field] = [(b"Content-Type", b"application/protobuf"), *self._identity.headers]
        request = request_of(b"POST", url, "/raft", headers, message)
        exchange = Exchange(self._loop.monotonic_ns, request, WholeReply(1 << 16, ended), LIMIT_NS)
        self._under_way[exchange] = None
        self._dialer.dial(url, exchange)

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
        for exchange in list(self._under_way):
            exchange.cancel()
        self._under_way = {}
