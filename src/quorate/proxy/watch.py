"""The proxy's Watch service: the client streams, whose watches share the upstream watches in `broadcast`.

A client is paused if it sends requests faster than the cluster serves them, or faster than it reads the responses.
A half-closed stream stays open while it has a watch, as on a member; etcd's proxy closes it at once.
Source: etcd's server/proxy/grpcproxy/watch.go. Unlike there, clients may choose watch IDs and request progress.
"""

import asyncio
from typing import Final

from quorate.errors import DUPLICATE_WATCH_ID, RpcError
from quorate.proto.rpc_pb2 import ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse
from quorate.proxy.broadcast import PROGRESS_S, WATCH, WatchHub
from quorate.proxy.kv import parse
from quorate.proxy.receiver import NO_ID, Receiver
from quorate.proxy.upstream import BROKEN, Reader, fields_of
from quorate.wire.rpc import Router, ServerCall

WAITING_BYTES: Final = 1 << 20
"""When the queued requests exceed this size, the stream is paused until they are served."""

REQUEST_BYTES: Final = 256  # the overhead of a queued request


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
        self._accepted_by = 0  # see `Receiver`
        self._requests: asyncio.Queue[bytes | None] = asyncio.Queue()  # None is the half-close
        self._waiting_bytes = 0
        self._task = hub.upstream.spawn(self._run())
        self._awaited: set[Receiver] = set()  # the watches that have yet to report their progress
        self._refusal: RpcError | None = None  # ends the stream after these reports
        call.on_message = self._received
        call.on_half_close = self._half_closed
        call.on_end = self._over

    def _received(self, raw: bytes) -> None:
        self._requests.put_nowait(raw)
        self._waiting_bytes += len(raw) + REQUEST_BYTES
        if self._waiting_bytes > WAITING_BYTES:
            self._call.pause()

    def _half_closed(self) -> None:
        self._requests.put_nowait(None)

    def _over(self) -> None:
        self._task.cancel()
        for receiver in self._receivers.values():
            self._hub.remove(receiver)
        self._receivers = {}

    def _post(self, response: WatchResponse) -> None:
        self._call.send(response.SerializeToString())

    async def _run(self) -> None:
        try:
            while True:
                await self._client.wait_writable()
                if self._requests.empty():
                    self._waiting_bytes = 0
                    self._call.resume()
                raw = await self._requests.get()
                if raw is None:
                    break
                request = parse(WatchRequest, raw)
                kind = request.WhichOneof("request_union")
                if kind == "create_request":
                    await self._create(request.create_request)
                elif kind == "cancel_request":
                    self._cancel(request.cancel_request.watch_id)
                elif kind == "progress_request":
                    self._request_progress()
            for receiver in self._receivers.values():
                await receiver.canceled.wait()
            self._call.finish()
        except RpcError as error:
            self._call.abort(error)
        except Exception:
            self._call.abort(BROKEN)
            raise

    async def _create(self, request: WatchCreateRequest) -> None:
        """Start a watch, and wait for the member's response, so that clients get responses in the order of requests."""
        if request.watch_id and request.watch_id in self._receivers:
            refusal = WatchResponse(header=ResponseHeader(), watch_id=NO_ID, created=True, canceled=True)
            refusal.cancel_reason = DUPLICATE_WATCH_ID
            self._post(refusal)
            return
        while self._next_id in self._receivers:
            self._next_id += 1
        watch_id = request.watch_id or self._next_id
        receiver = Receiver(
            self._client, watch_id, request, self._fields, self._awaited, self._progressed, self._refused
        )
        self._receivers[watch_id] = receiver
        receiver.accepted_by = self._accepted_by
        self._hub.start([receiver])
        await receiver.answered.wait()
        if not receiver.created:
            del self._receivers[watch_id]
            return
        self._accepted_by = receiver.header.member_id
        if not request.watch_id:
            self._next_id += 1

    def _cancel(self, watch_id: int) -> None:
        receiver = self._receivers.pop(watch_id, None)
        if receiver is not None:
            self._hub.remove(receiver)
            self._post(WatchResponse(header=receiver.header, watch_id=watch_id, canceled=True))
            if receiver.awaits_progress:
                self._progressed(receiver)

    def _request_progress(self) -> None:
        for receiver in self._receivers.values():
            if receiver in self._hub.serving:
                self._awaited.add(receiver)
                self._hub.serving[receiver].request_progress()

    def _refused(self, receiver: Receiver, error: RpcError) -> None:
        """End the stream. Its other watches first report progress, so that they resume after the last compaction."""
        if self._refusal is None:
            self._refusal = error
            self._request_progress()
            asyncio.get_running_loop().call_later(PROGRESS_S, self._abort, error)
        self._progressed(receiver)

    def _abort(self, error: RpcError) -> None:
        if not self._call.ended:
            self._call.abort(error)

    def _progressed(self, receiver: Receiver) -> None:
        """Respond to a progress request once all watches have reported.

        The upstream watches are independent. If one has sent events after another's report, no revision holds for the
        whole stream, and each watch gets a notification of its own.
        """
        self._awaited.discard(receiver)
        if self._refusal is not None:  # a notification for the whole stream would also advance the refused watch
            broadcast = self._hub.serving.get(receiver)
            if broadcast is not None and broadcast.next_revision > receiver.progress.revision:
                receiver.notify(receiver.progress)
            if not self._awaited:
                asyncio.get_running_loop().call_soon(self._abort, self._refusal)  # the broadcast is still at work
            return
        receivers = self._receivers.values()
        if self._awaited or not receivers:
            return
        lowest = min((each.progress for each in receivers), key=lambda header: header.revision)
        if lowest.revision and not any(each.is_past(lowest.revision) for each in receivers):
            self._post(WatchResponse(header=lowest, watch_id=NO_ID))
            return
        for each in receivers:
            if each.progress.revision:
                each.notify(each.progress)
