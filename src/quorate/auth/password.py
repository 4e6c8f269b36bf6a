"""Hashes and checks passwords with bcrypt, without blocking the event loop or the storage thread.

By design, one check takes as long as a thousand puts. Jobs therefore run in threads, one for each spare core
(`Loop.compute`). Connections are served round-robin, and jobs of calls that have ended are skipped. At most `JOBS_MAX`
jobs wait. Beyond that, a connection with at least the average number of jobs loses its newest one.

A check looks at the cache only when it has its turn and a thread is free. After a miss, bcrypt occupies that thread,
even if the call ends. So a wrong guess costs a full check, although the lack of a quick response already reveals that
it is wrong. Nothing that happens to a waiting job may depend on its password: not its position, and not its rejection.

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
from functools import partial
from typing import Final

from quorate.auth.password_cache import PasswordCache
from quorate.errors import TOO_MANY_REQUESTS, UNKNOWN, RpcError
from quorate.interfaces import Loop
from quorate.wire.rpc import ServerCall

MIN_COST: Final = 4
MAX_COST: Final = 31
DEFAULT_COST: Final = 10
MAX_BYTES: Final = 72
JOBS_MAX: Final = 1024
RANDOM_JOBS: Final = 15
HITS_PER_STEP: Final = 32  # waiting checks that the cache answers before other work gets a turn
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

    def __init__(self, loop: Loop, cost: int, cache: PasswordCache) -> None:
        self._loop = loop
        self.cache = cache
        self.cost = cost if MIN_COST <= cost <= MAX_COST else DEFAULT_COST
        self.dummy_hash = b"$2a$%02d$" % self.cost + b"." * 53
        """A hash that matches no password, but takes as long to check as a real user's."""

        self._waiting: dict[str, list[_Job]] = {}  # by client address, in round-robin order
        self._count = 0  # of waiting jobs
        self._added = 0
        self._free_threads = loop.spare_cores()
        self._paused = False  # until the next iteration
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

        self._add(_Job(call, b"", lambda: hash_password(raw, cost, salt), done))

    def check(
        self, password: str, hashed: bytes, call: ServerCall, then: Callable[[bool, RpcError | None], None]
    ) -> None:
        """Check a password against a hash and call `then(matches, None)`, or pass an error if the queue is full.

        If `call` ends first, `then` might not be called.
        """
        raw = password.encode()[:MAX_BYTES]
        entry = self.cache.entry_for(raw, hashed)
        self._add(_Job(call, entry, lambda: matches(raw, hashed), lambda matched, error: then(matched is True, error)))

    def _add(self, job: _Job) -> None:
        self._added += 1
        job.number = self._added
        queue = self._waiting.setdefault(job.peer, [])
        queue.append(job)
        self._count += 1
        if self._free_threads and not self._paused:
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
        """Give waiting jobs their turn while a thread is free."""
        self._drop_ended()
        if not self._waiting:
            self._random_jobs = 0
        hits: list[_Job] = []
        while self._waiting and self._free_threads and not self._paused:
            job = self._take()
            if self.cache.admit(job.entry):
                hits.append(job)
                if len(hits) == HITS_PER_STEP:
                    self._paused = True
                    self._loop.soon(self._resume)
            else:
                self._loop.compute(job.run, partial(self._finished, job))
                self._free_threads -= 1
        for job in hits:
            job.then(True, None)

    def _resume(self) -> None:
        self._paused = False
        self._next()

    def _take(self) -> _Job:
        """Remove and return the job whose turn it is."""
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
        return job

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

    def _finished(self, job: _Job, result: object, error: BaseException | None) -> None:
        self._free_threads += 1
        if result is True:
            self.cache.add(job.entry)
        if self._random_jobs:
            self._random_jobs -= 1
        elif job.call.ended:
            self._random_jobs = RANDOM_JOBS
        self._next()
        job.then(result, None if error is None else RpcError(UNKNOWN, str(error)))


class _Job:
    """Something to compute on behalf of a call."""

    def __init__(
        self, call: ServerCall, entry: bytes, run: Callable[[], object], then: Callable[[object, RpcError | None], None]
    ) -> None:
        """`run` is called in another thread, `then` with what it returns, or with an error."""
        self.call = call
        self.peer = call.peer()
        self.number = 0  # in the order of arrival
        self.entry = entry  # for the cache; b"" is never cached
        self.run = run
        self.then = then
