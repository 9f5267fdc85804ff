from kvraft.v1 import common_pb2 as _common_pb2
from kvraft.v1 import operation_pb2 as _operation_pb2
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union
from kvraft.v1.common_pb2 import ResponseHeader as ResponseHeader
from kvraft.v1.common_pb2 import RequestId as RequestId
from kvraft.v1.common_pb2 import Retention as Retention
from kvraft.v1.common_pb2 import UserSettings as UserSettings
from kvraft.v1.common_pb2 import UpdateUserSettingsRequest as UpdateUserSettingsRequest
from kvraft.v1.common_pb2 import UpdateUserSettingsResponse as UpdateUserSettingsResponse
from kvraft.v1.common_pb2 import Consistency as Consistency
from kvraft.v1.common_pb2 import PresenceVisibility as PresenceVisibility

DESCRIPTOR: _descriptor.FileDescriptor
CONSISTENCY_UNSPECIFIED: _common_pb2.Consistency
CONSISTENCY_LINEARIZABLE: _common_pb2.Consistency
CONSISTENCY_AT_LEAST: _common_pb2.Consistency
CONSISTENCY_STALE: _common_pb2.Consistency
PRESENCE_VISIBILITY_UNSPECIFIED: _common_pb2.PresenceVisibility
PRESENCE_VISIBILITY_EVERYONE: _common_pb2.PresenceVisibility
PRESENCE_VISIBILITY_CONTACTS: _common_pb2.PresenceVisibility
PRESENCE_VISIBILITY_NOBODY: _common_pb2.PresenceVisibility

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
    settings: _common_pb2.UserSettings
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., settings: _Optional[_Union[_common_pb2.UserSettings, _Mapping]] = ...) -> None: ...
