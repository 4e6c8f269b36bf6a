"""A small application that makes its clients at import time. `test_applications.py` runs it.

Each response has the mirrored value of `flag`, and whether the lock `job` was held. As a program, its arguments are a
start method of multiprocessing and the descriptor of a listening socket.
"""

import atexit
import multiprocessing
import os
import signal
import socket
import sys
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

from quorate.client import BlockingClient, Client

resources = ExitStack()
atexit.register(resources.close)
client = resources.enter_context(BlockingClient(os.environ["ENDPOINT"], timeout_s=30))
live = resources.enter_context(client.mirror("flag"))
lock = client.lock("job")
async_client = Client(os.environ["ENDPOINT"], timeout_s=30)
async_live = async_client.mirror("flag")


def respond() -> bytes:
    with lock:
        return b"%s %r" % (live["flag"], lock.held)


def wsgi(_: object, start_response: Callable[..., object]) -> list[bytes]:
    start_response("200 OK", [])
    return [respond()]


async def asgi(scope: dict[str, Any], receive: Callable[..., Any], send: Callable[..., Any]) -> None:
    await receive()
    if scope["type"] == "lifespan":
        async with async_client, async_live:
            await send({"type": "lifespan.startup.complete"})
            await receive()
        await send({"type": "lifespan.shutdown.complete"})
        return
    async with async_client.lock("job") as job:
        body = b"%s %r" % (async_live["flag"], job.held)
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": body})


def serve(listener: socket.socket) -> None:
    while True:
        with listener.accept()[0] as connection:
            connection.recv(4096)
            connection.sendall(b"HTTP/1.0 200 OK\r\n\r\n" + respond())


def main(method: str, descriptor: str) -> None:
    listener = socket.socket(fileno=int(descriptor))
    worker = multiprocessing.get_context(method).Process(target=serve, args=(listener,))
    with client.lock("supervisor"):
        worker.start()
        signal.signal(signal.SIGTERM, lambda *_: worker.terminate())
        worker.join()
    assert worker.exitcode == -signal.SIGTERM


if __name__ == "__main__":
    main(*sys.argv[1:])
