"""Data transfer over an open TLS connection, without sockets."""

import asyncio
import ssl
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from quorate.interfaces import NullLog
from quorate.runtime.tls.contexts import ClientContext
from quorate.runtime.tls.info import TlsInfo
from quorate.runtime.tls.pipe import ClientPipe
from tests.support.certificates import Authority


class Socket:
    """A fake TCP transport that records what the TLS layer writes."""

    def __init__(self) -> None:
        self.written = b""
        self.aborted = False
        self.on_reading: Callable[[], object] = bool

    def get_extra_info(self, name: str, default: object = None) -> None:
        return None

    def is_closing(self) -> bool:
        return self.aborted

    def write(self, data: bytes) -> None:
        self.written += data

    def abort(self) -> None:
        self.aborted = True

    def pause_reading(self) -> None:
        pass

    def resume_reading(self) -> None:
        self.on_reading()


class Application(asyncio.Protocol):
    """A fake application protocol that records the decrypted data."""

    def __init__(self) -> None:
        self.pieces: list[bytes] = []
        self.pipe: Any = None
        self.pause_every = 0  # if nonzero, pause reading each time this many chunks have arrived

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.pipe = transport

    def data_received(self, data: bytes) -> None:
        self.pieces.append(data)
        if self.pause_every and len(self.pieces) % self.pause_every == 0:
            self.pipe.pause_reading()

    def eof_received(self) -> None:
        self.pieces.append(b"")


class TlsConnection:
    """A Quorate TLS connection to an in-memory server.

    The server sends `tickets` session tickets, which are TLS records that carry no application data.
    """

    def __init__(self, aio: asyncio.AbstractEventLoop, folder: Path, tickets: int) -> None:
        authority = Authority(folder)
        pair = authority.issue("server")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(str(pair.cert), str(pair.key))
        context.num_tickets = tickets
        self.to_server, self.from_server = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.server = context.wrap_bio(self.to_server, self.from_server, server_side=True)
        self.application, self.socket = Application(), Socket()
        settings = ClientContext(TlsInfo(trusted_ca_file=str(authority.cert)), NullLog())
        self.pipe = ClientPipe(SimpleNamespace(aio=aio), self.application, settings, "localhost", False)  # type: ignore[arg-type]
        self.pipe.connection_made(self.socket)  # type: ignore[arg-type]
        while self.application.pipe is None:
            self.advance_handshake()
        self.advance_handshake()

    def advance_handshake(self) -> None:
        self.to_server.write(self.socket.written)
        self.socket.written = b""
        try:
            self.server.do_handshake()
        except ssl.SSLWantReadError:
            self.pipe.data_received(self.from_server.read())


@pytest.fixture
def aio() -> Iterator[asyncio.AbstractEventLoop]:
    loop = asyncio.new_event_loop()
    yield loop
    loop.close()


def test_more_than_16_records_without_data_abort_connection(aio: asyncio.AbstractEventLoop, tmp_path: Path) -> None:
    for tickets in (2, 16, 17, 200):
        connection = TlsConnection(aio, tmp_path / str(tickets), tickets)
        connection.server.write(b"hello")
        reads = 0
        read = connection.pipe.tls.records.read  # type: ignore[union-attr]

        def counted(read: Any = read) -> bytes:
            nonlocal reads
            reads += 1
            return read()

        connection.pipe.tls.records.read = counted
        connection.pipe.data_received(connection.from_server.read())
        tolerated = tickets <= 16
        assert connection.socket.aborted is not tolerated
        assert connection.application.pieces == ([b"hello"] if tolerated else [])
        assert reads == min(tickets, 16) + 1, "expected one read per TLS record"


def test_records_are_reassembled_from_any_chunk_size(aio: asyncio.AbstractEventLoop, tmp_path: Path) -> None:
    connection = TlsConnection(aio, tmp_path, 2)
    sent = [b"a", b"b" * 16384, b"c" * 5000, b"d"]
    for step in (1, 3, 4096, 1 << 20):
        connection.application.pieces.clear()
        for piece in sent:
            connection.server.write(piece)
        data = connection.from_server.read()
        for at in range(0, len(data), step):
            connection.pipe.data_received(data[at : at + step])
        assert connection.application.pieces == sent


def test_paused_reader_gets_no_data_until_it_resumes(aio: asyncio.AbstractEventLoop, tmp_path: Path) -> None:
    connection = TlsConnection(aio, tmp_path, 0)
    connection.application.pause_every = 10
    sent = [b"%d" % number for number in range(35)]
    for piece in sent:
        connection.server.write(piece)
    connection.pipe.data_received(connection.from_server.read())
    for turn in range(1, 4):
        assert connection.application.pieces == sent[: 10 * turn]
        connection.pipe.resume_reading()
        aio.run_until_complete(asyncio.sleep(0))
    assert connection.application.pieces == sent


def test_eof_is_delivered_after_buffered_data(aio: asyncio.AbstractEventLoop, tmp_path: Path) -> None:
    connection = TlsConnection(aio, tmp_path, 0)
    connection.application.pause_every = 1
    connection.socket.on_reading = connection.pipe.eof_received
    for piece in (b"a", b"b", b"c"):
        connection.server.write(piece)
    connection.pipe.data_received(connection.from_server.read())
    while b"" not in connection.application.pieces:
        connection.pipe.resume_reading()
        aio.run_until_complete(asyncio.sleep(0))
    assert connection.application.pieces == [b"a", b"b", b"c", b""]
