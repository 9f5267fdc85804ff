import datetime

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

class PushState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    PUSH_STATE_UNSPECIFIED: _ClassVar[PushState]
    PUSH_STATE_ONLINE: _ClassVar[PushState]
    PUSH_STATE_IDLE: _ClassVar[PushState]
    PUSH_STATE_WAITING: _ClassVar[PushState]
    PUSH_STATE_LEASED: _ClassVar[PushState]
    PUSH_STATE_DELAYED: _ClassVar[PushState]

class PushTokenLoss(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    PUSH_TOKEN_LOSS_UNSPECIFIED: _ClassVar[PushTokenLoss]
    PUSH_TOKEN_LOSS_REJECTED: _ClassVar[PushTokenLoss]
    PUSH_TOKEN_LOSS_TAKEN_OVER: _ClassVar[PushTokenLoss]
PUSH_STATE_UNSPECIFIED: PushState
PUSH_STATE_ONLINE: PushState
PUSH_STATE_IDLE: PushState
PUSH_STATE_WAITING: PushState
PUSH_STATE_LEASED: PushState
PUSH_STATE_DELAYED: PushState
PUSH_TOKEN_LOSS_UNSPECIFIED: PushTokenLoss
PUSH_TOKEN_LOSS_REJECTED: PushTokenLoss
PUSH_TOKEN_LOSS_TAKEN_OVER: PushTokenLoss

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
    __slots__ = ("header", "tokens", "lost_tokens")
    class DeviceToken(_message.Message):
        __slots__ = ("device_id", "token", "pending", "voip_token", "state", "attempts", "pending_time", "return_time", "last_attempt_time", "last_outcome", "last_alerted", "last_dropped")
        DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
        TOKEN_FIELD_NUMBER: _ClassVar[int]
        PENDING_FIELD_NUMBER: _ClassVar[int]
        VOIP_TOKEN_FIELD_NUMBER: _ClassVar[int]
        STATE_FIELD_NUMBER: _ClassVar[int]
        ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
        PENDING_TIME_FIELD_NUMBER: _ClassVar[int]
        RETURN_TIME_FIELD_NUMBER: _ClassVar[int]
        LAST_ATTEMPT_TIME_FIELD_NUMBER: _ClassVar[int]
        LAST_OUTCOME_FIELD_NUMBER: _ClassVar[int]
        LAST_ALERTED_FIELD_NUMBER: _ClassVar[int]
        LAST_DROPPED_FIELD_NUMBER: _ClassVar[int]
        device_id: str
        token: _message_pb2.PushToken
        pending: bool
        voip_token: _message_pb2.PushToken
        state: PushState
        attempts: int
        pending_time: _timestamp_pb2.Timestamp
        return_time: _timestamp_pb2.Timestamp
        last_attempt_time: _timestamp_pb2.Timestamp
        last_outcome: _message_pb2.PushOutcome
        last_alerted: bool
        last_dropped: bool
        def __init__(self, device_id: _Optional[str] = ..., token: _Optional[_Union[_message_pb2.PushToken, _Mapping]] = ..., pending: _Optional[bool] = ..., voip_token: _Optional[_Union[_message_pb2.PushToken, _Mapping]] = ..., state: _Optional[_Union[PushState, str]] = ..., attempts: _Optional[int] = ..., pending_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., return_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., last_attempt_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., last_outcome: _Optional[_Union[_message_pb2.PushOutcome, str]] = ..., last_alerted: _Optional[bool] = ..., last_dropped: _Optional[bool] = ...) -> None: ...
    class LostToken(_message.Message):
        __slots__ = ("device_id", "kind", "reason", "lose_time")
        DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
        KIND_FIELD_NUMBER: _ClassVar[int]
        REASON_FIELD_NUMBER: _ClassVar[int]
        LOSE_TIME_FIELD_NUMBER: _ClassVar[int]
        device_id: str
        kind: _message_pb2.PushTokenKind
        reason: PushTokenLoss
        lose_time: _timestamp_pb2.Timestamp
        def __init__(self, device_id: _Optional[str] = ..., kind: _Optional[_Union[_message_pb2.PushTokenKind, str]] = ..., reason: _Optional[_Union[PushTokenLoss, str]] = ..., lose_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...
    HEADER_FIELD_NUMBER: _ClassVar[int]
    TOKENS_FIELD_NUMBER: _ClassVar[int]
    LOST_TOKENS_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    tokens: _containers.RepeatedCompositeFieldContainer[ListPushTokensResponse.DeviceToken]
    lost_tokens: _containers.RepeatedCompositeFieldContainer[ListPushTokensResponse.LostToken]
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., tokens: _Optional[_Iterable[_Union[ListPushTokensResponse.DeviceToken, _Mapping]]] = ..., lost_tokens: _Optional[_Iterable[_Union[ListPushTokensResponse.LostToken, _Mapping]]] = ...) -> None: ...
