from kvraft.v1 import message_pb2 as _message_pb2
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class QueueRow(_message.Message):
    __slots__ = ("next_seq", "ack_floor", "live", "live_bytes", "acked", "expired", "collapsed", "dead", "purged", "scheduled", "scheduled_bytes", "dead_letters", "due_ms", "suspect_seq", "attempts", "default_from_seq")
    NEXT_SEQ_FIELD_NUMBER: _ClassVar[int]
    ACK_FLOOR_FIELD_NUMBER: _ClassVar[int]
    LIVE_FIELD_NUMBER: _ClassVar[int]
    LIVE_BYTES_FIELD_NUMBER: _ClassVar[int]
    ACKED_FIELD_NUMBER: _ClassVar[int]
    EXPIRED_FIELD_NUMBER: _ClassVar[int]
    COLLAPSED_FIELD_NUMBER: _ClassVar[int]
    DEAD_FIELD_NUMBER: _ClassVar[int]
    PURGED_FIELD_NUMBER: _ClassVar[int]
    SCHEDULED_FIELD_NUMBER: _ClassVar[int]
    SCHEDULED_BYTES_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    DUE_MS_FIELD_NUMBER: _ClassVar[int]
    SUSPECT_SEQ_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    DEFAULT_FROM_SEQ_FIELD_NUMBER: _ClassVar[int]
    next_seq: int
    ack_floor: int
    live: int
    live_bytes: int
    acked: int
    expired: int
    collapsed: int
    dead: int
    purged: int
    scheduled: int
    scheduled_bytes: int
    dead_letters: int
    due_ms: int
    suspect_seq: int
    attempts: int
    default_from_seq: int
    def __init__(self, next_seq: _Optional[int] = ..., ack_floor: _Optional[int] = ..., live: _Optional[int] = ..., live_bytes: _Optional[int] = ..., acked: _Optional[int] = ..., expired: _Optional[int] = ..., collapsed: _Optional[int] = ..., dead: _Optional[int] = ..., purged: _Optional[int] = ..., scheduled: _Optional[int] = ..., scheduled_bytes: _Optional[int] = ..., dead_letters: _Optional[int] = ..., due_ms: _Optional[int] = ..., suspect_seq: _Optional[int] = ..., attempts: _Optional[int] = ..., default_from_seq: _Optional[int] = ...) -> None: ...

class EntryRow(_message.Message):
    __slots__ = ("message", "body_id", "body_owner", "size_bytes", "expire_ms", "accept_ms", "revision", "collapse_key", "reason", "attempts", "dead_ms", "own_expiry", "request_receipt")
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    BODY_ID_FIELD_NUMBER: _ClassVar[int]
    BODY_OWNER_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    EXPIRE_MS_FIELD_NUMBER: _ClassVar[int]
    ACCEPT_MS_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    COLLAPSE_KEY_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    DEAD_MS_FIELD_NUMBER: _ClassVar[int]
    OWN_EXPIRY_FIELD_NUMBER: _ClassVar[int]
    REQUEST_RECEIPT_FIELD_NUMBER: _ClassVar[int]
    message: _message_pb2.Message
    body_id: int
    body_owner: str
    size_bytes: int
    expire_ms: int
    accept_ms: int
    revision: int
    collapse_key: str
    reason: str
    attempts: int
    dead_ms: int
    own_expiry: bool
    request_receipt: bool
    def __init__(self, message: _Optional[_Union[_message_pb2.Message, _Mapping]] = ..., body_id: _Optional[int] = ..., body_owner: _Optional[str] = ..., size_bytes: _Optional[int] = ..., expire_ms: _Optional[int] = ..., accept_ms: _Optional[int] = ..., revision: _Optional[int] = ..., collapse_key: _Optional[str] = ..., reason: _Optional[str] = ..., attempts: _Optional[int] = ..., dead_ms: _Optional[int] = ..., own_expiry: _Optional[bool] = ..., request_receipt: _Optional[bool] = ...) -> None: ...
