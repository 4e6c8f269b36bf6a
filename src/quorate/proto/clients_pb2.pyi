from quorate.proto import rpc_pb2 as _rpc_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ClientsRequest(_message.Message):
    __slots__ = ("order", "limit")
    class Order(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        SENT: _ClassVar[ClientsRequest.Order]
        RECEIVED: _ClassVar[ClientsRequest.Order]
        REQUESTS: _ClassVar[ClientsRequest.Order]
        WATCHES: _ClassVar[ClientsRequest.Order]
        BACKLOG: _ClassVar[ClientsRequest.Order]
        LISTS: _ClassVar[ClientsRequest.Order]
        ADMISSION: _ClassVar[ClientsRequest.Order]
    SENT: ClientsRequest.Order
    RECEIVED: ClientsRequest.Order
    REQUESTS: ClientsRequest.Order
    WATCHES: ClientsRequest.Order
    BACKLOG: ClientsRequest.Order
    LISTS: ClientsRequest.Order
    ADMISSION: ClientsRequest.Order
    ORDER_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    order: ClientsRequest.Order
    limit: int
    def __init__(self, order: _Optional[_Union[ClientsRequest.Order, str]] = ..., limit: _Optional[int] = ...) -> None: ...

class ListedRange(_message.Message):
    __slots__ = ("key", "range_end", "count", "size")
    KEY_FIELD_NUMBER: _ClassVar[int]
    RANGE_END_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    SIZE_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    range_end: bytes
    count: int
    size: int
    def __init__(self, key: _Optional[bytes] = ..., range_end: _Optional[bytes] = ..., count: _Optional[int] = ..., size: _Optional[int] = ...) -> None: ...

class ClientActivity(_message.Message):
    __slots__ = ("address", "user", "common_name", "protocol", "closed", "age_nanos", "requests", "received_bytes", "sent_bytes", "request_rate", "received_rate", "sent_rate", "watches", "backlog_bytes", "lag_revisions", "stalled_nanos", "watch_key", "watch_range_end", "lists", "waiting_writes", "delayed_write_rate", "mean_admission_nanos")
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    COMMON_NAME_FIELD_NUMBER: _ClassVar[int]
    PROTOCOL_FIELD_NUMBER: _ClassVar[int]
    CLOSED_FIELD_NUMBER: _ClassVar[int]
    AGE_NANOS_FIELD_NUMBER: _ClassVar[int]
    REQUESTS_FIELD_NUMBER: _ClassVar[int]
    RECEIVED_BYTES_FIELD_NUMBER: _ClassVar[int]
    SENT_BYTES_FIELD_NUMBER: _ClassVar[int]
    REQUEST_RATE_FIELD_NUMBER: _ClassVar[int]
    RECEIVED_RATE_FIELD_NUMBER: _ClassVar[int]
    SENT_RATE_FIELD_NUMBER: _ClassVar[int]
    WATCHES_FIELD_NUMBER: _ClassVar[int]
    BACKLOG_BYTES_FIELD_NUMBER: _ClassVar[int]
    LAG_REVISIONS_FIELD_NUMBER: _ClassVar[int]
    STALLED_NANOS_FIELD_NUMBER: _ClassVar[int]
    WATCH_KEY_FIELD_NUMBER: _ClassVar[int]
    WATCH_RANGE_END_FIELD_NUMBER: _ClassVar[int]
    LISTS_FIELD_NUMBER: _ClassVar[int]
    WAITING_WRITES_FIELD_NUMBER: _ClassVar[int]
    DELAYED_WRITE_RATE_FIELD_NUMBER: _ClassVar[int]
    MEAN_ADMISSION_NANOS_FIELD_NUMBER: _ClassVar[int]
    address: str
    user: str
    common_name: str
    protocol: str
    closed: int
    age_nanos: int
    requests: int
    received_bytes: int
    sent_bytes: int
    request_rate: float
    received_rate: float
    sent_rate: float
    watches: int
    backlog_bytes: int
    lag_revisions: int
    stalled_nanos: int
    watch_key: bytes
    watch_range_end: bytes
    lists: _containers.RepeatedCompositeFieldContainer[ListedRange]
    waiting_writes: int
    delayed_write_rate: float
    mean_admission_nanos: int
    def __init__(self, address: _Optional[str] = ..., user: _Optional[str] = ..., common_name: _Optional[str] = ..., protocol: _Optional[str] = ..., closed: _Optional[int] = ..., age_nanos: _Optional[int] = ..., requests: _Optional[int] = ..., received_bytes: _Optional[int] = ..., sent_bytes: _Optional[int] = ..., request_rate: _Optional[float] = ..., received_rate: _Optional[float] = ..., sent_rate: _Optional[float] = ..., watches: _Optional[int] = ..., backlog_bytes: _Optional[int] = ..., lag_revisions: _Optional[int] = ..., stalled_nanos: _Optional[int] = ..., watch_key: _Optional[bytes] = ..., watch_range_end: _Optional[bytes] = ..., lists: _Optional[_Iterable[_Union[ListedRange, _Mapping]]] = ..., waiting_writes: _Optional[int] = ..., delayed_write_rate: _Optional[float] = ..., mean_admission_nanos: _Optional[int] = ...) -> None: ...

class LimitAction(_message.Message):
    __slots__ = ("limit", "action", "count", "age_nanos", "last_client", "remedy")
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    ACTION_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    AGE_NANOS_FIELD_NUMBER: _ClassVar[int]
    LAST_CLIENT_FIELD_NUMBER: _ClassVar[int]
    REMEDY_FIELD_NUMBER: _ClassVar[int]
    limit: str
    action: str
    count: int
    age_nanos: int
    last_client: str
    remedy: str
    def __init__(self, limit: _Optional[str] = ..., action: _Optional[str] = ..., count: _Optional[int] = ..., age_nanos: _Optional[int] = ..., last_client: _Optional[str] = ..., remedy: _Optional[str] = ...) -> None: ...

class ClientsResponse(_message.Message):
    __slots__ = ("header", "clients", "connections", "omitted", "limit_actions")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    CLIENTS_FIELD_NUMBER: _ClassVar[int]
    CONNECTIONS_FIELD_NUMBER: _ClassVar[int]
    OMITTED_FIELD_NUMBER: _ClassVar[int]
    LIMIT_ACTIONS_FIELD_NUMBER: _ClassVar[int]
    header: _rpc_pb2.ResponseHeader
    clients: _containers.RepeatedCompositeFieldContainer[ClientActivity]
    connections: int
    omitted: int
    limit_actions: _containers.RepeatedCompositeFieldContainer[LimitAction]
    def __init__(self, header: _Optional[_Union[_rpc_pb2.ResponseHeader, _Mapping]] = ..., clients: _Optional[_Iterable[_Union[ClientActivity, _Mapping]]] = ..., connections: _Optional[int] = ..., omitted: _Optional[int] = ..., limit_actions: _Optional[_Iterable[_Union[LimitAction, _Mapping]]] = ...) -> None: ...

class SlowRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class SlowCall(_message.Message):
    __slots__ = ("start_unix_nanos", "address", "user", "common_name", "method", "key", "range_end", "request_bytes", "response_bytes", "outcome", "total_nanos", "queue_nanos", "consensus_nanos", "fsync_nanos", "apply_nanos", "send_nanos", "admission_nanos")
    START_UNIX_NANOS_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    COMMON_NAME_FIELD_NUMBER: _ClassVar[int]
    METHOD_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    RANGE_END_FIELD_NUMBER: _ClassVar[int]
    REQUEST_BYTES_FIELD_NUMBER: _ClassVar[int]
    RESPONSE_BYTES_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    TOTAL_NANOS_FIELD_NUMBER: _ClassVar[int]
    QUEUE_NANOS_FIELD_NUMBER: _ClassVar[int]
    CONSENSUS_NANOS_FIELD_NUMBER: _ClassVar[int]
    FSYNC_NANOS_FIELD_NUMBER: _ClassVar[int]
    APPLY_NANOS_FIELD_NUMBER: _ClassVar[int]
    SEND_NANOS_FIELD_NUMBER: _ClassVar[int]
    ADMISSION_NANOS_FIELD_NUMBER: _ClassVar[int]
    start_unix_nanos: int
    address: str
    user: str
    common_name: str
    method: str
    key: bytes
    range_end: bytes
    request_bytes: int
    response_bytes: int
    outcome: str
    total_nanos: int
    queue_nanos: int
    consensus_nanos: int
    fsync_nanos: int
    apply_nanos: int
    send_nanos: int
    admission_nanos: int
    def __init__(self, start_unix_nanos: _Optional[int] = ..., address: _Optional[str] = ..., user: _Optional[str] = ..., common_name: _Optional[str] = ..., method: _Optional[str] = ..., key: _Optional[bytes] = ..., range_end: _Optional[bytes] = ..., request_bytes: _Optional[int] = ..., response_bytes: _Optional[int] = ..., outcome: _Optional[str] = ..., total_nanos: _Optional[int] = ..., queue_nanos: _Optional[int] = ..., consensus_nanos: _Optional[int] = ..., fsync_nanos: _Optional[int] = ..., apply_nanos: _Optional[int] = ..., send_nanos: _Optional[int] = ..., admission_nanos: _Optional[int] = ...) -> None: ...

class SlowResponse(_message.Message):
    __slots__ = ("header", "calls", "threshold_nanos", "total")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    CALLS_FIELD_NUMBER: _ClassVar[int]
    THRESHOLD_NANOS_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    header: _rpc_pb2.ResponseHeader
    calls: _containers.RepeatedCompositeFieldContainer[SlowCall]
    threshold_nanos: int
    total: int
    def __init__(self, header: _Optional[_Union[_rpc_pb2.ResponseHeader, _Mapping]] = ..., calls: _Optional[_Iterable[_Union[SlowCall, _Mapping]]] = ..., threshold_nanos: _Optional[int] = ..., total: _Optional[int] = ...) -> None: ...
