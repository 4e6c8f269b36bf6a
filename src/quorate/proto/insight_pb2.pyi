from quorate.proto import rpc_pb2 as _rpc_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class SpaceRequest(_message.Message):
    __slots__ = ("prefix", "depth")
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    DEPTH_FIELD_NUMBER: _ClassVar[int]
    prefix: bytes
    depth: int
    def __init__(self, prefix: _Optional[bytes] = ..., depth: _Optional[int] = ...) -> None: ...

class Level(_message.Message):
    __slots__ = ("name", "keys", "size", "largest", "history")
    NAME_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    SIZE_FIELD_NUMBER: _ClassVar[int]
    LARGEST_FIELD_NUMBER: _ClassVar[int]
    HISTORY_FIELD_NUMBER: _ClassVar[int]
    name: bytes
    keys: int
    size: int
    largest: int
    history: int
    def __init__(self, name: _Optional[bytes] = ..., keys: _Optional[int] = ..., size: _Optional[int] = ..., largest: _Optional[int] = ..., history: _Optional[int] = ...) -> None: ...

class SpaceResponse(_message.Message):
    __slots__ = ("header", "levels")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    LEVELS_FIELD_NUMBER: _ClassVar[int]
    header: _rpc_pb2.ResponseHeader
    levels: _containers.RepeatedCompositeFieldContainer[Level]
    def __init__(self, header: _Optional[_Union[_rpc_pb2.ResponseHeader, _Mapping]] = ..., levels: _Optional[_Iterable[_Union[Level, _Mapping]]] = ...) -> None: ...

class RevisionAtRequest(_message.Message):
    __slots__ = ("unix_nanos",)
    UNIX_NANOS_FIELD_NUMBER: _ClassVar[int]
    unix_nanos: int
    def __init__(self, unix_nanos: _Optional[int] = ...) -> None: ...

class RevisionAtResponse(_message.Message):
    __slots__ = ("header", "revision", "noted_nanos", "now_nanos")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    NOTED_NANOS_FIELD_NUMBER: _ClassVar[int]
    NOW_NANOS_FIELD_NUMBER: _ClassVar[int]
    header: _rpc_pb2.ResponseHeader
    revision: int
    noted_nanos: int
    now_nanos: int
    def __init__(self, header: _Optional[_Union[_rpc_pb2.ResponseHeader, _Mapping]] = ..., revision: _Optional[int] = ..., noted_nanos: _Optional[int] = ..., now_nanos: _Optional[int] = ...) -> None: ...

class TimesOfRequest(_message.Message):
    __slots__ = ("revisions",)
    REVISIONS_FIELD_NUMBER: _ClassVar[int]
    revisions: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, revisions: _Optional[_Iterable[int]] = ...) -> None: ...

class TimesOfResponse(_message.Message):
    __slots__ = ("header", "unix_nanos", "now_nanos")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    UNIX_NANOS_FIELD_NUMBER: _ClassVar[int]
    NOW_NANOS_FIELD_NUMBER: _ClassVar[int]
    header: _rpc_pb2.ResponseHeader
    unix_nanos: _containers.RepeatedScalarFieldContainer[int]
    now_nanos: int
    def __init__(self, header: _Optional[_Union[_rpc_pb2.ResponseHeader, _Mapping]] = ..., unix_nanos: _Optional[_Iterable[int]] = ..., now_nanos: _Optional[int] = ...) -> None: ...

class HistoryRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class HistoryResponse(_message.Message):
    __slots__ = ("header", "id", "foreign_members")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    FOREIGN_MEMBERS_FIELD_NUMBER: _ClassVar[int]
    header: _rpc_pb2.ResponseHeader
    id: str
    foreign_members: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, header: _Optional[_Union[_rpc_pb2.ResponseHeader, _Mapping]] = ..., id: _Optional[str] = ..., foreign_members: _Optional[_Iterable[int]] = ...) -> None: ...
