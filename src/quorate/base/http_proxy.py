"""HTTP_PROXY, HTTPS_PROXY and NO_PROXY: which proxy a connection uses, and the handshake with that proxy.

    gRPC              HTTPS_PROXY, also without TLS; always CONNECT
    peers, https://   HTTPS_PROXY; CONNECT or SOCKS5
    peers, http://    HTTP_PROXY; requests with an absolute URL, or SOCKS5

The rules are Go's. urllib's differ: it knows no CIDR in NO_PROXY, and it sends loopback traffic to the proxy.
Source: golang.org/x/net/http/httpproxy, Go's net/http/transport.go, grpc-go's internal/transport/proxy.go.
"""

import base64
import ipaddress
import os
import socket
from collections.abc import Generator, Iterator, Mapping
from contextlib import contextmanager
from typing import Final
from urllib.parse import SplitResult, unquote_to_bytes, urlsplit

from quorate.base.addresses import Address, parse_address
from quorate.base.dns import dial_error, join_host_port, lookup_failed
from quorate.base.urls import UrlError, split_host_port

MAX_HEAD_BYTES: Final = 16 << 10
_SOCKS: Final = ("socks5", "socks5h")
_DEFAULT_PORTS: Final = {"http": 80, "https": 443, "socks5": 1080, "socks5h": 1080}

Handshake = Generator[bytes | int, bytes]
"""Yields bytes to send, or the number of bytes that it must receive next. The first yield only starts it."""


class ProxyError(OSError):
    """The proxy cannot be reached or refuses the connection. The text never contains the password."""


class Proxy:
    """A proxy server."""

    def __init__(self, url: SplitResult, scheme: str, default_port: int) -> None:
        self.scheme = scheme
        self.host = url.hostname or "localhost"
        self.port = url.port or default_port
        self._user = None if url.username is None else unquote_to_bytes(url.username)
        self._password = unquote_to_bytes(url.password or "")

    def forwards(self, scheme: str) -> bool:
        """Tell whether requests for a URL scheme are sent to the proxy itself instead of through a tunnel."""
        return scheme == "http" and self.scheme not in (*_SOCKS, "https")

    @property
    def authorization(self) -> str:
        """The value of the Proxy-Authorization header; empty without a user."""
        return "" if self._user is None else "Basic " + base64.b64encode(self._user + b":" + self._password).decode()

    def connect(
        self, target: tuple[str, int] | None, timeout_s: float | None, source: tuple[str, int] | None = None
    ) -> socket.socket:
        """Return a blocking socket: a tunnel to `target`, or a connection to the proxy itself. Raises ProxyError."""
        with self._errors():
            steps = self._handshake(target)
            sock = socket.create_connection((self.host, self.port), timeout_s, source)
            with _closed_on_error(sock):
                received = b""
                while (step := _advance(steps, received)) is not None:
                    received = b""
                    if isinstance(step, bytes):
                        sock.sendall(step)
                        continue
                    while len(received) < step:
                        received += _not_eof(sock.recv(step - len(received)))
            return sock

    async def connect_async(
        self, target: tuple[str, int] | None, source: tuple[str, int] | None = None, address: str = ""
    ) -> socket.socket:
        """Like `connect`, for asyncio. `address` is the proxy's IP address, if the caller has resolved it."""
        import asyncio

        loop = asyncio.get_running_loop()
        with self._errors():
            steps = self._handshake(target)
            found = await loop.getaddrinfo(self.host, None, type=socket.SOCK_STREAM) if not address else []
            candidates = [str(each[4][0]) for each in found] or [address]
            while True:
                candidate = candidates.pop(0)
                try:
                    sock = socket.socket(socket.AF_INET6 if ":" in candidate else socket.AF_INET)
                    with _closed_on_error(sock):
                        sock.setblocking(False)
                        if source is not None:
                            sock.bind(source)
                        await loop.sock_connect(sock, (candidate, self.port))
                    break
                except OSError:
                    if not candidates:
                        raise
            with _closed_on_error(sock):
                received = b""
                while (step := _advance(steps, received)) is not None:
                    received = b""
                    if isinstance(step, bytes):
                        await loop.sock_sendall(sock, step)
                        continue
                    while len(received) < step:
                        received += _not_eof(await loop.sock_recv(sock, step - len(received)))
            return sock

    @contextmanager
    def _errors(self) -> Iterator[None]:
        """Name the proxy in errors, so that they are not mistaken for errors of the endpoint."""
        where = join_host_port(self.host, self.port)
        try:
            yield
        except socket.gaierror as error:
            raise ProxyError(f"proxyconnect tcp: dial tcp: {lookup_failed(self.host, error)}") from None
        except TimeoutError:
            raise ProxyError(f"proxyconnect tcp: {where}: i/o timeout") from None
        except (OSError, UnicodeError) as error:
            reason = dial_error(where, error) if isinstance(error, OSError) and error.errno else f"{where}: {error}"
            raise ProxyError(f"proxyconnect tcp: {reason}") from None

    def _handshake(self, target: tuple[str, int] | None) -> Handshake | None:
        if self.scheme == "https":
            raise OSError("TLS to the proxy is not supported; use an http:// proxy URL, or list the host in NO_PROXY")
        if target is None:
            return None
        host, port = _ascii(target[0]), target[1]
        if not (host.isascii() and host.isprintable()) or " " in host or len(host) > 255 or port > 65535:
            raise OSError(f"invalid address {join_host_port(host, port)!r}")
        steps = self._socks5(host, port) if self.scheme in _SOCKS else self._http_connect(join_host_port(host, port))
        next(steps)
        return steps

    def _http_connect(self, target: str) -> Handshake:
        yield b""
        credentials = f"Proxy-Authorization: {self.authorization}\r\n" if self.authorization else ""
        yield f"CONNECT {target} HTTP/1.1\r\nHost: {target}\r\nUser-Agent: quorate\r\n{credentials}\r\n".encode()
        head = bytearray()
        while not head.endswith((b"\n\r\n", b"\n\n")):
            head += yield 1  # byte by byte, because the endpoint's first bytes may follow at once
            if len(head) > MAX_HEAD_BYTES:
                raise OSError("the response to CONNECT is too long")
        line = head.splitlines()[0].decode("latin-1")
        if not line.startswith("HTTP/") or line.split()[1:2] != ["200"]:
            raise OSError(f"CONNECT {target} failed: {line[:200]!a}")

    def _socks5(self, host: str, port: int) -> Handshake:
        """RFC 1928 and RFC 1929. The proxy resolves the name."""
        yield b""
        yield b"\x05\x01\x00" if self._user is None else b"\x05\x02\x00\x02"
        method = yield 2
        if method == b"\x05\x02" and self._user is not None and max(len(self._user), len(self._password)) < 256:
            yield b"\x01" + _counted(self._user) + _counted(self._password)
            if (yield 2)[1]:
                raise OSError("SOCKS5 username/password authentication failed")
        elif method != b"\x05\x00":
            raise OSError("no acceptable SOCKS5 authentication method")
        ip = parse_address(host)
        where = b"\x03" + _counted(host.encode()) if ip is None else bytes([1 if ip.version == 4 else 4]) + ip.packed
        yield b"\x05\x01\x00" + where + port.to_bytes(2, "big")
        _, status, _, kind = yield 4
        if status:
            raise OSError(f"SOCKS5 connect to {join_host_port(host, port)} failed with status {status}")
        yield 2 + (4 if kind == 1 else 16 if kind == 4 else (yield 1)[0])  # the address that the proxy has bound


def proxy_for(scheme: str, host: str, port: int, environ: Mapping[str, str] = os.environ) -> Proxy | None:
    """Return the proxy for HTTP requests to scheme://host:port; None for a direct connection."""
    url = _proxy_url(scheme, host, port, environ)
    return None if url is None else Proxy(url, url.scheme, _DEFAULT_PORTS.get(url.scheme, 80))


def grpc_proxy_for(host: str, port: int, environ: Mapping[str, str] = os.environ) -> Proxy | None:
    """Return the proxy for a gRPC connection. Like grpc-go, this ignores the scheme of the proxy URL."""
    url = _proxy_url("https", host, port, environ)
    return None if url is None else Proxy(url, "http", 443)


def _proxy_url(scheme: str, host: str, port: int, environ: Mapping[str, str]) -> SplitResult | None:
    text = _variable(f"{scheme}_proxy", environ)
    if scheme == "http" and environ.get("REQUEST_METHOD"):
        return None  # under CGI, a request's "Proxy" header sets HTTP_PROXY
    if not text or _is_exempt(host, str(port), _variable("no_proxy", environ)):
        return None
    try:
        url = urlsplit(text if "://" in text else f"http://{text}")
        _ = url.port
    except ValueError:
        return None  # Go ignores a value that is not a URL
    return url if url.netloc and " " not in url.netloc else None


def _variable(name: str, environ: Mapping[str, str]) -> str:
    return environ.get(name.upper()) or environ.get(name, "")


def _is_exempt(host: str, port: str, no_proxy: str) -> bool:
    ip = parse_address(host)
    if host == "localhost" or (ip is not None and ip.is_loopback):
        return True
    name = _ascii(host).lower()
    return any(_matches(entry.strip(), name, ip, port) for entry in no_proxy.lower().split(","))


def _matches(entry: str, name: str, ip: Address | None, port: str) -> bool:
    """Tell whether one entry of NO_PROXY covers a host."""
    if entry == "*":
        return True
    if entry.partition("/")[2].isdigit():
        try:
            return ip is not None and ip in ipaddress.ip_network(entry, strict=False)
        except ValueError:
            return False
    try:
        pattern, only_port = split_host_port(entry)
    except UrlError:
        pattern, only_port = entry, ""
    if not pattern or only_port not in ("", port):
        return False
    if ip is not None:
        return ip == parse_address(pattern)
    if pattern.startswith(("*.", ".")):
        return name.endswith("." + _ascii(pattern.partition(".")[2]))
    return f".{name}".endswith("." + _ascii(pattern))


def _ascii(name: str) -> str:
    try:
        return name if name.isascii() else name.encode("idna").decode()
    except UnicodeError:
        return name


def _counted(data: bytes) -> bytes:
    return bytes([len(data)]) + data


def _advance(steps: Handshake | None, received: bytes) -> bytes | int | None:
    try:
        return None if steps is None else steps.send(received)
    except StopIteration:
        return None


def _not_eof(data: bytes) -> bytes:
    if not data:
        raise OSError("the proxy closed the connection")
    return data


@contextmanager
def _closed_on_error(sock: socket.socket) -> Iterator[None]:
    try:
        yield
    except BaseException:
        sock.close()
        raise
