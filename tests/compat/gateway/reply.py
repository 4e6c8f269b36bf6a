"""A fake HTTP response that records what the gateway writes."""

from quorate.wire.web import Field, HttpReply


class Reply(HttpReply):
    """Records the status and the body chunks that the gateway writes."""

    def __init__(self) -> None:
        self.ended = False
        self.on_end = None
        self.on_drain = None
        self.written: list[object] = []
        self.waiting = 0
        self.full = False

    def respond(self, status: int, headers: list[Field], body: bytes) -> None:
        self.written += [status, body]

    def start(self, status: int, headers: list[Field]) -> None:
        self.written.append(status)

    def write(self, chunk: bytes) -> None:
        self.written.append(chunk)
        self.waiting += len(chunk)

    def queued_bytes(self) -> int:
        return self.waiting

    def backpressured(self) -> bool:
        return self.full

    def read(self) -> None:
        self.waiting = 0
        if self.on_drain is not None:
            self.on_drain()

    def end(self) -> None:
        self.ended = True

    def abort(self) -> None:
        self.ended = True
