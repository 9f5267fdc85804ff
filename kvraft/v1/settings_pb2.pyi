from google.protobuf import field_mask_pb2 as _field_mask_pb2
from kvraft.v1 import common_pb2 as _common_pb2
from kvraft.v1 import operation_pb2 as _operation_pb2
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class PresenceVisibility(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    PRESENCE_VISIBILITY_UNSPECIFIED: _ClassVar[PresenceVisibility]
    PRESENCE_VISIBILITY_EVERYONE: _ClassVar[PresenceVisibility]
    PRESENCE_VISIBILITY_CONTACTS: _ClassVar[PresenceVisibility]
    PRESENCE_VISIBILITY_NOBODY: _ClassVar[PresenceVisibility]
PRESENCE_VISIBILITY_UNSPECIFIED: PresenceVisibility
PRESENCE_VISIBILITY_EVERYONE: PresenceVisibility
PRESENCE_VISIBILITY_CONTACTS: PresenceVisibility
PRESENCE_VISIBILITY_NOBODY: PresenceVisibility

class UserSettings(_message.Message):
    __slots__ = ("history_retention", "presence_visibility")
    HISTORY_RETENTION_FIELD_NUMBER: _ClassVar[int]
    PRESENCE_VISIBILITY_FIELD_NUMBER: _ClassVar[int]
    history_retention: _common_pb2.Retention
    presence_visibility: PresenceVisibility
    def __init__(self, history_retention: _Optional[_Union[_common_pb2.Retention, _Mapping]] = ..., presence_visibility: _Optional[_Union[PresenceVisibility, str]] = ...) -> None: ...

class GetUserSettingsRequest(_message.Message):
    __slots__ = ("user_id", "consistency", "min_revision")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    MIN_REVISION_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    consistency: _common_pb2.Consistency
    min_revision: int
    def __init__(self, user_id: _Optional[str] = ..., consistency: _Optional[_Union[_common_pb2.Consistency, str]] = ..., min_revision: _Optional[int] = ...) -> None: ...

class GetUserSettingsResponse(_message.Message):
    __slots__ = ("header", "settings")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    settings: UserSettings
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., settings: _Optional[_Union[UserSettings, _Mapping]] = ...) -> None: ...

class UpdateUserSettingsRequest(_message.Message):
    __slots__ = ("user_id", "settings", "update_mask", "request_id")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    UPDATE_MASK_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    settings: UserSettings
    update_mask: _field_mask_pb2.FieldMask
    request_id: _common_pb2.RequestId
    def __init__(self, user_id: _Optional[str] = ..., settings: _Optional[_Union[UserSettings, _Mapping]] = ..., update_mask: _Optional[_Union[_field_mask_pb2.FieldMask, _Mapping]] = ..., request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ...) -> None: ...

class UpdateUserSettingsResponse(_message.Message):
    __slots__ = ("header", "settings")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    settings: UserSettings
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., settings: _Optional[_Union[UserSettings, _Mapping]] = ...) -> None: ...
