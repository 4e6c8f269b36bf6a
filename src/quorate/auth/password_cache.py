"""Remembers passwords that bcrypt has verified, so that a repeated login is cheap (--password-cache-ttl).

An entry is an HMAC of the stored hash and the password, under a random key that exists only in this process. It records
that the two match, which stays true forever, so nothing has to invalidate it. After a password change, a deletion or a
snapshot, a login presents another stored hash, and therefore misses.

An entry is deleted a fixed time after its check, because it is much faster to crack than a bcrypt hash for someone who
can read the member's memory. A full cache accepts no new entries.

A lookup tests a guess in microseconds. Only `password.Passwords` may do one, because it runs bcrypt after each miss.
"""

from __future__ import annotations

import hmac
from typing import Final

from quorate.auth.tokens import Tokens
from quorate.interfaces import Loop

ENTRIES_MAX: Final = 4096


class PasswordCache:
    """The recently verified passwords of one member. It stays empty unless `ttl_ns` is positive."""

    def __init__(self, loop: Loop, ttl_ns: int, tokens: Tokens) -> None:
        self._loop = loop
        self._ttl_ns = ttl_ns
        self._tokens = tokens
        self._key = b""
        self._entries: set[bytes] = set()

    def entry_for(self, password: bytes, hashed: bytes) -> bytes:
        """Return the entry for a password and a stored hash, or b"" if the cache is off. This is not a lookup."""
        if self._ttl_ns <= 0:
            return b""
        if not self._key:
            self._key = self._loop.random_bits(256).to_bytes(32, "big")
        return hmac.digest(self._key, len(hashed).to_bytes(8, "big") + hashed + password, "sha256")

    def admit(self, entry: bytes) -> bool:
        """Return whether a login may skip bcrypt."""
        return entry in self._entries and self._tokens.admit_cached_login()

    def add(self, entry: bytes) -> None:
        """Remember an entry whose password bcrypt has verified."""
        if entry and entry not in self._entries and len(self._entries) < ENTRIES_MAX:
            self._entries.add(entry)
            self._loop.later(self._ttl_ns, lambda: self._entries.discard(entry))

    def clear(self) -> None:
        """Forget all entries."""
        self._entries.clear()
