"""An echo server that runs on a member's listeners and event loop."""

import asyncio
import socket
import threading
import time

from quorate.interfaces import NullLog
from quorate.runtime.bind import listen_at
from quorate.runtime.listen import Listener
from quorate.runtime.loop import UvLoop
from quorate.runtime.tls.contexts import ServerContext
from quorate.runtime.tls.serve import TlsGate
from quorate.sched.limits import Limits
from quorate.wire.rpc import Router
from quorate.wire.web import HttpHandler
from tests.support.wire import EchoService


class Web(HttpHandler):
    """HTTP test endpoints: a small response, a large one, an endless one, and one that returns the upload's size."""

    def __init__(self):
        self.open = []
        self.gone = 0

    def handle(self, request, reply):
        path = request.path()
        if path == b"/version":
            reply.respond(200, [(b"content-type", b"application/json")], b'{"etcdserver":"3.7.4"}')
        elif path == b"/endless":
            reply.start(200, [])
            reply.write(b"hello")
            reply.on_end = self.end
            self.open.append(reply)
        elif path == b"/flood":
            reply.start(200, [])
            for _ in range(200):
                reply.write(b"x" * 100_000)
            reply.end()
        elif path == b"/upload":
            reply.respond(200, [], b"%d" % len(request.body))
        else:
            reply.respond(404, [], b"404 page not found\n")

    def end(self):
        self.gone += 1


class EchoServer:
    """A listener with the echo service, whose event loop runs in a separate thread."""

    def __init__(self, limits=None, info=None):
        self.loop = UvLoop()
        self.router = Router()
        self.service = EchoService(self.router)
        self.web = Web()
        self.limits = limits or Limits()
        self.listener = Listener(self.loop, self.router, self.web, self.limits)
        self.thread = threading.Thread(target=self.loop.run, daemon=True)
        self.thread.start()
        log = NullLog()
        gate = TlsGate(self.loop, ServerContext(info, log), log, "rejected", False) if info is not None else None
        sock = listen_at(socket.AF_INET, ("127.0.0.1", 0))
        self.port = sock.getsockname()[1]
        self.await_(self.listener.serve(sock, gate))
        self.target = f"127.0.0.1:{self.port}"

    def await_(self, coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, self.loop.aio).result(10)

    def do(self, function):
        """Call `function` in the event loop's thread, and return its result."""

        async def call():
            return function()

        return self.await_(call())

    def until(self, condition, seconds=5.0):
        end = time.monotonic() + seconds
        while not self.do(condition):
            assert time.monotonic() < end, "timed out waiting for the condition"
            time.sleep(0.005)

    def close(self):
        self.do(self.listener.close)
        self.until(lambda: not self.listener.group.sockets)
        self.loop.aio.call_soon_threadsafe(self.loop.stop)
        self.thread.join(10)
        self.loop.close()


class Result:
    def __init__(self, conn, name, messages=(), timeout_ns=0):
        self.messages = []
        self.done = asyncio.get_running_loop().create_future()
        path = f"/test.Echo/{name}".encode()
        self.call = conn.call(path, [], None, self.messages.append, self.ended, timeout_ns)
        for message in messages:
            self.call.send(message)
        self.call.half_close()

    def ended(self, error, trailers):
        self.done.set_result((error.code, error.text) if error else (0, ""))
        self.trailers = dict(trailers)
