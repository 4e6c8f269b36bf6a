from quorate.proto import rpc_pb2 as _rpc_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class AuditSearchRequest(_message.Message):
    __slots__ = ("key", "range_end", "user", "method", "limit", "cursor")
    KEY_FIELD_NUMBER: _ClassVar[int]
    RANGE_END_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    METHOD_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    range_end: bytes
    user: str
    method: str
    limit: int
    cursor: str
    def __init__(self, key: _Optional[bytes] = ..., range_end: _Optional[bytes] = ..., user: _Optional[str] = ..., method: _Optional[str] = ..., limit: _Optional[int] = ..., cursor: _Optional[str] = ...) -> None: ...

class AuditRecord(_message.Message):
    __slots__ = ("unix_nanos", "revision", "user", "cert", "client", "member", "method", "op", "key", "range_end", "deleted", "lease", "target", "outcome", "error", "term", "index", "part", "local", "truncated", "history", "cursor", "count")
    UNIX_NANOS_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    CERT_FIELD_NUMBER: _ClassVar[int]
    CLIENT_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    METHOD_FIELD_NUMBER: _ClassVar[int]
    OP_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    RANGE_END_FIELD_NUMBER: _ClassVar[int]
    DELETED_FIELD_NUMBER: _ClassVar[int]
    LEASE_FIELD_NUMBER: _ClassVar[int]
    TARGET_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    PART_FIELD_NUMBER: _ClassVar[int]
    LOCAL_FIELD_NUMBER: _ClassVar[int]
    TRUNCATED_FIELD_NUMBER: _ClassVar[int]
    HISTORY_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    unix_nanos: int
    revision: int
    user: str
    cert: str
    client: str
    member: str
    method: str
    op: str
    key: bytes
    range_end: bytes
    deleted: int
    lease: str
    target: str
    outcome: str
    error: str
    term: int
    index: int
    part: int
    local: bool
    truncated: bool
    history: int
    cursor: str
    count: int
    def __init__(self, unix_nanos: _Optional[int] = ..., revision: _Optional[int] = ..., user: _Optional[str] = ..., cert: _Optional[str] = ..., client: _Optional[str] = ..., member: _Optional[str] = ..., method: _Optional[str] = ..., op: _Optional[str] = ..., key: _Optional[bytes] = ..., range_end: _Optional[bytes] = ..., deleted: _Optional[int] = ..., lease: _Optional[str] = ..., target: _Optional[str] = ..., outcome: _Optional[str] = ..., error: _Optional[str] = ..., term: _Optional[int] = ..., index: _Optional[int] = ..., part: _Optional[int] = ..., local: _Optional[bool] = ..., truncated: _Optional[bool] = ..., history: _Optional[int] = ..., cursor: _Optional[str] = ..., count: _Optional[int] = ...) -> None: ...

class AuditGap(_message.Message):
    __slots__ = ("first_revision", "last_revision", "reason")
    FIRST_REVISION_FIELD_NUMBER: _ClassVar[int]
    LAST_REVISION_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    first_revision: int
    last_revision: int
    reason: str
    def __init__(self, first_revision: _Optional[int] = ..., last_revision: _Optional[int] = ..., reason: _Optional[str] = ...) -> None: ...

class AuditSearchResponse(_message.Message):
    __slots__ = ("header", "enabled", "has_rules", "records", "gaps", "cursor")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    ENABLED_FIELD_NUMBER: _ClassVar[int]
    HAS_RULES_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    GAPS_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    header: _rpc_pb2.ResponseHeader
    enabled: bool
    has_rules: bool
    records: _containers.RepeatedCompositeFieldContainer[AuditRecord]
    gaps: _containers.RepeatedCompositeFieldContainer[AuditGap]
    cursor: str
    def __init__(self, header: _Optional[_Union[_rpc_pb2.ResponseHeader, _Mapping]] = ..., enabled: _Optional[bool] = ..., has_rules: _Optional[bool] = ..., records: _Optional[_Iterable[_Union[AuditRecord, _Mapping]]] = ..., gaps: _Optional[_Iterable[_Union[AuditGap, _Mapping]]] = ..., cursor: _Optional[str] = ...) -> None: ...

class AuditOrigin(_message.Message):
    __slots__ = ("member", "client", "cert", "internal")
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    CLIENT_FIELD_NUMBER: _ClassVar[int]
    CERT_FIELD_NUMBER: _ClassVar[int]
    INTERNAL_FIELD_NUMBER: _ClassVar[int]
    member: int
    client: bytes
    cert: bytes
    internal: bool
    def __init__(self, member: _Optional[int] = ..., client: _Optional[bytes] = ..., cert: _Optional[bytes] = ..., internal: _Optional[bool] = ...) -> None: ...
