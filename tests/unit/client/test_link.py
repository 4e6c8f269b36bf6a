"""Tests a client connection's use of its transport."""

import asyncio
import socket
import time
from contextlib import closing, suppress

import pytest

from quorate.client import Client, EtcdError
from quorate.client.link import Link
from quorate.client.target import parse_target
from quorate.sched.limits import Limits
from quorate.wire.client import ClientConnection
from quorate.wire.endpoint import TransportStats

EMPTY_SETTINGS_FRAME = b"\0\0\0\x04\0\0\0\0\0"
TICK_S = 0.005


def test_closing_a_connection_with_unsent_data_sends_it_and_logs_no_error():
    async def run():
        loop, logged = asyncio.get_running_loop(), []
        loop.set_exception_handler(lambda _, context: logged.append(context))
        http = ClientConnection(Limits(), time.monotonic_ns, TransportStats(), b"member")
        link = Link(http, parse_target("member:2379", False), loop)
        near, far = socket.socketpair()
        with far:
            far.setblocking(False)
            transport, _ = await loop.create_unix_connection(lambda: link, sock=near)
            transport.set_write_buffer_limits(0)
            sent = received = 0
            while not transport.get_write_buffer_size():
                transport.write(bytes(1000))
                sent += 1000
            link.close()
            while data := await asyncio.wait_for(loop.sock_recv(far, 1 << 20), 30):
                received += len(data)
        await link.gone
        assert received > sent
        assert logged == []

    asyncio.run(run())


def test_keepalive_closes_a_silent_connection_while_time_is_frozen(monkeypatch):
    monkeypatch.setattr("quorate.client.link.TICK_S", TICK_S)
    monkeypatch.setattr(time, "monotonic_ns", lambda: 1)

    async def run():
        received = asyncio.Event()

        async def silent_member(reader, writer):
            with closing(writer), suppress(ConnectionError):
                writer.write(EMPTY_SETTINGS_FRAME)
                await reader.readuntil(b"payload")
                received.set()
                await reader.read()

        async with await asyncio.start_server(silent_member, "127.0.0.1", 0) as server:
            endpoint = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
            async with Client(endpoint, keepalive_s=TICK_S, keepalive_timeout_s=TICK_S) as client:
                put = asyncio.create_task(client.put("key", "payload", timeout_s=60))
                await asyncio.wait_for(received.wait(), 30)
                for _ in range(50):  # a busy machine delays these timers as much as the client's
                    await asyncio.sleep(TICK_S)
                assert put.done()
                with pytest.raises(EtcdError, match="connection was lost"):
                    await put

    asyncio.run(run())
