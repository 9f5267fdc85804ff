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

class UploadMediaRequest(_message.Message):
    __slots__ = ("user_id", "media_id", "mime_type", "size_bytes", "sha256", "ttl", "data", "file_name", "action", "offset", "metadata")
    class Action(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        ACTION_UNSPECIFIED: _ClassVar[UploadMediaRequest.Action]
        ACTION_CREATE: _ClassVar[UploadMediaRequest.Action]
        ACTION_QUERY: _ClassVar[UploadMediaRequest.Action]
        ACTION_APPEND: _ClassVar[UploadMediaRequest.Action]
        ACTION_CANCEL: _ClassVar[UploadMediaRequest.Action]
    ACTION_UNSPECIFIED: UploadMediaRequest.Action
    ACTION_CREATE: UploadMediaRequest.Action
    ACTION_QUERY: UploadMediaRequest.Action
    ACTION_APPEND: UploadMediaRequest.Action
    ACTION_CANCEL: UploadMediaRequest.Action
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    MEDIA_ID_FIELD_NUMBER: _ClassVar[int]
    MIME_TYPE_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    SHA256_FIELD_NUMBER: _ClassVar[int]
    TTL_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    FILE_NAME_FIELD_NUMBER: _ClassVar[int]
    ACTION_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    media_id: str
    mime_type: str
    size_bytes: int
    sha256: bytes
    ttl: _duration_pb2.Duration
    data: bytes
    file_name: str
    action: UploadMediaRequest.Action
    offset: int
    metadata: str
    def __init__(self, user_id: _Optional[str] = ..., media_id: _Optional[str] = ..., mime_type: _Optional[str] = ..., size_bytes: _Optional[int] = ..., sha256: _Optional[bytes] = ..., ttl: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., data: _Optional[bytes] = ..., file_name: _Optional[str] = ..., action: _Optional[_Union[UploadMediaRequest.Action, str]] = ..., offset: _Optional[int] = ..., metadata: _Optional[str] = ...) -> None: ...

class UploadMediaResponse(_message.Message):
    __slots__ = ("header", "media", "duplicate", "progress")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    MEDIA_FIELD_NUMBER: _ClassVar[int]
    DUPLICATE_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    media: _message_pb2.Media
    duplicate: bool
    progress: UploadProgress
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., media: _Optional[_Union[_message_pb2.Media, _Mapping]] = ..., duplicate: _Optional[bool] = ..., progress: _Optional[_Union[UploadProgress, _Mapping]] = ...) -> None: ...

class UploadProgress(_message.Message):
    __slots__ = ("media_id", "size_bytes", "received_bytes", "expire_time", "mime_type", "file_name", "metadata")
    MEDIA_ID_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    RECEIVED_BYTES_FIELD_NUMBER: _ClassVar[int]
    EXPIRE_TIME_FIELD_NUMBER: _ClassVar[int]
    MIME_TYPE_FIELD_NUMBER: _ClassVar[int]
    FILE_NAME_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    media_id: str
    size_bytes: int
    received_bytes: int
    expire_time: _timestamp_pb2.Timestamp
    mime_type: str
    file_name: str
    metadata: str
    def __init__(self, media_id: _Optional[str] = ..., size_bytes: _Optional[int] = ..., received_bytes: _Optional[int] = ..., expire_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., mime_type: _Optional[str] = ..., file_name: _Optional[str] = ..., metadata: _Optional[str] = ...) -> None: ...

class DownloadMediaRequest(_message.Message):
    __slots__ = ("user_id", "media_id", "viewer_id", "offset", "length", "consistency", "min_revision")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    MEDIA_ID_FIELD_NUMBER: _ClassVar[int]
    VIEWER_ID_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    LENGTH_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    MIN_REVISION_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    media_id: str
    viewer_id: str
    offset: int
    length: int
    consistency: _common_pb2.Consistency
    min_revision: int
    def __init__(self, user_id: _Optional[str] = ..., media_id: _Optional[str] = ..., viewer_id: _Optional[str] = ..., offset: _Optional[int] = ..., length: _Optional[int] = ..., consistency: _Optional[_Union[_common_pb2.Consistency, str]] = ..., min_revision: _Optional[int] = ...) -> None: ...

class DownloadMediaResponse(_message.Message):
    __slots__ = ("header", "media", "data")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    MEDIA_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    media: _message_pb2.Media
    data: bytes
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., media: _Optional[_Union[_message_pb2.Media, _Mapping]] = ..., data: _Optional[bytes] = ...) -> None: ...

class GetMediaRequest(_message.Message):
    __slots__ = ("user_id", "media_id", "viewer_id", "consistency", "min_revision")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    MEDIA_ID_FIELD_NUMBER: _ClassVar[int]
    VIEWER_ID_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    MIN_REVISION_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    media_id: str
    viewer_id: str
    consistency: _common_pb2.Consistency
    min_revision: int
    def __init__(self, user_id: _Optional[str] = ..., media_id: _Optional[str] = ..., viewer_id: _Optional[str] = ..., consistency: _Optional[_Union[_common_pb2.Consistency, str]] = ..., min_revision: _Optional[int] = ...) -> None: ...

class GetMediaResponse(_message.Message):
    __slots__ = ("header", "media")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    MEDIA_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    media: _message_pb2.Media
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., media: _Optional[_Union[_message_pb2.Media, _Mapping]] = ...) -> None: ...

class ListMediaRequest(_message.Message):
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

class ListMediaResponse(_message.Message):
    __slots__ = ("header", "media", "next_page_token", "used_bytes", "used_files", "quota_bytes")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    MEDIA_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    USED_BYTES_FIELD_NUMBER: _ClassVar[int]
    USED_FILES_FIELD_NUMBER: _ClassVar[int]
    QUOTA_BYTES_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    media: _containers.RepeatedCompositeFieldContainer[_message_pb2.Media]
    next_page_token: str
    used_bytes: int
    used_files: int
    quota_bytes: int
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., media: _Optional[_Iterable[_Union[_message_pb2.Media, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., used_bytes: _Optional[int] = ..., used_files: _Optional[int] = ..., quota_bytes: _Optional[int] = ...) -> None: ...

class AdoptMediaStoreRequest(_message.Message):
    __slots__ = ("delete_unknown",)
    DELETE_UNKNOWN_FIELD_NUMBER: _ClassVar[int]
    delete_unknown: bool
    def __init__(self, delete_unknown: _Optional[bool] = ...) -> None: ...

class AdoptMediaStoreResponse(_message.Message):
    __slots__ = ("header", "deleted_files")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    DELETED_FILES_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    deleted_files: int
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., deleted_files: _Optional[int] = ...) -> None: ...
