"""A request handler and a request for the HTTP/1.1 tests."""

from quorate.wire.web import STREAMED, HttpHandler


class Handler(HttpHandler):
    """An HTTP handler that responds immediately, later or as a stream, depending on the request path."""

    def __init__(self):
        self.seen = []
        self.open_replies = []
        self.chunks = []
        self.disconnects = 0

    def body_limit(self, request):
        return STREAMED if request.path() == b"/stream" else super().body_limit(request)

    def handle(self, request, reply):
        self.seen.append((request.method, request.target, request.body))
        reply.on_end = self.end
        path = request.path()
        if path == b"/later":
            self.open_replies.append(reply)
        elif path == b"/stream":
            self.open_replies.append(reply)
            self.request = request
            request.on_body = self.chunks.append
            request.on_body_end = lambda: reply.respond(200, [], b"%d" % sum(map(len, self.chunks)))
        elif path == b"/pieces":
            self.open_replies.append(reply)
            reply.start(200, [(b"x-a", b"b")])
        elif path == b"/crash":
            raise ZeroDivisionError
        elif path == b"/bad":
            reply.respond(200, [(b"bad header", b"x\n")], b"")
        else:
            reply.respond(200, [(b"content-type", b"text/plain")], b"you said " + request.body)

    def end(self):
        self.disconnects += 1


def get(path, more=""):
    return f"GET {path} HTTP/1.1\r\nHost: h\r\n{more}\r\n".encode()
