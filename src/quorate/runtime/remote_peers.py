"""Queries other members during startup, before the event loop runs. Requests block, and run in parallel threads."""

import socket
import ssl
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Final

from quorate.base.dns import LookupFailedError, Names, dial_error, lookup_failed
from quorate.base.http_proxy import proxy_for
from quorate.base.tls_errors import go_error_text
from quorate.base.units import SECOND
from quorate.base.urls import UrlError, parse_url, split_host_port
from quorate.interfaces import Log
from quorate.server.boot.join import Answer, PeerProbe
from quorate.server.boot.url_compare import Resolve, ResolveError
from quorate.tls import TlsError

if TYPE_CHECKING:
    import http.client

    from quorate.runtime.tls.contexts import ClientContext

MAX_RESPONSE_BYTES: Final = 16 << 20
THREADS_MAX: Final = 16
RESOLVE_RETRY_S: Final = 1.0
_NETUTIL: Final = "netutil/netutil.go"


class RemotePeers(PeerProbe):
    """Implements `PeerProbe` with blocking HTTP requests."""

    def __init__(self, log: Log, tls: Callable[[], ClientContext], local_address: str = "") -> None:
        self._log = log
        self._tls = tls
        self._from = (local_address, 0) if local_address else None
        self._failures: dict[str, str] = {}

    def resolver(self, limit_ns: int) -> Resolve:
        """Return a function that resolves a host, and retries until `limit_ns` has passed."""
        deadline = time.monotonic() + limit_ns / SECOND
        names = Names()

        def resolve(host_port: str) -> list[str]:
            while True:
                try:
                    addresses = names.tcp_addresses(host_port)
                except LookupFailedError as error:
                    fields: dict[str, object] = {"host": host_port, "retry-interval": "1s", "error": str(error)}
                    self._log.warn(_NETUTIL, "failed to resolve URL Host", **fields)
                    if time.monotonic() + RESOLVE_RETRY_S > deadline:
                        raise ResolveError(str(error)) from None
                    time.sleep(RESOLVE_RETRY_S)
                else:
                    self._log.info(_NETUTIL, "resolved URL Host", host=host_port, resolved_addr=addresses[0])
                    return addresses

        return resolve

    def get(
        self, urls: list[str], path: str, limit_ns: int, headers: dict[str, str] | None = None, body: bytes = b""
    ) -> list[Answer | None]:
        """GET a path from all peer URLs concurrently. The result for a URL is None if its request failed."""
        if not urls:
            return []
        with ThreadPoolExecutor(min(len(urls), THREADS_MAX)) as pool:
            return list(pool.map(lambda url: self._get(url, path, limit_ns / SECOND, headers or {}, body), urls))

    def _get(self, text: str, path: str, limit_s: float, sent: dict[str, str], request_body: bytes) -> Answer | None:
        # 0.5 MB that only a joining member needs. While another thread imports it, `http.client` may still be unset.
        from http.client import HTTPConnection, HTTPException

        try:
            url = parse_url(text)
            host, port = (url.host.partition(":")[0], "0") if url.is_unix else url.host_port()
            connection = HTTPConnection(host, int(port), limit_s, self._from)
            try:
                if url.is_unix:
                    connection.sock = socket.socket(socket.AF_UNIX)
                    connection.sock.settimeout(limit_s)
                    connection.sock.connect(url.host)
                    sent = {**sent, "Host": "localhost"}  # a socket's path is not a valid host
                elif (proxy := proxy_for(url.scheme, host, int(port))) is not None:
                    forwards = proxy.forwards(url.scheme)
                    connection.sock = proxy.connect(None if forwards else (host, int(port)), limit_s, self._from)
                    if forwards:
                        path = url.text + path
                    if forwards and proxy.authorization:
                        sent = {**sent, "Proxy-Authorization": proxy.authorization}
                if url.is_secure:
                    self._secure(connection)
                connection.request("GET", path, request_body or None, sent)
                response = connection.getresponse()
                body = response.read(MAX_RESPONSE_BYTES)
                headers = {name.lower(): value for name, value in response.getheaders()}
                return Answer(response.status, headers, body)
            finally:
                connection.close()
        except (OSError, UrlError, TlsError, HTTPException) as error:
            self._failures[text] = _in_go_words(text, error)
            return None

    def pause(self, delay_ns: int) -> bool:
        """Sleep. A signal still ends the process."""
        time.sleep(delay_ns / SECOND)
        return True

    def failure(self, url: str) -> str:
        """Return why the last request to a URL failed."""
        return self._failures[url]

    def _secure(self, connection: http.client.HTTPConnection) -> None:
        """Connect and verify the server. Raises OSError or TlsError."""
        tls = self._tls()
        context = tls.blocking()
        if connection.sock is None:
            connection.connect()
        connection.sock = context.wrap_socket(connection.sock, server_hostname=tls.server_name(connection.host))


def _in_go_words(url: str, error: Exception) -> str:
    network, address = "unix" if url.startswith("unix") else "tcp", url.partition("://")[2]
    if isinstance(error, socket.gaierror):
        return f"dial tcp: {lookup_failed(split_host_port(address)[0], error)}"
    if isinstance(error, TimeoutError):
        return f"dial {network} {address}: i/o timeout"
    if isinstance(error, OSError) and error.errno and not isinstance(error, ssl.SSLError):
        return dial_error(address, error, network)
    return go_error_text(error)
