"""How a listener's connections share a loop iteration. There are no sockets, and only handlers advance the clock."""

from types import SimpleNamespace

import pytest

from quorate.interfaces import NullLog
from quorate.runtime.sockets import Socket, SocketGroup
from quorate.runtime.steps import Steps
from quorate.sched.limits import ITERATION_NS, Limits
from quorate.sched.scheduler import Scheduler
from quorate.wire import frames
from quorate.wire.headers import encode_fields
from quorate.wire.http1 import Http1Connection
from quorate.wire.rpc import Router
from quorate.wire.server import ServerConnection
from quorate.wire.web import FunctionHandler
from tests.unit.wire.rig import Clock, grpc_message, request_fields

WORK_NS = 4_000_000


class Transport:
    """Takes all that is written."""

    def __init__(self):
        self.written = b""
        self.paused = False

    def get_extra_info(self, name):
        return None

    def set_write_buffer_limits(self, high):
        pass

    def pause_reading(self):
        self.paused = True

    def resume_reading(self):
        self.paused = False

    def write(self, data):
        self.written += data


class World:
    """A socket group with a number of connections. Each request takes WORK_NS."""

    def __init__(self, kind, count):
        self.clock = Clock()
        self.ends = []
        aio = SimpleNamespace(call_later=lambda delay, call: None)
        loop = SimpleNamespace(monotonic_ns=self.clock, at_iteration_end=self.ends.append, steps=Steps(), aio=aio)
        self.scheduler = loop.scheduler = Scheduler(self.clock, None, None, None)
        self.group = SocketGroup(loop, Limits(), NullLog())
        self.served = []
        self.sockets = [Socket(self.group, self.connection(kind, str(number))) for number in range(count)]
        for sock in self.sockets:
            sock.connection_made(Transport())
        self.end_turn()

    def connection(self, kind, name):
        def work():
            self.clock.now_ns += WORK_NS
            self.served.append(name)

        def web(request, reply):
            work()
            reply.respond(200, [], b"ok")

        def call(call, message):
            work()
            call.complete(b"ok")

        if kind == "HTTP/1.1":
            return Http1Connection(FunctionHandler(web), self.group.limits, self.clock, name, self.group.stats)
        router = Router()
        router.unary("/test.Echo/Unary", call)
        return ServerConnection(router, self.group.limits, self.clock, name, self.group.stats)

    def end_turn(self):
        ends = self.ends[:]
        self.ends.clear()
        for call in ends:
            call()
        self.scheduler.next_iteration()


def request(kind):
    if kind == "HTTP/1.1":
        return b"GET / HTTP/1.1\r\nHost: h\r\n\r\n"
    head = encode_fields([(name.encode(), value.encode()) for name, value in request_fields()])
    greeting = frames.PREFACE + frames.settings_frame([])
    return greeting + frames.frame(frames.HEADERS, 4, 1, head) + frames.frame(frames.DATA, 1, 1, grpc_message(b"m"))


@pytest.mark.parametrize("kind", ["HTTP/1.1", "HTTP/2"])
def test_all_connections_together_leave_a_turn_to_others(kind):
    world = World(kind, 40)
    a_turn = ITERATION_NS // WORK_NS + 1
    for sock in world.sockets:
        sock.data_received(request(kind))
    assert len(world.served) == a_turn
    world.end_turn()
    assert len(world.served) == a_turn + 1, "after the deadline, one waiting connection is still served"
    while world.ends:
        before = len(world.served)
        world.end_turn()
        assert len(world.served) - before <= a_turn
    assert sorted(world.served, key=int) == [str(number) for number in range(40)]
    assert all(b"ok" in sock.transport.written and not sock.transport.paused for sock in world.sockets)


def test_who_had_no_time_in_one_turn_is_first_in_the_next():
    world = World("HTTP/1.1", 12)
    for number, sock in enumerate(world.sockets):
        sock.data_received(request("HTTP/1.1") * (20 if number < 11 else 1))
    turns = 0
    while "11" not in world.served:
        world.end_turn()
        turns += 1
    assert turns <= 3
    while world.ends:
        world.end_turn()
    assert len(world.served) == 221
