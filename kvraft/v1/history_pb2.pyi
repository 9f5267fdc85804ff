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
from kvraft.v1.message_pb2 import MediaRef as MediaRef
from kvraft.v1.message_pb2 import Message as Message
from kvraft.v1.message_pb2 import MessageEvent as MessageEvent
from kvraft.v1.message_pb2 import Reactions as Reactions
from kvraft.v1.message_pb2 import SetReactionRequest as SetReactionRequest
from kvraft.v1.message_pb2 import SetReactionResponse as SetReactionResponse
from kvraft.v1.message_pb2 import ConversationSettings as ConversationSettings
from kvraft.v1.message_pb2 import UpdateConversationSettingsRequest as UpdateConversationSettingsRequest
from kvraft.v1.message_pb2 import UpdateConversationSettingsResponse as UpdateConversationSettingsResponse
from kvraft.v1.message_pb2 import DevicePayload as DevicePayload
from kvraft.v1.message_pb2 import Receipt as Receipt
from kvraft.v1.message_pb2 import DeviceResult as DeviceResult
from kvraft.v1.message_pb2 import SendMessageRequest as SendMessageRequest
from kvraft.v1.message_pb2 import SendMessageResponse as SendMessageResponse
from kvraft.v1.message_pb2 import BatchSendMessagesRequest as BatchSendMessagesRequest
from kvraft.v1.message_pb2 import BatchSendMessagesResponse as BatchSendMessagesResponse
from kvraft.v1.message_pb2 import SendError as SendError
from kvraft.v1.message_pb2 import EditMessageRequest as EditMessageRequest
from kvraft.v1.message_pb2 import EditMessageResponse as EditMessageResponse
from kvraft.v1.message_pb2 import DeleteMessageRequest as DeleteMessageRequest
from kvraft.v1.message_pb2 import DeleteMessageResponse as DeleteMessageResponse
from kvraft.v1.message_pb2 import ReceiveMessagesRequest as ReceiveMessagesRequest
from kvraft.v1.message_pb2 import ReceiveCommand as ReceiveCommand
from kvraft.v1.message_pb2 import Nack as Nack
from kvraft.v1.message_pb2 import ReceiveMessagesResponse as ReceiveMessagesResponse
from kvraft.v1.message_pb2 import ReceiveEvent as ReceiveEvent
from kvraft.v1.message_pb2 import Delivery as Delivery
from kvraft.v1.message_pb2 import Unread as Unread
from kvraft.v1.message_pb2 import PullMessagesRequest as PullMessagesRequest
from kvraft.v1.message_pb2 import PullMessagesResponse as PullMessagesResponse
from kvraft.v1.message_pb2 import LeaseMessagesRequest as LeaseMessagesRequest
from kvraft.v1.message_pb2 import LeaseMessagesResponse as LeaseMessagesResponse
from kvraft.v1.message_pb2 import LeaseMessagesCommand as LeaseMessagesCommand
from kvraft.v1.message_pb2 import LeaseMessagesResult as LeaseMessagesResult
from kvraft.v1.message_pb2 import AcknowledgeMessagesRequest as AcknowledgeMessagesRequest
from kvraft.v1.message_pb2 import AcknowledgeMessagesResponse as AcknowledgeMessagesResponse
from kvraft.v1.message_pb2 import Queue as Queue
from kvraft.v1.message_pb2 import GetQueueRequest as GetQueueRequest
from kvraft.v1.message_pb2 import GetQueueResponse as GetQueueResponse
from kvraft.v1.message_pb2 import ListQueuesRequest as ListQueuesRequest
from kvraft.v1.message_pb2 import ListQueuesResponse as ListQueuesResponse
from kvraft.v1.message_pb2 import PurgeQueueRequest as PurgeQueueRequest
from kvraft.v1.message_pb2 import PurgeQueueResponse as PurgeQueueResponse
from kvraft.v1.message_pb2 import DeadLetter as DeadLetter
from kvraft.v1.message_pb2 import ListDeadLettersRequest as ListDeadLettersRequest
from kvraft.v1.message_pb2 import ListDeadLettersResponse as ListDeadLettersResponse
from kvraft.v1.message_pb2 import RedriveDeadLettersRequest as RedriveDeadLettersRequest
from kvraft.v1.message_pb2 import RedriveDeadLettersResponse as RedriveDeadLettersResponse
from kvraft.v1.message_pb2 import DeleteDeadLettersRequest as DeleteDeadLettersRequest
from kvraft.v1.message_pb2 import DeleteDeadLettersResponse as DeleteDeadLettersResponse
from kvraft.v1.message_pb2 import MarkReadRequest as MarkReadRequest
from kvraft.v1.message_pb2 import MarkReadResponse as MarkReadResponse
from kvraft.v1.message_pb2 import ImportHistoryRequest as ImportHistoryRequest
from kvraft.v1.message_pb2 import ImportHistoryResponse as ImportHistoryResponse
from kvraft.v1.message_pb2 import ClearConversationRequest as ClearConversationRequest
from kvraft.v1.message_pb2 import ClearConversationResponse as ClearConversationResponse
from kvraft.v1.message_pb2 import PushToken as PushToken
from kvraft.v1.message_pb2 import SetPushTokenRequest as SetPushTokenRequest
from kvraft.v1.message_pb2 import SetPushTokenResponse as SetPushTokenResponse
from kvraft.v1.message_pb2 import DeletePushTokenRequest as DeletePushTokenRequest
from kvraft.v1.message_pb2 import DeletePushTokenResponse as DeletePushTokenResponse
from kvraft.v1.message_pb2 import PushEntry as PushEntry
from kvraft.v1.message_pb2 import LeasePushEntriesRequest as LeasePushEntriesRequest
from kvraft.v1.message_pb2 import LeasePushEntriesResponse as LeasePushEntriesResponse
from kvraft.v1.message_pb2 import PushResult as PushResult
from kvraft.v1.message_pb2 import AcknowledgePushEntriesRequest as AcknowledgePushEntriesRequest
from kvraft.v1.message_pb2 import AcknowledgePushEntriesResponse as AcknowledgePushEntriesResponse
from kvraft.v1.message_pb2 import Media as Media
from kvraft.v1.message_pb2 import DeleteMediaRequest as DeleteMediaRequest
from kvraft.v1.message_pb2 import DeleteMediaResponse as DeleteMediaResponse
from kvraft.v1.message_pb2 import ReserveMediaCommand as ReserveMediaCommand
from kvraft.v1.message_pb2 import ReserveMediaResponse as ReserveMediaResponse
from kvraft.v1.message_pb2 import UpdateUploadCommand as UpdateUploadCommand
from kvraft.v1.message_pb2 import UpdateUploadResponse as UpdateUploadResponse
from kvraft.v1.message_pb2 import BindMediaStoreCommand as BindMediaStoreCommand
from kvraft.v1.message_pb2 import BindMediaStoreResponse as BindMediaStoreResponse
from kvraft.v1.message_pb2 import ForgetMediaCommand as ForgetMediaCommand
from kvraft.v1.message_pb2 import ForgetMediaResponse as ForgetMediaResponse
from kvraft.v1.message_pb2 import Subscription as Subscription
from kvraft.v1.message_pb2 import ChangeEvent as ChangeEvent
from kvraft.v1.message_pb2 import ChangeBatch as ChangeBatch
from kvraft.v1.message_pb2 import AcknowledgeChangesRequest as AcknowledgeChangesRequest
from kvraft.v1.message_pb2 import ChangeResult as ChangeResult
from kvraft.v1.message_pb2 import AcknowledgeChangesResponse as AcknowledgeChangesResponse
from kvraft.v1.message_pb2 import UpdateSubscriptionCommand as UpdateSubscriptionCommand
from kvraft.v1.message_pb2 import UpdateSubscriptionResult as UpdateSubscriptionResult
from kvraft.v1.message_pb2 import DeleteSubscriptionCommand as DeleteSubscriptionCommand
from kvraft.v1.message_pb2 import DeleteSubscriptionResult as DeleteSubscriptionResult
from kvraft.v1.message_pb2 import LeaseChangesCommand as LeaseChangesCommand
from kvraft.v1.message_pb2 import LeaseChangesResult as LeaseChangesResult
from kvraft.v1.message_pb2 import ContentType as ContentType
from kvraft.v1.message_pb2 import MembershipChange as MembershipChange
from kvraft.v1.message_pb2 import SendView as SendView
from kvraft.v1.message_pb2 import SendOutcome as SendOutcome
from kvraft.v1.message_pb2 import PushTokenKind as PushTokenKind
from kvraft.v1.message_pb2 import PushOutcome as PushOutcome
from kvraft.v1.message_pb2 import ChangeKind as ChangeKind

DESCRIPTOR: _descriptor.FileDescriptor
CONTENT_TYPE_UNSPECIFIED: _message_pb2.ContentType
CONTENT_TYPE_TEXT: _message_pb2.ContentType
CONTENT_TYPE_VOICE: _message_pb2.ContentType
CONTENT_TYPE_VIDEO: _message_pb2.ContentType
CONTENT_TYPE_IMAGE: _message_pb2.ContentType
CONTENT_TYPE_LOCATION: _message_pb2.ContentType
CONTENT_TYPE_RECEIPT: _message_pb2.ContentType
CONTENT_TYPE_OPAQUE: _message_pb2.ContentType
CONTENT_TYPE_EVENT: _message_pb2.ContentType
MEMBERSHIP_CHANGE_UNSPECIFIED: _message_pb2.MembershipChange
MEMBERSHIP_CHANGE_CREATED: _message_pb2.MembershipChange
MEMBERSHIP_CHANGE_ADDED: _message_pb2.MembershipChange
MEMBERSHIP_CHANGE_REMOVED: _message_pb2.MembershipChange
MEMBERSHIP_CHANGE_LEFT: _message_pb2.MembershipChange
MEMBERSHIP_CHANGE_ROLE_CHANGED: _message_pb2.MembershipChange
MEMBERSHIP_CHANGE_DELETED: _message_pb2.MembershipChange
SEND_VIEW_UNSPECIFIED: _message_pb2.SendView
SEND_VIEW_SENDER: _message_pb2.SendView
SEND_VIEW_SERVICE: _message_pb2.SendView
SEND_OUTCOME_UNSPECIFIED: _message_pb2.SendOutcome
SEND_OUTCOME_QUEUED: _message_pb2.SendOutcome
SEND_OUTCOME_SCHEDULED: _message_pb2.SendOutcome
SEND_OUTCOME_BLOCKED: _message_pb2.SendOutcome
SEND_OUTCOME_HANDED_OVER: _message_pb2.SendOutcome
SEND_OUTCOME_NOT_ONLINE: _message_pb2.SendOutcome
SEND_OUTCOME_NO_RECIPIENTS: _message_pb2.SendOutcome
PUSH_TOKEN_KIND_UNSPECIFIED: _message_pb2.PushTokenKind
PUSH_TOKEN_KIND_ALERT: _message_pb2.PushTokenKind
PUSH_TOKEN_KIND_VOIP: _message_pb2.PushTokenKind
PUSH_OUTCOME_UNSPECIFIED: _message_pb2.PushOutcome
PUSH_OUTCOME_SENT: _message_pb2.PushOutcome
PUSH_OUTCOME_RETRY: _message_pb2.PushOutcome
PUSH_OUTCOME_TOKEN_INVALID: _message_pb2.PushOutcome
CHANGE_KIND_UNSPECIFIED: _message_pb2.ChangeKind
CHANGE_KIND_SEND: _message_pb2.ChangeKind
CHANGE_KIND_EDIT: _message_pb2.ChangeKind
CHANGE_KIND_DELETION: _message_pb2.ChangeKind
CHANGE_KIND_GROUP: _message_pb2.ChangeKind
CHANGE_KIND_ERASURE: _message_pb2.ChangeKind
CHANGE_KIND_GAP: _message_pb2.ChangeKind
CHANGE_KIND_REACTION: _message_pb2.ChangeKind

class HistoryDirection(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    HISTORY_DIRECTION_UNSPECIFIED: _ClassVar[HistoryDirection]
    HISTORY_DIRECTION_BACKWARD: _ClassVar[HistoryDirection]
    HISTORY_DIRECTION_FORWARD: _ClassVar[HistoryDirection]
HISTORY_DIRECTION_UNSPECIFIED: HistoryDirection
HISTORY_DIRECTION_BACKWARD: HistoryDirection
HISTORY_DIRECTION_FORWARD: HistoryDirection

class HistoryEntry(_message.Message):
    __slots__ = ("revision", "message", "accept_time", "deleted", "reactions")
    REVISION_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    ACCEPT_TIME_FIELD_NUMBER: _ClassVar[int]
    DELETED_FIELD_NUMBER: _ClassVar[int]
    REACTIONS_FIELD_NUMBER: _ClassVar[int]
    revision: int
    message: _message_pb2.Message
    accept_time: _timestamp_pb2.Timestamp
    deleted: bool
    reactions: _message_pb2.Reactions
    def __init__(self, revision: _Optional[int] = ..., message: _Optional[_Union[_message_pb2.Message, _Mapping]] = ..., accept_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., deleted: _Optional[bool] = ..., reactions: _Optional[_Union[_message_pb2.Reactions, _Mapping]] = ...) -> None: ...

class Conversation(_message.Message):
    __slots__ = ("peer_id", "group_id", "last_entry", "unread_count", "read_revision", "unavailable", "settings", "delivered_revision", "dropped_messages")
    PEER_ID_FIELD_NUMBER: _ClassVar[int]
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    LAST_ENTRY_FIELD_NUMBER: _ClassVar[int]
    UNREAD_COUNT_FIELD_NUMBER: _ClassVar[int]
    READ_REVISION_FIELD_NUMBER: _ClassVar[int]
    UNAVAILABLE_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    DELIVERED_REVISION_FIELD_NUMBER: _ClassVar[int]
    DROPPED_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    peer_id: str
    group_id: str
    last_entry: HistoryEntry
    unread_count: int
    read_revision: int
    unavailable: bool
    settings: _message_pb2.ConversationSettings
    delivered_revision: int
    dropped_messages: _containers.RepeatedCompositeFieldContainer[DroppedMessages]
    def __init__(self, peer_id: _Optional[str] = ..., group_id: _Optional[str] = ..., last_entry: _Optional[_Union[HistoryEntry, _Mapping]] = ..., unread_count: _Optional[int] = ..., read_revision: _Optional[int] = ..., unavailable: _Optional[bool] = ..., settings: _Optional[_Union[_message_pb2.ConversationSettings, _Mapping]] = ..., delivered_revision: _Optional[int] = ..., dropped_messages: _Optional[_Iterable[_Union[DroppedMessages, _Mapping]]] = ...) -> None: ...

class DroppedMessages(_message.Message):
    __slots__ = ("user_id", "first_revision", "last_revision")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    FIRST_REVISION_FIELD_NUMBER: _ClassVar[int]
    LAST_REVISION_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    first_revision: int
    last_revision: int
    def __init__(self, user_id: _Optional[str] = ..., first_revision: _Optional[int] = ..., last_revision: _Optional[int] = ...) -> None: ...

class ReadMarker(_message.Message):
    __slots__ = ("user_id", "read_revision")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    READ_REVISION_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    read_revision: int
    def __init__(self, user_id: _Optional[str] = ..., read_revision: _Optional[int] = ...) -> None: ...

class ListConversationsRequest(_message.Message):
    __slots__ = ("user_id", "page_size", "page_token", "consistency", "min_revision")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    MIN_REVISION_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    page_size: int
    page_token: str
    consistency: _common_pb2.Consistency
    min_revision: int
    def __init__(self, user_id: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., consistency: _Optional[_Union[_common_pb2.Consistency, str]] = ..., min_revision: _Optional[int] = ...) -> None: ...

class ListConversationsResponse(_message.Message):
    __slots__ = ("header", "conversations", "next_page_token")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    CONVERSATIONS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    conversations: _containers.RepeatedCompositeFieldContainer[Conversation]
    next_page_token: str
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., conversations: _Optional[_Iterable[_Union[Conversation, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class GetConversationRequest(_message.Message):
    __slots__ = ("user_id", "peer_id", "group_id", "consistency", "min_revision", "page_size", "page_token", "omit_read_markers")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    PEER_ID_FIELD_NUMBER: _ClassVar[int]
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    MIN_REVISION_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    OMIT_READ_MARKERS_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    peer_id: str
    group_id: str
    consistency: _common_pb2.Consistency
    min_revision: int
    page_size: int
    page_token: str
    omit_read_markers: bool
    def __init__(self, user_id: _Optional[str] = ..., peer_id: _Optional[str] = ..., group_id: _Optional[str] = ..., consistency: _Optional[_Union[_common_pb2.Consistency, str]] = ..., min_revision: _Optional[int] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., omit_read_markers: _Optional[bool] = ...) -> None: ...

class GetConversationResponse(_message.Message):
    __slots__ = ("header", "conversation", "read_markers", "read_markers_incomplete", "next_page_token")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    CONVERSATION_FIELD_NUMBER: _ClassVar[int]
    READ_MARKERS_FIELD_NUMBER: _ClassVar[int]
    READ_MARKERS_INCOMPLETE_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    conversation: Conversation
    read_markers: _containers.RepeatedCompositeFieldContainer[ReadMarker]
    read_markers_incomplete: bool
    next_page_token: str
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., conversation: _Optional[_Union[Conversation, _Mapping]] = ..., read_markers: _Optional[_Iterable[_Union[ReadMarker, _Mapping]]] = ..., read_markers_incomplete: _Optional[bool] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class GetUnreadTotalRequest(_message.Message):
    __slots__ = ("user_id", "consistency", "min_revision")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    MIN_REVISION_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    consistency: _common_pb2.Consistency
    min_revision: int
    def __init__(self, user_id: _Optional[str] = ..., consistency: _Optional[_Union[_common_pb2.Consistency, str]] = ..., min_revision: _Optional[int] = ...) -> None: ...

class GetUnreadTotalResponse(_message.Message):
    __slots__ = ("header", "unread_count", "approximate")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    UNREAD_COUNT_FIELD_NUMBER: _ClassVar[int]
    APPROXIMATE_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    unread_count: int
    approximate: bool
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., unread_count: _Optional[int] = ..., approximate: _Optional[bool] = ...) -> None: ...

class ListHistoryRequest(_message.Message):
    __slots__ = ("user_id", "peer_id", "group_id", "direction", "from_revision", "page_size", "page_token", "consistency", "min_revision")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    PEER_ID_FIELD_NUMBER: _ClassVar[int]
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    DIRECTION_FIELD_NUMBER: _ClassVar[int]
    FROM_REVISION_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    MIN_REVISION_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    peer_id: str
    group_id: str
    direction: HistoryDirection
    from_revision: int
    page_size: int
    page_token: str
    consistency: _common_pb2.Consistency
    min_revision: int
    def __init__(self, user_id: _Optional[str] = ..., peer_id: _Optional[str] = ..., group_id: _Optional[str] = ..., direction: _Optional[_Union[HistoryDirection, str]] = ..., from_revision: _Optional[int] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., consistency: _Optional[_Union[_common_pb2.Consistency, str]] = ..., min_revision: _Optional[int] = ...) -> None: ...

class ListHistoryResponse(_message.Message):
    __slots__ = ("header", "entries", "next_page_token", "incomplete")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    INCOMPLETE_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    entries: _containers.RepeatedCompositeFieldContainer[HistoryEntry]
    next_page_token: str
    incomplete: bool
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., entries: _Optional[_Iterable[_Union[HistoryEntry, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., incomplete: _Optional[bool] = ...) -> None: ...

class ListReactionsRequest(_message.Message):
    __slots__ = ("user_id", "peer_id", "group_id", "revision", "page_size", "page_token", "consistency", "min_revision")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    PEER_ID_FIELD_NUMBER: _ClassVar[int]
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    MIN_REVISION_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    peer_id: str
    group_id: str
    revision: int
    page_size: int
    page_token: str
    consistency: _common_pb2.Consistency
    min_revision: int
    def __init__(self, user_id: _Optional[str] = ..., peer_id: _Optional[str] = ..., group_id: _Optional[str] = ..., revision: _Optional[int] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., consistency: _Optional[_Union[_common_pb2.Consistency, str]] = ..., min_revision: _Optional[int] = ...) -> None: ...

class ListReactionsResponse(_message.Message):
    __slots__ = ("header", "reactions", "next_page_token")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    REACTIONS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    reactions: _containers.RepeatedCompositeFieldContainer[Reaction]
    next_page_token: str
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., reactions: _Optional[_Iterable[_Union[Reaction, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class Reaction(_message.Message):
    __slots__ = ("user_id", "value")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    value: bytes
    def __init__(self, user_id: _Optional[str] = ..., value: _Optional[bytes] = ...) -> None: ...

class ListConversationSettingsRequest(_message.Message):
    __slots__ = ("user_id", "page_size", "page_token", "consistency", "min_revision")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    MIN_REVISION_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    page_size: int
    page_token: str
    consistency: _common_pb2.Consistency
    min_revision: int
    def __init__(self, user_id: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., consistency: _Optional[_Union[_common_pb2.Consistency, str]] = ..., min_revision: _Optional[int] = ...) -> None: ...

class ListConversationSettingsResponse(_message.Message):
    __slots__ = ("header", "conversations", "next_page_token")
    class Item(_message.Message):
        __slots__ = ("peer_id", "group_id", "settings")
        PEER_ID_FIELD_NUMBER: _ClassVar[int]
        GROUP_ID_FIELD_NUMBER: _ClassVar[int]
        SETTINGS_FIELD_NUMBER: _ClassVar[int]
        peer_id: str
        group_id: str
        settings: _message_pb2.ConversationSettings
        def __init__(self, peer_id: _Optional[str] = ..., group_id: _Optional[str] = ..., settings: _Optional[_Union[_message_pb2.ConversationSettings, _Mapping]] = ...) -> None: ...
    HEADER_FIELD_NUMBER: _ClassVar[int]
    CONVERSATIONS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    conversations: _containers.RepeatedCompositeFieldContainer[ListConversationSettingsResponse.Item]
    next_page_token: str
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., conversations: _Optional[_Iterable[_Union[ListConversationSettingsResponse.Item, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class SynchronizeRequest(_message.Message):
    __slots__ = ("user_id", "cursor", "page_size", "snapshot", "reactions", "periodic", "watching_device_id")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOT_FIELD_NUMBER: _ClassVar[int]
    REACTIONS_FIELD_NUMBER: _ClassVar[int]
    PERIODIC_FIELD_NUMBER: _ClassVar[int]
    WATCHING_DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    cursor: str
    page_size: int
    snapshot: bool
    reactions: bool
    periodic: bool
    watching_device_id: str
    def __init__(self, user_id: _Optional[str] = ..., cursor: _Optional[str] = ..., page_size: _Optional[int] = ..., snapshot: _Optional[bool] = ..., reactions: _Optional[bool] = ..., periodic: _Optional[bool] = ..., watching_device_id: _Optional[str] = ...) -> None: ...

class SynchronizeResponse(_message.Message):
    __slots__ = ("header", "changes", "cursor", "has_more", "reload", "incomplete", "snapshot", "watching", "advanced")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    CHANGES_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    HAS_MORE_FIELD_NUMBER: _ClassVar[int]
    RELOAD_FIELD_NUMBER: _ClassVar[int]
    INCOMPLETE_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOT_FIELD_NUMBER: _ClassVar[int]
    WATCHING_FIELD_NUMBER: _ClassVar[int]
    ADVANCED_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    changes: _containers.RepeatedCompositeFieldContainer[ConversationChange]
    cursor: str
    has_more: bool
    reload: bool
    incomplete: bool
    snapshot: bool
    watching: bool
    advanced: bool
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., changes: _Optional[_Iterable[_Union[ConversationChange, _Mapping]]] = ..., cursor: _Optional[str] = ..., has_more: _Optional[bool] = ..., reload: _Optional[bool] = ..., incomplete: _Optional[bool] = ..., snapshot: _Optional[bool] = ..., watching: _Optional[bool] = ..., advanced: _Optional[bool] = ...) -> None: ...

class ConversationChange(_message.Message):
    __slots__ = ("peer_id", "group_id", "conversation", "settings", "group", "reset_timeline", "removed_through_revision", "entries", "updated_entries", "read_markers", "unchanged_through_revision")
    PEER_ID_FIELD_NUMBER: _ClassVar[int]
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    CONVERSATION_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    RESET_TIMELINE_FIELD_NUMBER: _ClassVar[int]
    REMOVED_THROUGH_REVISION_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    UPDATED_ENTRIES_FIELD_NUMBER: _ClassVar[int]
    READ_MARKERS_FIELD_NUMBER: _ClassVar[int]
    UNCHANGED_THROUGH_REVISION_FIELD_NUMBER: _ClassVar[int]
    peer_id: str
    group_id: str
    conversation: Conversation
    settings: _message_pb2.ConversationSettings
    group: GroupSummary
    reset_timeline: bool
    removed_through_revision: int
    entries: _containers.RepeatedCompositeFieldContainer[HistoryEntry]
    updated_entries: _containers.RepeatedCompositeFieldContainer[HistoryEntry]
    read_markers: _containers.RepeatedCompositeFieldContainer[ReadMarker]
    unchanged_through_revision: int
    def __init__(self, peer_id: _Optional[str] = ..., group_id: _Optional[str] = ..., conversation: _Optional[_Union[Conversation, _Mapping]] = ..., settings: _Optional[_Union[_message_pb2.ConversationSettings, _Mapping]] = ..., group: _Optional[_Union[GroupSummary, _Mapping]] = ..., reset_timeline: _Optional[bool] = ..., removed_through_revision: _Optional[int] = ..., entries: _Optional[_Iterable[_Union[HistoryEntry, _Mapping]]] = ..., updated_entries: _Optional[_Iterable[_Union[HistoryEntry, _Mapping]]] = ..., read_markers: _Optional[_Iterable[_Union[ReadMarker, _Mapping]]] = ..., unchanged_through_revision: _Optional[int] = ...) -> None: ...

class GroupSummary(_message.Message):
    __slots__ = ("title", "data", "member_count", "mod_revision", "admins_only", "disappear_after", "role", "broadcast", "open")
    TITLE_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    MEMBER_COUNT_FIELD_NUMBER: _ClassVar[int]
    MOD_REVISION_FIELD_NUMBER: _ClassVar[int]
    ADMINS_ONLY_FIELD_NUMBER: _ClassVar[int]
    DISAPPEAR_AFTER_FIELD_NUMBER: _ClassVar[int]
    ROLE_FIELD_NUMBER: _ClassVar[int]
    BROADCAST_FIELD_NUMBER: _ClassVar[int]
    OPEN_FIELD_NUMBER: _ClassVar[int]
    title: str
    data: bytes
    member_count: int
    mod_revision: int
    admins_only: bool
    disappear_after: _duration_pb2.Duration
    role: str
    broadcast: bool
    open: bool
    def __init__(self, title: _Optional[str] = ..., data: _Optional[bytes] = ..., member_count: _Optional[int] = ..., mod_revision: _Optional[int] = ..., admins_only: _Optional[bool] = ..., disappear_after: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., role: _Optional[str] = ..., broadcast: _Optional[bool] = ..., open: _Optional[bool] = ...) -> None: ...
