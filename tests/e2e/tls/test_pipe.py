"""Data transfer over an open TLS connection, without sockets."""

from __future__ import annotations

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
from tests.e2e.tls.certs import Authority


class Socket:
    """The transport below: keeps what the pipe writes."""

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


class Link(asyncio.Protocol):
    """The protocol above."""

    def __init__(self) -> None:
        self.pieces: list[bytes] = []
        self.pipe: Any = None
        self.full = 0  # it stops reading with each so many pieces

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.pipe = transport

    def data_received(self, data: bytes) -> None:
        self.pieces.append(data)
        if self.full and len(self.pieces) % self.full == 0:
            self.pipe.pause_reading()

    def eof_received(self) -> None:
        self.pieces.append(b"")


class World:
    """An open connection of ours to a server that has sent so many session tickets: records that bring no data."""

    def __init__(self, aio: asyncio.AbstractEventLoop, folder: Path, tickets: int) -> None:
        authority = Authority(folder)
        pair = authority.issue("server")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(str(pair.cert), str(pair.key))
        context.num_tickets = tickets
        self.theirs, self.quorate = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.server = context.wrap_bio(self.theirs, self.quorate, server_side=True)
        self.link, self.socket = Link(), Socket()
        settings = ClientContext(TlsInfo(trusted_ca_file=str(authority.cert)), NullLog())
        self.pipe = ClientPipe(SimpleNamespace(aio=aio), self.link, settings, "localhost", False)  # type: ignore[arg-type]
        self.pipe.connection_made(self.socket)  # type: ignore[arg-type]
        while self.link.pipe is None:
            self.advance_handshake()
        self.advance_handshake()

    def advance_handshake(self) -> None:
        self.theirs.write(self.socket.written)
        self.socket.written = b""
        try:
            self.server.do_handshake()
        except ssl.SSLWantReadError:
            self.pipe.data_received(self.quorate.read())


@pytest.fixture
def aio() -> Iterator[asyncio.AbstractEventLoop]:
    loop = asyncio.new_event_loop()
    yield loop
    loop.close()


def test_records_that_bring_nothing_end_the_connection(aio: asyncio.AbstractEventLoop, tmp_path: Path) -> None:
    for tickets in (2, 16, 17, 200):
        world = World(aio, tmp_path / str(tickets), tickets)
        world.server.write(b"hello")
        reads = 0
        read = world.pipe.tls.records.read  # type: ignore[union-attr]

        def counted(read: Any = read) -> bytes:
            nonlocal reads
            reads += 1
            return read()

        world.pipe.tls.records.read = counted
        world.pipe.data_received(world.quorate.read())
        patient = tickets <= 16
        assert world.socket.aborted is not patient
        assert world.link.pieces == ([b"hello"] if patient else [])
        assert reads == min(tickets, 16) + 1, "one for each record"


def test_records_come_through_however_they_are_cut(aio: asyncio.AbstractEventLoop, tmp_path: Path) -> None:
    world = World(aio, tmp_path, 2)
    sent = [b"a", b"b" * 16384, b"c" * 5000, b"d"]
    for step in (1, 3, 4096, 1 << 20):
        world.link.pieces.clear()
        for piece in sent:
            world.server.write(piece)
        data = world.quorate.read()
        for at in range(0, len(data), step):
            world.pipe.data_received(data[at : at + step])
        assert world.link.pieces == sent


def test_who_stops_reading_gets_no_more_until_he_goes_on(aio: asyncio.AbstractEventLoop, tmp_path: Path) -> None:
    world = World(aio, tmp_path, 0)
    world.link.full = 10
    sent = [b"%d" % number for number in range(35)]
    for piece in sent:
        world.server.write(piece)
    world.pipe.data_received(world.quorate.read())
    for turn in range(1, 4):
        assert world.link.pieces == sent[: 10 * turn]
        world.pipe.resume_reading()
        aio.run_until_complete(asyncio.sleep(0))
    assert world.link.pieces == sent


def test_the_end_of_a_connection_comes_behind_what_has_waited(aio: asyncio.AbstractEventLoop, tmp_path: Path) -> None:
    world = World(aio, tmp_path, 0)
    world.link.full = 1
    world.socket.on_reading = world.pipe.eof_received
    for piece in (b"a", b"b", b"c"):
        world.server.write(piece)
    world.pipe.data_received(world.quorate.read())
    while b"" not in world.link.pieces:
        world.pipe.resume_reading()
        aio.run_until_complete(asyncio.sleep(0))
    assert world.link.pieces == [b"a", b"b", b"c", b""]
