"""Hashes and checks passwords with bcrypt, without blocking the event loop or the storage thread.

By design, one check takes as long as a thousand puts. Jobs therefore run in threads, one for each spare core
(`Loop.compute`). Connections are served round-robin. Waiting jobs are charged to the budget for requests. While that is
exhausted, and the jobs hold more than `RESERVED_BYTES`, the connection that holds the most loses its newest one.

A check looks at the cache only when it has its turn and a thread is free. After a miss, bcrypt occupies that thread,
even if the call ends. So a new wrong guess costs a full check, although the lack of a quick response already reveals
that it is wrong. Nothing that happens to a waiting job may depend on whether its password is right: not its position,
and not its rejection.

In an overload, the oldest call is always about to time out, so serving in order would waste every check. After a wasted
job, the next `RANDOM_JOBS` are therefore drawn at random, with a preference for new ones. Always serving the newest
could starve a client that keeps retrying. The job after those is the oldest again, for clients without a timeout.

Hashes have Go's format, "$2a$<cost>$<22 characters of salt><31 of hash>", so upstream etcd members can verify them.
Only the first 72 bytes of a password count. A longer password is rejected when it is set, as in etcd since 3.5.8, and
truncated when it is checked. This module logs nothing.
Source: golang.org/x/crypto/bcrypt.
"""

import base64
from collections.abc import Callable
from functools import partial
from typing import Final

from quorate.auth.password_cache import PasswordCache
from quorate.auth.password_queue import PasswordJob, PasswordQueue
from quorate.errors import AUTH_FAILED, UNKNOWN, RpcError
from quorate.interfaces import Loop
from quorate.sched.budget import Budget
from quorate.wire.rpc import ServerCall

MIN_COST: Final = 4
MAX_COST: Final = 31
DEFAULT_COST: Final = 10
MAX_BYTES: Final = 72
RESERVED_BYTES: Final = 4 << 20  # for all waiting jobs, so that other requests cannot stop logins by filling the budget
RANDOM_JOBS: Final = 15
HITS_PER_STEP: Final = 32  # waiting checks that the cache answers before other work gets a turn
_DRAWS: Final = 3  # the newest of these wins, so that a check that takes half of the timeout is rarely wasted

TOO_LONG: Final = RpcError(UNKNOWN, "bcrypt: password length exceeds 72 bytes")
REPEATED: Final = RpcError(AUTH_FAILED.code, AUTH_FAILED.text)
"""The result of a check whose guess bcrypt has already refuted."""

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

    def __init__(self, loop: Loop, cost: int, cache: PasswordCache, budget: Budget) -> None:
        self._loop = loop
        self._budget = budget
        self.cache = cache
        self.cost = cost if MIN_COST <= cost <= MAX_COST else DEFAULT_COST
        self.dummy_hash = b"$2a$%02d$" % self.cost + b"." * 53
        """A hash that matches no password, but takes as long to check as a real user's."""

        self._waiting = PasswordQueue(loop, budget)
        self._free_threads = loop.spare_cores()
        self._paused = False  # until the next iteration
        self._random_jobs = 0  # how many of the next jobs are drawn at random

    def hash(self, password: str, size: int, call: ServerCall, then: Callable[[bytes, RpcError | None], None]) -> None:
        """Hash a password and call `then(hash, None)`, or pass an error if it is too long or the budget is exhausted.

        `size` is that of the request. If `call` ends first, `then` might not be called.
        """
        raw, cost = password.encode(), self.cost
        if len(raw) > MAX_BYTES:
            then(b"", TOO_LONG)
            return
        salt = new_salt(self._loop)

        def done(hashed: object, error: RpcError | None) -> None:
            then(hashed if isinstance(hashed, bytes) else b"", error)

        self._add(PasswordJob(call, size, b"", lambda: hash_password(raw, cost, salt), done))

    def check(
        self,
        password: str,
        hashed: bytes,
        user: str,
        size: int,
        call: ServerCall,
        then: Callable[[bool, RpcError | None], None],
    ) -> None:
        """Check a password against a hash and call `then(matches, None)`, or pass REPEATED or the budget's error.

        `size` is that of the request. If `call` ends first, `then` might not be called.
        """
        raw = password.encode()[:MAX_BYTES]

        def done(matched: object, error: RpcError | None) -> None:
            then(matched is True, error)

        entry = self.cache.entry_for(raw, hashed, user)
        self._add(PasswordJob(call, size, entry, lambda: matches(raw, hashed), done))

    def _add(self, job: PasswordJob) -> None:
        if job.call.ended:
            return
        if self._free_threads and not self._paused:  # so no job waits
            if self._start(job):
                self._answer(job)
            return
        waiting = self._waiting
        waiting.add(job)
        while waiting.size > RESERVED_BYTES and self._budget.exhausted():
            refused = waiting.newest_of_largest()
            waiting.remove(refused)
            refused.then(None, self._budget.reject(refused.peer))

    def _next(self) -> None:
        """Give waiting jobs their turn while a thread is free."""
        if not self._waiting.count:
            self._random_jobs = 0
        hits: list[PasswordJob] = []
        while self._waiting.count and self._free_threads and not self._paused:
            job = self._take()
            if self._start(job):
                hits.append(job)
                if len(hits) == HITS_PER_STEP:
                    self._paused = True
                    self._loop.soon(self._resume)
        for job in hits:
            self._answer(job)

    def _start(self, job: PasswordJob) -> bool:
        """Give a job its turn. Return whether the cache has its result; otherwise it takes a thread, or is dropped."""
        if job.call.is_canceled():
            return False
        job.refuted = self.cache.is_refuted(job.entry)
        if job.refuted or self.cache.admit(job.entry):
            return True
        self._loop.compute(job.run, partial(self._finished, job))
        self._free_threads -= 1
        return False

    def _answer(self, job: PasswordJob) -> None:
        job.then(not job.refuted, REPEATED if job.refuted else None)

    def _resume(self) -> None:
        self._paused = False
        self._next()

    def _take(self) -> PasswordJob:
        """Remove and return the job whose turn it is."""
        waiting = self._waiting
        if self._random_jobs and waiting.count > 1:
            job = max([waiting.draw() for _ in range(_DRAWS)], key=lambda each: each.number)
        else:
            job = waiting.first()
        waiting.take(job)
        return job

    def _finished(self, job: PasswordJob, result: object, error: BaseException | None) -> None:
        self._free_threads += 1
        if isinstance(result, bool):
            self.cache.add(job.entry, result)
        if self._random_jobs:
            self._random_jobs -= 1
        elif job.call.is_canceled():
            self._random_jobs = RANDOM_JOBS
        self._next()
        job.then(result, None if error is None else RpcError(UNKNOWN, str(error)))
