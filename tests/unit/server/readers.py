"""Clients that read from a simulated member."""

from __future__ import annotations

from quorate.errors import RpcError
from quorate.proto.rpc_pb2 import RangeResponse, RangeStreamResponse, TxnRequest
from quorate.server.apply.state_machine import StateMachine
from quorate.server.shared.config import ServerConfig
from quorate.wire.rpc import ServerCall
from tests.support.fakes.loop import MS
from tests.support.node import Node


class Reader(ServerCall):
    """A fake client that receives a response in chunks, and consumes them only when `read` is called."""

    def __init__(self, needs_length: bool = True, name: str = "a:1") -> None:
        self.path = b""
        self.ended = False
        self.on_message = None
        self.on_half_close = None
        self.on_end = None
        self.on_drain = None
        self.needs_length = needs_length
        self.name = name
        self.length = -1
        self.received = b""
        self.waiting = 0
        self.error: RpcError | None = None

    def peer(self) -> str:
        return self.name

    def portion(self) -> int:
        return 200

    def wants_length(self) -> bool:
        return self.needs_length

    def queued_bytes(self) -> int:
        return self.waiting

    def start_response(self, length: int) -> None:
        self.length = length

    def send_part(self, fields: bytes) -> None:
        self.received += fields
        self.waiting += len(fields)

    def read(self) -> None:
        self.waiting = 0
        if self.on_drain is not None:
            self.on_drain()

    def read_all(self, node: Node) -> None:
        while not self.ended:
            self.read()
            node.loop.advance(MS)

    def end_response(self) -> None:
        self.ended = True

    def complete(self, response: bytes) -> None:
        self.received = response
        self.ended = True

    def fail(self, error: RpcError) -> None:
        self.error = error
        self.ended = True


def filled(keys: int = 300, **config: int) -> Node:
    node = Node(config=ServerConfig(**{"range_part_rows": 10, **config})).start()  # type: ignore[arg-type]
    for number in range(keys):
        node.put(b"k%04d" % number, b"v%d" % number)
    return node


class StreamReader(Reader):
    """A fake client that records the messages of a RangeStream."""

    def __init__(self, name: str = "a:1") -> None:
        super().__init__(name=name)
        self.messages: list[bytes] = []
        self.pieces: list[int] = []

    def send(self, message: bytes) -> None:
        self.messages.append(message)
        self.waiting += len(message)

    def start_response(self, length: int) -> None:
        assert self.length in (-1, len(self.messages[-1]) if self.messages else 0), "previous message is incomplete"
        super().start_response(length)
        self.messages.append(b"")

    def send_part(self, fields: bytes) -> None:
        super().send_part(fields)
        self.messages[-1] += fields
        self.pieces.append(len(fields))

    def finish(self) -> None:
        self.ended = True

    def merged(self) -> RangeResponse:
        return RangeStreamResponse.FromString(b"".join(self.messages)).range_response


def txn_at_once(executor: StateMachine, request: TxnRequest) -> bytes:
    response = executor.txn(request, True)
    while executor.unfinished is not None:
        response = executor.resume()
    assert isinstance(response, bytes)
    return response
