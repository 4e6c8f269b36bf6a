"""Passwords: bcrypt, computed where it cannot hold up the loop or the disk.

One check takes as long as a thousand puts (that is its purpose), so the jobs go to `Loop.compute`, a thread of their
own, one at a time. The connections that ask take turns, and what is asked by a call that has ended meanwhile is not
computed. At most `JOBS_MAX` jobs wait; beyond that, the connection with the most loses its last.

Contract: hashes have Go's form, "$2a$<cost>$<22 characters of salt><31 of hash>", so that members of real etcd verify
them. Only the first 72 bytes of a password count; a longer one is refused when it is set, as etcd does since 3.5.8, and
cut when it is checked. Nothing here is logged.
Source: golang.org/x/crypto/bcrypt.
"""

from __future__ import annotations

import base64
from collections import deque
from collections.abc import Callable
from typing import Final

from quorate.errors import TOO_MANY_REQUESTS, UNKNOWN, RpcError
from quorate.interfaces import Loop
from quorate.wire.rpc import ServerCall

MIN_COST: Final = 4
MAX_COST: Final = 31
DEFAULT_COST: Final = 10
MAX_BYTES: Final = 72
JOBS_MAX: Final = 1024

TOO_LONG: Final = RpcError(UNKNOWN, "bcrypt: password length exceeds 72 bytes")

_STANDARD: Final = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
_BCRYPT: Final = b"./ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789"
_TO_BCRYPT: Final = bytes.maketrans(_STANDARD, _BCRYPT)


def hash_password(password: bytes, cost: int, salt: bytes) -> bytes:
    """Return the bcrypt hash of a password of at most 72 bytes with 16 bytes of salt. Takes long."""
    import bcrypt

    encoded = base64.b64encode(salt).rstrip(b"=").translate(_TO_BCRYPT)
    return bcrypt.hashpw(password, b"$2a$%02d$%s" % (cost, encoded))


def matches(password: bytes, hashed: bytes) -> bool:
    """Tell whether a hash was made of this password; False for what is no hash. Takes long."""
    import bcrypt

    try:
        return bcrypt.checkpw(password[:MAX_BYTES], hashed)
    except ValueError:
        return False


class Passwords:
    """Hashes and checks passwords for the loop."""

    def __init__(self, loop: Loop, cost: int = DEFAULT_COST) -> None:
        self._loop = loop
        self.cost = cost if MIN_COST <= cost <= MAX_COST else DEFAULT_COST
        self.nobody = b"$2a$%02d$" % self.cost + b"." * 53
        """A hash that no password has; to check one against it takes as long as against a user's."""

        self._waiting: dict[str, deque[_Job]] = {}  # by the address of who asks; whose turn it is comes first
        self._count = 0  # of those that wait
        self._running: _Job | None = None

    def hash(self, password: str, call: ServerCall, then: Callable[[bytes, RpcError | None], None]) -> None:
        """Hash; `then(hash, None)`, or an error when the password is too long or too many wait.

        `call` is on whose behalf; when it has ended, `then` may not be called.
        """
        raw, cost = password.encode(), self.cost
        if len(raw) > MAX_BYTES:
            then(b"", TOO_LONG)
            return
        salt = self._loop.random_bits(128).to_bytes(16, "big")

        def done(hashed: object, error: RpcError | None) -> None:
            then(hashed if isinstance(hashed, bytes) else b"", error)

        self._add(_Job(call, lambda: hash_password(raw, cost, salt), done))

    def check(
        self, password: str, hashed: bytes, call: ServerCall, then: Callable[[bool, RpcError | None], None]
    ) -> None:
        """Check a password against a hash; `then(whether it matches, None)`, or an error when too many wait.

        `call` is on whose behalf; when it has ended, `then` may not be called.
        """
        raw = password.encode()
        self._add(_Job(call, lambda: matches(raw, hashed), lambda matched, error: then(matched is True, error)))

    def _add(self, job: _Job) -> None:
        peer = job.call.peer()
        queue = self._waiting.get(peer)
        if queue is None:
            queue = deque()
            self._waiting[peer] = queue
        queue.append(job)
        self._count += 1
        if self._running is None:
            self._next()
        elif self._count > JOBS_MAX:
            self._drop_one(queue)

    def _drop_one(self, queue: deque[_Job]) -> None:
        """Refuse the last job of this queue, or of the longest if this one has less than its share."""
        if len(queue) * len(self._waiting) < self._count:
            queue = max(self._waiting.values(), key=len)
        self._count -= 1
        queue.pop().then(None, TOO_MANY_REQUESTS)

    def _next(self) -> None:
        while self._waiting:
            peer = next(iter(self._waiting))
            queue = self._waiting.pop(peer)
            if not queue:
                continue
            job = queue.popleft()
            self._count -= 1
            if queue:
                self._waiting[peer] = queue
            if not job.call.ended:
                self._running = job
                self._loop.compute(job.run, self._finished)
                return

    def _finished(self, result: object, error: BaseException | None) -> None:
        job = self._running
        self._running = None
        self._next()
        if job is not None:
            job.then(result, None if error is None else RpcError(UNKNOWN, str(error)))


class _Job:
    """Something to compute on behalf of a call."""

    def __init__(
        self, call: ServerCall, run: Callable[[], object], then: Callable[[object, RpcError | None], None]
    ) -> None:
        """`run` is called in another thread, `then` with what it returns, or with an error."""
        self.call = call
        self.run = run
        self.then = then
