"""Limits how often something costly is done, such as building a log line for a slow request."""

from typing import Final

from quorate.base.units import SECOND

LINES_PER_SECOND: Final = 100  # of each kind; the server log itself keeps only every hundredth beyond that


class Sampler:
    """Accepts the first `limit` events of each second."""

    def __init__(self, limit: int = LINES_PER_SECOND) -> None:
        self._limit = limit
        self._until_ns = 0
        self._count = 0
        self._longest_ns = 0

    def accepts(self, now_ns: int, took_ns: int = 0) -> bool:
        """Return whether to handle an event.

        Beyond the limit, an event is accepted only if it took twice as long as any accepted one of this second.
        """
        if self._count == 0 or now_ns >= self._until_ns:
            self._until_ns = now_ns + SECOND
            self._count = self._longest_ns = 0
        if self._count >= self._limit and took_ns <= 2 * self._longest_ns:
            return False
        self._count += 1
        self._longest_ns = max(self._longest_ns, took_ns)
        return True
