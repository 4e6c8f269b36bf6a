"""A member in virtual time with client connections, for limits that need minutes, or a slow disk."""

import json

from quorate.base.units import MILLISECOND, SECOND
from quorate.gateway.handler import Gateway
from quorate.http import collect
from quorate.http.front import ClientFront
from quorate.http.metrics import Exposition
from quorate.http.mux import AccessController, Mux
from quorate.sched.limits import Limits
from quorate.server.shared.config import ServerConfig
from quorate.wire.endpoint import Endpoint, TransportStats
from quorate.wire.http1 import Http1Connection
from quorate.wire.server import ServerConnection
from tests.support.node import Node
from tests.unit.server.log_lines import Lines

STEP_NS = 50 * MILLISECOND
SILENCE_NS = 3600 * SECOND  # after which a read fails


class VirtualMember:
    """Has `get` and `log` like a real member. Time passes while a client waits for data."""

    def __init__(self, config: ServerConfig | None = None) -> None:
        self._lines = Lines()
        self.node = Node(config=config, log=self._lines).start()
        self.loop = self.node.loop
        self._limits = Limits()
        self._stats = TransportStats(self.node.server.budgets)
        self._connections: list[VirtualConnection] = []
        self._ticked_ns = self.loop.now_ns

    def http2(self) -> VirtualConnection:
        return self._connect(ServerConnection, self.node.router)

    def http1(self) -> VirtualConnection:
        node, size = self.node, self._limits.max_receive_bytes
        gateway = Gateway(node.router, self.loop, node.server.budgets, size, node.config.max_txn_ops, 100)
        access = AccessController(node.log, ["*"], ["*"])
        return self._connect(Http1Connection, ClientFront(access, Mux(self.loop.supervisor), gateway, lambda: False))

    def _connect(self, kind: type, handler: object) -> VirtualConnection:
        address = f"127.0.0.1:{len(self._connections) + 1}"
        endpoint = kind(handler, self._limits, self.loop.monotonic_ns, address, self._stats)
        self._connections.append(VirtualConnection(self, endpoint))
        return self._connections[-1]

    def advance(self, duration_ns: int) -> None:
        """Let time pass, and run the connections' timers as the runtime does."""
        for _ in range(duration_ns // STEP_NS):
            self.loop.advance(STEP_NS)
            if is_due := self.loop.now_ns - self._ticked_ns >= SECOND:
                self._ticked_ns = self.loop.now_ns
            for connection in self._connections:
                if is_due or connection.endpoint.deadline_ns:
                    connection.endpoint.tick(self.loop.now_ns)
                connection.transfer()

    def stall_disk(self, duration_ns: int) -> None:
        """Make the next job of the storage thread, such as a WAL fsync, take this long."""
        self.advance(SECOND)
        self.loop.run_until(lambda: not self.loop.jobs)
        usual, self.loop.work_ns = self.loop.work_ns, duration_ns
        self.loop.later(duration_ns // 2, lambda: setattr(self.loop, "work_ns", usual))

    def get(self, path: str) -> bytes:
        assert path == "/metrics"
        collect._server(page := Exposition(collect.FAMILIES), self.node.server)
        return page.render()

    def log(self) -> str:
        self.advance(SECOND)
        lines = [{"msg": text, **fields} for level, text, fields in self._lines.lines if level == "warn"]
        return "\n".join([json.dumps({name.replace("_", "-"): each[name] for name in each}) for each in lines])


class VirtualConnection:
    """Has the methods of `clients.Tcp`."""

    def __init__(self, member: VirtualMember, endpoint: Endpoint) -> None:
        self.endpoint = endpoint
        self.address = endpoint.peer
        self._member = member
        self._sent = bytearray()
        self._received = bytearray()

    def send(self, data: bytes) -> None:
        self._sent += data
        self.transfer()

    def transfer(self) -> None:
        while self._sent and not (self.endpoint.reading_paused or self.endpoint.closed):
            self.endpoint.receive(bytes(self._sent[:65536]))
            del self._sent[:65536]
        self._received += self.endpoint.take_output()

    def has_data(self) -> bool:
        return bool(self._received)

    def read(self) -> bytes:
        end_ns = self._member.loop.now_ns + SILENCE_NS
        self._member.loop.settle()
        self.transfer()
        while not self._received and not self.endpoint.closed:
            assert self._member.loop.now_ns < end_ns, "the member neither responds nor closes the connection"
            self._member.advance(STEP_NS)
        data, self._received = bytes(self._received), bytearray()
        return data
