"""The connections of a listener share the time of each event-loop iteration fairly.

The tests use fake sockets, and a fake clock that advances only when a request is handled.
"""

from types import SimpleNamespace

import pytest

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
from tests.support.fakes.loop import FakeLoop
from tests.support.wire import Clock, grpc_message, request_fields

WORK_NS = 4_000_000


class Transport:
    """A fake transport that records all writes."""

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


class FakeListener:
    """A listener with fake connections, on which handling a request advances the fake clock by WORK_NS."""

    def __init__(self, kind, count):
        self.clock = Clock()
        self.ends = []
        aio = SimpleNamespace(call_later=lambda delay, call: None)
        loop = SimpleNamespace(monotonic_ns=self.clock, at_iteration_end=self.ends.append, steps=Steps(), aio=aio)
        self.scheduler = loop.scheduler = Scheduler(self.clock, None, None, None)
        loop.supervisor = FakeLoop().supervisor
        self.group = SocketGroup(loop, Limits())
        self.served = []
        self.sockets = [Socket(self.group, self.connection(kind, str(number))) for number in range(count)]
        for sock in self.sockets:
            sock.connection_made(Transport())
        self.end_iteration()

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

    def end_iteration(self):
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
def test_connections_share_one_time_budget_per_loop_iteration(kind):
    listener = FakeListener(kind, 40)
    per_iteration = ITERATION_NS // WORK_NS + 1
    for sock in listener.sockets:
        sock.data_received(request(kind))
    assert len(listener.served) == per_iteration
    listener.end_iteration()
    assert len(listener.served) == per_iteration + 1, "after the deadline, one waiting connection is still served"
    while listener.ends:
        before = len(listener.served)
        listener.end_iteration()
        assert len(listener.served) - before <= per_iteration
    assert sorted(listener.served, key=int) == [str(number) for number in range(40)]
    assert all(b"ok" in sock.transport.written and not sock.transport.paused for sock in listener.sockets)


def test_connection_skipped_in_one_iteration_is_served_first_in_next():
    listener = FakeListener("HTTP/1.1", 12)
    for number, sock in enumerate(listener.sockets):
        sock.data_received(request("HTTP/1.1") * (20 if number < 11 else 1))
    iterations = 0
    while "11" not in listener.served:
        listener.end_iteration()
        iterations += 1
    assert iterations <= 3
    while listener.ends:
        listener.end_iteration()
    assert len(listener.served) == 221
