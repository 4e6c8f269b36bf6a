"""Logs "request stats" for calls slower than --warning-unary-request-duration, or for all at level debug.

    {"msg":"request stats","start time":...,"time spent":"310ms","remote":"127.0.0.1:4000",
     "response type":"/etcdserverpb.KV/Put","request count":1,"request size":9,"response count":0,"response size":28,
     "request content":"key:\\"a\\" value_size:3"}

Only unary calls and RangeStream are logged. Counts and sizes are -1 for methods outside the KV service. Warnings are
sampled before the request and the response are parsed.

Source: etcd's server/etcdserver/api/v3rpc/interceptor.go.
"""

from typing import Final

from google.protobuf.message import DecodeError, Message

from quorate.base.gotext import format_duration
from quorate.base.protowire import FieldScanner
from quorate.interfaces import Log, Loop, Moment
from quorate.proto import rpc_pb2 as pb
from quorate.server.logs.prototext import Loggable
from quorate.server.logs.sampling import Sampler
from quorate.wire.rpc import CallObserver, Method, ServerCall

_CALLER: Final = "v3rpc/interceptor.go"

# For each method: request type, response type, and the response field at which parsing can stop (0: parse it all).
_MESSAGES: Final[dict[bytes, tuple[type[Message], type[Message], int]]] = {
    b"/etcdserverpb.KV/Range": (pb.RangeRequest, pb.RangeResponse, 0),
    b"/etcdserverpb.KV/RangeStream": (pb.RangeRequest, pb.RangeResponse, 0),
    b"/etcdserverpb.KV/Put": (pb.PutRequest, pb.PutResponse, 0),
    b"/etcdserverpb.KV/DeleteRange": (
        pb.DeleteRangeRequest,
        pb.DeleteRangeResponse,
        pb.DeleteRangeResponse.PREV_KVS_FIELD_NUMBER,
    ),
    b"/etcdserverpb.KV/Txn": (pb.TxnRequest, pb.TxnResponse, pb.TxnResponse.RESPONSES_FIELD_NUMBER),
}


class CallStats(CallObserver):
    """Writes the line. With `debug`, it is written at level debug."""

    def __init__(self, loop: Loop, log: Log, debug: bool) -> None:
        self._loop = loop
        self._log = log
        self._debug = debug
        self._sampler = Sampler()
        self._part = loop.supervisor.part("diagnostics")

    def slow(self, call: ServerCall, method: Method, request: bytes, response: bytes | None, took_ns: int) -> None:
        if self._part.running:
            try:
                self._write(call, method, request, response, took_ns)
            except Exception as error:
                self._part.fail(error)

    def _write(self, call: ServerCall, method: Method, request: bytes, response: bytes | None, took_ns: int) -> None:
        if method.unary is None and method.path not in _MESSAGES:
            return
        if not self._debug and not self._sampler.accepts(call.arrived_ns + took_ns, took_ns):
            return
        in_parts = response is not None and (not response or method.unary is None)
        fields: dict[str, object] = {
            "start time": Moment(self._loop.time_ns() - took_ns),
            "time spent": format_duration(took_ns),
            "remote": call.peer(),
            "response type": method.path.decode(),
            **count(method.path, request, call.summary if in_parts else response),
        }
        if method.path in _MESSAGES:
            fields["response size"] = call.sent_bytes
        if self._debug:
            self._log.debug(_CALLER, "request stats", **fields)
        else:
            self._log.warn(_CALLER, "request stats", **fields)


def _without_list(response: bytes, number: int) -> bytes:
    """Return the fields before the first one with this number. Fields are in ascending order."""
    fields = FieldScanner(response)
    while number and fields.next():
        if fields.number >= number:
            return response[: fields.tag_at]
    return response


def count(path: bytes, request: bytes, response: bytes | None) -> dict[str, object]:
    """Return the log fields for a request and its response, with -1 for unknown values.

    `response` is None if the call failed. etcd treats that as an empty response.
    """
    types = _MESSAGES.get(path)
    if types is None:
        return _numbers(-1, -1, -1, -1, "")
    if response is None and types[0] is pb.TxnRequest:
        return _numbers(0, 0, 0, 0, "")
    try:
        asked = types[0].FromString(request)
        answered = types[1].FromString(_without_list(response or b"", types[2]))
    except DecodeError, ValueError:
        return _numbers(-1, -1, -1, -1, "")
    requests, request_size, responses = 0, len(request), 0
    if isinstance(answered, pb.RangeResponse):
        responses = answered.count
    elif isinstance(answered, pb.PutResponse):
        requests = 1
    elif isinstance(answered, pb.DeleteRangeResponse):
        responses = answered.deleted
    elif isinstance(asked, pb.TxnRequest) and isinstance(answered, pb.TxnResponse):
        ran = asked.success if answered.succeeded else asked.failure
        requests = len(ran)
        request_size = sum([one.ByteSize() for one in ran])
    return _numbers(requests, request_size, responses, len(response or b""), Loggable(asked))


def _numbers(
    requests: int, request_size: int, responses: int, response_size: int, content: Loggable | str
) -> dict[str, object]:
    return {
        "request count": requests,
        "request size": request_size,
        "response count": responses,
        "response size": response_size,
        "request content": content,
    }
