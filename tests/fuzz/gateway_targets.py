"""Fuzz targets that compare the fast paths of HTTP/1 and the JSON gateway with the general paths, or with a library."""

import json
import posixpath
import random
from base64 import b64encode
from collections.abc import Callable

import h11
from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.json_format import MessageToDict
from google.protobuf.message import DecodeError, Message

from quorate.gateway import decode
from quorate.gateway.encode import to_json
from quorate.gateway.gojson import Decoder
from quorate.gateway.paths import clean
from quorate.gateway.plain import read_plain
from quorate.gateway.routes import ROUTES
from quorate.proto.fields import is_repeated
from quorate.sched.limits import Limits
from quorate.wire.endpoint import TransportStats
from quorate.wire.http1 import Http1Connection
from quorate.wire.http1head import general_head, plain_head
from quorate.wire.pieces import Piece
from quorate.wire.web import STATUS_TEXTS, Field, FunctionHandler, HttpReply, HttpRequest
from tests.fuzz.target import InputReader, length_prefixed, target
from tests.support.wire import Clock

# The routes with the most kinds of fields are drawn more often.
WEIGHTED_ROUTES = [*ROUTES.values(), *[ROUTES[path] for path in ("/v3/kv/txn", "/v3/kv/range", "/v3/watch")] * 12]

ODD_VALUES = (
    *("null", "true", "0", "-0", "-1", "01", "1.0", "1.5", "1e2", "NaN", "-Infinity", "[]", "[null]", "{}", "[{}]"),
    *('""', '"1"', '"01"', '"+1"', '" 1"', '"1_0"', '"١"', '"1e2"', '"true"', '"YQ"', '"YQ="', '"-_8="', '"\t"'),
    *(r'"\ud800"', r'"\u0041A"', r'"YQ\n=="', '[["key","YQ=="]]', str(2**31), str(2**63), f'"{2**64}"'),
)
HEADER_LINES = (
    *(b"Accept: */*", b"a_b:c", b"A:", b"A:  b  c ", b"A: b:c", b"Content-Length: 007", b"content-length:3 "),
    *(b"Connection: close", b"HOST: i", b"A : b", b" folded", b"A:\tb", b"A: \xff", b"A: b\rc", b"A: b\nC: d", b": b"),
    *(b"Content-Length: +3", b"Content-Length: 3, 3", b"Content-Length:", b"Content-Length: " + b"1" * 21, b"A: \0"),
    *(b"Transfer-Encoding: Chunked", b"Transfer-Encoding: gzip"),
)


def _seeds(draw: Callable[[random.Random], bytes]) -> Callable[[], list[bytes]]:
    return lambda: [draw(random.Random(seed)) for seed in range(60)]


def _draw_object(rng: random.Random, kind: Descriptor, oddness: float, depth: int = 0) -> str:
    """Return JSON for a message. It is valid if `oddness` is 0."""
    members, oneofs = [], set()
    for field in rng.sample(list(kind.fields), len(kind.fields)):
        if depth > 4 or rng.random() < 0.4 or (field.containing_oneof in oneofs and rng.random() >= oddness):
            continue
        oneofs |= {field.containing_oneof} - {None}
        for _ in range(2 if rng.random() < oddness / 3 else 1):
            count = rng.randrange(3) if is_repeated(field) else 1
            value = ",".join(_draw_value(rng, field, oddness, depth) for _ in range(count))
            if is_repeated(field) and rng.random() >= oddness:
                value = f"[{value}]"
            members.append(f'"{rng.choice([field.name, field.json_name])}":{value}')
    if rng.random() < oddness:
        members.append(f'"unknown":{rng.choice(ODD_VALUES)}')
    return "{" + rng.choice([",", ",\n "]).join(members) + "}"


def _draw_value(rng: random.Random, field: FieldDescriptor, oddness: float, depth: int) -> str:
    if rng.random() < oddness:
        return rng.choice(ODD_VALUES)
    if field.message_type is not None:
        return _draw_object(rng, field.message_type, oddness, depth + 1)
    if field.enum_type is not None:
        return json.dumps(rng.choice([*field.enum_type.values_by_name, 1, 99]))
    if field.type == field.TYPE_BYTES:
        encoded = b64encode(rng.randbytes(rng.randrange(12))).decode()
        return json.dumps(encoded).replace("/", rng.choice(["/", r"\/"]))
    if field.type == field.TYPE_STRING:
        return json.dumps("".join(rng.choices('a<é"\\\n😀', k=rng.randrange(4))), ensure_ascii=False)
    if field.type == field.TYPE_BOOL:
        return rng.choice(["true", "false"])
    extremes = {field.TYPE_INT64: [-(2**63), 2**63 - 1], field.TYPE_UINT64: [2**64 - 1]}.get(field.type, [])
    return rng.choice(["{}", '"{}"']).format(rng.choice([0, 1, 300, *extremes]))


def read_general(kind: type[Message], body: bytes) -> Message:
    """Convert a body that is exactly one request, without the fast path."""
    decoder, message = Decoder(body, ended=True), kind()
    value = decoder.value()
    assert value is not None
    list(decode.fill(message, value))
    assert decoder.value() is None
    return message


def draw_request(rng: random.Random, oddness: float = 0.15) -> bytes:
    """Return the number of a route, followed by a body."""
    number = rng.randrange(len(WEIGHTED_ROUTES))
    body = _draw_object(rng, WEIGHTED_ROUTES[number].request.DESCRIPTOR, oddness)
    return bytes([number]) + (body + rng.choice(["{}", "x", "\f"] if rng.random() < oddness else ["", "\n"])).encode()


@target(_seeds(draw_request))
def json_request(data: bytes) -> None:
    """If the fast path accepts a body, the general path accepts it too, and returns the same message."""
    kind = WEIGHTED_ROUTES[InputReader(data).byte() % len(WEIGHTED_ROUTES)].request
    message = read_plain(kind, bytearray(data[1:]))
    if message is not None:
        assert message.SerializeToString() == read_general(kind, data[1:]).SerializeToString()


def draw_response(rng: random.Random) -> bytes:
    """Return the number of a route, followed by an encoded response."""
    number = rng.randrange(len(WEIGHTED_ROUTES))
    kind = WEIGHTED_ROUTES[number].response
    return bytes([number]) + read_general(kind, _draw_object(rng, kind.DESCRIPTOR, 0).encode()).SerializeToString()


@target(_seeds(draw_response))
def json_response(data: bytes) -> None:
    """A response has the JSON that the protobuf library writes."""
    try:
        message = WEIGHTED_ROUTES[InputReader(data).byte() % len(WEIGHTED_ROUTES)].response.FromString(data[1:])
    except DecodeError:
        return
    expected = MessageToDict(message, preserving_proto_field_name=True)
    assert to_json(message) == json.dumps(expected, ensure_ascii=False, separators=(",", ":"))


def draw_path(rng: random.Random) -> bytes:
    return bytes(rng.choices(b"//.a", k=rng.randrange(8)))


@target(_seeds(draw_path))
def http_path(data: bytes) -> None:
    """A cleaned path is that of `normpath`, but keeps its trailing slash."""
    path = data.decode("latin-1")
    expected = posixpath.normpath("/./" + path)
    assert clean(path) == (expected.rstrip("/") + "/" if path.endswith("/") else expected)


def draw_head(rng: random.Random) -> bytes:
    odd = [b"GET / HTTP/1.0", b"get / HTTP/1.1", b"GET  / HTTP/1.1", b"GET /\xff HTTP/1.1", b"\r\nGET / HTTP/1.1"]
    first = rng.choice(odd) if rng.random() < 0.1 else b"POST /v3/kv/put?a=%20 HTTP/1.1"
    lines = [b"Host: h:1"] * (rng.random() < 0.9) + rng.choices(HEADER_LINES, k=rng.randrange(4))
    rng.shuffle(lines)
    return b"\r\n".join([first, *lines, b"", b""])


@target(_seeds(draw_head))
def http1_head(data: bytes) -> None:
    """If the fast path accepts a request head, h11 accepts it too, and returns the same parts."""
    head = plain_head(data)
    assert head is None or head == general_head(data)


def draw_exchange(rng: random.Random) -> bytes:
    name, value = (bytes(rng.choices(b"a" * 30 + b" \t\r\n\f\0:\xff", k=rng.randrange(3))) for _ in range(2))
    chunks = [rng.randbytes(rng.randrange(1, 40)) for _ in range(rng.randrange(3))]
    return rng.randbytes(7) + b"".join(map(length_prefixed, [name, value, *chunks]))


def _framed_by_h11(head: bytes, status: int, headers: list[Field], chunks: list[bytes]) -> tuple[bytes, bool]:
    """Return the output up to the first error, and whether the connection must close."""
    server, output = h11.Connection(h11.SERVER), b""
    server.receive_data(head)
    server.next_event()
    if server.they_are_waiting_for_100_continue:
        output += server.send(h11.InformationalResponse(status_code=100, headers=[]))
    server.next_event()
    try:
        output += server.send(h11.Response(status_code=status, headers=headers, reason=STATUS_TEXTS.get(status, b"")))
        for chunk in [] if head.startswith(b"HEAD") else chunks:
            output += server.send(h11.Data(data=chunk))
        output += server.send(h11.EndOfMessage())
    except h11.LocalProtocolError:
        return output, True
    return output, server.our_state is not h11.DONE


@target(_seeds(draw_exchange))
def http1_framing(data: bytes) -> None:
    """A response has the bytes that h11 would write, and the connection closes if h11 would require that."""
    reader = InputReader(data)
    method = (b"GET", b"POST", b"HEAD")[reader.byte() % 3]
    version = (b"1.1", b"1.1", b"1.0", b"1.2")[reader.byte() % 4]
    lines = (b"A: b", b"Connection: keep-alive", b"Connection: a, Close", b"Expect: 100-Continue", b"Upgrade: h2c")
    head = b"%b / HTTP/%b\r\nHost: h\r\n%b\r\n\r\n" % (method, version, lines[reader.byte() % 5])
    status = (200, 200, 204, 304, 404, 418)[reader.byte() % 6]
    length_error = (None, None, 0, 0, 1, -1)[reader.byte() % 6]
    closes, as_pieces = reader.byte() % 4 == 0, reader.byte() % 2
    headers = [(b"X" + reader.length_prefixed(), reader.length_prefixed())] + [(b"connection", b"close")] * closes
    chunks = [chunk for _ in range(3) if (chunk := reader.length_prefixed())]
    if length_error is not None:
        headers.append((b"Content-Length", b"%d" % abs(sum(map(len, chunks)) + length_error)))

    def handle(request: HttpRequest, reply: HttpReply) -> None:
        reply.start(status, headers)
        for chunk in chunks:
            if as_pieces:
                reply.write_pieces([Piece(chunk)])
            else:
                reply.write(chunk)
        reply.end()

    conn = Http1Connection(FunctionHandler(handle), Limits(), Clock(), "1.2.3.4:5", TransportStats())
    conn.receive(head)
    assert (b"".join(iter(conn.take_output, b"")), conn.closed) == _framed_by_h11(head, status, headers, chunks)
