"""The proxy's Watch service: the client streams, whose watches share the upstream watches in `broadcast`.

A client's read permission is checked before its watch joins a shared one. A client is paused if it sends requests
faster than the cluster serves them, or faster than it reads the responses. Source: etcd's
server/proxy/grpcproxy/watch.go. Unlike there, clients may choose watch IDs and request progress.
"""

from __future__ import annotations

import asyncio
from typing import Final

from quorate import errors
from quorate.errors import RpcError
from quorate.proto.rpc_pb2 import RangeRequest, ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse
from quorate.proxy.broadcast import WATCH, Broadcast, Receiver, WatchHub
from quorate.proxy.kv import RANGE, parse
from quorate.proxy.upstream import BROKEN, Reader, fields_of
from quorate.wire.rpc import Router, ServerCall

WAITING_BYTES: Final = 1 << 20
"""When the queued requests exceed this size, the stream is paused until they are served."""

REQUEST_BYTES: Final = 256  # the overhead of a queued request
PROGRESS_S: Final = 1.0  # a member ignores progress requests while a watch is unsynced
NO_ID: Final = -1


def serve_watches(hub: WatchHub, router: Router) -> None:
    def begin(call: ServerCall) -> None:
        WatchStream(hub, call)

    router.stream(WATCH.decode(), "bidi_stream", begin)


class WatchStream:
    """One client's stream. Requests are served one after another, in their order."""

    def __init__(self, hub: WatchHub, call: ServerCall) -> None:
        self._hub = hub
        self._call = call
        self._client = Reader(call)
        self._fields = fields_of(call)
        self._receivers: dict[int, Receiver] = {}
        self._next_id = 0
        self._requests: asyncio.Queue[bytes] = asyncio.Queue()
        self._waiting_bytes = 0
        self._task = hub.upstream.spawn(self._run())
        self._progress_task: asyncio.Task[None] | None = None  # the pending progress request
        call.on_message = self._received
        call.on_half_close = self._half_closed
        call.on_end = self._over

    def _received(self, raw: bytes) -> None:
        self._requests.put_nowait(raw)
        self._waiting_bytes += len(raw) + REQUEST_BYTES
        if self._waiting_bytes > WAITING_BYTES:
            self._call.pause()

    def _half_closed(self) -> None:
        """Keep the stream open after a half-close, as a member does. etcd's proxy closes it."""

    def _over(self) -> None:
        self._task.cancel()
        for receiver in self._receivers.values():
            receiver.broadcast.remove(receiver)
        self._receivers = {}

    def _fail(self, error: RpcError) -> None:
        call = self._call
        if not call.ended:
            call.fail(error)
            self._over()

    def _post(self, response: WatchResponse) -> None:
        self._call.send(response.SerializeToString())

    async def _run(self) -> None:
        try:
            while True:
                await self._client.wait_writable()
                if self._requests.empty():
                    self._waiting_bytes = 0
                    self._call.resume()
                request = parse(WatchRequest, await self._requests.get())
                kind = request.WhichOneof("request_union")
                if kind == "create_request":
                    await self._create(request.create_request)
                elif kind == "cancel_request":
                    self._cancel(request.cancel_request.watch_id)
                elif kind == "progress_request" and (self._progress_task is None or self._progress_task.done()):
                    self._progress_task = self._hub.upstream.spawn(self._progress())
        except RpcError as error:
            self._fail(error)
        except Exception:
            self._fail(BROKEN)
            raise

    async def _create(self, request: WatchCreateRequest) -> None:
        key, end = request.key, request.range_end
        if request.start_revision < 0:
            self._refuse(errors.COMPACTED.text)
            return
        problem = await self._forbidden(key, end)
        if problem:
            self._refuse(problem)
            return
        if not (not end or end > key or end == b"\0"):
            self._refuse("")
            return
        watch_id = request.watch_id
        if watch_id in self._receivers and watch_id:
            self._refuse("mvcc: duplicate watch ID provided on the WatchStream")
            return
        if not watch_id:
            while self._next_id in self._receivers:
                self._next_id += 1
            watch_id = self._next_id
            self._next_id += 1
        receiver = Receiver(self._client, (key, end), watch_id, request, self._fields)
        self._receivers[watch_id] = receiver
        self._hub.add(receiver)

    def _refuse(self, reason: str) -> None:
        refusal = WatchResponse(header=ResponseHeader(), watch_id=NO_ID, created=True, canceled=True)
        refusal.cancel_reason = reason
        self._post(refusal)

    async def _forbidden(self, key: bytes, end: bytes) -> str:
        """Return the reason why the client may not read a range, or "" if it may."""
        if not key:
            key = end = b"\0"
        namespace = self._hub.namespace
        request = RangeRequest(
            key=namespace.key(key), range_end=namespace.end(end), serializable=True, count_only=True, limit=1
        )
        fields = [field for field in self._fields if field[0] != b"hasleader"]
        try:
            await self._hub.upstream.unary(RANGE, fields, request.SerializeToString(), True, True)
        except RpcError as error:
            return error.text
        return ""

    def _cancel(self, watch_id: int) -> None:
        receiver = self._receivers.pop(watch_id, None)
        if receiver is not None:
            receiver.broadcast.remove(receiver)
            self._post(WatchResponse(header=receiver.header, watch_id=watch_id, canceled=True))

    async def _progress(self) -> None:
        """Send a progress notification once all upstream watches of this stream have reported their progress."""
        broadcasts = self._broadcasts()
        if not broadcasts:
            return
        try:
            async with asyncio.timeout(PROGRESS_S):
                revisions = await asyncio.gather(*[each.progress() for each in broadcasts])
        except TimeoutError:
            return
        if min(revisions) > 0 and self._broadcasts() == broadcasts:
            header = ResponseHeader()
            header.CopyFrom(next(iter(self._receivers.values())).header if self._receivers else ResponseHeader())
            header.revision = min(revisions)
            self._post(WatchResponse(header=header, watch_id=NO_ID))

    def _broadcasts(self) -> set[Broadcast]:
        return {each.broadcast for each in self._receivers.values()}
