from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Optional as _Optional

DESCRIPTOR: _descriptor.FileDescriptor

class Poll(_message.Message):
    __slots__ = ("cluster_id", "member_id", "term", "ticket")
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    TICKET_FIELD_NUMBER: _ClassVar[int]
    cluster_id: int
    member_id: int
    term: int
    ticket: int
    def __init__(self, cluster_id: _Optional[int] = ..., member_id: _Optional[int] = ..., term: _Optional[int] = ..., ticket: _Optional[int] = ...) -> None: ...

class MemberReport(_message.Message):
    __slots__ = ("member_id", "enabled", "ticket", "applied_index", "size", "in_use", "quota", "refused_cost", "disk_free", "compact_revision", "compacting", "deleted", "defragmenting", "finished_ticket", "error")
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    ENABLED_FIELD_NUMBER: _ClassVar[int]
    TICKET_FIELD_NUMBER: _ClassVar[int]
    APPLIED_INDEX_FIELD_NUMBER: _ClassVar[int]
    SIZE_FIELD_NUMBER: _ClassVar[int]
    IN_USE_FIELD_NUMBER: _ClassVar[int]
    QUOTA_FIELD_NUMBER: _ClassVar[int]
    REFUSED_COST_FIELD_NUMBER: _ClassVar[int]
    DISK_FREE_FIELD_NUMBER: _ClassVar[int]
    COMPACT_REVISION_FIELD_NUMBER: _ClassVar[int]
    COMPACTING_FIELD_NUMBER: _ClassVar[int]
    DELETED_FIELD_NUMBER: _ClassVar[int]
    DEFRAGMENTING_FIELD_NUMBER: _ClassVar[int]
    FINISHED_TICKET_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    member_id: int
    enabled: bool
    ticket: int
    applied_index: int
    size: int
    in_use: int
    quota: int
    refused_cost: int
    disk_free: int
    compact_revision: int
    compacting: bool
    deleted: int
    defragmenting: bool
    finished_ticket: int
    error: str
    def __init__(self, member_id: _Optional[int] = ..., enabled: _Optional[bool] = ..., ticket: _Optional[int] = ..., applied_index: _Optional[int] = ..., size: _Optional[int] = ..., in_use: _Optional[int] = ..., quota: _Optional[int] = ..., refused_cost: _Optional[int] = ..., disk_free: _Optional[int] = ..., compact_revision: _Optional[int] = ..., compacting: _Optional[bool] = ..., deleted: _Optional[int] = ..., defragmenting: _Optional[bool] = ..., finished_ticket: _Optional[int] = ..., error: _Optional[str] = ...) -> None: ...
