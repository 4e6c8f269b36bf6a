"""Runs a test with a client that connects through a fault-injecting proxy."""

import asyncio
from collections.abc import Awaitable, Callable

from quorate.client import Client
from tests.support.oracle import Member
from tests.support.tcp_proxy import Proxy


def through_proxy[T](member: Member, body: Callable[[Client, Client, Proxy], Awaitable[T]]) -> T:
    async def run() -> T:
        proxy = await Proxy(member.client_port).start()
        try:
            async with Client(member.endpoint) as writer, Client(proxy.endpoint) as client:
                await writer.delete("", from_key=True)
                return await asyncio.wait_for(body(writer, client, proxy), 60)
        finally:
            await proxy.close()

    return asyncio.run(run())
