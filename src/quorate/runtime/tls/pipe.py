"""TLS on a connection. `TlsPipe` is the protocol of the raw transport, and the transport of the `Socket` above it.

It drives a `Session` over memory buffers. Input is decrypted and passed on immediately. The output of a loop iteration
is encrypted and written once. OpenSSL is fed one record at a time, because it would otherwise process any number of
records without data, such as key updates, before it returns.

The `Socket` is created only after the handshake. Until then a client costs one file descriptor, plus an SSL object once
it has sent something. An ordinary handshake runs on the event loop. One with much input, or with a chain that is
expensive to verify, continues in a thread, because OpenSSL's work cannot be divided into time slices.

The TLS of asyncio and uvloop is as fast for puts and ranges, and slightly slower for handshakes. It is not used because
it does not report why a handshake failed or for which client, cannot change a listener's context, allows no check
between the handshake and the first byte, and keeps a 256 KiB buffer per connection.
"""

import asyncio
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Final, cast

from quorate.base import tls_errors
from quorate.runtime.loop import UvLoop
from quorate.runtime.tls.records import Records
from quorate.runtime.transports import prepare_socket, write
from quorate.sched.limits import QUICK_HANDSHAKE_BYTES
from quorate.tls import OverBudgetError, TlsError, VerificationError

if TYPE_CHECKING:
    from quorate.runtime.tls.contexts import ClientContext
    from quorate.runtime.tls.engine import Session

HANDSHAKE_S: Final = 10.0  # of an outgoing connection
RECORD_HEAD_BYTES: Final = 5  # type, version, length
USELESS_RECORDS: Final = 16  # the most consecutive records without data (Go: maxUselessRecords)
HANDSHAKE_RECORDS_MAX: Final = 1024  # a chain of 100 KB in fragments of 512 bytes takes 200
CHUNK_BYTES: Final = 64 << 10  # output is encrypted in chunks, because OpenSSL's memory buffer never shrinks
_HANDSHAKE_RECORD: Final = 0x16
_INTERNAL_ERROR: Final = b"\x15\x03\x01\x00\x02\x02\x50"
_THREAD: Final = ThreadPoolExecutor(1, "handshake")
_THREAD_PAUSE: Final = 3  # times the CPU time of each step, because the thread competes with the loop for the GIL

_HANDSHAKING: Final = 0
_CHECKING: Final = 1
_OPEN: Final = 2
_CLOSED: Final = 3


class TlsPipe:
    """One TLS connection. `make` creates the protocol above it when the connection opens.

    It has the methods of asyncio's `Protocol` and `Transport`, from which a compiled class cannot inherit.
    """

    def __init__(self, loop: UvLoop, make: Callable[[], asyncio.Protocol], eager: bool) -> None:
        self.tls: Session | None = None
        self.common_name: str | None = None
        """The common name in the peer's verified certificate."""

        self._aio = loop.aio
        self._make = make
        self._eager = eager
        self._raw: asyncio.Transport | None = None
        self._fd = -1  # of the raw transport, if writes are eager
        self._records: Records | None = None  # set when the connection opens
        self._inner: asyncio.Protocol | None = None
        self._state = _HANDSHAKING
        self._timer: asyncio.TimerHandle | None = None
        self.timeout_s = HANDSHAKE_S
        self._thread_ns = 0  # since when a step has waited for the thread; 0 if none does
        self._rest = b""  # not yet given to OpenSSL
        self._left = 0  # bytes of the current record that are still missing
        self._useless = 0
        self._handshake_records = 0
        self._handshake_bytes = 0
        self._exchanged = False  # OpenSSL has completed the handshake; the peer may not be verified yet
        self._paused = False

    # Overridden by the client and server roles

    def begin(self, first: bytes) -> Session:
        """Return the session for the handshake that these bytes begin. Raises TlsError."""
        raise NotImplementedError

    def verify(self, session: Session, quick: bool) -> None:
        """Verify the peer's certificates; without `quick`, in a thread. Raises VerificationError or OverBudgetError."""
        raise NotImplementedError

    def on_handshake_done(self) -> None:
        """Called after the handshake. It must lead to `open` or `refuse`, after any further checks of the peer."""
        self.open()

    def not_tls(self, first: bytes) -> None:  # noqa: ARG002
        """Called if the peer's first bytes are not a TLS handshake."""
        self.refuse(tls_errors.NOT_TLS)

    def failed(self, problem: str) -> None:
        """Called if the connection closes before it was open."""

    # Protocol methods, called by the raw transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._raw = cast(asyncio.Transport, transport)
        fd = prepare_socket(transport)
        self._fd = fd if self._eager else -1
        self._timer = self._aio.call_later(self.timeout_s, self._on_timeout)

    def data_received(self, data: bytes) -> None:
        if self._state == _OPEN:
            self._decrypt(data)
        elif self._state == _HANDSHAKING:
            if self.tls is None:
                if data[0] != _HANDSHAKE_RECORD:
                    self.not_tls(data)
                    return
                try:
                    self.tls = self.begin(data)
                except TlsError as error:
                    self._send_raw(_INTERNAL_ERROR)
                    self.refuse(str(error))
                    return
            self._rest += data
            self.advance_handshake()
        elif self._state == _CHECKING:
            self._rest += data

    def eof_received(self) -> bool:
        if self._state == _OPEN and self._inner is not None:
            return bool(self._inner.eof_received())
        if self._state in (_HANDSHAKING, _CHECKING):
            self.refuse(tls_errors.EOF)
        return False

    def connection_lost(self, exc: Exception | None) -> None:
        if self._state in (_HANDSHAKING, _CHECKING):
            self._end(tls_errors.EOF if exc is None else f"read: {str(exc).lower()}")
        self._raw = None
        inner, self._inner = self._inner, None
        if inner is not None:
            inner.connection_lost(exc)

    def pause_writing(self) -> None:
        if self._inner is not None:
            self._inner.pause_writing()

    def resume_writing(self) -> None:
        if self._inner is not None:
            self._inner.resume_writing()

    # The handshake

    def advance_handshake(self) -> None:
        raw, session = self._raw, self.tls
        if self._state != _HANDSHAKING or raw is None:
            return
        assert session is not None
        try:
            error = self._step(session, True)
        except OverBudgetError:
            raw.pause_reading()  # until the thread is done, only it uses the session and the buffered input
            self._thread_ns = time.monotonic_ns()
            step = self._aio.run_in_executor(_THREAD, self._step_in_thread, session)
            step.add_done_callback(self._on_thread_done)
            return
        self._finish_step(session, error)

    def _step(self, session: Session, quick: bool) -> TlsError | None:
        """Process the buffered input, and return why the handshake failed. With `quick`, may raise OverBudgetError."""
        try:
            self._feed_handshake(session, quick)
            if self._exchanged:
                self.verify(session, quick)
        except TlsError as error:
            return error.with_traceback(None)
        return None

    def _step_in_thread(self, session: Session) -> TlsError | None:
        if self._state != _HANDSHAKING:
            return None
        begun_s = time.thread_time()
        error = self._step(session, False)
        time.sleep(_THREAD_PAUSE * (time.thread_time() - begun_s))
        return error

    def _on_thread_done(self, step: asyncio.Future[TlsError | None]) -> None:
        error, self._thread_ns = step.result(), 0
        if self._state == _HANDSHAKING and self._raw is not None and self.tls is not None:
            self._raw.resume_reading()
            self._finish_step(self.tls, error)

    def _finish_step(self, session: Session, error: TlsError | None) -> None:
        records = session.records
        self._send_raw(session.rejection(error.alert) if isinstance(error, VerificationError) else records.output())
        if error is not None:
            self.refuse(str(error))
        elif self._exchanged:
            self._state = _CHECKING
            self.on_handshake_done()

    def _feed_handshake(self, session: Session, quick: bool) -> None:
        """Continue the handshake, one record at a time so that none after it is consumed."""
        data, at, left = self._rest, 0, self._left
        complete = self._exchanged or (not data and session.handshake())  # a client sends the first message
        while not complete and len(data) - at >= (1 if left else RECORD_HEAD_BYTES):
            if left == 0:
                left = RECORD_HEAD_BYTES + (data[at + 3] << 8 | data[at + 4])
                self._handshake_bytes += left
                self._handshake_records += 1
                if self._handshake_records > HANDSHAKE_RECORDS_MAX:
                    raise TlsError("tls: too many handshake records")
            if quick and self._handshake_bytes > QUICK_HANDSHAKE_BYTES:
                self._rest, self._left = data[at:], left
                raise OverBudgetError
            piece = data[at : at + left]
            session.records.feed(piece)
            at += len(piece)
            left -= len(piece)
            complete = session.handshake()
        self._rest, self._left, self._exchanged = data[at:], left, complete

    def _on_timeout(self) -> None:
        self._timer = None
        self.refuse("read: i/o timeout")

    def open(self) -> None:
        """Create the inner protocol, and pass it the data that has already arrived."""
        raw = self._raw
        if self._state != _CHECKING or raw is None or self.tls is None:
            return
        self._records = self.tls.records
        self._state = _OPEN
        self._disarm()
        self._inner = self._make()
        self._inner.connection_made(cast(asyncio.Transport, self))
        self._decrypt(b"")

    def switch_to_plaintext(self, first: bytes) -> None:
        """Switch to plaintext: hand the raw transport and the first bytes to the inner protocol."""
        raw, self._raw = self._raw, None
        assert raw is not None
        self._state = _CLOSED
        self._disarm()
        inner = self._make()
        raw.set_protocol(inner)
        inner.connection_made(raw)
        inner.data_received(first)

    def refuse(self, problem: str) -> None:
        """Close a connection that is not open yet."""
        if self._state in (_HANDSHAKING, _CHECKING):
            self._end(problem)
            if self._raw is not None:
                self._raw.close()

    def _end(self, problem: str) -> None:
        self._state = _CLOSED
        self._disarm()
        self.failed(problem)

    def _disarm(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    # Records

    def _decrypt(self, data: bytes) -> None:
        """Decrypt input one record at a time, until the inner protocol pauses reading."""
        if self._rest:
            data = self._rest + data
            self._rest = b""
        tls = self._records
        assert tls is not None
        left = self._left
        size = len(data)
        at = 0
        while at < size and self._state == _OPEN and not self._paused:
            if left == 0:
                if size - at < RECORD_HEAD_BYTES:
                    break
                left = RECORD_HEAD_BYTES + (data[at + 3] << 8 | data[at + 4])
            piece = data[at : at + left]
            tls.feed(piece)
            at += len(piece)
            left -= len(piece)
            if left == 0:
                self._read(tls)
        self._left = left
        if at < size:
            self._rest = data[at:]

    def _read(self, tls: Records) -> None:
        """Pass the data of a complete record to the inner protocol."""
        inner = self._inner
        if inner is None:
            return
        try:
            data = tls.read()
        except TlsError:
            self._break()
            return
        if data is None:
            self._useless += 1
            if self._useless > USELESS_RECORDS:
                self._break()
            else:
                self._send_raw(tls.output())  # the response to a key update
            return
        self._useless = 0
        if data:
            inner.data_received(data)
        elif not inner.eof_received():
            self.close()

    def _break(self) -> None:
        self._state = _CLOSED
        self.abort()

    def _send_raw(self, data: bytes) -> None:
        raw = self._raw
        if data and raw is not None and not raw.is_closing():
            write(raw, self._fd, data)

    # Transport methods, called by the inner protocol

    def write(self, data: bytes) -> None:
        tls = self._records
        if self._state != _OPEN or tls is None:
            return
        try:
            at = 0
            while at < len(data):
                end = min(at + CHUNK_BYTES, len(data))
                self._send_raw(tls.encrypt(data, at, end))
                at = end
        except TlsError:
            self.abort()

    def get_extra_info(self, name: str, default: object = None) -> object:
        """Return "ssl_object", "common_name", or any information of the raw transport."""
        if name == "ssl_object":
            return self.tls
        if name == "common_name":
            return self.common_name
        return default if self._raw is None else self._raw.get_extra_info(name, default)

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        if self._raw is not None:
            self._raw.set_write_buffer_limits(high, low)

    def get_write_buffer_size(self) -> int:
        return 0 if self._raw is None else self._raw.get_write_buffer_size()

    def pause_reading(self) -> None:
        self._paused = True
        if self._raw is not None:
            self._raw.pause_reading()

    def resume_reading(self) -> None:
        self._paused = False
        if self._rest:
            self._aio.call_soon(self._resume)
        elif self._raw is not None:
            self._raw.resume_reading()

    def _resume(self) -> None:
        """Process buffered input before reading again, so that an EOF cannot overtake it."""
        self._decrypt(b"")
        if not self._paused and self._raw is not None:
            self._raw.resume_reading()

    def is_closing(self) -> bool:
        return self._raw is None or self._raw.is_closing()

    def can_write_eof(self) -> bool:
        return self._raw is not None and self._raw.can_write_eof()

    def write_eof(self) -> None:
        """Send close_notify and half-close. Further input is discarded, but the peer's EOF is passed on."""
        if self._raw is not None:
            self._send_close_notify()
            self._raw.write_eof()

    def close(self) -> None:
        """Send close_notify, and close when all output is sent."""
        if self._raw is not None:
            self._send_close_notify()
            self._raw.close()

    def _send_close_notify(self) -> None:
        if self._state == _OPEN and self.tls is not None:
            self._state = _CLOSED
            self._send_raw(self.tls.close())

    def abort(self) -> None:
        if self._raw is not None:
            self._raw.abort()


class ClientPipe(TlsPipe):
    """An outgoing connection. The future `opened` completes when it is open, or fails with OSError."""

    def __init__(self, loop: UvLoop, inner: asyncio.Protocol, settings: ClientContext, host: str, eager: bool) -> None:
        """Raises TlsError."""
        super().__init__(loop, lambda: inner, eager)
        self.opened: asyncio.Future[None] = loop.aio.create_future()
        self._settings = settings
        self._engine = settings.engine()
        self._server_name = settings.server_name(host)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self.tls = self._engine.session(self._server_name)
        self.advance_handshake()

    def verify(self, session: Session, quick: bool) -> None:
        """Verify the server's certificates."""
        self._settings.verify(session, self._server_name, quick)

    def open(self) -> None:
        """Open the connection and complete `opened`."""
        super().open()
        if not self.opened.done():
            self.opened.set_result(None)

    def failed(self, problem: str) -> None:
        """Fail `opened`."""
        if not self.opened.done():
            self.opened.set_exception(OSError(problem))
            self.opened.exception()  # mark it as retrieved, because the dialer may have timed out
