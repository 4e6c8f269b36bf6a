"""Hashes and checks passwords with bcrypt, without blocking the event loop or the storage thread.

By design, one check takes as long as a thousand puts. Jobs therefore run one at a time in a separate thread
(`Loop.compute`). Connections are served round-robin, and jobs of calls that have ended are skipped. At most `JOBS_MAX`
jobs wait. Beyond that, a connection with at least the average number of jobs loses its newest one.

In an overload, the oldest call is always about to time out, so serving in order would waste every check. After a wasted
job, the next `RANDOM_JOBS` are therefore drawn at random, with a preference for new ones. Always serving the newest
could starve a client that keeps retrying. The job after those is the oldest again, for clients without a timeout.

Hashes have Go's format, "$2a$<cost>$<22 characters of salt><31 of hash>", so upstream etcd members can verify them.
Only the first 72 bytes of a password count. A longer password is rejected when it is set, as in etcd since 3.5.8, and
truncated when it is checked. This module logs nothing.
Source: golang.org/x/crypto/bcrypt.
"""

from __future__ import annotations

import base64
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
RANDOM_JOBS: Final = 15
_DRAWS: Final = 3  # the newest of these wins, so that a check that takes half of the timeout is rarely wasted

TOO_LONG: Final = RpcError(UNKNOWN, "bcrypt: password length exceeds 72 bytes")

_HASH_BYTES: Final = 60  # Go ignores what follows, such as a newline that a script encoded with the hash
_STANDARD: Final = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
_BCRYPT: Final = b"./ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789"
_TO_BCRYPT: Final = bytes.maketrans(_STANDARD, _BCRYPT)


def new_salt(loop: Loop) -> bytes:
    """Return a random salt for `hash_password`."""
    return loop.random_bits(128).to_bytes(16, "big")


def hash_password(password: bytes, cost: int, salt: bytes) -> bytes:
    """Return the bcrypt hash of a password of at most 72 bytes, with 16 bytes of salt. Slow."""
    import bcrypt

    encoded = base64.b64encode(salt).rstrip(b"=").translate(_TO_BCRYPT)
    return bcrypt.hashpw(password, b"$2a$%02d$%s" % (cost, encoded))


def matches(password: bytes, hashed: bytes) -> bool:
    """Return whether a password matches a hash; False if the hash is malformed. Slow."""
    import bcrypt

    try:
        return bcrypt.checkpw(password[:MAX_BYTES], hashed[:_HASH_BYTES])
    except ValueError:
        return False


class Passwords:
    """Hashes and checks passwords for the loop."""

    def __init__(self, loop: Loop, cost: int = DEFAULT_COST) -> None:
        self._loop = loop
        self.cost = cost if MIN_COST <= cost <= MAX_COST else DEFAULT_COST
        self.dummy_hash = b"$2a$%02d$" % self.cost + b"." * 53
        """A hash that matches no password, but takes as long to check as a real user's."""

        self._waiting: dict[str, list[_Job]] = {}  # by client address, in round-robin order
        self._count = 0  # of waiting jobs
        self._added = 0
        self._running: _Job | None = None
        self._random_jobs = 0  # how many of the next jobs are drawn at random

    def hash(self, password: str, call: ServerCall, then: Callable[[bytes, RpcError | None], None]) -> None:
        """Hash a password and call `then(hash, None)`, or pass an error if it is too long or the queue is full.

        If `call` ends first, `then` might not be called.
        """
        raw, cost = password.encode(), self.cost
        if len(raw) > MAX_BYTES:
            then(b"", TOO_LONG)
            return
        salt = new_salt(self._loop)

        def done(hashed: object, error: RpcError | None) -> None:
            then(hashed if isinstance(hashed, bytes) else b"", error)

        self._add(_Job(call, lambda: hash_password(raw, cost, salt), done))

    def check(
        self, password: str, hashed: bytes, call: ServerCall, then: Callable[[bool, RpcError | None], None]
    ) -> None:
        """Check a password against a hash and call `then(matches, None)`, or pass an error if the queue is full.

        If `call` ends first, `then` might not be called.
        """
        raw = password.encode()
        self._add(_Job(call, lambda: matches(raw, hashed), lambda matched, error: then(matched is True, error)))

    def _add(self, job: _Job) -> None:
        self._added += 1
        job.number = self._added
        queue = self._waiting.setdefault(job.peer, [])
        queue.append(job)
        self._count += 1
        if self._running is None:
            self._next()
        elif self._count > JOBS_MAX:
            self._drop_one(queue)

    def _drop_one(self, queue: list[_Job]) -> None:
        """Reject the newest job of this queue, or of the longest queue if this one is shorter than average."""
        if len(queue) * len(self._waiting) < self._count:
            queue = max(self._waiting.values(), key=len)
        self._count -= 1
        queue.pop().then(None, TOO_MANY_REQUESTS)

    def _next(self) -> None:
        self._drop_ended()
        if not self._waiting:
            self._random_jobs = 0
            return
        if self._random_jobs and self._count > 1:
            queues = list(self._waiting.values())
            job = max([self._draw(queues) for _ in range(_DRAWS)], key=lambda each: each.number)
        else:
            job = next(iter(self._waiting.values()))[0]
        queue = self._waiting.pop(job.peer)
        queue.remove(job)
        self._count -= 1
        if queue:
            self._waiting[job.peer] = queue
        self._running = job
        self._loop.compute(job.run, self._finished)

    def _draw(self, queues: list[list[_Job]]) -> _Job:
        """Return a random job of a random connection."""
        queue = queues[self._loop.random_bits(32) % len(queues)]
        return queue[self._loop.random_bits(32) % len(queue)]

    def _drop_ended(self) -> None:
        for peer, queue in list(self._waiting.items()):
            live = [job for job in queue if not job.call.ended]
            self._count -= len(queue) - len(live)
            if live:
                self._waiting[peer] = live
            else:
                del self._waiting[peer]

    def _finished(self, result: object, error: BaseException | None) -> None:
        job = self._running
        self._running = None
        if self._random_jobs:
            self._random_jobs -= 1
        elif job is not None and job.call.ended:
            self._random_jobs = RANDOM_JOBS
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
        self.peer = call.peer()
        self.number = 0  # in the order of arrival
        self.run = run
        self.then = then
