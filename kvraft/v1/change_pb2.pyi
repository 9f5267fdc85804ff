import datetime

from google.protobuf import duration_pb2 as _duration_pb2
from kvraft.v1 import common_pb2 as _common_pb2
from kvraft.v1 import message_pb2 as _message_pb2
from kvraft.v1 import operation_pb2 as _operation_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class UpdateSubscriptionRequest(_message.Message):
    __slots__ = ("subscription", "expected")
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_FIELD_NUMBER: _ClassVar[int]
    subscription: _message_pb2.Subscription
    expected: _message_pb2.Subscription
    def __init__(self, subscription: _Optional[_Union[_message_pb2.Subscription, _Mapping]] = ..., expected: _Optional[_Union[_message_pb2.Subscription, _Mapping]] = ...) -> None: ...

class UpdateSubscriptionResponse(_message.Message):
    __slots__ = ("header", "subscription")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    subscription: _message_pb2.Subscription
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., subscription: _Optional[_Union[_message_pb2.Subscription, _Mapping]] = ...) -> None: ...

class DeleteSubscriptionRequest(_message.Message):
    __slots__ = ("subscription",)
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    subscription: str
    def __init__(self, subscription: _Optional[str] = ...) -> None: ...

class DeleteSubscriptionResponse(_message.Message):
    __slots__ = ("header", "deleted")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    DELETED_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    deleted: bool
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., deleted: _Optional[bool] = ...) -> None: ...

class ListSubscriptionsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListSubscriptionsResponse(_message.Message):
    __slots__ = ("header", "subscriptions", "unavailable_cell_ids")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTIONS_FIELD_NUMBER: _ClassVar[int]
    UNAVAILABLE_CELL_IDS_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    subscriptions: _containers.RepeatedCompositeFieldContainer[SubscriptionStatus]
    unavailable_cell_ids: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., subscriptions: _Optional[_Iterable[_Union[SubscriptionStatus, _Mapping]]] = ..., unavailable_cell_ids: _Optional[_Iterable[int]] = ...) -> None: ...

class SubscriptionStatus(_message.Message):
    __slots__ = ("subscription", "backlog_events", "backlog_bytes", "lag", "dropped_events")
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    BACKLOG_EVENTS_FIELD_NUMBER: _ClassVar[int]
    BACKLOG_BYTES_FIELD_NUMBER: _ClassVar[int]
    LAG_FIELD_NUMBER: _ClassVar[int]
    DROPPED_EVENTS_FIELD_NUMBER: _ClassVar[int]
    subscription: _message_pb2.Subscription
    backlog_events: int
    backlog_bytes: int
    lag: _duration_pb2.Duration
    dropped_events: int
    def __init__(self, subscription: _Optional[_Union[_message_pb2.Subscription, _Mapping]] = ..., backlog_events: _Optional[int] = ..., backlog_bytes: _Optional[int] = ..., lag: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., dropped_events: _Optional[int] = ...) -> None: ...

class LeaseChangesRequest(_message.Message):
    __slots__ = ("subscription", "max_events", "lease_duration", "wait", "silent_messages")
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    MAX_EVENTS_FIELD_NUMBER: _ClassVar[int]
    LEASE_DURATION_FIELD_NUMBER: _ClassVar[int]
    WAIT_FIELD_NUMBER: _ClassVar[int]
    SILENT_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    subscription: str
    max_events: int
    lease_duration: _duration_pb2.Duration
    wait: _duration_pb2.Duration
    silent_messages: bool
    def __init__(self, subscription: _Optional[str] = ..., max_events: _Optional[int] = ..., lease_duration: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., wait: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., silent_messages: _Optional[bool] = ...) -> None: ...

class LeaseChangesResponse(_message.Message):
    __slots__ = ("header", "batches")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    BATCHES_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    batches: _containers.RepeatedCompositeFieldContainer[_message_pb2.ChangeBatch]
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., batches: _Optional[_Iterable[_Union[_message_pb2.ChangeBatch, _Mapping]]] = ...) -> None: ...
