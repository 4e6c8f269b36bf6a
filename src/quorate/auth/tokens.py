"""Auth tokens, which a client presents instead of its password after authenticating.

    Authenticate("alice", ...)  ->  log entry 4712 {alice, "aQxPzRmVkTgYbWcE"}  ->  "aQxPzRmVkTgYbWcE.4711"

A simple token consists of 16 random letters, a dot, and the index of the Raft entry before the one that created it
(etcd up to 3.5.3 uses that entry's own index). The letters are the secret, and the index tells a member which entry to
wait for. Every member learns the token when it applies the entry, and keeps it in memory. If a member has not applied
the entry yet, the call waits (see `access`).

A token becomes invalid when it has been unused for its TTL, its user's password changes, the user is deleted,
authentication is disabled, or the member restarts.

No token is evicted to make space for another. In etcd, only the time that bcrypt takes limits their number. Logins that
skip bcrypt therefore have a limit of their own (`admit_cached_login`), which also protects etcd members of the cluster.

The member that receives the request draws the random letters, so applying the entry is deterministic. Each member
expires tokens by its own clock.
Source: etcd's server/auth/simple_token.go, nop.go.
"""

from typing import Final

from mypy_extensions import mypyc_attr

from quorate.base.units import SECOND
from quorate.errors import AUTH_FAILED
from quorate.interfaces import Loop

MANY_TOKENS: Final = 30_000
PREFIX_LETTERS: Final = 16
_LETTERS: Final = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
_MAX_INDEX: Final = (1 << 64) - 1
_MAX_INDEX_DIGITS: Final = 20


class Claim:
    """The user that a token identifies, and its auth revision (-1: always the current one)."""

    def __init__(self, username: str, revision: int) -> None:
        self.username = username
        self.revision = revision


@mypyc_attr(allow_interpreted_subclasses=True)
class Tokens:
    """Issues and checks tokens. This base class issues and accepts none, for an empty `--auth-token`."""

    def admit_cached_login(self) -> bool:
        """Return whether one more token may be issued without the delay of bcrypt, and count it if so."""
        return True

    def new_prefix(self) -> str:
        """Return the random part of a new token, which goes into the Raft entry."""
        return ""

    def assign(self, username: str, prefix: str, index: int) -> str:  # noqa: ARG002
        """Return the token that the Raft entry at `index` creates, or "" if this kind of token needs no entry."""
        return ""

    def sign(self, username: str, revision: int) -> str:  # noqa: ARG002
        """Return a token that this member signs itself. Raises RpcError if it cannot."""
        raise AUTH_FAILED

    def claim(self, token: bytes) -> Claim | None:  # noqa: ARG002
        """Return a token's claim, or None if the token is invalid."""
        return None

    def index_of(self, token: bytes) -> int:  # noqa: ARG002
        """Return the Raft index that must be applied before the token can be checked, or 0 if there is none."""
        return 0

    def drop_user(self, username: str) -> None:
        """Forget the tokens of a user."""

    def drop_all(self) -> None:
        """Forget all tokens."""

    def expire(self) -> None:
        """Forget expired tokens."""


class _Token:
    """A simple token that is in use."""

    def __init__(self, claim: Claim, until_ns: int) -> None:
        self.claim = claim
        self.until_ns = until_ns


class SimpleTokens(Tokens):
    """Simple tokens, whose TTL restarts at each use.

    The dict is ordered by last use, so expired tokens are at its front.
    """

    def __init__(self, loop: Loop, ttl_ns: int) -> None:
        self._loop = loop
        self._ttl_ns = ttl_ns
        self._tokens: dict[bytes, _Token] = {}  # by their letters
        self._claims: dict[str, Claim] = {}  # one for all tokens of a user
        self._next_cached_ns = loop.monotonic_ns()
        self._valid_until_ns = 0  # no token expires before this

    def __len__(self) -> int:
        return len(self._tokens)

    def admit_cached_login(self) -> bool:
        """While the member has MANY_TOKENS, admit only that many logins per TTL, and a second's share at once."""
        if len(self._tokens) < MANY_TOKENS:
            return True
        now_ns = self._loop.monotonic_ns()
        if now_ns < self._next_cached_ns:
            return False
        self._next_cached_ns = max(self._next_cached_ns, now_ns - SECOND) + self._ttl_ns // MANY_TOKENS
        return True

    def new_prefix(self) -> str:
        letters: list[str] = []
        while len(letters) < PREFIX_LETTERS:
            # Six bits give 64 values. The twelve that are not letters are drawn again.
            pick = self._loop.random_bits(6)
            if pick < len(_LETTERS):
                letters.append(_LETTERS[pick])
        return "".join(letters)

    def assign(self, username: str, prefix: str, index: int) -> str:
        """Remember and return a token."""
        if prefix:  # empty if the entry comes from a member that uses JWT
            claim = self._claims.setdefault(username, Claim(username, -1))
            self._tokens[prefix.encode()] = _Token(claim, self._loop.monotonic_ns() + self._ttl_ns)
        return f"{prefix}.{index - 1}"

    def claim(self, token: bytes) -> Claim | None:
        """Return a token's claim, and restart its TTL."""
        letters, dot, _ = token.partition(b".")
        found = self._tokens.get(letters)
        if found is None or not dot:
            return None
        now_ns = self._loop.monotonic_ns()
        del self._tokens[letters]
        if now_ns > found.until_ns:
            return None
        found.until_ns = now_ns + self._ttl_ns
        self._tokens[letters] = found
        return found.claim

    def index_of(self, token: bytes) -> int:
        """Return the index after the one in the token, or 0 if the token is malformed or already known."""
        parts = token.split(b".")
        if parts[0] in self._tokens or len(parts) != 2 or not parts[1].isdigit() or len(parts[1]) > _MAX_INDEX_DIGITS:
            return 0
        index = int(parts[1])
        return index + 1 if index <= _MAX_INDEX else 0

    def drop_user(self, username: str) -> None:
        claim = self._claims.pop(username, None)
        if claim is None:
            return
        gone = [token for token, found in self._tokens.items() if found.claim is claim]
        for token in gone:
            del self._tokens[token]

    def drop_all(self) -> None:
        self._tokens = {}
        self._claims = {}

    def expire(self) -> None:
        now_ns = self._loop.monotonic_ns()
        if now_ns <= self._valid_until_ns:
            return  # after a flood of logins, finding the first token means skipping many deleted slots
        self._valid_until_ns = now_ns + self._ttl_ns
        gone: list[bytes] = []
        for token, found in self._tokens.items():
            if now_ns <= found.until_ns:
                self._valid_until_ns = found.until_ns
                break
            gone.append(token)
        for token in gone:
            del self._tokens[token]
