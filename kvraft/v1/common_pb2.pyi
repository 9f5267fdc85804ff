import datetime

from google.protobuf import duration_pb2 as _duration_pb2
from google.protobuf import field_mask_pb2 as _field_mask_pb2
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Consistency(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CONSISTENCY_UNSPECIFIED: _ClassVar[Consistency]
    CONSISTENCY_LINEARIZABLE: _ClassVar[Consistency]
    CONSISTENCY_AT_LEAST: _ClassVar[Consistency]
    CONSISTENCY_STALE: _ClassVar[Consistency]

class PresenceVisibility(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    PRESENCE_VISIBILITY_UNSPECIFIED: _ClassVar[PresenceVisibility]
    PRESENCE_VISIBILITY_EVERYONE: _ClassVar[PresenceVisibility]
    PRESENCE_VISIBILITY_CONTACTS: _ClassVar[PresenceVisibility]
    PRESENCE_VISIBILITY_NOBODY: _ClassVar[PresenceVisibility]
CONSISTENCY_UNSPECIFIED: Consistency
CONSISTENCY_LINEARIZABLE: Consistency
CONSISTENCY_AT_LEAST: Consistency
CONSISTENCY_STALE: Consistency
PRESENCE_VISIBILITY_UNSPECIFIED: PresenceVisibility
PRESENCE_VISIBILITY_EVERYONE: PresenceVisibility
PRESENCE_VISIBILITY_CONTACTS: PresenceVisibility
PRESENCE_VISIBILITY_NOBODY: PresenceVisibility

class ResponseHeader(_message.Message):
    __slots__ = ("cluster_id", "member_id", "leader_id", "term", "revision")
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    LEADER_ID_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    cluster_id: int
    member_id: int
    leader_id: int
    term: int
    revision: int
    def __init__(self, cluster_id: _Optional[int] = ..., member_id: _Optional[int] = ..., leader_id: _Optional[int] = ..., term: _Optional[int] = ..., revision: _Optional[int] = ...) -> None: ...

class RequestId(_message.Message):
    __slots__ = ("client_id", "sequence", "first_unacknowledged", "idempotency_key")
    CLIENT_ID_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    FIRST_UNACKNOWLEDGED_FIELD_NUMBER: _ClassVar[int]
    IDEMPOTENCY_KEY_FIELD_NUMBER: _ClassVar[int]
    client_id: int
    sequence: int
    first_unacknowledged: int
    idempotency_key: bytes
    def __init__(self, client_id: _Optional[int] = ..., sequence: _Optional[int] = ..., first_unacknowledged: _Optional[int] = ..., idempotency_key: _Optional[bytes] = ...) -> None: ...

class Retention(_message.Message):
    __slots__ = ("max_age", "max_messages")
    MAX_AGE_FIELD_NUMBER: _ClassVar[int]
    MAX_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    max_age: _duration_pb2.Duration
    max_messages: int
    def __init__(self, max_age: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., max_messages: _Optional[int] = ...) -> None: ...

class UserSettings(_message.Message):
    __slots__ = ("history_retention", "presence_visibility")
    HISTORY_RETENTION_FIELD_NUMBER: _ClassVar[int]
    PRESENCE_VISIBILITY_FIELD_NUMBER: _ClassVar[int]
    history_retention: Retention
    presence_visibility: PresenceVisibility
    def __init__(self, history_retention: _Optional[_Union[Retention, _Mapping]] = ..., presence_visibility: _Optional[_Union[PresenceVisibility, str]] = ...) -> None: ...

class UpdateUserSettingsRequest(_message.Message):
    __slots__ = ("user_id", "settings", "update_mask", "request_id")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    UPDATE_MASK_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    settings: UserSettings
    update_mask: _field_mask_pb2.FieldMask
    request_id: RequestId
    def __init__(self, user_id: _Optional[str] = ..., settings: _Optional[_Union[UserSettings, _Mapping]] = ..., update_mask: _Optional[_Union[_field_mask_pb2.FieldMask, _Mapping]] = ..., request_id: _Optional[_Union[RequestId, _Mapping]] = ...) -> None: ...

class UpdateUserSettingsResponse(_message.Message):
    __slots__ = ("header", "settings")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    header: ResponseHeader
    settings: UserSettings
    def __init__(self, header: _Optional[_Union[ResponseHeader, _Mapping]] = ..., settings: _Optional[_Union[UserSettings, _Mapping]] = ...) -> None: ...
