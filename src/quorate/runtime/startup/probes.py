"""Answers probes at the http:// URLs of --listen-metrics-urls whenever the process has no server to answer them.

It has its own thread, because restoring and loading data block the member's. A running server answers for itself, so a
blocked event loop still fails /livez. The ports stay bound until the process exits, so no connection is refused.
"""

import asyncio
import socket
import threading
from contextlib import suppress
from typing import Final

from quorate.base.units import SECOND
from quorate.base.urls import Url
from quorate.runtime.bind import ListenError, listen
from quorate.runtime.listen import Listener
from quorate.runtime.loop import UvLoop
from quorate.runtime.settings import MemberSettings
from quorate.runtime.startup.waiting import Waiting
from quorate.server.shared.state import ServingState
from quorate.wire.rpc import Router

CONNECTIONS_MAX: Final = 32
_GRACE_NS: Final = 1 * SECOND  # for the connections that were accepted just before the server took over


class Probes:
    """Does nothing unless `bind` has bound a port. Call its methods on the member's thread."""

    def __init__(self) -> None:
        self.sockets: dict[Url, socket.socket] = {}
        self._loop: UvLoop | None = None
        self._listeners: list[Listener] = []
        self._answers = Waiting(ServingState())

    def bind(self, settings: MemberSettings) -> None:
        for url in settings.listen_metrics_urls:
            if url.scheme == "http":
                with suppress(ListenError):  # the member tries again, and reports errors in etcd's order
                    self.sockets[url] = listen(url, settings.reuse_port)
        if self.sockets:
            self._loop = UvLoop()
            threading.Thread(target=self._loop.run, name="probes", daemon=True).start()

    def answer(self, state: ServingState) -> None:
        """From now on, report that the member is alive, and why it waits."""
        self._answers.state = state
        if self._loop is not None and not self._listeners:
            asyncio.run_coroutine_threadsafe(self._accept(self._loop), self._loop.aio).result()

    def pause(self) -> None:
        """Leave new connections to the server."""
        if self._loop is not None:
            asyncio.run_coroutine_threadsafe(self._stop_accepting(), self._loop.aio).result()

    async def _accept(self, loop: UvLoop) -> None:
        for sock in self.sockets.values():
            listener = Listener(loop, Router(), self._answers)
            listener.max_connections = CONNECTIONS_MAX
            self._listeners.append(listener)
            await listener.serve(sock.dup())

    async def _stop_accepting(self) -> None:
        while self._listeners:
            listener = self._listeners.pop()
            listener.stop_accepting()
            listener.loop.later(_GRACE_NS, listener.close)
