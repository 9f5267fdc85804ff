import datetime

from google.protobuf import duration_pb2 as _duration_pb2
from google.protobuf import timestamp_pb2 as _timestamp_pb2
from kvraft.v1 import common_pb2 as _common_pb2
from kvraft.v1 import message_pb2 as _message_pb2
from kvraft.v1 import operation_pb2 as _operation_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class PushOutcome(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    PUSH_OUTCOME_UNSPECIFIED: _ClassVar[PushOutcome]
    PUSH_OUTCOME_SENT: _ClassVar[PushOutcome]
    PUSH_OUTCOME_RETRY: _ClassVar[PushOutcome]
    PUSH_OUTCOME_TOKEN_INVALID: _ClassVar[PushOutcome]
PUSH_OUTCOME_UNSPECIFIED: PushOutcome
PUSH_OUTCOME_SENT: PushOutcome
PUSH_OUTCOME_RETRY: PushOutcome
PUSH_OUTCOME_TOKEN_INVALID: PushOutcome

class PushToken(_message.Message):
    __slots__ = ("provider", "token")
    PROVIDER_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    provider: str
    token: str
    def __init__(self, provider: _Optional[str] = ..., token: _Optional[str] = ...) -> None: ...

class SetPushTokenRequest(_message.Message):
    __slots__ = ("user_id", "device_id", "token", "request_id")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    device_id: str
    token: PushToken
    request_id: _common_pb2.RequestId
    def __init__(self, user_id: _Optional[str] = ..., device_id: _Optional[str] = ..., token: _Optional[_Union[PushToken, _Mapping]] = ..., request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ...) -> None: ...

class SetPushTokenResponse(_message.Message):
    __slots__ = ("header",)
    HEADER_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ...) -> None: ...

class DeletePushTokenRequest(_message.Message):
    __slots__ = ("user_id", "device_id", "request_id")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    device_id: str
    request_id: _common_pb2.RequestId
    def __init__(self, user_id: _Optional[str] = ..., device_id: _Optional[str] = ..., request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ...) -> None: ...

class DeletePushTokenResponse(_message.Message):
    __slots__ = ("header", "deleted")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    DELETED_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    deleted: bool
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., deleted: _Optional[bool] = ...) -> None: ...

class ListPushTokensRequest(_message.Message):
    __slots__ = ("user_id", "device_id", "consistency", "min_revision")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    MIN_REVISION_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    device_id: str
    consistency: _common_pb2.Consistency
    min_revision: int
    def __init__(self, user_id: _Optional[str] = ..., device_id: _Optional[str] = ..., consistency: _Optional[_Union[_common_pb2.Consistency, str]] = ..., min_revision: _Optional[int] = ...) -> None: ...

class ListPushTokensResponse(_message.Message):
    __slots__ = ("header", "tokens")
    class DeviceToken(_message.Message):
        __slots__ = ("device_id", "token", "pending")
        DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
        TOKEN_FIELD_NUMBER: _ClassVar[int]
        PENDING_FIELD_NUMBER: _ClassVar[int]
        device_id: str
        token: PushToken
        pending: bool
        def __init__(self, device_id: _Optional[str] = ..., token: _Optional[_Union[PushToken, _Mapping]] = ..., pending: _Optional[bool] = ...) -> None: ...
    HEADER_FIELD_NUMBER: _ClassVar[int]
    TOKENS_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    tokens: _containers.RepeatedCompositeFieldContainer[ListPushTokensResponse.DeviceToken]
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., tokens: _Optional[_Iterable[_Union[ListPushTokensResponse.DeviceToken, _Mapping]]] = ...) -> None: ...

class PushEntry(_message.Message):
    __slots__ = ("user_id", "device_id", "token", "lease_revision", "waiting_messages", "attempt", "create_time", "alert")
    class Alert(_message.Message):
        __slots__ = ("sender_id", "group_id", "content_type")
        SENDER_ID_FIELD_NUMBER: _ClassVar[int]
        GROUP_ID_FIELD_NUMBER: _ClassVar[int]
        CONTENT_TYPE_FIELD_NUMBER: _ClassVar[int]
        sender_id: str
        group_id: str
        content_type: _message_pb2.ContentType
        def __init__(self, sender_id: _Optional[str] = ..., group_id: _Optional[str] = ..., content_type: _Optional[_Union[_message_pb2.ContentType, str]] = ...) -> None: ...
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    LEASE_REVISION_FIELD_NUMBER: _ClassVar[int]
    WAITING_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    CREATE_TIME_FIELD_NUMBER: _ClassVar[int]
    ALERT_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    device_id: str
    token: PushToken
    lease_revision: int
    waiting_messages: int
    attempt: int
    create_time: _timestamp_pb2.Timestamp
    alert: PushEntry.Alert
    def __init__(self, user_id: _Optional[str] = ..., device_id: _Optional[str] = ..., token: _Optional[_Union[PushToken, _Mapping]] = ..., lease_revision: _Optional[int] = ..., waiting_messages: _Optional[int] = ..., attempt: _Optional[int] = ..., create_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., alert: _Optional[_Union[PushEntry.Alert, _Mapping]] = ...) -> None: ...

class LeasePushEntriesRequest(_message.Message):
    __slots__ = ("max_entries", "lease_duration", "wait", "request_id")
    MAX_ENTRIES_FIELD_NUMBER: _ClassVar[int]
    LEASE_DURATION_FIELD_NUMBER: _ClassVar[int]
    WAIT_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    max_entries: int
    lease_duration: _duration_pb2.Duration
    wait: _duration_pb2.Duration
    request_id: _common_pb2.RequestId
    def __init__(self, max_entries: _Optional[int] = ..., lease_duration: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., wait: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ...) -> None: ...

class LeasePushEntriesResponse(_message.Message):
    __slots__ = ("header", "entries")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    entries: _containers.RepeatedCompositeFieldContainer[PushEntry]
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., entries: _Optional[_Iterable[_Union[PushEntry, _Mapping]]] = ...) -> None: ...

class PushResult(_message.Message):
    __slots__ = ("user_id", "device_id", "lease_revision", "outcome", "retry_delay")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    LEASE_REVISION_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    RETRY_DELAY_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    device_id: str
    lease_revision: int
    outcome: PushOutcome
    retry_delay: _duration_pb2.Duration
    def __init__(self, user_id: _Optional[str] = ..., device_id: _Optional[str] = ..., lease_revision: _Optional[int] = ..., outcome: _Optional[_Union[PushOutcome, str]] = ..., retry_delay: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class AcknowledgePushEntriesRequest(_message.Message):
    __slots__ = ("results", "request_id")
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    results: _containers.RepeatedCompositeFieldContainer[PushResult]
    request_id: _common_pb2.RequestId
    def __init__(self, results: _Optional[_Iterable[_Union[PushResult, _Mapping]]] = ..., request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ...) -> None: ...

class AcknowledgePushEntriesResponse(_message.Message):
    __slots__ = ("header", "acknowledged")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    ACKNOWLEDGED_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    acknowledged: int
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., acknowledged: _Optional[int] = ...) -> None: ...
