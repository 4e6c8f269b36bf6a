"""Fake members and clients for in-process tests of the gRPC proxy."""

import asyncio
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event
from typing import Any

import grpc

from quorate import errors
from quorate.errors import RpcError

Method = Callable[[Iterator[bytes], grpc.ServicerContext], Iterator[bytes]]


class _Methods(grpc.GenericRpcHandler):  # type: ignore[misc]
    def __init__(self, methods: dict[bytes, Method]) -> None:
        self._methods = methods

    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler | None:
        method = self._methods.get(details.method.encode())
        return None if method is None else grpc.stream_stream_rpc_method_handler(method)


@contextmanager
def member(methods: dict[bytes, Method]) -> Iterator[str]:
    """Run a gRPC server with these handlers, keyed by method path, and yield its endpoint. Messages are raw bytes."""
    server = grpc.server(ThreadPoolExecutor(16))
    server.add_generic_rpc_handlers((_Methods(methods),))
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    try:
        yield f"127.0.0.1:{port}"
    finally:
        server.stop(None).wait(10)


def learner(_: Iterator[bytes], context: grpc.ServicerContext) -> Iterator[bytes]:
    """A gRPC handler that rejects the call as a learner does."""
    context.abort(grpc.StatusCode.FAILED_PRECONDITION, errors.NOT_SUPPORTED_FOR_LEARNER.text)
    yield b""


class HangingHandler:
    """A gRPC handler that sends the messages in `first`, sets the event `called`, and then hangs."""

    def __init__(self, *first: bytes) -> None:
        self.called = Event()
        self._first = first

    def __call__(self, requests: Iterator[bytes], context: grpc.ServicerContext) -> Iterator[bytes]:
        next(requests)
        yield from self._first
        self.called.set()
        over = Event()
        if context.add_callback(over.set):
            over.wait(60)


class Call:
    """A fake gRPC stream from a client to the proxy. The client sends no requests while the proxy pauses the stream."""

    def __init__(self, **metadata: bytes) -> None:
        self._metadata = metadata
        self.ended = False
        self.paused = False
        self.unread = 0
        self.sent: asyncio.Queue[bytes | RpcError] = asyncio.Queue()
        self.on_message: Callable[[bytes], None] = lambda _: None
        self.on_end: Callable[[], None] = lambda: None
        self.on_drain: Callable[[], None] = lambda: None

    def metadata(self, name: bytes) -> bytes | None:
        return self._metadata.get(name.decode())

    def queued_bytes(self) -> int:
        return self.unread

    def pause(self) -> None:
        self.paused = True

    def resume(self) -> None:
        self.paused = False

    def send(self, raw: bytes) -> None:
        self.sent.put_nowait(raw)

    def finish(self) -> None:
        self.ended = True

    def fail(self, error: RpcError) -> None:
        self.ended = True
        self.sent.put_nowait(error)

    def abort(self, error: RpcError) -> None:
        self.fail(error)
        self.on_end()

    async def next(self) -> Any:
        """Return the next response, or the error that ended the stream."""
        async with asyncio.timeout(20):
            return await self.sent.get()

    def flood(self, message: bytes, most: int) -> int:
        """Send a message repeatedly until the proxy pauses the stream. Return the number of messages sent."""
        for count in range(most):
            if self.paused:
                return count
            self.on_message(message)
        return most

    def leave(self) -> None:
        """Simulate a client disconnect."""
        self.ended = True
        self.on_end()
