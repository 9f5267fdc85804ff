from kvraft.v1 import device_pb2 as _device_pb2
from kvraft.v1 import operation_pb2 as _operation_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class MultiplexRequest(_message.Message):
    __slots__ = ("gateway_key", "commands")
    class Command(_message.Message):
        __slots__ = ("handle", "open", "call", "acknowledge_through_seq", "refresh_token", "watch_presence", "close", "background", "timeout_ms", "sent_ms")
        HANDLE_FIELD_NUMBER: _ClassVar[int]
        OPEN_FIELD_NUMBER: _ClassVar[int]
        CALL_FIELD_NUMBER: _ClassVar[int]
        ACKNOWLEDGE_THROUGH_SEQ_FIELD_NUMBER: _ClassVar[int]
        REFRESH_TOKEN_FIELD_NUMBER: _ClassVar[int]
        WATCH_PRESENCE_FIELD_NUMBER: _ClassVar[int]
        CLOSE_FIELD_NUMBER: _ClassVar[int]
        BACKGROUND_FIELD_NUMBER: _ClassVar[int]
        TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
        SENT_MS_FIELD_NUMBER: _ClassVar[int]
        handle: int
        open: MultiplexRequest.Open
        call: _device_pb2.ConnectDeviceRequest.Call
        acknowledge_through_seq: int
        refresh_token: str
        watch_presence: _device_pb2.ConnectDeviceRequest.Subscription
        close: MultiplexRequest.Close
        background: bool
        timeout_ms: int
        sent_ms: int
        def __init__(self, handle: _Optional[int] = ..., open: _Optional[_Union[MultiplexRequest.Open, _Mapping]] = ..., call: _Optional[_Union[_device_pb2.ConnectDeviceRequest.Call, _Mapping]] = ..., acknowledge_through_seq: _Optional[int] = ..., refresh_token: _Optional[str] = ..., watch_presence: _Optional[_Union[_device_pb2.ConnectDeviceRequest.Subscription, _Mapping]] = ..., close: _Optional[_Union[MultiplexRequest.Close, _Mapping]] = ..., background: _Optional[bool] = ..., timeout_ms: _Optional[int] = ..., sent_ms: _Optional[int] = ...) -> None: ...
    class Open(_message.Message):
        __slots__ = ("hello", "is_resumed", "delivered_through_seq", "may_register", "is_reader")
        HELLO_FIELD_NUMBER: _ClassVar[int]
        IS_RESUMED_FIELD_NUMBER: _ClassVar[int]
        DELIVERED_THROUGH_SEQ_FIELD_NUMBER: _ClassVar[int]
        MAY_REGISTER_FIELD_NUMBER: _ClassVar[int]
        IS_READER_FIELD_NUMBER: _ClassVar[int]
        hello: _device_pb2.ConnectDeviceRequest.Hello
        is_resumed: bool
        delivered_through_seq: int
        may_register: bool
        is_reader: bool
        def __init__(self, hello: _Optional[_Union[_device_pb2.ConnectDeviceRequest.Hello, _Mapping]] = ..., is_resumed: _Optional[bool] = ..., delivered_through_seq: _Optional[int] = ..., may_register: _Optional[bool] = ..., is_reader: _Optional[bool] = ...) -> None: ...
    class Close(_message.Message):
        __slots__ = ("is_broken",)
        IS_BROKEN_FIELD_NUMBER: _ClassVar[int]
        is_broken: bool
        def __init__(self, is_broken: _Optional[bool] = ...) -> None: ...
    GATEWAY_KEY_FIELD_NUMBER: _ClassVar[int]
    COMMANDS_FIELD_NUMBER: _ClassVar[int]
    gateway_key: bytes
    commands: _containers.RepeatedCompositeFieldContainer[MultiplexRequest.Command]
    def __init__(self, gateway_key: _Optional[bytes] = ..., commands: _Optional[_Iterable[_Union[MultiplexRequest.Command, _Mapping]]] = ...) -> None: ...

class MultiplexResponse(_message.Message):
    __slots__ = ("events", "clock_ms")
    class Event(_message.Message):
        __slots__ = ("handle", "frame", "time_ms", "opened", "delivered_through_seq", "responded_id", "failed", "presence_status", "closed_status", "refreshed", "is_ephemeral")
        HANDLE_FIELD_NUMBER: _ClassVar[int]
        FRAME_FIELD_NUMBER: _ClassVar[int]
        TIME_MS_FIELD_NUMBER: _ClassVar[int]
        OPENED_FIELD_NUMBER: _ClassVar[int]
        DELIVERED_THROUGH_SEQ_FIELD_NUMBER: _ClassVar[int]
        RESPONDED_ID_FIELD_NUMBER: _ClassVar[int]
        FAILED_FIELD_NUMBER: _ClassVar[int]
        PRESENCE_STATUS_FIELD_NUMBER: _ClassVar[int]
        CLOSED_STATUS_FIELD_NUMBER: _ClassVar[int]
        REFRESHED_FIELD_NUMBER: _ClassVar[int]
        IS_EPHEMERAL_FIELD_NUMBER: _ClassVar[int]
        handle: int
        frame: bytes
        time_ms: int
        opened: _device_pb2.ConnectDeviceResponse.Ready
        delivered_through_seq: int
        responded_id: int
        failed: MultiplexResponse.Failure
        presence_status: bytes
        closed_status: bytes
        refreshed: _device_pb2.ConnectDeviceResponse.Refreshed
        is_ephemeral: bool
        def __init__(self, handle: _Optional[int] = ..., frame: _Optional[bytes] = ..., time_ms: _Optional[int] = ..., opened: _Optional[_Union[_device_pb2.ConnectDeviceResponse.Ready, _Mapping]] = ..., delivered_through_seq: _Optional[int] = ..., responded_id: _Optional[int] = ..., failed: _Optional[_Union[MultiplexResponse.Failure, _Mapping]] = ..., presence_status: _Optional[bytes] = ..., closed_status: _Optional[bytes] = ..., refreshed: _Optional[_Union[_device_pb2.ConnectDeviceResponse.Refreshed, _Mapping]] = ..., is_ephemeral: _Optional[bool] = ...) -> None: ...
    class Failure(_message.Message):
        __slots__ = ("id", "status", "is_interrupted")
        ID_FIELD_NUMBER: _ClassVar[int]
        STATUS_FIELD_NUMBER: _ClassVar[int]
        IS_INTERRUPTED_FIELD_NUMBER: _ClassVar[int]
        id: int
        status: bytes
        is_interrupted: bool
        def __init__(self, id: _Optional[int] = ..., status: _Optional[bytes] = ..., is_interrupted: _Optional[bool] = ...) -> None: ...
    EVENTS_FIELD_NUMBER: _ClassVar[int]
    CLOCK_MS_FIELD_NUMBER: _ClassVar[int]
    events: _containers.RepeatedCompositeFieldContainer[MultiplexResponse.Event]
    clock_ms: int
    def __init__(self, events: _Optional[_Iterable[_Union[MultiplexResponse.Event, _Mapping]]] = ..., clock_ms: _Optional[int] = ...) -> None: ...
