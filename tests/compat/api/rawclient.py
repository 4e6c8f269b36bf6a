"""A client for invalid input: it sends hand-built HTTP/2 requests and raw bytes."""

import socket
import time
from dataclasses import dataclass
from urllib.parse import unquote

import h2.config
import h2.connection
import h2.events
import h2.exceptions

RANGE = "/etcdserverpb.KV/Range"


@dataclass
class Response:
    """The outcome of one request.

    This is an HTTP status with a gRPC status and message, a RST_STREAM or GOAWAY error code, or a closed connection.
    """

    http: str | None = None
    status: str | None = None
    message: str | None = None
    reset: int | None = None
    goaway: int | None = None
    closed: bool = False


def prefixed(payload: bytes, flag: int = 0, length: int | None = None) -> bytes:
    """Return a length-prefixed gRPC message. Pass `length` to put a wrong length in the prefix."""
    size = len(payload) if length is None else length
    return bytes((flag,)) + size.to_bytes(4, "big") + payload


def request(
    port: int,
    body: bytes,
    path: str = RANGE,
    headers: list[tuple[str, str]] | None = None,
    method: str = "POST",
    content_type: str | None = "application/grpc",
    timeout: float = 10,
) -> Response:
    """Send one request and return how it ended."""
    config = h2.config.H2Configuration(client_side=True, validate_outbound_headers=False, header_encoding="utf-8")
    connection = h2.connection.H2Connection(config)
    response = Response()
    with socket.create_connection(("127.0.0.1", port), timeout=timeout) as sock:
        connection.initiate_connection()
        fields = [(":method", method), (":scheme", "http"), (":authority", "127.0.0.1"), (":path", path)]
        if content_type is not None:
            fields.append(("content-type", content_type))
        fields += [("te", "trailers"), *(headers or [])]
        connection.send_headers(1, fields, end_stream=not body)
        sock.sendall(connection.data_to_send())
        deadline = time.monotonic() + timeout
        left = body
        while time.monotonic() < deadline:
            while (
                left
                and (window := min(connection.local_flow_control_window(1), connection.max_outbound_frame_size)) > 0
            ):
                connection.send_data(1, left[:window], end_stream=len(left) <= window)
                left = left[window:]
            try:
                sock.sendall(connection.data_to_send())
                data = sock.recv(65536)
            except TimeoutError:
                raise
            except OSError:
                response.closed = True
                return response
            if not data:
                response.closed = True
                return response
            try:
                events = connection.receive_data(data)
            except h2.exceptions.ProtocolError:
                response.closed = True
                return response
            if _read(connection, events, response):
                return response
            if response.http or response.status:
                left = b""  # The server has already responded, so the rest of the body is not sent.
    raise TimeoutError(response)


def _read(connection: h2.connection.H2Connection, events: list[object], response: Response) -> bool:
    for event in events:
        if isinstance(event, (h2.events.ResponseReceived, h2.events.TrailersReceived)):
            fields = dict(event.headers)
            response.http = fields.get(":status", response.http)
            response.status = fields.get("grpc-status", response.status)
            if "grpc-message" in fields:
                response.message = unquote(fields["grpc-message"])
        elif isinstance(event, h2.events.DataReceived):
            connection.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
        elif isinstance(event, h2.events.StreamReset):
            response.reset = int(event.error_code)
            return True
        elif isinstance(event, h2.events.ConnectionTerminated):
            response.goaway = int(event.error_code)
            return True
        elif isinstance(event, h2.events.StreamEnded):
            return True
    return False


def raw(port: int, data: bytes, timeout: float = 10, finish: bool = False) -> bytes:
    """Send raw bytes, and return everything that the server sends until it closes the connection.

    If `finish` is true, close the sending side of the socket after sending.
    """
    response = b""
    with socket.create_connection(("127.0.0.1", port), timeout=timeout) as sock:
        try:
            sock.sendall(data)
            if finish:
                sock.shutdown(socket.SHUT_WR)
            while chunk := sock.recv(65536):
                response += chunk
        except ConnectionError:
            pass
    return response
