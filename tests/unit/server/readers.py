"""Clients that read from a simulated member."""

import random

from quorate.errors import RpcError
from quorate.proto.rpc_pb2 import RangeRequest, RangeResponse, RangeStreamResponse, TxnRequest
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
        self.count_sent(len(fields))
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


def limit_actions(node: Node) -> dict[tuple[str, str], tuple[int, str]]:
    """Return the count and the latest client of each limit's actions."""
    return {names: (action.count, action.client) for names, action in node.server.budgets.actions.all.items()}


def txn_at_once(executor: StateMachine, request: TxnRequest) -> bytes:
    response = executor.txn(request, True)
    while executor.unfinished is not None:
        response = executor.resume()
    assert isinstance(response, bytes)
    return response


class Client(Reader):
    """A fake client with a random read rate, chunk size, and probability of disconnecting."""

    def __init__(self, rng: random.Random) -> None:
        super().__init__(rng.random() < 0.6, f"c:{rng.randrange(3)}")
        self.rng = rng
        self.size = rng.choice([0, 30, 200, 2_000])
        self.read_rate = rng.choice([0.1, 0.5, 1.0])
        self.disconnect_rate = rng.choice([0, 0, 0, 0.1])
        self.breaks = rng.random() < 0.1
        self.broken = False
        self.disconnected = False

    def portion(self) -> int:
        return self.size

    def backpressured(self) -> bool:
        return self.rng.random() < 0.1

    def send_part(self, fields: bytes) -> None:
        if self.breaks and self.rng.random() < 0.3:
            raise ValueError("broken")
        super().send_part(fields)

    def complete(self, response: bytes) -> None:
        if self.disconnected:
            return
        assert not self.ended, "answered twice"
        assert self.length < 0, "complete() was called during a chunked response"
        super().complete(response)

    def fail(self, error: RpcError) -> None:
        if self.disconnected:
            return
        assert not self.ended, "answered twice"
        super().fail(error)

    def on_exception(self, error: Exception) -> None:
        assert self.breaks, error
        self.broken = True
        self.ended = True

    def turn(self) -> None:
        if self.ended:
            return
        if self.rng.random() < self.disconnect_rate:
            self.disconnected = True
            self.ended = True
            if self.on_end is not None:
                self.on_end()
        elif self.rng.random() < self.read_rate:
            self.read()


def random_range(rng: random.Random, node: Node) -> RangeRequest:
    def key() -> bytes:
        return b"k%03d" % rng.randrange(140)

    store = node.server.store
    request = RangeRequest(key=rng.choice([b"k", b"\x00", key(), key()]))
    request.range_end = rng.choice([b"", b"\x00", b"l", b"l", key(), key(), request.key + b"\x00"])
    if rng.random() < 0.3:
        request.revision = rng.randint(max(1, store.compact_rev), store.current_rev)
    if rng.random() < 0.4:
        request.limit = rng.choice([-1, 1, 2, 9, 10, 11, 50, 119, 120, 121, 1001])
    if rng.random() < 0.4:
        request.sort_order = rng.randrange(3)  # type: ignore[assignment]
        request.sort_target = rng.randrange(5)  # type: ignore[assignment]
    request.keys_only = rng.random() < 0.2
    request.count_only = rng.random() < 0.1
    for name in ("min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision"):
        if rng.random() < 0.08:
            setattr(request, name, rng.randrange(store.current_rev + 2))
    return request


def at_once(node: Node, request: RangeRequest | TxnRequest) -> bytes:
    machine = node.server.applier.machine
    return machine.range(request) if isinstance(request, RangeRequest) else txn_at_once(machine, request)
