"""The gateway over TLS and HTTP/2, where requests and responses stream at the same time."""

import socket
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import h2.config
import h2.connection
import h2.events
import pytest

from tests.compat.gateway.client import KINDS, GatewayClient, expect
from tests.compat.gateway.recorded import b64, of, put
from tests.support.certificates import Authority
from tests.support.tls_members import client_context, tls_member

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]


class Http2:
    """An HTTP/2 connection over TLS that sends a single request to the gateway."""

    def __init__(self, gateway: GatewayClient, context: ssl.SSLContext, path: str) -> None:
        self.gateway = gateway
        plain = socket.create_connection(("127.0.0.1", gateway.member.client_port), 20)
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
        """Read the next line of the response, and normalize it."""
        while b"\n" not in self.data:
            assert not self.ended, self.data
            self._receive()
        line, _, self.data = self.data.partition(b"\n")
        return self.gateway.normalize(line.decode())

    def rest(self) -> list[Any]:
        """Read the rest of the response, and return its headers and body."""
        while not self.ended:
            self._receive()
        return [self.seen_headers(), self.gateway.normalize(self.data.decode())]

    def seen_headers(self) -> dict[str, str]:
        """Return the response headers to compare, without the internal gRPC headers that upstream adds over TLS."""
        unlike = ("date", "content-length", "grpc-metadata-")
        return {name: value for name, value in self.headers.items() if not name.startswith(unlike)}


@pytest.fixture(params=KINDS)
def tls_gateway(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[tuple[GatewayClient, ssl.SSLContext]]:
    authority = Authority(tmp_path)
    with tls_member(request.param, authority, authority.issue("server", "server").flags()) as member:
        yield GatewayClient(member), client_context(authority, alpn=("h2",))


def test_unary_and_streaming_calls_over_http2_match_recorded_responses(
    tls_gateway: tuple[GatewayClient, ssl.SSLContext],
) -> None:
    gateway, context = tls_gateway

    def ask(path: str, body: str) -> list[Any]:
        request = Http2(gateway, context, path)
        request.send(body, end=True)
        response = request.rest()
        request.socket.close()
        return response

    responses = {
        "put": ask("/v3/kv/put", put("a", "b")),
        "range": ask("/v3/kv/range", of(key=b64("a"))),
        "no key": ask("/v3/kv/range", "{}"),
        "no JSON": ask("/v3/kv/range", "bad"),
        "no path": ask("/v3/nowhere", "{}"),
        "keepalive": ask("/v3/lease/keepalive", of(ID=5) + of(ID=6)),
        "no keepalive": ask("/v3/lease/keepalive", ""),
    }
    watch = Http2(gateway, context, "/v3/watch")
    for piece in ('{"create_requ', of(create_request={"key": b64("w"), "watch_id": 3})[13:]):
        watch.send(piece)
    responses["created"] = watch.line()
    responses["change"] = ask("/v3/kv/put", put("w", "1"))
    responses["event"] = watch.line()
    watch.send(of(create_request={"key": b64("v")}))
    responses["another created"] = watch.line()
    watch.send(of(cancel_request={"watch_id": 3}))
    responses["canceled"] = watch.line()
    responses["headers of a watch"] = watch.seen_headers()
    watch.socket.close()
    expect(gateway, "http2", responses)
