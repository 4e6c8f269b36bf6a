"""The open client connections of a member, and a bounded record of the recently closed ones.

Closed connections are added up by user and host, so that a script that connects for each request is visible too.
"""

from typing import Final

from quorate.wire.endpoint import Endpoint
from quorate.wire.traffic import LISTS_NS, Traffic

CLOSED_MAX: Final = 1024  # records of closed connections


class Closed:
    """The closed connections of one user and host."""

    def __init__(self, host: str, common_name: str, last: Traffic, now_ns: int) -> None:
        self.host = host
        self.common_name = common_name
        self.connections = 0
        self.closed_ns = now_ns  # when the last one closed
        self.traffic = Traffic()
        self.traffic.user = last.user
        self.traffic.gateway = last.gateway
        self.traffic.open(now_ns)


class ClientTable:
    """The listeners of the client ports call `opened` and `lost`."""

    def __init__(self) -> None:
        self.open: dict[Endpoint, None] = {}
        self._closed: dict[tuple[str, str, str, str], Closed] = {}  # the least recently active first

    def opened(self, endpoint: Endpoint, now_ns: int) -> None:
        """Add a connection."""
        endpoint.traffic.open(now_ns)
        self.open[endpoint] = None

    def lost(self, endpoint: Endpoint, now_ns: int) -> None:
        """Remove a connection. If it made any API call, add it to the record of its user and host."""
        self.open.pop(endpoint, None)
        traffic = endpoint.traffic
        if traffic.requests == 0:
            return
        host = endpoint.peer.rpartition(":")[0] or "@"  # the clients of a Unix socket are "@1", "@2", ...
        name = endpoint.common_name or ""
        key = (host, traffic.user, name, traffic.gateway)
        closed = self._closed.pop(key, None)
        if closed is None or now_ns - closed.closed_ns > LISTS_NS:
            closed = Closed(host, name, traffic, now_ns)
        closed.connections += 1
        closed.closed_ns = now_ns
        closed.traffic.add_closed(traffic, now_ns)
        self._closed[key] = closed
        if len(self._closed) > CLOSED_MAX:
            del self._closed[next(iter(self._closed))]

    def reset(self) -> None:
        """Forget the closed connections, and the lists of the open ones."""
        self._closed.clear()
        for endpoint in self.open:
            endpoint.traffic.lists.clear()

    def recently_closed(self, now_ns: int) -> list[Closed]:
        """Return the records whose last connection closed within LISTS_NS."""
        return [each for each in self._closed.values() if now_ns - each.closed_ns <= LISTS_NS]
