"""Tests a client connection's use of its transport."""

import asyncio
import socket
import time

from quorate.client.link import Link
from quorate.client.target import parse_target
from quorate.sched.limits import Limits
from quorate.wire.client import ClientConnection
from quorate.wire.endpoint import TransportStats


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
