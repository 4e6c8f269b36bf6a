from quorate.proto import rpc_pb2 as _rpc_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class AutopilotStatusRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class AutopilotAction(_message.Message):
    __slots__ = ("unix_nanos", "action", "member_id", "reason", "outcome", "detail")
    UNIX_NANOS_FIELD_NUMBER: _ClassVar[int]
    ACTION_FIELD_NUMBER: _ClassVar[int]
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    DETAIL_FIELD_NUMBER: _ClassVar[int]
    unix_nanos: int
    action: str
    member_id: int
    reason: str
    outcome: str
    detail: str
    def __init__(self, unix_nanos: _Optional[int] = ..., action: _Optional[str] = ..., member_id: _Optional[int] = ..., reason: _Optional[str] = ..., outcome: _Optional[str] = ..., detail: _Optional[str] = ...) -> None: ...

class AutopilotWarning(_message.Message):
    __slots__ = ("unix_nanos", "kind", "member_id", "text")
    UNIX_NANOS_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    unix_nanos: int
    kind: str
    member_id: int
    text: str
    def __init__(self, unix_nanos: _Optional[int] = ..., kind: _Optional[str] = ..., member_id: _Optional[int] = ..., text: _Optional[str] = ...) -> None: ...

class AutopilotStatusResponse(_message.Message):
    __slots__ = ("header", "enabled", "actions", "warnings")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    ENABLED_FIELD_NUMBER: _ClassVar[int]
    ACTIONS_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    header: _rpc_pb2.ResponseHeader
    enabled: bool
    actions: _containers.RepeatedCompositeFieldContainer[AutopilotAction]
    warnings: _containers.RepeatedCompositeFieldContainer[AutopilotWarning]
    def __init__(self, header: _Optional[_Union[_rpc_pb2.ResponseHeader, _Mapping]] = ..., enabled: _Optional[bool] = ..., actions: _Optional[_Iterable[_Union[AutopilotAction, _Mapping]]] = ..., warnings: _Optional[_Iterable[_Union[AutopilotWarning, _Mapping]]] = ...) -> None: ...
