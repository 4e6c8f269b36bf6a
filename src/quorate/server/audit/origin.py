"""The origin of a Raft entry: the member that proposed it, and the client's address and certificate name.

A member that audits adds the origin and its time to the entry's header (`RequestHeader.quorate_origin`), so that every
member can record them. A client cannot supply them, because its bytes are enclosed in another field of the entry.
"""

from typing import Final

from google.protobuf.message import DecodeError
from mypy_extensions import mypyc_attr

from quorate.base.protowire import bytes_field, message_field, varint_field
from quorate.base.units import MILLISECOND, SECOND
from quorate.interfaces import Completion, Loop
from quorate.proto.audit_pb2 import AuditOrigin
from quorate.server.audit.lines import text_field
from quorate.wire.rpc import ServerCall

_HEADER_FIELD: Final = 100
_ORIGIN_FIELD: Final = 2001
_TIME_FIELD: Final = 2002
_CACHED_MAX: Final = 16_384  # origins
_CACHED_NS: Final = 60 * SECOND
_CERT_MAX: Final = 256  # characters; X.509 allows 64


@mypyc_attr(allow_interpreted_subclasses=True)
class OnBehalf(Completion):
    """Completes a request that a service makes for a client's call, with that call's identity."""

    def __init__(self, call: ServerCall) -> None:
        self.call = call

    def on_exception(self, error: Exception) -> None:
        self.call.on_exception(error)

    def is_canceled(self) -> bool:
        return self.call.is_canceled()

    def deadline_ns(self) -> int:
        return self.call.deadline_ns()

    def peer(self) -> str:
        return self.call.peer()

    def metadata(self, name: bytes) -> bytes | None:
        return self.call.metadata(name)

    def common_name(self) -> str | None:
        return self.call.common_name()


class Origin:
    """One origin, encoded both for an entry (`header`) and for a line (`who`). `member` is 0 if it is unknown."""

    def __init__(self, member: int, client: str, cert: str | None, internal: bool) -> None:
        self.member = member
        self.cert = cert
        self.internal = internal
        name = (cert or "")[:_CERT_MAX]
        message = AuditOrigin(member=member, client=_encode(client), cert=_encode(name), internal=internal)
        self.header = message_field(_HEADER_FIELD, bytes_field(_ORIGIN_FIELD, message.SerializeToString()))
        self._fields = text_field("cert", name) + text_field("client", client)
        self._fields += text_field("member", f"{member:x}" if member else "")
        self._user = ""
        self._who = self._fields

    def who(self, user: str) -> bytes:
        """Return the fields that name the caller. The member's own requests have no user, not root."""
        if user is not self._user and user != self._user and not self.internal:
            self._user = user
            self._who = text_field("user", user) + self._fields
        return self._who


def _encode(text: str) -> bytes:
    return text.encode("utf-8", "surrogatepass")


class Origins:
    """Finds the origins of calls and entries. They are cached, so that few requests have to encode one."""

    def __init__(self, loop: Loop, member_id: int) -> None:
        self.unknown = Origin(0, "", None, False)
        self.unix_ms = 0
        self.time_header = b""  # `unix_ms`, encoded for an entry
        self._loop = loop
        self._member_id = member_id
        self._internal = Origin(member_id, "", None, True)
        self._by_address: dict[str, Origin] = {}
        self._last_address = ""
        self._last: Origin | None = None
        self._by_header: dict[bytes, Origin] = {}
        self._valid_until_ns = -(1 << 60)
        self._cached_until_ns = -(1 << 60)

    def update_time(self, monotonic_ns: int) -> None:
        """Bring `unix_ms` and `time_header` up to date. The wall clock is read at most once per millisecond."""
        if monotonic_ns >= self._valid_until_ns:
            self._valid_until_ns = monotonic_ns + MILLISECOND
            self.unix_ms = self._loop.time_ns() // MILLISECOND
            self.time_header = message_field(_HEADER_FIELD, varint_field(_TIME_FIELD, self.unix_ms))

    def of_call(self, done: Completion) -> Origin:
        """Return the origin of a request that this member has received or makes itself."""
        if isinstance(done, ServerCall):
            call = done
        elif isinstance(done, OnBehalf):
            call = done.call
        else:
            return self._internal
        address, cert = call.peer(), call.common_name()
        if cert is None:
            cert = call.gateway_cert
        origin = self._last if address is self._last_address else self._by_address.get(address)
        if origin is None or (origin.cert is not cert and origin.cert != cert):
            self._expire(len(self._by_address))
            origin = self._by_address[address] = Origin(self._member_id, address, cert, False)
        self._last_address, self._last = address, origin
        return origin

    def of_header(self, encoded: bytes) -> Origin:
        """Return the origin in an entry's header, or `unknown` if it has no valid one."""
        origin = self._by_header.get(encoded)
        if origin is None:
            try:
                found = AuditOrigin.FromString(encoded)
                client, cert = found.client.decode(), found.cert.decode("utf-8", "surrogatepass")
            except DecodeError, UnicodeDecodeError:
                return self.unknown
            self._expire(len(self._by_header))
            origin = self._by_header[encoded] = Origin(found.member, client, cert, found.internal)
        return origin

    def fail(self, error: Exception) -> bool:
        """Report a bug in the audit log, and empty the caches. Return whether the member continues."""
        self._by_address, self._by_header, self._last = {}, {}, None
        return self._loop.supervisor.failed("audit", "audit records are incomplete", error)

    def _expire(self, cached: int) -> None:
        """Empty the caches if one is full or if they are old, because nothing reports that a connection has closed."""
        now_ns = self._loop.monotonic_ns()
        if cached >= _CACHED_MAX or now_ns >= self._cached_until_ns:
            self._cached_until_ns = now_ns + _CACHED_NS
            self._by_address = {}
            self._by_header = {}
