"""The proxy's KV service: namespacing, caching and, optionally, ordered reads whose revision never decreases.

Source: etcd's server/proxy/grpcproxy/kv.go, client/v3/ordering.
"""

from collections.abc import Iterable
from functools import partial
from typing import Final

from google.protobuf.message import DecodeError, Message

from quorate import errors
from quorate.api.decode_errors import unary_error
from quorate.base.protowire import FieldScanner
from quorate.client import methods
from quorate.client.policy import clock_s
from quorate.errors import RpcError
from quorate.proto.rpc_pb2 import (
    DeleteRangeRequest,
    DeleteRangeResponse,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    RangeStreamResponse,
    RequestOp,
    ResponseHeader,
    TxnRequest,
    TxnResponse,
)
from quorate.proxy.cache import Cache, name_of
from quorate.proxy.namespace import Namespace
from quorate.proxy.upstream import Upstream, fields_of, once, token_of, unary_fields_of
from quorate.wire.headers import Field
from quorate.wire.rpc import Router, ServerCall

RANGE: Final = methods.RANGE.path
RANGE_STREAM: Final = methods.RANGE_STREAM.path
PUT: Final = methods.PUT.path
DELETE: Final = methods.DELETE_RANGE.path
TXN: Final = methods.TXN.path
COMPACT: Final = methods.COMPACT.path
AUTH_ENABLE: Final = methods.AUTH_ENABLE.path
NO_GREATER_REVISION: Final = RpcError(
    errors.UNKNOWN, "etcdclient: no cluster members have a revision higher than the previously received revision"
)
NOT_ORDERED: Final = RpcError(errors.UNIMPLEMENTED, "RangeStream is not supported by the gRPC proxy")
_ORDER_ATTEMPTS: Final = 5  # for each endpoint


def parse[M: Message](message: type[M], raw: bytes) -> M:
    """Decode a request. Raises the same RpcError as a member would."""
    try:
        return message.FromString(raw)
    except DecodeError:
        raise unary_error(message, raw) from None


def _revision_of(answer: bytes) -> int:
    """Return the revision in a response's header, without decoding the rest, which may be large."""
    fields = FieldScanner(answer)
    return ResponseHeader.FromString(fields.content()).revision if fields.next() and fields.number == 1 else 0


class KvProxy:
    """Ranges, puts, deletes, transactions and compactions."""

    def __init__(self, upstream: Upstream, namespace: Namespace, ordered: bool) -> None:
        self.cache = Cache()
        self._upstream = upstream
        self._namespace = namespace
        self._ordered = ordered
        self._seen_revision = 0

    def register(self, router: Router) -> None:
        for path, work in (
            (RANGE, self._range),
            (PUT, self._put),
            (DELETE, self._delete),
            (TXN, self._txn),
            (COMPACT, partial(self._forward_and_clear, COMPACT)),
            (AUTH_ENABLE, partial(self._forward_and_clear, AUTH_ENABLE)),
        ):
            router.unary(path.decode(), self._upstream.serve(work))
        stream = self._upstream.forward_stream(RANGE_STREAM, self._enter_stream, self._leave_stream)
        router.stream(RANGE_STREAM.decode(), "server_stream", stream)

    async def _range(self, call: ServerCall, raw: bytes) -> bytes:
        request = parse(RangeRequest, raw)
        if not request.key:
            raise once(errors.EMPTY_KEY)
        name = b"" if token_of(call) else name_of(request)
        if name and request.serializable and (kept := self.cache.get(name)) is not None:
            return kept
        changes, sent_s = self.cache.changes, clock_s()
        outer = RangeRequest()
        outer.CopyFrom(request)
        self._namespace.enter(outer)
        answer = await self._ask(fields_of(call), outer)
        if self._namespace.prefix:
            response = RangeResponse.FromString(answer)
            self._namespace.leave(response)
            answer = response.SerializeToString()
        if name and self.cache.changes == changes:
            self.cache.add(name, request, answer, sent_s)
        return answer

    def _enter_stream(self, raw: bytes) -> bytes:
        if self._ordered:
            raise once(NOT_ORDERED)  # the revision arrives last, after the data has been forwarded
        request = parse(RangeRequest, raw)
        if not request.key:
            raise once(errors.EMPTY_KEY)
        self._namespace.enter(request)
        return request.SerializeToString()

    def _leave_stream(self, raw: bytes) -> bytes:
        if not self._namespace.prefix:
            return raw
        response = RangeStreamResponse.FromString(raw)
        self._namespace.leave(response.range_response)
        return response.SerializeToString()

    async def _ask(self, fields: list[Field], request: RangeRequest) -> bytes:
        """Read a range. With ordering, fail over while members respond with an older revision than one already seen."""
        raw = request.SerializeToString()
        for _ in range(_ORDER_ATTEMPTS * len(self._upstream.channel.targets)):
            link = await self._upstream.link()
            answer = await self._upstream.unary(RANGE, fields, raw, True, request.serializable)
            revision = _revision_of(answer)
            if not self._ordered or revision >= self._seen_revision:
                self._saw(revision)
                return answer
            self._upstream.leave(link)
        raise once(NO_GREATER_REVISION)

    def _saw(self, revision: int) -> None:
        self._seen_revision = max(self._seen_revision, revision)

    async def catch_up(self) -> None:
        """Make one linearizable read, which sets the minimum revision for later reads. Raises RpcError."""
        await self._ask([], RangeRequest(key=self._namespace.key(b"_"), keys_only=True))

    async def _put(self, call: ServerCall, raw: bytes) -> bytes:
        return await self._write(PUT, call, parse(PutRequest, raw), raw, b"", PutResponse)

    async def _delete(self, call: ServerCall, raw: bytes) -> bytes:
        request = parse(DeleteRangeRequest, raw)
        return await self._write(DELETE, call, request, raw, request.range_end, DeleteRangeResponse)

    async def _write(
        self,
        path: bytes,
        call: ServerCall,
        request: PutRequest | DeleteRangeRequest,
        raw: bytes,
        end: bytes,
        answers: type[PutResponse | DeleteRangeResponse],
    ) -> bytes:
        """Forward a write to the range from the request's key to `end`."""
        key, within = request.key, bool(self._namespace.prefix)
        if not key:
            raise once(errors.EMPTY_KEY)
        if within:
            self._namespace.enter(request)
            raw = request.SerializeToString()
        self.cache.invalidate(key, end)
        try:
            answer = await self._upstream.unary(path, unary_fields_of(call), raw, False)
        finally:
            self.cache.invalidate(key, end)
        if not within:
            return answer
        response = answers.FromString(answer)
        self._namespace.leave(response)
        return response.SerializeToString()

    async def _txn(self, call: ServerCall, raw: bytes) -> bytes:
        request = parse(TxnRequest, raw)
        outer = request
        if self._namespace.prefix:
            outer = TxnRequest.FromString(raw)
            self._namespace.enter_txn(outer)
            raw = outer.SerializeToString()
        read = all(op.WhichOneof("request") == "request_range" for op in (*request.success, *request.failure))
        try:
            answer = await self._upstream.unary(TXN, unary_fields_of(call), raw, read)
        except BaseException:  # the cluster may have applied it, or may still
            self._forget(request.success)
            self._forget(request.failure)
            raise
        response = TxnResponse.FromString(answer)
        self._saw(response.header.revision)
        self._namespace.leave_txn(response)
        # The compared keys may have been changed by a write that bypassed this proxy.
        for compare in request.compare:
            self.cache.invalidate(compare.key, compare.range_end)
        self._forget(request.success if response.succeeded else request.failure)
        return response.SerializeToString()

    def _forget(self, ops: Iterable[RequestOp]) -> None:
        for op in ops:
            kind = op.WhichOneof("request")
            if kind == "request_put":
                self.cache.invalidate(op.request_put.key, b"")
            elif kind == "request_delete_range":
                self.cache.invalidate(op.request_delete_range.key, op.request_delete_range.range_end)
            elif kind == "request_txn":
                self._forget(op.request_txn.success)
                self._forget(op.request_txn.failure)

    async def _forward_and_clear(self, path: bytes, call: ServerCall, raw: bytes) -> bytes:
        """Forward a request after which a member may refuse any cached read."""
        answer = await self._upstream.unary(path, unary_fields_of(call), raw, False)
        self.cache.clear()
        return answer
