"""Classify a request's header list as an RPC, an HTTP request, or an error with grpc-go's text.

A `RequestHead` depends only on the fields and the router. The connection therefore caches it by the bytes of its header
block, and a repeated block costs one lookup. The order of checks is grpc-go's (internal/transport/http2_server.go,
server.go).
"""

from typing import Any, Final

from quorate import errors
from quorate.base.gotext import quote
from quorate.errors import RpcError
from quorate.wire import frames, grpc
from quorate.wire.headers import TIMEOUT, Field, encode_fields, valid_name, valid_value
from quorate.wire.rpc import Method, Router

RPC: Final = 0
HTTP: Final = 1
REFUSED: Final = 2  # responded to immediately with `refusal`
MALFORMED: Final = 3  # reset with PROTOCOL_ERROR

_CONNECTION_FIELDS: Final = frozenset(
    [b"connection", b"keep-alive", b"proxy-connection", b"transfer-encoding", b"upgrade"]
)
_GRPC: Final = b"application/grpc"
_REPLY_BLOCK: Final = grpc.response_block(_GRPC)
_REPLY_PREFIX: Final = frames.frame_prefix(frames.HEADERS, frames.FLAG_END_HEADERS, len(_REPLY_BLOCK))

KNOWN_KEPT: Final = 256
KNOWN_BYTES: Final = 2048
RECENT_KEPT: Final = 6


class RequestHead:
    """A decoded and validated request header list. `kind` determines which of the other attributes apply."""

    def __init__(self, fields: list[Field]) -> None:
        self.fields = fields
        self.kind = MALFORMED
        self.verb = b""
        self.path = b""
        self.scheme = b""
        self.authority = b""
        self.method: Method | None = None
        self.refusal = b""  # the header block of the trailers-only response
        self.timeout_ns = -1  # -1 = none
        self.timeout_at = -1  # the index of that field, in a result of `with_timeout`
        self.gzip = False
        self.content_length = -1  # -1 = not given
        self.reply_block = _REPLY_BLOCK
        self.reply_prefix = _REPLY_PREFIX

    def value(self, name: bytes) -> bytes | None:
        """Return the first value of a field."""
        for key, value in self.fields:
            if key == name:
                return value
        return None

    def count(self, name: bytes) -> int:
        """Return how many times a field occurs."""
        return len([0 for key, _ in self.fields if key == name])

    def set_content_type(self, content_type: bytes) -> None:
        """Use the request's content type for the response."""
        if content_type != _GRPC:
            self.reply_block = grpc.response_block(content_type)
            self.reply_prefix = frames.frame_prefix(frames.HEADERS, frames.FLAG_END_HEADERS, len(self.reply_block))

    def use_gzip(self) -> None:
        """Accept compressed messages, and announce gzip in the response headers."""
        self.gzip = True
        self.reply_block += encode_fields([(b"grpc-encoding", b"gzip")])
        self.reply_prefix = frames.frame_prefix(frames.HEADERS, frames.FLAG_END_HEADERS, len(self.reply_block))

    def with_timeout(self, fields: list[Field], at: int, timeout_ns: int) -> RequestHead:
        """Return the same RPC with another timeout, which is `fields[at]`."""
        head = RequestHead(fields)
        head.kind = self.kind
        head.verb = self.verb
        head.path = self.path
        head.scheme = self.scheme
        head.authority = self.authority
        head.method = self.method
        head.timeout_ns = timeout_ns
        head.timeout_at = at
        head.gzip = self.gzip
        head.content_length = self.content_length
        head.reply_block = self.reply_block
        head.reply_prefix = self.reply_prefix
        return head

    def refuse(self, status: int, content_type: bytes, error: RpcError) -> None:
        """Mark the request as refused, with a trailers-only response."""
        self.kind = REFUSED
        first = [(b":status", b"%d" % status), (b"content-type", content_type)]
        self.refusal = encode_fields(first + grpc.status_fields(error))


class RequestReader:
    """Classifies header lists, and caches the result for lists that differ only in their timeout.

    A Go client with deadlines sends a new grpc-timeout with every request, so its blocks never repeat, but the other
    fields do. A list is first compared with the most recent ones, which is cheaper than building and hashing its key.
    """

    def __init__(self, router: Router) -> None:
        self._router = router
        self._known: dict[tuple[Field, ...], RequestHead] = {}
        self._recent: list[RequestHead] = []

    def read(self, fields: list[Field]) -> RequestHead:
        """Classify a header list."""
        for place, recent in enumerate(self._recent):
            if _same_except(fields, recent.fields, recent.timeout_at) and fields[recent.timeout_at][0] == TIMEOUT:
                head = self._with_timeout(recent, fields, recent.timeout_at)
                if head.timeout_at >= 0:
                    self._recent[place] = head
                return head
        at = _timeout_at(fields)
        if at < 0:
            return read_request(fields, self._router)
        rest = (*fields[:at], *fields[at + 1 :])
        base = self._known.get(rest)
        if base is None:
            if sum([len(name) + len(value) for name, value in rest]) > KNOWN_BYTES:
                return self._with_timeout(read_request(list(rest), self._router), fields, at)
            if len(self._known) >= KNOWN_KEPT:
                self._known.clear()
            base = self._known[rest] = read_request(list(rest), self._router)
        head = self._with_timeout(base, fields, at)
        if head.timeout_at >= 0:
            self._recent = [head, *self._recent[: RECENT_KEPT - 1]]
        return head

    def _with_timeout(self, base: RequestHead, fields: list[Field], at: int) -> RequestHead:
        """Classify a list that differs from that of `base` only in the timeout `fields[at]`."""
        try:
            timeout_ns = grpc.parse_timeout(fields[at][1]) if base.kind == RPC else 0
        except ValueError:
            timeout_ns = 0
        return base.with_timeout(fields, at, timeout_ns) if timeout_ns else read_request(fields, self._router)


def _same_except(fields: list[Any], others: list[Any], skipped: int) -> bool:
    """Return whether two header lists are equal, except at one index. Indexed fields are the same objects."""
    if len(fields) != len(others):
        return False
    for at in range(len(fields)):
        if fields[at] is not others[at] and at != skipped and fields[at] != others[at]:
            return False
    return True


def _timeout_at(fields: list[Field]) -> int:
    """Return the index of a grpc-timeout that follows all pseudo-headers, or -1."""
    at = len(fields) - 1
    while at > 0:
        name = fields[at][0]
        if name == TIMEOUT:
            return at
        if name[:1] == b":":
            return -1
        at -= 1
    return -1


def oversized() -> RequestHead:
    """Return the refusal for a request whose header list is too large."""
    head = RequestHead([])
    head.refuse(200, _GRPC, RpcError(errors.RESOURCE_EXHAUSTED, "grpc: received metadata larger than max"))
    return head


def read_request(fields: list[Field], router: Router) -> RequestHead:
    """Classify a header list."""
    head = RequestHead(fields)
    if not _well_formed(head):
        return head
    content_type = head.value(b"content-type") or b""
    if _GRPC in content_type.lower():
        _read_rpc(head, content_type, router)
    else:
        head.kind = HTTP
    return head


def _well_formed(head: RequestHead) -> bool:
    """Check RFC 9113, 8.2 and 8.3, and store the pseudo-headers in `head`."""
    seen: dict[bytes, bytes] = {}
    regular = False
    for name, value in head.fields:
        if name[:1] == b":":
            if regular or name in seen or name not in (b":method", b":scheme", b":path", b":authority"):
                return False
            seen[name] = value
        else:
            regular = True
            if not valid_name(name) or name in _CONNECTION_FIELDS:
                return False
            if name == b"te" and value != b"trailers":
                return False
            if name == b"content-length" and not _take_length(head, value):
                return False
        if not valid_value(value):
            return False
    head.verb = seen.get(b":method", b"")
    head.path = seen.get(b":path", b"")
    head.scheme = seen.get(b":scheme", b"")
    head.authority = seen.get(b":authority", b"") or head.value(b"host") or b""
    return bool(head.verb and head.path and head.scheme)


def _take_length(head: RequestHead, value: bytes) -> bool:
    if not value.isdigit() or len(value) > 18:
        return False
    length = int(value)
    if head.content_length not in (-1, length):
        return False
    head.content_length = length
    return True


def _read_rpc(head: RequestHead, content_type: bytes, router: Router) -> None:
    lowered = content_type.lower()
    rest = lowered[len(_GRPC) :]
    if not lowered.startswith(_GRPC) or (rest and rest[:1] not in (b"+", b";")):
        text = f"invalid gRPC request content-type {quote(content_type)}"
        head.refuse(415, _GRPC, RpcError(errors.INVALID_ARGUMENT, text))
        return
    # grpc-go responds with the subtype only, without parameters.
    reply_type = _GRPC + b"+" + rest[1:].split(b";")[0] if len(rest) > 1 and rest[:1] == b"+" else _GRPC
    head.set_content_type(reply_type)
    hosts = head.count(b"host")
    if hosts > 1:
        text = (
            f"num values of :authority: {head.count(b':authority')}, num values of host: {hosts}, "
            "both must only have 1 value as per HTTP/2 spec"
        )
        head.refuse(400, reply_type, RpcError(errors.INTERNAL, text))
        return
    if head.verb != b"POST":
        text = f"Received a HEADERS frame with :method {quote(head.verb)} which should be POST"
        head.refuse(405, reply_type, RpcError(errors.INTERNAL, text))
        return
    timeout = head.value(TIMEOUT)
    if timeout is not None:
        try:
            head.timeout_ns = grpc.parse_timeout(timeout)
        except ValueError as error:
            head.refuse(400, reply_type, RpcError(errors.INTERNAL, f"malformed grpc-timeout: {error}"))
            return
    for name, value in head.fields:
        if name.endswith(b"-bin"):
            try:
                grpc.check_binary(value)
            except ValueError as error:
                text = f"malformed binary metadata {quote(value)} in header {quote(name)}: {error}"
                head.refuse(400, reply_type, RpcError(errors.INTERNAL, text))
                return
    if head.timeout_ns == 0:
        head.refuse(200, reply_type, grpc.DEADLINE)
        return
    _find_method(head, reply_type, router)


def _find_method(head: RequestHead, reply_type: bytes, router: Router) -> None:
    method = router.methods.get(head.path) if router.methods else router.until_registered
    if method is None:
        head.refuse(200, reply_type, _unknown(head.path, router))
        return
    encoding = head.value(b"grpc-encoding") or b"identity"
    if encoding not in (b"identity", b"gzip"):
        head.refuse(200, reply_type, grpc.unknown_encoding(encoding))
        head.refusal += encode_fields([(b"grpc-accept-encoding", b"identity,gzip")])
        return
    if encoding == b"gzip":
        head.use_gzip()
    head.method = method
    head.kind = RPC


def _unknown(path: bytes, router: Router) -> RpcError:
    slash = path.rfind(b"/")
    if path[:1] != b"/" or slash == 0:
        return RpcError(errors.UNIMPLEMENTED, f"malformed method name: {quote(path)}")
    prefix = path[: slash + 1]
    service = path[1:slash].decode("utf-8", "replace")
    if any(known.startswith(prefix) for known in router.methods):
        name = path[slash + 1 :].decode("utf-8", "replace")
        return RpcError(errors.UNIMPLEMENTED, f"unknown method {name} for service {service}")
    return RpcError(errors.UNIMPLEMENTED, f"unknown service {service}")
