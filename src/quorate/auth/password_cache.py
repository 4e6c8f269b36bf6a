"""Remembers the results of bcrypt, so that a repeated login is cheap, even if it fails (--password-cache-ttl).

An entry is an HMAC of the user's name, the stored hash and the password, under a random key that exists only in this
process. Whether the password matches the hash never changes, so nothing has to invalidate an entry. After a password
change, a deletion or a snapshot, a login presents another stored hash, and therefore misses. All unknown users have the
same hash, so without the name, a quick refusal of a guess that was tried for another name would reveal them.

An entry is deleted a fixed time after its check, because it is much faster to crack than a bcrypt hash for someone who
can read the member's memory. A full cache accepts no new entries. Right and wrong passwords each have their own
`ENTRIES_MAX`, so guesses cannot displace a right password.

A lookup tests a guess in microseconds. Only `password.Passwords` may do one, because it runs bcrypt after each miss.
"""

import hmac
from typing import Final

from quorate.auth.tokens import Tokens
from quorate.interfaces import Loop

ENTRIES_MAX: Final = 4096


class PasswordCache:
    """The recently checked passwords of one member. It stays empty unless `ttl_ns` is positive."""

    def __init__(self, loop: Loop, ttl_ns: int, tokens: Tokens) -> None:
        self._loop = loop
        self._ttl_ns = ttl_ns
        self._tokens = tokens
        self._key = b""
        self._right: set[bytes] = set()
        self._wrong: set[bytes] = set()

    def entry_for(self, password: bytes, hashed: bytes, user: str) -> bytes:
        """Return the entry for a login and a stored hash, or b"" if the cache is off. This is not a lookup."""
        if self._ttl_ns <= 0:
            return b""
        if not self._key:
            self._key = self._loop.random_bits(256).to_bytes(32, "big")
        name = user.encode()
        return hmac.digest(self._key, b"%d,%d,%b%b%b" % (len(name), len(hashed), name, hashed, password), "sha256")

    def admit(self, entry: bytes) -> bool:
        """Return whether a login may succeed without bcrypt."""
        return entry in self._right and self._tokens.admit_cached_login()

    def is_refuted(self, entry: bytes) -> bool:
        """Return whether a login may fail without bcrypt."""
        return entry in self._wrong

    def add(self, entry: bytes, right: bool) -> None:
        """Remember an entry whose password bcrypt has verified or refuted."""
        entries = self._right if right else self._wrong
        if entry and entry not in entries and len(entries) < ENTRIES_MAX:
            entries.add(entry)
            self._loop.later(self._ttl_ns, lambda: entries.discard(entry))

    def clear(self) -> None:
        """Forget all entries."""
        self._right.clear()
        self._wrong.clear()
