"""The gateway over TLS and HTTP/2, where requests and responses stream at the same time."""

from __future__ import annotations

import socket
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import h2.config
import h2.connection
import h2.events
import pytest

from tests.compat.gateway.recorded import b64, of, put
from tests.compat.gateway.side import KINDS, Side, expect
from tests.e2e.tls.certs import Authority
from tests.e2e.tls.world import client_context, tls_member

pytestmark = pytest.mark.process


class Http2:
    """One connection with one request."""

    def __init__(self, side: Side, context: ssl.SSLContext, path: str) -> None:
        self.side = side
        plain = socket.create_connection(("127.0.0.1", side.member.client_port), 20)
        self.socket = context.wrap_socket(plain, server_hostname="127.0.0.1")
        assert self.socket.selected_alpn_protocol() == "h2"
        self.h2 = h2.connection.H2Connection(h2.config.H2Configuration(client_side=True, header_encoding="utf-8"))
        self.h2.initiate_connection()
        self.h2.send_headers(1, [(":method", "POST"), (":scheme", "https"), (":authority", "x"), (":path", path)])
        self.headers: dict[str, str] = {}
        self.data = b""
        self.ended = False
        self._flush()

    def _flush(self) -> None:
        self.socket.sendall(self.h2.data_to_send())

    def send(self, body: str, end: bool = False) -> None:
        self.h2.send_data(1, body.encode(), end_stream=end)
        self._flush()

    def _receive(self) -> None:
        for event in self.h2.receive_data(self.socket.recv(65536)):
            if isinstance(event, h2.events.ResponseReceived):
                self.headers = dict(event.headers)
            elif isinstance(event, h2.events.DataReceived):
                self.data += event.data
                self.h2.acknowledge_received_data(event.flow_controlled_length, 1)
            elif isinstance(event, (h2.events.StreamEnded, h2.events.StreamReset)):
                self.ended = True
        self._flush()

    def line(self) -> str:
        """Read the next line, made comparable."""
        while b"\n" not in self.data:
            assert not self.ended, self.data
            self._receive()
        line, _, self.data = self.data.partition(b"\n")
        return self.side.normal(line.decode())

    def rest(self) -> list[Any]:
        """Read to the end."""
        while not self.ended:
            self._receive()
        return [self.seen_headers(), self.side.normal(self.data.decode())]

    def seen_headers(self) -> dict[str, str]:
        """Return what is comparable of the headers: over TLS real etcd repeats those of its own inner answer."""
        unlike = ("date", "content-length", "grpc-metadata-")
        return {name: value for name, value in self.headers.items() if not name.startswith(unlike)}


@pytest.fixture(params=KINDS)
def world(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[tuple[Side, ssl.SSLContext]]:
    authority = Authority(tmp_path)
    with tls_member(request.param, authority, authority.issue("server", "server").flags()) as member:
        yield Side(member), client_context(authority, alpn=("h2",))


def test_requests_and_watches(world: tuple[Side, ssl.SSLContext]) -> None:
    side, context = world

    def ask(path: str, body: str) -> list[Any]:
        request = Http2(side, context, path)
        request.send(body, end=True)
        answer = request.rest()
        request.socket.close()
        return answer

    answers = {
        "put": ask("/v3/kv/put", put("a", "b")),
        "range": ask("/v3/kv/range", of(key=b64("a"))),
        "no key": ask("/v3/kv/range", "{}"),
        "no JSON": ask("/v3/kv/range", "bad"),
        "no path": ask("/v3/nowhere", "{}"),
        "keepalive": ask("/v3/lease/keepalive", of(ID=5) + of(ID=6)),
        "no keepalive": ask("/v3/lease/keepalive", ""),
    }
    watch = Http2(side, context, "/v3/watch")
    for piece in ('{"create_requ', of(create_request={"key": b64("w"), "watch_id": 3})[13:]):
        watch.send(piece)
    answers["created"] = watch.line()
    answers["change"] = ask("/v3/kv/put", put("w", "1"))
    answers["event"] = watch.line()
    watch.send(of(create_request={"key": b64("v")}))
    answers["another created"] = watch.line()
    watch.send(of(cancel_request={"watch_id": 3}))
    answers["canceled"] = watch.line()
    answers["headers of a watch"] = watch.seen_headers()
    watch.socket.close()
    expect(side, "http2", answers)
