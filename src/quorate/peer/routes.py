"""A table of the peer port's routes, for handlers that work on the transport's own requests."""

from collections.abc import Callable

from quorate.wire.web import HttpHandler, HttpReply, HttpRequest


class PeerRoutes(HttpHandler):
    """Handlers by path. A path that ends with "/" also matches all paths below it. `others` gets the rest."""

    def __init__(self, others: HttpHandler) -> None:
        self.others = others
        self.needs: dict[str, int] = {}  # by path
        self._exact: dict[bytes, Callable[[HttpRequest, HttpReply], None]] = {}
        self._below: dict[bytes, Callable[[HttpRequest, HttpReply], None]] = {}

    def add(self, path: str, handler: Callable[[HttpRequest, HttpReply], None], *, need: int) -> None:
        """Register a route. `need` says who may call it (`auth.needs`)."""
        assert need <= 0, "an HTTP handler checks its caller itself"
        self.needs[path] = need
        (self._below if path.endswith("/") else self._exact)[path.encode()] = handler

    def handle(self, request: HttpRequest, reply: HttpReply) -> None:
        path = request.path()
        if path in self._exact:
            self._exact[path](request, reply)
            return
        for prefix, handler in self._below.items():
            if path.startswith(prefix):
                handler(request, reply)
                return
        self.others.handle(request, reply)
