import datetime

from google.protobuf import timestamp_pb2 as _timestamp_pb2
from kvraft.v1 import message_pb2 as _message_pb2
from kvraft.v1 import operation_pb2 as _operation_pb2
from kvraft.v1 import session_pb2 as _session_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ConnectDeviceRequest(_message.Message):
    __slots__ = ("hello", "refresh_token", "acknowledge_through_seq", "calls", "watch_presence", "ping", "background")
    class Hello(_message.Message):
        __slots__ = ("token", "user_id", "device_id", "label", "info", "processed_through_seq", "device_revision", "window_messages", "ephemeral_read_receipts", "previous_epoch", "replace_idle_device", "push_when_unreachable", "background", "split_frames", "silent_messages", "registration_id", "receipt_markers", "receipt_times", "advance_cursor", "stay_removed", "earlier_seqs")
        TOKEN_FIELD_NUMBER: _ClassVar[int]
        USER_ID_FIELD_NUMBER: _ClassVar[int]
        DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
        LABEL_FIELD_NUMBER: _ClassVar[int]
        INFO_FIELD_NUMBER: _ClassVar[int]
        PROCESSED_THROUGH_SEQ_FIELD_NUMBER: _ClassVar[int]
        DEVICE_REVISION_FIELD_NUMBER: _ClassVar[int]
        WINDOW_MESSAGES_FIELD_NUMBER: _ClassVar[int]
        EPHEMERAL_READ_RECEIPTS_FIELD_NUMBER: _ClassVar[int]
        PREVIOUS_EPOCH_FIELD_NUMBER: _ClassVar[int]
        REPLACE_IDLE_DEVICE_FIELD_NUMBER: _ClassVar[int]
        PUSH_WHEN_UNREACHABLE_FIELD_NUMBER: _ClassVar[int]
        BACKGROUND_FIELD_NUMBER: _ClassVar[int]
        SPLIT_FRAMES_FIELD_NUMBER: _ClassVar[int]
        SILENT_MESSAGES_FIELD_NUMBER: _ClassVar[int]
        REGISTRATION_ID_FIELD_NUMBER: _ClassVar[int]
        RECEIPT_MARKERS_FIELD_NUMBER: _ClassVar[int]
        RECEIPT_TIMES_FIELD_NUMBER: _ClassVar[int]
        ADVANCE_CURSOR_FIELD_NUMBER: _ClassVar[int]
        STAY_REMOVED_FIELD_NUMBER: _ClassVar[int]
        EARLIER_SEQS_FIELD_NUMBER: _ClassVar[int]
        token: str
        user_id: str
        device_id: str
        label: str
        info: bytes
        processed_through_seq: int
        device_revision: int
        window_messages: int
        ephemeral_read_receipts: bool
        previous_epoch: int
        replace_idle_device: bool
        push_when_unreachable: bool
        background: bool
        split_frames: bool
        silent_messages: bool
        registration_id: int
        receipt_markers: bool
        receipt_times: bool
        advance_cursor: bool
        stay_removed: bool
        earlier_seqs: _containers.RepeatedScalarFieldContainer[int]
        def __init__(self, token: _Optional[str] = ..., user_id: _Optional[str] = ..., device_id: _Optional[str] = ..., label: _Optional[str] = ..., info: _Optional[bytes] = ..., processed_through_seq: _Optional[int] = ..., device_revision: _Optional[int] = ..., window_messages: _Optional[int] = ..., ephemeral_read_receipts: _Optional[bool] = ..., previous_epoch: _Optional[int] = ..., replace_idle_device: _Optional[bool] = ..., push_when_unreachable: _Optional[bool] = ..., background: _Optional[bool] = ..., split_frames: _Optional[bool] = ..., silent_messages: _Optional[bool] = ..., registration_id: _Optional[int] = ..., receipt_markers: _Optional[bool] = ..., receipt_times: _Optional[bool] = ..., advance_cursor: _Optional[bool] = ..., stay_removed: _Optional[bool] = ..., earlier_seqs: _Optional[_Iterable[int]] = ...) -> None: ...
    class Call(_message.Message):
        __slots__ = ("id", "method", "request")
        ID_FIELD_NUMBER: _ClassVar[int]
        METHOD_FIELD_NUMBER: _ClassVar[int]
        REQUEST_FIELD_NUMBER: _ClassVar[int]
        id: int
        method: str
        request: bytes
        def __init__(self, id: _Optional[int] = ..., method: _Optional[str] = ..., request: _Optional[bytes] = ...) -> None: ...
    class Subscription(_message.Message):
        __slots__ = ("user_ids",)
        USER_IDS_FIELD_NUMBER: _ClassVar[int]
        user_ids: _containers.RepeatedScalarFieldContainer[str]
        def __init__(self, user_ids: _Optional[_Iterable[str]] = ...) -> None: ...
    HELLO_FIELD_NUMBER: _ClassVar[int]
    REFRESH_TOKEN_FIELD_NUMBER: _ClassVar[int]
    ACKNOWLEDGE_THROUGH_SEQ_FIELD_NUMBER: _ClassVar[int]
    CALLS_FIELD_NUMBER: _ClassVar[int]
    WATCH_PRESENCE_FIELD_NUMBER: _ClassVar[int]
    PING_FIELD_NUMBER: _ClassVar[int]
    BACKGROUND_FIELD_NUMBER: _ClassVar[int]
    hello: ConnectDeviceRequest.Hello
    refresh_token: str
    acknowledge_through_seq: int
    calls: _containers.RepeatedCompositeFieldContainer[ConnectDeviceRequest.Call]
    watch_presence: ConnectDeviceRequest.Subscription
    ping: int
    background: bool
    def __init__(self, hello: _Optional[_Union[ConnectDeviceRequest.Hello, _Mapping]] = ..., refresh_token: _Optional[str] = ..., acknowledge_through_seq: _Optional[int] = ..., calls: _Optional[_Iterable[_Union[ConnectDeviceRequest.Call, _Mapping]]] = ..., watch_presence: _Optional[_Union[ConnectDeviceRequest.Subscription, _Mapping]] = ..., ping: _Optional[int] = ..., background: _Optional[bool] = ...) -> None: ...

class ConnectDeviceResponse(_message.Message):
    __slots__ = ("ready", "refreshed", "results", "deliveries", "queue_empty", "presences", "presence_error", "pong", "close", "server_time", "part", "is_last_part")
    class Ready(_message.Message):
        __slots__ = ("user_id", "device_id", "device_revision", "processed_through_seq", "expire_time", "epoch", "registration_id")
        USER_ID_FIELD_NUMBER: _ClassVar[int]
        DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
        DEVICE_REVISION_FIELD_NUMBER: _ClassVar[int]
        PROCESSED_THROUGH_SEQ_FIELD_NUMBER: _ClassVar[int]
        EXPIRE_TIME_FIELD_NUMBER: _ClassVar[int]
        EPOCH_FIELD_NUMBER: _ClassVar[int]
        REGISTRATION_ID_FIELD_NUMBER: _ClassVar[int]
        user_id: str
        device_id: str
        device_revision: int
        processed_through_seq: int
        expire_time: _timestamp_pb2.Timestamp
        epoch: int
        registration_id: int
        def __init__(self, user_id: _Optional[str] = ..., device_id: _Optional[str] = ..., device_revision: _Optional[int] = ..., processed_through_seq: _Optional[int] = ..., expire_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., epoch: _Optional[int] = ..., registration_id: _Optional[int] = ...) -> None: ...
    class Refreshed(_message.Message):
        __slots__ = ("expire_time",)
        EXPIRE_TIME_FIELD_NUMBER: _ClassVar[int]
        expire_time: _timestamp_pb2.Timestamp
        def __init__(self, expire_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...
    class Result(_message.Message):
        __slots__ = ("id", "response", "error")
        ID_FIELD_NUMBER: _ClassVar[int]
        RESPONSE_FIELD_NUMBER: _ClassVar[int]
        ERROR_FIELD_NUMBER: _ClassVar[int]
        id: int
        response: bytes
        error: DeviceError
        def __init__(self, id: _Optional[int] = ..., response: _Optional[bytes] = ..., error: _Optional[_Union[DeviceError, _Mapping]] = ...) -> None: ...
    READY_FIELD_NUMBER: _ClassVar[int]
    REFRESHED_FIELD_NUMBER: _ClassVar[int]
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    DELIVERIES_FIELD_NUMBER: _ClassVar[int]
    QUEUE_EMPTY_FIELD_NUMBER: _ClassVar[int]
    PRESENCES_FIELD_NUMBER: _ClassVar[int]
    PRESENCE_ERROR_FIELD_NUMBER: _ClassVar[int]
    PONG_FIELD_NUMBER: _ClassVar[int]
    CLOSE_FIELD_NUMBER: _ClassVar[int]
    SERVER_TIME_FIELD_NUMBER: _ClassVar[int]
    PART_FIELD_NUMBER: _ClassVar[int]
    IS_LAST_PART_FIELD_NUMBER: _ClassVar[int]
    ready: ConnectDeviceResponse.Ready
    refreshed: ConnectDeviceResponse.Refreshed
    results: _containers.RepeatedCompositeFieldContainer[ConnectDeviceResponse.Result]
    deliveries: _containers.RepeatedCompositeFieldContainer[_message_pb2.Delivery]
    queue_empty: bool
    presences: _containers.RepeatedCompositeFieldContainer[_session_pb2.GetPresenceResponse.Presence]
    presence_error: DeviceError
    pong: int
    close: DeviceError
    server_time: _timestamp_pb2.Timestamp
    part: bytes
    is_last_part: bool
    def __init__(self, ready: _Optional[_Union[ConnectDeviceResponse.Ready, _Mapping]] = ..., refreshed: _Optional[_Union[ConnectDeviceResponse.Refreshed, _Mapping]] = ..., results: _Optional[_Iterable[_Union[ConnectDeviceResponse.Result, _Mapping]]] = ..., deliveries: _Optional[_Iterable[_Union[_message_pb2.Delivery, _Mapping]]] = ..., queue_empty: _Optional[bool] = ..., presences: _Optional[_Iterable[_Union[_session_pb2.GetPresenceResponse.Presence, _Mapping]]] = ..., presence_error: _Optional[_Union[DeviceError, _Mapping]] = ..., pong: _Optional[int] = ..., close: _Optional[_Union[DeviceError, _Mapping]] = ..., server_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., part: _Optional[bytes] = ..., is_last_part: _Optional[bool] = ...) -> None: ...

class DeviceError(_message.Message):
    __slots__ = ("code", "reason", "message", "applied", "retry_after_ms", "field", "metadata")
    class MetadataEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    CODE_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    APPLIED_FIELD_NUMBER: _ClassVar[int]
    RETRY_AFTER_MS_FIELD_NUMBER: _ClassVar[int]
    FIELD_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    code: int
    reason: str
    message: str
    applied: str
    retry_after_ms: int
    field: str
    metadata: _containers.ScalarMap[str, str]
    def __init__(self, code: _Optional[int] = ..., reason: _Optional[str] = ..., message: _Optional[str] = ..., applied: _Optional[str] = ..., retry_after_ms: _Optional[int] = ..., field: _Optional[str] = ..., metadata: _Optional[_Mapping[str, str]] = ...) -> None: ...
