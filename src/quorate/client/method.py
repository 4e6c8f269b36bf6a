"""Describes an RPC: its path, how to decode its response, and whether it is a read.

With `pieces`, the response arrives as a stream of messages that are merged into one.

A read may be retried after any Unavailable error. Other calls are retried only if the transport proves that the server
did not process them, or if the server rejected them before executing anything.
"""

from collections.abc import Callable
from typing import Protocol


class Message(Protocol):
    """The part of the protobuf interface that a request needs."""

    def SerializeToString(self) -> bytes:  # noqa: N802
        ...


class Method[Answer]:
    """One RPC. The asyncio client sends `metadata` with each unary call."""

    def __init__(
        self,
        path: str,
        decode: Callable[[bytes], Answer],
        read: bool = False,
        pieces: bool = False,
        metadata: tuple[tuple[bytes, bytes], ...] = (),
    ) -> None:
        self.metadata = metadata
        self.path = path.encode()
        self.decode = decode
        self.read = read
        self.pieces = pieces
