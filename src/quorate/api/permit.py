"""What an open Watch or Observe stream may read now.

A stream reads with the current permissions of the user who opened it. If it came with a token, that user must still
have the same password. Otherwise the stream is *logged out*, and its client must open a new one. A stream that began
while authentication was disabled is logged out too, unless a client certificate names its user. The expiry of a token
does not affect a stream.
"""

import hashlib
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from quorate.auth.access import token_of
from quorate.auth.ranges import KeyRange
from quorate.auth.revocations import Readable, Revocations
from quorate.server.core import Server
from quorate.wire.rpc import ServerCall

# What becomes of a stream after `Permit.enforce`.
OPEN: Final = 0
CANCELED_SOME: Final = 1  # it stays open without its denied watches
END: Final = 2
END_LATER: Final = 3


class Permit:
    """The user of one stream. `user` is "" until a request has been accepted with authentication.

    `ranges` yields what the stream reads. `lock_out` acts on a stream that is logged out or has a denied range, and
    yields like `enforce`. It also gets whether any range is permitted.
    """

    def __init__(
        self,
        server: Server,
        revocations: Revocations,
        call: ServerCall,
        ranges: Callable[[], Iterable[KeyRange]],
        lock_out: Callable[[Readable, bool], Iterable[int]] | None = None,
    ) -> None:
        self.call = call
        self.user = ""
        self._server = server
        self._revocations = revocations
        self._ranges = ranges
        self._lock_out = lock_out
        self._has_token = False
        self._password: bytes | None = None  # the hash at the time when the token was accepted

    def accept(self) -> None:
        """Record that a request of the stream has just passed the permission check."""
        if self.user or self.call.as_root():  # the member's own backup agent is never locked out
            return
        if self._server.auth.enabled:
            self._revocations.remove(self, "")
            self.user, self._has_token = self.call.user, token_of(self.call) is not None
            self._password = self._server.auth.stored_password(self.user)
        self._revocations.add(self, self.user)

    def identify(self) -> None:
        """Take the user from the client certificate, now that authentication has been enabled."""
        if token_of(self.call) is None:
            self._server.access.authenticated_user(self.call)  # this sets `call.user`
            if self.call.user:
                self.accept()

    def close(self) -> None:
        """Stop checking the stream, and drop its callbacks, so that no reference cycle outlives it."""
        self._revocations.remove(self, self.user)
        self._ranges, self._lock_out = list, None

    def is_logged_out(self) -> bool:
        auth = self._server.auth
        if not auth.enabled or self.call.as_root():
            return False
        return not self.user or (self._has_token and auth.stored_password(self.user) != self._password)

    def allows(self, keys: KeyRange) -> bool:
        """Return whether the stream may get data from these keys."""
        return not self.is_logged_out() and self.user_may_read(keys)

    def user_may_read(self, keys: KeyRange) -> bool:
        auth = self._server.auth
        if not auth.enabled or self.call.as_root():
            return True
        return auth.read_error(auth.info(self.user), keys[0], keys[1]) is None

    def login_id(self) -> bytes:
        """Return an ID that streams share if they have the same user and password; b"" without a user.

        It reveals nothing about the password, because the stored hash includes a random salt.
        """
        if not self.user:
            return b""
        return hashlib.sha256(repr((self.user, self._password)).encode()).digest()

    def enforce(self, readable: Readable) -> Iterator[int]:
        """Check the stream against `readable`. Yields an outcome after each unit of work; the highest applies."""
        some_permitted = some_denied = some_in_grace = False
        for keys in self._ranges():
            if readable.covers(keys):
                some_permitted = True
                some_in_grace = some_in_grace or not self.user_may_read(keys)
            else:
                some_denied = True
            yield OPEN
        # A client that logs in again during a grace period would be refused. Another sweep follows that period.
        if some_denied or (self.is_logged_out() and not some_in_grace):
            lock_out = self._lock_out
            if lock_out is None:
                yield END
            else:
                yield from lock_out(readable, some_permitted)
