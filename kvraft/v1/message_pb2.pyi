import datetime

from google.protobuf import duration_pb2 as _duration_pb2
from google.protobuf import field_mask_pb2 as _field_mask_pb2
from google.protobuf import timestamp_pb2 as _timestamp_pb2
from kvraft.v1 import common_pb2 as _common_pb2
from kvraft.v1 import operation_pb2 as _operation_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ContentType(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CONTENT_TYPE_UNSPECIFIED: _ClassVar[ContentType]
    CONTENT_TYPE_TEXT: _ClassVar[ContentType]
    CONTENT_TYPE_VOICE: _ClassVar[ContentType]
    CONTENT_TYPE_VIDEO: _ClassVar[ContentType]
    CONTENT_TYPE_IMAGE: _ClassVar[ContentType]
    CONTENT_TYPE_LOCATION: _ClassVar[ContentType]
    CONTENT_TYPE_RECEIPT: _ClassVar[ContentType]
    CONTENT_TYPE_OPAQUE: _ClassVar[ContentType]
    CONTENT_TYPE_EVENT: _ClassVar[ContentType]

class MembershipChange(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    MEMBERSHIP_CHANGE_UNSPECIFIED: _ClassVar[MembershipChange]
    MEMBERSHIP_CHANGE_CREATED: _ClassVar[MembershipChange]
    MEMBERSHIP_CHANGE_ADDED: _ClassVar[MembershipChange]
    MEMBERSHIP_CHANGE_REMOVED: _ClassVar[MembershipChange]
    MEMBERSHIP_CHANGE_LEFT: _ClassVar[MembershipChange]
    MEMBERSHIP_CHANGE_ROLE_CHANGED: _ClassVar[MembershipChange]
    MEMBERSHIP_CHANGE_DELETED: _ClassVar[MembershipChange]

class SendView(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    SEND_VIEW_UNSPECIFIED: _ClassVar[SendView]
    SEND_VIEW_SENDER: _ClassVar[SendView]
    SEND_VIEW_SERVICE: _ClassVar[SendView]

class SendOutcome(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    SEND_OUTCOME_UNSPECIFIED: _ClassVar[SendOutcome]
    SEND_OUTCOME_QUEUED: _ClassVar[SendOutcome]
    SEND_OUTCOME_SCHEDULED: _ClassVar[SendOutcome]
    SEND_OUTCOME_BLOCKED: _ClassVar[SendOutcome]
    SEND_OUTCOME_HANDED_OVER: _ClassVar[SendOutcome]
    SEND_OUTCOME_NOT_ONLINE: _ClassVar[SendOutcome]
    SEND_OUTCOME_NO_RECIPIENTS: _ClassVar[SendOutcome]

class PushTokenKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    PUSH_TOKEN_KIND_UNSPECIFIED: _ClassVar[PushTokenKind]
    PUSH_TOKEN_KIND_ALERT: _ClassVar[PushTokenKind]
    PUSH_TOKEN_KIND_VOIP: _ClassVar[PushTokenKind]

class PushOutcome(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    PUSH_OUTCOME_UNSPECIFIED: _ClassVar[PushOutcome]
    PUSH_OUTCOME_SENT: _ClassVar[PushOutcome]
    PUSH_OUTCOME_RETRY: _ClassVar[PushOutcome]
    PUSH_OUTCOME_TOKEN_INVALID: _ClassVar[PushOutcome]

class ChangeKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CHANGE_KIND_UNSPECIFIED: _ClassVar[ChangeKind]
    CHANGE_KIND_SEND: _ClassVar[ChangeKind]
    CHANGE_KIND_EDIT: _ClassVar[ChangeKind]
    CHANGE_KIND_DELETION: _ClassVar[ChangeKind]
    CHANGE_KIND_GROUP: _ClassVar[ChangeKind]
    CHANGE_KIND_ERASURE: _ClassVar[ChangeKind]
    CHANGE_KIND_GAP: _ClassVar[ChangeKind]
    CHANGE_KIND_REACTION: _ClassVar[ChangeKind]
CONTENT_TYPE_UNSPECIFIED: ContentType
CONTENT_TYPE_TEXT: ContentType
CONTENT_TYPE_VOICE: ContentType
CONTENT_TYPE_VIDEO: ContentType
CONTENT_TYPE_IMAGE: ContentType
CONTENT_TYPE_LOCATION: ContentType
CONTENT_TYPE_RECEIPT: ContentType
CONTENT_TYPE_OPAQUE: ContentType
CONTENT_TYPE_EVENT: ContentType
MEMBERSHIP_CHANGE_UNSPECIFIED: MembershipChange
MEMBERSHIP_CHANGE_CREATED: MembershipChange
MEMBERSHIP_CHANGE_ADDED: MembershipChange
MEMBERSHIP_CHANGE_REMOVED: MembershipChange
MEMBERSHIP_CHANGE_LEFT: MembershipChange
MEMBERSHIP_CHANGE_ROLE_CHANGED: MembershipChange
MEMBERSHIP_CHANGE_DELETED: MembershipChange
SEND_VIEW_UNSPECIFIED: SendView
SEND_VIEW_SENDER: SendView
SEND_VIEW_SERVICE: SendView
SEND_OUTCOME_UNSPECIFIED: SendOutcome
SEND_OUTCOME_QUEUED: SendOutcome
SEND_OUTCOME_SCHEDULED: SendOutcome
SEND_OUTCOME_BLOCKED: SendOutcome
SEND_OUTCOME_HANDED_OVER: SendOutcome
SEND_OUTCOME_NOT_ONLINE: SendOutcome
SEND_OUTCOME_NO_RECIPIENTS: SendOutcome
PUSH_TOKEN_KIND_UNSPECIFIED: PushTokenKind
PUSH_TOKEN_KIND_ALERT: PushTokenKind
PUSH_TOKEN_KIND_VOIP: PushTokenKind
PUSH_OUTCOME_UNSPECIFIED: PushOutcome
PUSH_OUTCOME_SENT: PushOutcome
PUSH_OUTCOME_RETRY: PushOutcome
PUSH_OUTCOME_TOKEN_INVALID: PushOutcome
CHANGE_KIND_UNSPECIFIED: ChangeKind
CHANGE_KIND_SEND: ChangeKind
CHANGE_KIND_EDIT: ChangeKind
CHANGE_KIND_DELETION: ChangeKind
CHANGE_KIND_GROUP: ChangeKind
CHANGE_KIND_ERASURE: ChangeKind
CHANGE_KIND_GAP: ChangeKind
CHANGE_KIND_REACTION: ChangeKind

class MediaRef(_message.Message):
    __slots__ = ("uri", "size_bytes", "mime_type", "sha256", "file_name")
    URI_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    MIME_TYPE_FIELD_NUMBER: _ClassVar[int]
    SHA256_FIELD_NUMBER: _ClassVar[int]
    FILE_NAME_FIELD_NUMBER: _ClassVar[int]
    uri: str
    size_bytes: int
    mime_type: str
    sha256: bytes
    file_name: str
    def __init__(self, uri: _Optional[str] = ..., size_bytes: _Optional[int] = ..., mime_type: _Optional[str] = ..., sha256: _Optional[bytes] = ..., file_name: _Optional[str] = ...) -> None: ...

class Message(_message.Message):
    __slots__ = ("message_id", "sender_id", "sender_device_id", "user_id", "group_id", "content_type", "payload", "media", "conversation_id", "client_time", "request_receipt", "event", "edit_time", "disappear_time", "receipt", "reply_to_revision", "silent", "scope_group_id", "system", "last_receipt_time", "original_time")
    MESSAGE_ID_FIELD_NUMBER: _ClassVar[int]
    SENDER_ID_FIELD_NUMBER: _ClassVar[int]
    SENDER_DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    CONTENT_TYPE_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    MEDIA_FIELD_NUMBER: _ClassVar[int]
    CONVERSATION_ID_FIELD_NUMBER: _ClassVar[int]
    CLIENT_TIME_FIELD_NUMBER: _ClassVar[int]
    REQUEST_RECEIPT_FIELD_NUMBER: _ClassVar[int]
    EVENT_FIELD_NUMBER: _ClassVar[int]
    EDIT_TIME_FIELD_NUMBER: _ClassVar[int]
    DISAPPEAR_TIME_FIELD_NUMBER: _ClassVar[int]
    RECEIPT_FIELD_NUMBER: _ClassVar[int]
    REPLY_TO_REVISION_FIELD_NUMBER: _ClassVar[int]
    SILENT_FIELD_NUMBER: _ClassVar[int]
    SCOPE_GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    SYSTEM_FIELD_NUMBER: _ClassVar[int]
    LAST_RECEIPT_TIME_FIELD_NUMBER: _ClassVar[int]
    ORIGINAL_TIME_FIELD_NUMBER: _ClassVar[int]
    message_id: str
    sender_id: str
    sender_device_id: str
    user_id: str
    group_id: str
    content_type: ContentType
    payload: bytes
    media: MediaRef
    conversation_id: str
    client_time: _timestamp_pb2.Timestamp
    request_receipt: bool
    event: MessageEvent
    edit_time: _timestamp_pb2.Timestamp
    disappear_time: _timestamp_pb2.Timestamp
    receipt: Receipt
    reply_to_revision: int
    silent: bool
    scope_group_id: str
    system: bool
    last_receipt_time: _timestamp_pb2.Timestamp
    original_time: _timestamp_pb2.Timestamp
    def __init__(self, message_id: _Optional[str] = ..., sender_id: _Optional[str] = ..., sender_device_id: _Optional[str] = ..., user_id: _Optional[str] = ..., group_id: _Optional[str] = ..., content_type: _Optional[_Union[ContentType, str]] = ..., payload: _Optional[bytes] = ..., media: _Optional[_Union[MediaRef, _Mapping]] = ..., conversation_id: _Optional[str] = ..., client_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., request_receipt: _Optional[bool] = ..., event: _Optional[_Union[MessageEvent, _Mapping]] = ..., edit_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., disappear_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., receipt: _Optional[_Union[Receipt, _Mapping]] = ..., reply_to_revision: _Optional[int] = ..., silent: _Optional[bool] = ..., scope_group_id: _Optional[str] = ..., system: _Optional[bool] = ..., last_receipt_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., original_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class MessageEvent(_message.Message):
    __slots__ = ("edited", "deleted", "read", "membership", "synchronize", "group_update", "settings", "cleared", "reacted", "low_prekeys", "delivered", "directory_changed")
    class Reacted(_message.Message):
        __slots__ = ("revision", "value", "reactions")
        REVISION_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        REACTIONS_FIELD_NUMBER: _ClassVar[int]
        revision: int
        value: bytes
        reactions: Reactions
        def __init__(self, revision: _Optional[int] = ..., value: _Optional[bytes] = ..., reactions: _Optional[_Union[Reactions, _Mapping]] = ...) -> None: ...
    class LowPrekeys(_message.Message):
        __slots__ = ()
        def __init__(self) -> None: ...
    class DirectoryChanged(_message.Message):
        __slots__ = ()
        def __init__(self) -> None: ...
    class Synchronize(_message.Message):
        __slots__ = ("peer_id", "group_id", "after_revision", "deferrable", "lost_messages", "account_changed")
        PEER_ID_FIELD_NUMBER: _ClassVar[int]
        GROUP_ID_FIELD_NUMBER: _ClassVar[int]
        AFTER_REVISION_FIELD_NUMBER: _ClassVar[int]
        DEFERRABLE_FIELD_NUMBER: _ClassVar[int]
        LOST_MESSAGES_FIELD_NUMBER: _ClassVar[int]
        ACCOUNT_CHANGED_FIELD_NUMBER: _ClassVar[int]
        peer_id: str
        group_id: str
        after_revision: int
        deferrable: bool
        lost_messages: int
        account_changed: bool
        def __init__(self, peer_id: _Optional[str] = ..., group_id: _Optional[str] = ..., after_revision: _Optional[int] = ..., deferrable: _Optional[bool] = ..., lost_messages: _Optional[int] = ..., account_changed: _Optional[bool] = ...) -> None: ...
    class GroupUpdate(_message.Message):
        __slots__ = ("fields", "title")
        FIELDS_FIELD_NUMBER: _ClassVar[int]
        TITLE_FIELD_NUMBER: _ClassVar[int]
        fields: _containers.RepeatedScalarFieldContainer[str]
        title: str
        def __init__(self, fields: _Optional[_Iterable[str]] = ..., title: _Optional[str] = ...) -> None: ...
    class Cleared(_message.Message):
        __slots__ = ("through_revision",)
        THROUGH_REVISION_FIELD_NUMBER: _ClassVar[int]
        through_revision: int
        def __init__(self, through_revision: _Optional[int] = ...) -> None: ...
    class Target(_message.Message):
        __slots__ = ("message_id", "revision", "moderator_id")
        MESSAGE_ID_FIELD_NUMBER: _ClassVar[int]
        REVISION_FIELD_NUMBER: _ClassVar[int]
        MODERATOR_ID_FIELD_NUMBER: _ClassVar[int]
        message_id: str
        revision: int
        moderator_id: str
        def __init__(self, message_id: _Optional[str] = ..., revision: _Optional[int] = ..., moderator_id: _Optional[str] = ...) -> None: ...
    class Read(_message.Message):
        __slots__ = ("through_revision",)
        THROUGH_REVISION_FIELD_NUMBER: _ClassVar[int]
        through_revision: int
        def __init__(self, through_revision: _Optional[int] = ...) -> None: ...
    class Delivered(_message.Message):
        __slots__ = ("through_revision",)
        THROUGH_REVISION_FIELD_NUMBER: _ClassVar[int]
        through_revision: int
        def __init__(self, through_revision: _Optional[int] = ...) -> None: ...
    class Membership(_message.Message):
        __slots__ = ("change", "user_ids", "role", "new_owner_id", "title")
        class GroupRole(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
            __slots__ = ()
            GROUP_ROLE_UNSPECIFIED: _ClassVar[MessageEvent.Membership.GroupRole]
            GROUP_ROLE_MEMBER: _ClassVar[MessageEvent.Membership.GroupRole]
            GROUP_ROLE_ADMIN: _ClassVar[MessageEvent.Membership.GroupRole]
            GROUP_ROLE_OWNER: _ClassVar[MessageEvent.Membership.GroupRole]
        GROUP_ROLE_UNSPECIFIED: MessageEvent.Membership.GroupRole
        GROUP_ROLE_MEMBER: MessageEvent.Membership.GroupRole
        GROUP_ROLE_ADMIN: MessageEvent.Membership.GroupRole
        GROUP_ROLE_OWNER: MessageEvent.Membership.GroupRole
        CHANGE_FIELD_NUMBER: _ClassVar[int]
        USER_IDS_FIELD_NUMBER: _ClassVar[int]
        ROLE_FIELD_NUMBER: _ClassVar[int]
        NEW_OWNER_ID_FIELD_NUMBER: _ClassVar[int]
        TITLE_FIELD_NUMBER: _ClassVar[int]
        change: MembershipChange
        user_ids: _containers.RepeatedScalarFieldContainer[str]
        role: MessageEvent.Membership.GroupRole
        new_owner_id: str
        title: str
        def __init__(self, change: _Optional[_Union[MembershipChange, str]] = ..., user_ids: _Optional[_Iterable[str]] = ..., role: _Optional[_Union[MessageEvent.Membership.GroupRole, str]] = ..., new_owner_id: _Optional[str] = ..., title: _Optional[str] = ...) -> None: ...
    EDITED_FIELD_NUMBER: _ClassVar[int]
    DELETED_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    MEMBERSHIP_FIELD_NUMBER: _ClassVar[int]
    SYNCHRONIZE_FIELD_NUMBER: _ClassVar[int]
    GROUP_UPDATE_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    CLEARED_FIELD_NUMBER: _ClassVar[int]
    REACTED_FIELD_NUMBER: _ClassVar[int]
    LOW_PREKEYS_FIELD_NUMBER: _ClassVar[int]
    DELIVERED_FIELD_NUMBER: _ClassVar[int]
    DIRECTORY_CHANGED_FIELD_NUMBER: _ClassVar[int]
    edited: MessageEvent.Target
    deleted: MessageEvent.Target
    read: MessageEvent.Read
    membership: MessageEvent.Membership
    synchronize: MessageEvent.Synchronize
    group_update: MessageEvent.GroupUpdate
    settings: ConversationSettings
    cleared: MessageEvent.Cleared
    reacted: MessageEvent.Reacted
    low_prekeys: MessageEvent.LowPrekeys
    delivered: MessageEvent.Delivered
    directory_changed: MessageEvent.DirectoryChanged
    def __init__(self, edited: _Optional[_Union[MessageEvent.Target, _Mapping]] = ..., deleted: _Optional[_Union[MessageEvent.Target, _Mapping]] = ..., read: _Optional[_Union[MessageEvent.Read, _Mapping]] = ..., membership: _Optional[_Union[MessageEvent.Membership, _Mapping]] = ..., synchronize: _Optional[_Union[MessageEvent.Synchronize, _Mapping]] = ..., group_update: _Optional[_Union[MessageEvent.GroupUpdate, _Mapping]] = ..., settings: _Optional[_Union[ConversationSettings, _Mapping]] = ..., cleared: _Optional[_Union[MessageEvent.Cleared, _Mapping]] = ..., reacted: _Optional[_Union[MessageEvent.Reacted, _Mapping]] = ..., low_prekeys: _Optional[_Union[MessageEvent.LowPrekeys, _Mapping]] = ..., delivered: _Optional[_Union[MessageEvent.Delivered, _Mapping]] = ..., directory_changed: _Optional[_Union[MessageEvent.DirectoryChanged, _Mapping]] = ...) -> None: ...

class Reactions(_message.Message):
    __slots__ = ("counts", "total", "own_value", "version")
    class Count(_message.Message):
        __slots__ = ("value", "count")
        VALUE_FIELD_NUMBER: _ClassVar[int]
        COUNT_FIELD_NUMBER: _ClassVar[int]
        value: bytes
        count: int
        def __init__(self, value: _Optional[bytes] = ..., count: _Optional[int] = ...) -> None: ...
    COUNTS_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    OWN_VALUE_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    counts: _containers.RepeatedCompositeFieldContainer[Reactions.Count]
    total: int
    own_value: bytes
    version: int
    def __init__(self, counts: _Optional[_Iterable[_Union[Reactions.Count, _Mapping]]] = ..., total: _Optional[int] = ..., own_value: _Optional[bytes] = ..., version: _Optional[int] = ...) -> None: ...

class SetReactionRequest(_message.Message):
    __slots__ = ("user_id", "peer_id", "group_id", "revision", "value", "device_id", "request_id")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    PEER_ID_FIELD_NUMBER: _ClassVar[int]
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    peer_id: str
    group_id: str
    revision: int
    value: bytes
    device_id: str
    request_id: _common_pb2.RequestId
    def __init__(self, user_id: _Optional[str] = ..., peer_id: _Optional[str] = ..., group_id: _Optional[str] = ..., revision: _Optional[int] = ..., value: _Optional[bytes] = ..., device_id: _Optional[str] = ..., request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ...) -> None: ...

class SetReactionResponse(_message.Message):
    __slots__ = ("header", "reactions")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    REACTIONS_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    reactions: Reactions
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., reactions: _Optional[_Union[Reactions, _Mapping]] = ...) -> None: ...

class ConversationSettings(_message.Message):
    __slots__ = ("mute_until", "disappear_after")
    MUTE_UNTIL_FIELD_NUMBER: _ClassVar[int]
    DISAPPEAR_AFTER_FIELD_NUMBER: _ClassVar[int]
    mute_until: _timestamp_pb2.Timestamp
    disappear_after: _duration_pb2.Duration
    def __init__(self, mute_until: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., disappear_after: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class UpdateConversationSettingsRequest(_message.Message):
    __slots__ = ("user_id", "peer_id", "group_id", "settings", "update_mask", "device_id", "request_id")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    PEER_ID_FIELD_NUMBER: _ClassVar[int]
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    UPDATE_MASK_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    peer_id: str
    group_id: str
    settings: ConversationSettings
    update_mask: _field_mask_pb2.FieldMask
    device_id: str
    request_id: _common_pb2.RequestId
    def __init__(self, user_id: _Optional[str] = ..., peer_id: _Optional[str] = ..., group_id: _Optional[str] = ..., settings: _Optional[_Union[ConversationSettings, _Mapping]] = ..., update_mask: _Optional[_Union[_field_mask_pb2.FieldMask, _Mapping]] = ..., device_id: _Optional[str] = ..., request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ...) -> None: ...

class UpdateConversationSettingsResponse(_message.Message):
    __slots__ = ("header", "settings")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    settings: ConversationSettings
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., settings: _Optional[_Union[ConversationSettings, _Mapping]] = ...) -> None: ...

class DevicePayload(_message.Message):
    __slots__ = ("user_id", "device_id", "payload")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    device_id: str
    payload: bytes
    def __init__(self, user_id: _Optional[str] = ..., device_id: _Optional[str] = ..., payload: _Optional[bytes] = ...) -> None: ...

class Receipt(_message.Message):
    __slots__ = ("user_id", "device_id", "message_ids", "acknowledge_time")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_IDS_FIELD_NUMBER: _ClassVar[int]
    ACKNOWLEDGE_TIME_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    device_id: str
    message_ids: _containers.RepeatedScalarFieldContainer[str]
    acknowledge_time: _timestamp_pb2.Timestamp
    def __init__(self, user_id: _Optional[str] = ..., device_id: _Optional[str] = ..., message_ids: _Optional[_Iterable[str]] = ..., acknowledge_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class DeviceResult(_message.Message):
    __slots__ = ("user_id", "device_id", "seq", "queue_full")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    SEQ_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FULL_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    device_id: str
    seq: int
    queue_full: bool
    def __init__(self, user_id: _Optional[str] = ..., device_id: _Optional[str] = ..., seq: _Optional[int] = ..., queue_full: _Optional[bool] = ...) -> None: ...

class SendMessageRequest(_message.Message):
    __slots__ = ("message", "expire_time", "ttl", "deliver_time", "collapse_key", "ephemeral", "view", "request_id", "keep_history", "copy_to_sender", "device_payloads", "directory_version", "first_receipt_only")
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    EXPIRE_TIME_FIELD_NUMBER: _ClassVar[int]
    TTL_FIELD_NUMBER: _ClassVar[int]
    DELIVER_TIME_FIELD_NUMBER: _ClassVar[int]
    COLLAPSE_KEY_FIELD_NUMBER: _ClassVar[int]
    EPHEMERAL_FIELD_NUMBER: _ClassVar[int]
    VIEW_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    KEEP_HISTORY_FIELD_NUMBER: _ClassVar[int]
    COPY_TO_SENDER_FIELD_NUMBER: _ClassVar[int]
    DEVICE_PAYLOADS_FIELD_NUMBER: _ClassVar[int]
    DIRECTORY_VERSION_FIELD_NUMBER: _ClassVar[int]
    FIRST_RECEIPT_ONLY_FIELD_NUMBER: _ClassVar[int]
    message: Message
    expire_time: _timestamp_pb2.Timestamp
    ttl: _duration_pb2.Duration
    deliver_time: _timestamp_pb2.Timestamp
    collapse_key: str
    ephemeral: bool
    view: SendView
    request_id: _common_pb2.RequestId
    keep_history: bool
    copy_to_sender: bool
    device_payloads: _containers.RepeatedCompositeFieldContainer[DevicePayload]
    directory_version: str
    first_receipt_only: bool
    def __init__(self, message: _Optional[_Union[Message, _Mapping]] = ..., expire_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., ttl: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., deliver_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., collapse_key: _Optional[str] = ..., ephemeral: _Optional[bool] = ..., view: _Optional[_Union[SendView, str]] = ..., request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ..., keep_history: _Optional[bool] = ..., copy_to_sender: _Optional[bool] = ..., device_payloads: _Optional[_Iterable[_Union[DevicePayload, _Mapping]]] = ..., directory_version: _Optional[str] = ..., first_receipt_only: _Optional[bool] = ...) -> None: ...

class SendMessageResponse(_message.Message):
    __slots__ = ("header", "accept_time", "duplicate", "outcome", "device_results", "queued_devices", "pending_members")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    ACCEPT_TIME_FIELD_NUMBER: _ClassVar[int]
    DUPLICATE_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    DEVICE_RESULTS_FIELD_NUMBER: _ClassVar[int]
    QUEUED_DEVICES_FIELD_NUMBER: _ClassVar[int]
    PENDING_MEMBERS_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    accept_time: _timestamp_pb2.Timestamp
    duplicate: bool
    outcome: SendOutcome
    device_results: _containers.RepeatedCompositeFieldContainer[DeviceResult]
    queued_devices: int
    pending_members: int
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., accept_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., duplicate: _Optional[bool] = ..., outcome: _Optional[_Union[SendOutcome, str]] = ..., device_results: _Optional[_Iterable[_Union[DeviceResult, _Mapping]]] = ..., queued_devices: _Optional[int] = ..., pending_members: _Optional[int] = ...) -> None: ...

class BatchSendMessagesRequest(_message.Message):
    __slots__ = ("requests", "request_id", "allow_partial")
    REQUESTS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    ALLOW_PARTIAL_FIELD_NUMBER: _ClassVar[int]
    requests: _containers.RepeatedCompositeFieldContainer[SendMessageRequest]
    request_id: _common_pb2.RequestId
    allow_partial: bool
    def __init__(self, requests: _Optional[_Iterable[_Union[SendMessageRequest, _Mapping]]] = ..., request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ..., allow_partial: _Optional[bool] = ...) -> None: ...

class BatchSendMessagesResponse(_message.Message):
    __slots__ = ("header", "results")
    class Result(_message.Message):
        __slots__ = ("response", "error")
        RESPONSE_FIELD_NUMBER: _ClassVar[int]
        ERROR_FIELD_NUMBER: _ClassVar[int]
        response: SendMessageResponse
        error: SendError
        def __init__(self, response: _Optional[_Union[SendMessageResponse, _Mapping]] = ..., error: _Optional[_Union[SendError, _Mapping]] = ...) -> None: ...
    HEADER_FIELD_NUMBER: _ClassVar[int]
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    results: _containers.RepeatedCompositeFieldContainer[BatchSendMessagesResponse.Result]
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., results: _Optional[_Iterable[_Union[BatchSendMessagesResponse.Result, _Mapping]]] = ...) -> None: ...

class SendError(_message.Message):
    __slots__ = ("code", "reason", "message", "metadata")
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
    METADATA_FIELD_NUMBER: _ClassVar[int]
    code: int
    reason: str
    message: str
    metadata: _containers.ScalarMap[str, str]
    def __init__(self, code: _Optional[int] = ..., reason: _Optional[str] = ..., message: _Optional[str] = ..., metadata: _Optional[_Mapping[str, str]] = ...) -> None: ...

class EditMessageRequest(_message.Message):
    __slots__ = ("message_id", "sender_id", "device_id", "user_id", "group_id", "revision", "payload", "device_payloads", "request_id", "directory_version")
    MESSAGE_ID_FIELD_NUMBER: _ClassVar[int]
    SENDER_ID_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    DEVICE_PAYLOADS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    DIRECTORY_VERSION_FIELD_NUMBER: _ClassVar[int]
    message_id: str
    sender_id: str
    device_id: str
    user_id: str
    group_id: str
    revision: int
    payload: bytes
    device_payloads: _containers.RepeatedCompositeFieldContainer[DevicePayload]
    request_id: _common_pb2.RequestId
    directory_version: str
    def __init__(self, message_id: _Optional[str] = ..., sender_id: _Optional[str] = ..., device_id: _Optional[str] = ..., user_id: _Optional[str] = ..., group_id: _Optional[str] = ..., revision: _Optional[int] = ..., payload: _Optional[bytes] = ..., device_payloads: _Optional[_Iterable[_Union[DevicePayload, _Mapping]]] = ..., request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ..., directory_version: _Optional[str] = ...) -> None: ...

class EditMessageResponse(_message.Message):
    __slots__ = ("header", "edit_time")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    EDIT_TIME_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    edit_time: _timestamp_pb2.Timestamp
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., edit_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class DeleteMessageRequest(_message.Message):
    __slots__ = ("message_id", "sender_id", "device_id", "user_id", "group_id", "revision", "request_id", "actor_id")
    MESSAGE_ID_FIELD_NUMBER: _ClassVar[int]
    SENDER_ID_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    ACTOR_ID_FIELD_NUMBER: _ClassVar[int]
    message_id: str
    sender_id: str
    device_id: str
    user_id: str
    group_id: str
    revision: int
    request_id: _common_pb2.RequestId
    actor_id: str
    def __init__(self, message_id: _Optional[str] = ..., sender_id: _Optional[str] = ..., device_id: _Optional[str] = ..., user_id: _Optional[str] = ..., group_id: _Optional[str] = ..., revision: _Optional[int] = ..., request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ..., actor_id: _Optional[str] = ...) -> None: ...

class DeleteMessageResponse(_message.Message):
    __slots__ = ("header", "deleted")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    DELETED_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    deleted: bool
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., deleted: _Optional[bool] = ...) -> None: ...

class ReceiveMessagesRequest(_message.Message):
    __slots__ = ("commands",)
    COMMANDS_FIELD_NUMBER: _ClassVar[int]
    commands: _containers.RepeatedCompositeFieldContainer[ReceiveCommand]
    def __init__(self, commands: _Optional[_Iterable[_Union[ReceiveCommand, _Mapping]]] = ...) -> None: ...

class ReceiveCommand(_message.Message):
    __slots__ = ("attach", "acknowledge", "detach")
    class Attach(_message.Message):
        __slots__ = ("attachment_id", "user_id", "device_id", "epoch", "window_messages", "window_bytes", "fail_on_disconnect", "reaction_events", "silent_messages")
        ATTACHMENT_ID_FIELD_NUMBER: _ClassVar[int]
        USER_ID_FIELD_NUMBER: _ClassVar[int]
        DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
        EPOCH_FIELD_NUMBER: _ClassVar[int]
        WINDOW_MESSAGES_FIELD_NUMBER: _ClassVar[int]
        WINDOW_BYTES_FIELD_NUMBER: _ClassVar[int]
        FAIL_ON_DISCONNECT_FIELD_NUMBER: _ClassVar[int]
        REACTION_EVENTS_FIELD_NUMBER: _ClassVar[int]
        SILENT_MESSAGES_FIELD_NUMBER: _ClassVar[int]
        attachment_id: int
        user_id: str
        device_id: str
        epoch: int
        window_messages: int
        window_bytes: int
        fail_on_disconnect: bool
        reaction_events: bool
        silent_messages: bool
        def __init__(self, attachment_id: _Optional[int] = ..., user_id: _Optional[str] = ..., device_id: _Optional[str] = ..., epoch: _Optional[int] = ..., window_messages: _Optional[int] = ..., window_bytes: _Optional[int] = ..., fail_on_disconnect: _Optional[bool] = ..., reaction_events: _Optional[bool] = ..., silent_messages: _Optional[bool] = ...) -> None: ...
    class Acknowledge(_message.Message):
        __slots__ = ("attachment_id", "through_seq", "seqs", "nacks")
        ATTACHMENT_ID_FIELD_NUMBER: _ClassVar[int]
        THROUGH_SEQ_FIELD_NUMBER: _ClassVar[int]
        SEQS_FIELD_NUMBER: _ClassVar[int]
        NACKS_FIELD_NUMBER: _ClassVar[int]
        attachment_id: int
        through_seq: int
        seqs: _containers.RepeatedScalarFieldContainer[int]
        nacks: _containers.RepeatedCompositeFieldContainer[Nack]
        def __init__(self, attachment_id: _Optional[int] = ..., through_seq: _Optional[int] = ..., seqs: _Optional[_Iterable[int]] = ..., nacks: _Optional[_Iterable[_Union[Nack, _Mapping]]] = ...) -> None: ...
    class Detach(_message.Message):
        __slots__ = ("attachment_id", "graceful")
        ATTACHMENT_ID_FIELD_NUMBER: _ClassVar[int]
        GRACEFUL_FIELD_NUMBER: _ClassVar[int]
        attachment_id: int
        graceful: bool
        def __init__(self, attachment_id: _Optional[int] = ..., graceful: _Optional[bool] = ...) -> None: ...
    ATTACH_FIELD_NUMBER: _ClassVar[int]
    ACKNOWLEDGE_FIELD_NUMBER: _ClassVar[int]
    DETACH_FIELD_NUMBER: _ClassVar[int]
    attach: ReceiveCommand.Attach
    acknowledge: ReceiveCommand.Acknowledge
    detach: ReceiveCommand.Detach
    def __init__(self, attach: _Optional[_Union[ReceiveCommand.Attach, _Mapping]] = ..., acknowledge: _Optional[_Union[ReceiveCommand.Acknowledge, _Mapping]] = ..., detach: _Optional[_Union[ReceiveCommand.Detach, _Mapping]] = ...) -> None: ...

class Nack(_message.Message):
    __slots__ = ("seq", "delay", "reason", "always_count")
    SEQ_FIELD_NUMBER: _ClassVar[int]
    DELAY_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    ALWAYS_COUNT_FIELD_NUMBER: _ClassVar[int]
    seq: int
    delay: _duration_pb2.Duration
    reason: str
    always_count: bool
    def __init__(self, seq: _Optional[int] = ..., delay: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., reason: _Optional[str] = ..., always_count: _Optional[bool] = ...) -> None: ...

class ReceiveMessagesResponse(_message.Message):
    __slots__ = ("events",)
    EVENTS_FIELD_NUMBER: _ClassVar[int]
    events: _containers.RepeatedCompositeFieldContainer[ReceiveEvent]
    def __init__(self, events: _Optional[_Iterable[_Union[ReceiveEvent, _Mapping]]] = ...) -> None: ...

class ReceiveEvent(_message.Message):
    __slots__ = ("attachment_id", "attached", "delivery", "ack_confirmed", "queue_empty", "closed", "command_refused")
    class Attached(_message.Message):
        __slots__ = ("ack_floor", "next_seq", "device_revision", "skipped_through_seq")
        ACK_FLOOR_FIELD_NUMBER: _ClassVar[int]
        NEXT_SEQ_FIELD_NUMBER: _ClassVar[int]
        DEVICE_REVISION_FIELD_NUMBER: _ClassVar[int]
        SKIPPED_THROUGH_SEQ_FIELD_NUMBER: _ClassVar[int]
        ack_floor: int
        next_seq: int
        device_revision: int
        skipped_through_seq: int
        def __init__(self, ack_floor: _Optional[int] = ..., next_seq: _Optional[int] = ..., device_revision: _Optional[int] = ..., skipped_through_seq: _Optional[int] = ...) -> None: ...
    class AckConfirmed(_message.Message):
        __slots__ = ("ack_floor", "seqs")
        ACK_FLOOR_FIELD_NUMBER: _ClassVar[int]
        SEQS_FIELD_NUMBER: _ClassVar[int]
        ack_floor: int
        seqs: _containers.RepeatedScalarFieldContainer[int]
        def __init__(self, ack_floor: _Optional[int] = ..., seqs: _Optional[_Iterable[int]] = ...) -> None: ...
    class QueueEmpty(_message.Message):
        __slots__ = ()
        def __init__(self) -> None: ...
    class CommandRefused(_message.Message):
        __slots__ = ("code", "reason", "message")
        CODE_FIELD_NUMBER: _ClassVar[int]
        REASON_FIELD_NUMBER: _ClassVar[int]
        MESSAGE_FIELD_NUMBER: _ClassVar[int]
        code: int
        reason: str
        message: str
        def __init__(self, code: _Optional[int] = ..., reason: _Optional[str] = ..., message: _Optional[str] = ...) -> None: ...
    class Closed(_message.Message):
        __slots__ = ("code", "reason", "message", "leader_id", "leader_address")
        CODE_FIELD_NUMBER: _ClassVar[int]
        REASON_FIELD_NUMBER: _ClassVar[int]
        MESSAGE_FIELD_NUMBER: _ClassVar[int]
        LEADER_ID_FIELD_NUMBER: _ClassVar[int]
        LEADER_ADDRESS_FIELD_NUMBER: _ClassVar[int]
        code: int
        reason: str
        message: str
        leader_id: int
        leader_address: str
        def __init__(self, code: _Optional[int] = ..., reason: _Optional[str] = ..., message: _Optional[str] = ..., leader_id: _Optional[int] = ..., leader_address: _Optional[str] = ...) -> None: ...
    ATTACHMENT_ID_FIELD_NUMBER: _ClassVar[int]
    ATTACHED_FIELD_NUMBER: _ClassVar[int]
    DELIVERY_FIELD_NUMBER: _ClassVar[int]
    ACK_CONFIRMED_FIELD_NUMBER: _ClassVar[int]
    QUEUE_EMPTY_FIELD_NUMBER: _ClassVar[int]
    CLOSED_FIELD_NUMBER: _ClassVar[int]
    COMMAND_REFUSED_FIELD_NUMBER: _ClassVar[int]
    attachment_id: int
    attached: ReceiveEvent.Attached
    delivery: Delivery
    ack_confirmed: ReceiveEvent.AckConfirmed
    queue_empty: ReceiveEvent.QueueEmpty
    closed: ReceiveEvent.Closed
    command_refused: ReceiveEvent.CommandRefused
    def __init__(self, attachment_id: _Optional[int] = ..., attached: _Optional[_Union[ReceiveEvent.Attached, _Mapping]] = ..., delivery: _Optional[_Union[Delivery, _Mapping]] = ..., ack_confirmed: _Optional[_Union[ReceiveEvent.AckConfirmed, _Mapping]] = ..., queue_empty: _Optional[_Union[ReceiveEvent.QueueEmpty, _Mapping]] = ..., closed: _Optional[_Union[ReceiveEvent.Closed, _Mapping]] = ..., command_refused: _Optional[_Union[ReceiveEvent.CommandRefused, _Mapping]] = ...) -> None: ...

class Delivery(_message.Message):
    __slots__ = ("seq", "message", "accept_time", "revision", "attempt", "redelivered", "expire_time", "unread", "ephemeral")
    SEQ_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    ACCEPT_TIME_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    REDELIVERED_FIELD_NUMBER: _ClassVar[int]
    EXPIRE_TIME_FIELD_NUMBER: _ClassVar[int]
    UNREAD_FIELD_NUMBER: _ClassVar[int]
    EPHEMERAL_FIELD_NUMBER: _ClassVar[int]
    seq: int
    message: Message
    accept_time: _timestamp_pb2.Timestamp
    revision: int
    attempt: int
    redelivered: bool
    expire_time: _timestamp_pb2.Timestamp
    unread: Unread
    ephemeral: bool
    def __init__(self, seq: _Optional[int] = ..., message: _Optional[_Union[Message, _Mapping]] = ..., accept_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., revision: _Optional[int] = ..., attempt: _Optional[int] = ..., redelivered: _Optional[bool] = ..., expire_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., unread: _Optional[_Union[Unread, _Mapping]] = ..., ephemeral: _Optional[bool] = ...) -> None: ...

class Unread(_message.Message):
    __slots__ = ("count", "read_revision")
    COUNT_FIELD_NUMBER: _ClassVar[int]
    READ_REVISION_FIELD_NUMBER: _ClassVar[int]
    count: int
    read_revision: int
    def __init__(self, count: _Optional[int] = ..., read_revision: _Optional[int] = ...) -> None: ...

class PullMessagesRequest(_message.Message):
    __slots__ = ("user_id", "device_id", "max_messages", "wait", "after_seq", "silent_messages")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    MAX_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    WAIT_FIELD_NUMBER: _ClassVar[int]
    AFTER_SEQ_FIELD_NUMBER: _ClassVar[int]
    SILENT_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    device_id: str
    max_messages: int
    wait: _duration_pb2.Duration
    after_seq: int
    silent_messages: bool
    def __init__(self, user_id: _Optional[str] = ..., device_id: _Optional[str] = ..., max_messages: _Optional[int] = ..., wait: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., after_seq: _Optional[int] = ..., silent_messages: _Optional[bool] = ...) -> None: ...

class PullMessagesResponse(_message.Message):
    __slots__ = ("header", "deliveries", "more")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    DELIVERIES_FIELD_NUMBER: _ClassVar[int]
    MORE_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    deliveries: _containers.RepeatedCompositeFieldContainer[Delivery]
    more: bool
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., deliveries: _Optional[_Iterable[_Union[Delivery, _Mapping]]] = ..., more: _Optional[bool] = ...) -> None: ...

class LeaseMessagesRequest(_message.Message):
    __slots__ = ("user_id", "device_id", "max_messages", "lease_duration", "wait", "previous_lease_revision", "seqs", "nacks", "request_id")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    MAX_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    LEASE_DURATION_FIELD_NUMBER: _ClassVar[int]
    WAIT_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_LEASE_REVISION_FIELD_NUMBER: _ClassVar[int]
    SEQS_FIELD_NUMBER: _ClassVar[int]
    NACKS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    device_id: str
    max_messages: int
    lease_duration: _duration_pb2.Duration
    wait: _duration_pb2.Duration
    previous_lease_revision: int
    seqs: _containers.RepeatedScalarFieldContainer[int]
    nacks: _containers.RepeatedCompositeFieldContainer[Nack]
    request_id: _common_pb2.RequestId
    def __init__(self, user_id: _Optional[str] = ..., device_id: _Optional[str] = ..., max_messages: _Optional[int] = ..., lease_duration: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., wait: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., previous_lease_revision: _Optional[int] = ..., seqs: _Optional[_Iterable[int]] = ..., nacks: _Optional[_Iterable[_Union[Nack, _Mapping]]] = ..., request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ...) -> None: ...

class LeaseMessagesResponse(_message.Message):
    __slots__ = ("header", "deliveries", "lease_revision", "remaining", "lost_seqs", "ack_floor", "next_seq")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    DELIVERIES_FIELD_NUMBER: _ClassVar[int]
    LEASE_REVISION_FIELD_NUMBER: _ClassVar[int]
    REMAINING_FIELD_NUMBER: _ClassVar[int]
    LOST_SEQS_FIELD_NUMBER: _ClassVar[int]
    ACK_FLOOR_FIELD_NUMBER: _ClassVar[int]
    NEXT_SEQ_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    deliveries: _containers.RepeatedCompositeFieldContainer[Delivery]
    lease_revision: int
    remaining: _duration_pb2.Duration
    lost_seqs: _containers.RepeatedScalarFieldContainer[int]
    ack_floor: int
    next_seq: int
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., deliveries: _Optional[_Iterable[_Union[Delivery, _Mapping]]] = ..., lease_revision: _Optional[int] = ..., remaining: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., lost_seqs: _Optional[_Iterable[int]] = ..., ack_floor: _Optional[int] = ..., next_seq: _Optional[int] = ...) -> None: ...

class LeaseMessagesCommand(_message.Message):
    __slots__ = ("user_id", "device_id", "max_messages", "lease_ms", "previous_lease_revision", "seqs", "nacks")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    MAX_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_LEASE_REVISION_FIELD_NUMBER: _ClassVar[int]
    SEQS_FIELD_NUMBER: _ClassVar[int]
    NACKS_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    device_id: str
    max_messages: int
    lease_ms: int
    previous_lease_revision: int
    seqs: _containers.RepeatedScalarFieldContainer[int]
    nacks: _containers.RepeatedCompositeFieldContainer[Nack]
    def __init__(self, user_id: _Optional[str] = ..., device_id: _Optional[str] = ..., max_messages: _Optional[int] = ..., lease_ms: _Optional[int] = ..., previous_lease_revision: _Optional[int] = ..., seqs: _Optional[_Iterable[int]] = ..., nacks: _Optional[_Iterable[_Union[Nack, _Mapping]]] = ...) -> None: ...

class LeaseMessagesResult(_message.Message):
    __slots__ = ("seqs", "lost_seqs")
    SEQS_FIELD_NUMBER: _ClassVar[int]
    LOST_SEQS_FIELD_NUMBER: _ClassVar[int]
    seqs: _containers.RepeatedScalarFieldContainer[int]
    lost_seqs: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, seqs: _Optional[_Iterable[int]] = ..., lost_seqs: _Optional[_Iterable[int]] = ...) -> None: ...

class AcknowledgeMessagesRequest(_message.Message):
    __slots__ = ("user_id", "device_id", "epoch", "through_seq", "seqs", "nacks", "request_id", "lease_revision", "extend_seqs", "lease_duration", "release_seqs")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    THROUGH_SEQ_FIELD_NUMBER: _ClassVar[int]
    SEQS_FIELD_NUMBER: _ClassVar[int]
    NACKS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    LEASE_REVISION_FIELD_NUMBER: _ClassVar[int]
    EXTEND_SEQS_FIELD_NUMBER: _ClassVar[int]
    LEASE_DURATION_FIELD_NUMBER: _ClassVar[int]
    RELEASE_SEQS_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    device_id: str
    epoch: int
    through_seq: int
    seqs: _containers.RepeatedScalarFieldContainer[int]
    nacks: _containers.RepeatedCompositeFieldContainer[Nack]
    request_id: _common_pb2.RequestId
    lease_revision: int
    extend_seqs: _containers.RepeatedScalarFieldContainer[int]
    lease_duration: _duration_pb2.Duration
    release_seqs: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, user_id: _Optional[str] = ..., device_id: _Optional[str] = ..., epoch: _Optional[int] = ..., through_seq: _Optional[int] = ..., seqs: _Optional[_Iterable[int]] = ..., nacks: _Optional[_Iterable[_Union[Nack, _Mapping]]] = ..., request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ..., lease_revision: _Optional[int] = ..., extend_seqs: _Optional[_Iterable[int]] = ..., lease_duration: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., release_seqs: _Optional[_Iterable[int]] = ...) -> None: ...

class AcknowledgeMessagesResponse(_message.Message):
    __slots__ = ("header", "acknowledged", "ack_floor", "dead", "lost_seqs")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    ACKNOWLEDGED_FIELD_NUMBER: _ClassVar[int]
    ACK_FLOOR_FIELD_NUMBER: _ClassVar[int]
    DEAD_FIELD_NUMBER: _ClassVar[int]
    LOST_SEQS_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    acknowledged: int
    ack_floor: int
    dead: int
    lost_seqs: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., acknowledged: _Optional[int] = ..., ack_floor: _Optional[int] = ..., dead: _Optional[int] = ..., lost_seqs: _Optional[_Iterable[int]] = ...) -> None: ...

class Queue(_message.Message):
    __slots__ = ("user_id", "device_id", "next_seq", "ack_floor", "live", "live_bytes", "acked", "expired", "collapsed", "dead", "purged", "scheduled", "dead_letters", "attempts", "skipped", "dropped", "jobs", "job_bytes")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    NEXT_SEQ_FIELD_NUMBER: _ClassVar[int]
    ACK_FLOOR_FIELD_NUMBER: _ClassVar[int]
    LIVE_FIELD_NUMBER: _ClassVar[int]
    LIVE_BYTES_FIELD_NUMBER: _ClassVar[int]
    ACKED_FIELD_NUMBER: _ClassVar[int]
    EXPIRED_FIELD_NUMBER: _ClassVar[int]
    COLLAPSED_FIELD_NUMBER: _ClassVar[int]
    DEAD_FIELD_NUMBER: _ClassVar[int]
    PURGED_FIELD_NUMBER: _ClassVar[int]
    SCHEDULED_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_FIELD_NUMBER: _ClassVar[int]
    DROPPED_FIELD_NUMBER: _ClassVar[int]
    JOBS_FIELD_NUMBER: _ClassVar[int]
    JOB_BYTES_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    device_id: str
    next_seq: int
    ack_floor: int
    live: int
    live_bytes: int
    acked: int
    expired: int
    collapsed: int
    dead: int
    purged: int
    scheduled: int
    dead_letters: int
    attempts: int
    skipped: int
    dropped: int
    jobs: int
    job_bytes: int
    def __init__(self, user_id: _Optional[str] = ..., device_id: _Optional[str] = ..., next_seq: _Optional[int] = ..., ack_floor: _Optional[int] = ..., live: _Optional[int] = ..., live_bytes: _Optional[int] = ..., acked: _Optional[int] = ..., expired: _Optional[int] = ..., collapsed: _Optional[int] = ..., dead: _Optional[int] = ..., purged: _Optional[int] = ..., scheduled: _Optional[int] = ..., dead_letters: _Optional[int] = ..., attempts: _Optional[int] = ..., skipped: _Optional[int] = ..., dropped: _Optional[int] = ..., jobs: _Optional[int] = ..., job_bytes: _Optional[int] = ...) -> None: ...

class GetQueueRequest(_message.Message):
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

class GetQueueResponse(_message.Message):
    __slots__ = ("header", "queue")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    queue: Queue
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., queue: _Optional[_Union[Queue, _Mapping]] = ...) -> None: ...

class ListQueuesRequest(_message.Message):
    __slots__ = ("user_id", "only_nonempty", "page_size", "page_token", "consistency", "min_revision", "allow_partial")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    ONLY_NONEMPTY_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    MIN_REVISION_FIELD_NUMBER: _ClassVar[int]
    ALLOW_PARTIAL_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    only_nonempty: bool
    page_size: int
    page_token: str
    consistency: _common_pb2.Consistency
    min_revision: int
    allow_partial: bool
    def __init__(self, user_id: _Optional[str] = ..., only_nonempty: _Optional[bool] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., consistency: _Optional[_Union[_common_pb2.Consistency, str]] = ..., min_revision: _Optional[int] = ..., allow_partial: _Optional[bool] = ...) -> None: ...

class ListQueuesResponse(_message.Message):
    __slots__ = ("header", "queues", "next_page_token", "unavailable_cell_ids")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    UNAVAILABLE_CELL_IDS_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    queues: _containers.RepeatedCompositeFieldContainer[Queue]
    next_page_token: str
    unavailable_cell_ids: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., queues: _Optional[_Iterable[_Union[Queue, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., unavailable_cell_ids: _Optional[_Iterable[int]] = ...) -> None: ...

class PurgeQueueRequest(_message.Message):
    __slots__ = ("user_id", "device_id", "request_id", "before_seq", "through_revision")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    BEFORE_SEQ_FIELD_NUMBER: _ClassVar[int]
    THROUGH_REVISION_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    device_id: str
    request_id: _common_pb2.RequestId
    before_seq: int
    through_revision: int
    def __init__(self, user_id: _Optional[str] = ..., device_id: _Optional[str] = ..., request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ..., before_seq: _Optional[int] = ..., through_revision: _Optional[int] = ...) -> None: ...

class PurgeQueueResponse(_message.Message):
    __slots__ = ("header", "purged", "unscheduled")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    PURGED_FIELD_NUMBER: _ClassVar[int]
    UNSCHEDULED_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    purged: int
    unscheduled: int
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., purged: _Optional[int] = ..., unscheduled: _Optional[int] = ...) -> None: ...

class DeadLetter(_message.Message):
    __slots__ = ("seq", "message", "reason", "attempts", "dead_time")
    SEQ_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    DEAD_TIME_FIELD_NUMBER: _ClassVar[int]
    seq: int
    message: Message
    reason: str
    attempts: int
    dead_time: _timestamp_pb2.Timestamp
    def __init__(self, seq: _Optional[int] = ..., message: _Optional[_Union[Message, _Mapping]] = ..., reason: _Optional[str] = ..., attempts: _Optional[int] = ..., dead_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class ListDeadLettersRequest(_message.Message):
    __slots__ = ("user_id", "device_id", "page_size", "page_token", "consistency", "min_revision", "silent_messages")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    MIN_REVISION_FIELD_NUMBER: _ClassVar[int]
    SILENT_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    device_id: str
    page_size: int
    page_token: str
    consistency: _common_pb2.Consistency
    min_revision: int
    silent_messages: bool
    def __init__(self, user_id: _Optional[str] = ..., device_id: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., consistency: _Optional[_Union[_common_pb2.Consistency, str]] = ..., min_revision: _Optional[int] = ..., silent_messages: _Optional[bool] = ...) -> None: ...

class ListDeadLettersResponse(_message.Message):
    __slots__ = ("header", "dead_letters", "next_page_token")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    dead_letters: _containers.RepeatedCompositeFieldContainer[DeadLetter]
    next_page_token: str
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., dead_letters: _Optional[_Iterable[_Union[DeadLetter, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class RedriveDeadLettersRequest(_message.Message):
    __slots__ = ("user_id", "device_id", "seqs", "request_id")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    SEQS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    device_id: str
    seqs: _containers.RepeatedScalarFieldContainer[int]
    request_id: _common_pb2.RequestId
    def __init__(self, user_id: _Optional[str] = ..., device_id: _Optional[str] = ..., seqs: _Optional[_Iterable[int]] = ..., request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ...) -> None: ...

class RedriveDeadLettersResponse(_message.Message):
    __slots__ = ("header", "redriven", "left")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    REDRIVEN_FIELD_NUMBER: _ClassVar[int]
    LEFT_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    redriven: int
    left: int
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., redriven: _Optional[int] = ..., left: _Optional[int] = ...) -> None: ...

class DeleteDeadLettersRequest(_message.Message):
    __slots__ = ("user_id", "device_id", "seqs", "request_id")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    SEQS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    device_id: str
    seqs: _containers.RepeatedScalarFieldContainer[int]
    request_id: _common_pb2.RequestId
    def __init__(self, user_id: _Optional[str] = ..., device_id: _Optional[str] = ..., seqs: _Optional[_Iterable[int]] = ..., request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ...) -> None: ...

class DeleteDeadLettersResponse(_message.Message):
    __slots__ = ("header", "deleted")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    DELETED_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    deleted: int
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., deleted: _Optional[int] = ...) -> None: ...

class MarkReadRequest(_message.Message):
    __slots__ = ("user_id", "peer_id", "group_id", "through_revision", "device_id", "suppress_receipt", "request_id")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    PEER_ID_FIELD_NUMBER: _ClassVar[int]
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    THROUGH_REVISION_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    SUPPRESS_RECEIPT_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    peer_id: str
    group_id: str
    through_revision: int
    device_id: str
    suppress_receipt: bool
    request_id: _common_pb2.RequestId
    def __init__(self, user_id: _Optional[str] = ..., peer_id: _Optional[str] = ..., group_id: _Optional[str] = ..., through_revision: _Optional[int] = ..., device_id: _Optional[str] = ..., suppress_receipt: _Optional[bool] = ..., request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ...) -> None: ...

class MarkReadResponse(_message.Message):
    __slots__ = ("header", "read_revision", "unread_count")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    READ_REVISION_FIELD_NUMBER: _ClassVar[int]
    UNREAD_COUNT_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    read_revision: int
    unread_count: int
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., read_revision: _Optional[int] = ..., unread_count: _Optional[int] = ...) -> None: ...

class ImportHistoryRequest(_message.Message):
    __slots__ = ("user_id", "peer_id", "group_id", "messages", "read_times", "request_id", "update", "prevent_eviction", "validate_only", "deleted_message_ids", "list_after_revision", "update_views", "follows_conflict", "keep_user_reactions", "allow_eviction")
    class Item(_message.Message):
        __slots__ = ("message", "reply_to_message_id", "reactions")
        MESSAGE_FIELD_NUMBER: _ClassVar[int]
        REPLY_TO_MESSAGE_ID_FIELD_NUMBER: _ClassVar[int]
        REACTIONS_FIELD_NUMBER: _ClassVar[int]
        message: Message
        reply_to_message_id: str
        reactions: _containers.RepeatedCompositeFieldContainer[ImportHistoryRequest.Reaction]
        def __init__(self, message: _Optional[_Union[Message, _Mapping]] = ..., reply_to_message_id: _Optional[str] = ..., reactions: _Optional[_Iterable[_Union[ImportHistoryRequest.Reaction, _Mapping]]] = ...) -> None: ...
    class Reaction(_message.Message):
        __slots__ = ("user_id", "value")
        USER_ID_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        user_id: str
        value: bytes
        def __init__(self, user_id: _Optional[str] = ..., value: _Optional[bytes] = ...) -> None: ...
    class ReadTime(_message.Message):
        __slots__ = ("user_id", "time")
        USER_ID_FIELD_NUMBER: _ClassVar[int]
        TIME_FIELD_NUMBER: _ClassVar[int]
        user_id: str
        time: _timestamp_pb2.Timestamp
        def __init__(self, user_id: _Optional[str] = ..., time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    PEER_ID_FIELD_NUMBER: _ClassVar[int]
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    READ_TIMES_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    UPDATE_FIELD_NUMBER: _ClassVar[int]
    PREVENT_EVICTION_FIELD_NUMBER: _ClassVar[int]
    VALIDATE_ONLY_FIELD_NUMBER: _ClassVar[int]
    DELETED_MESSAGE_IDS_FIELD_NUMBER: _ClassVar[int]
    LIST_AFTER_REVISION_FIELD_NUMBER: _ClassVar[int]
    UPDATE_VIEWS_FIELD_NUMBER: _ClassVar[int]
    FOLLOWS_CONFLICT_FIELD_NUMBER: _ClassVar[int]
    KEEP_USER_REACTIONS_FIELD_NUMBER: _ClassVar[int]
    ALLOW_EVICTION_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    peer_id: str
    group_id: str
    messages: _containers.RepeatedCompositeFieldContainer[ImportHistoryRequest.Item]
    read_times: _containers.RepeatedCompositeFieldContainer[ImportHistoryRequest.ReadTime]
    request_id: _common_pb2.RequestId
    update: bool
    prevent_eviction: bool
    validate_only: bool
    deleted_message_ids: _containers.RepeatedScalarFieldContainer[str]
    list_after_revision: int
    update_views: bool
    follows_conflict: bool
    keep_user_reactions: bool
    allow_eviction: bool
    def __init__(self, user_id: _Optional[str] = ..., peer_id: _Optional[str] = ..., group_id: _Optional[str] = ..., messages: _Optional[_Iterable[_Union[ImportHistoryRequest.Item, _Mapping]]] = ..., read_times: _Optional[_Iterable[_Union[ImportHistoryRequest.ReadTime, _Mapping]]] = ..., request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ..., update: _Optional[bool] = ..., prevent_eviction: _Optional[bool] = ..., validate_only: _Optional[bool] = ..., deleted_message_ids: _Optional[_Iterable[str]] = ..., list_after_revision: _Optional[int] = ..., update_views: _Optional[bool] = ..., follows_conflict: _Optional[bool] = ..., keep_user_reactions: _Optional[bool] = ..., allow_eviction: _Optional[bool] = ...) -> None: ...

class ImportHistoryResponse(_message.Message):
    __slots__ = ("header", "imported", "out_of_order_message_ids", "unlinked_replies", "evicted", "outcomes", "is_sharded", "limits", "listed_message_ids", "next_revision", "inexact_read_user_ids")
    class Outcome(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        OUTCOME_UNSPECIFIED: _ClassVar[ImportHistoryResponse.Outcome]
        OUTCOME_IMPORTED: _ClassVar[ImportHistoryResponse.Outcome]
        OUTCOME_PRESENT: _ClassVar[ImportHistoryResponse.Outcome]
        OUTCOME_UPDATED: _ClassVar[ImportHistoryResponse.Outcome]
        OUTCOME_CHANGED_BY_USER: _ClassVar[ImportHistoryResponse.Outcome]
        OUTCOME_OUTDATED: _ClassVar[ImportHistoryResponse.Outcome]
        OUTCOME_CONFLICT: _ClassVar[ImportHistoryResponse.Outcome]
        OUTCOME_MISSING: _ClassVar[ImportHistoryResponse.Outcome]
        OUTCOME_OUT_OF_ORDER: _ClassVar[ImportHistoryResponse.Outcome]
    OUTCOME_UNSPECIFIED: ImportHistoryResponse.Outcome
    OUTCOME_IMPORTED: ImportHistoryResponse.Outcome
    OUTCOME_PRESENT: ImportHistoryResponse.Outcome
    OUTCOME_UPDATED: ImportHistoryResponse.Outcome
    OUTCOME_CHANGED_BY_USER: ImportHistoryResponse.Outcome
    OUTCOME_OUTDATED: ImportHistoryResponse.Outcome
    OUTCOME_CONFLICT: ImportHistoryResponse.Outcome
    OUTCOME_MISSING: ImportHistoryResponse.Outcome
    OUTCOME_OUT_OF_ORDER: ImportHistoryResponse.Outcome
    class Limit(_message.Message):
        __slots__ = ("kind", "is_peer", "free", "needed")
        class Kind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
            __slots__ = ()
            KIND_UNSPECIFIED: _ClassVar[ImportHistoryResponse.Limit.Kind]
            KIND_MESSAGES: _ClassVar[ImportHistoryResponse.Limit.Kind]
            KIND_USER_BYTES: _ClassVar[ImportHistoryResponse.Limit.Kind]
            KIND_GROUP_BYTES: _ClassVar[ImportHistoryResponse.Limit.Kind]
            KIND_REACTION_BYTES: _ClassVar[ImportHistoryResponse.Limit.Kind]
        KIND_UNSPECIFIED: ImportHistoryResponse.Limit.Kind
        KIND_MESSAGES: ImportHistoryResponse.Limit.Kind
        KIND_USER_BYTES: ImportHistoryResponse.Limit.Kind
        KIND_GROUP_BYTES: ImportHistoryResponse.Limit.Kind
        KIND_REACTION_BYTES: ImportHistoryResponse.Limit.Kind
        KIND_FIELD_NUMBER: _ClassVar[int]
        IS_PEER_FIELD_NUMBER: _ClassVar[int]
        FREE_FIELD_NUMBER: _ClassVar[int]
        NEEDED_FIELD_NUMBER: _ClassVar[int]
        kind: ImportHistoryResponse.Limit.Kind
        is_peer: bool
        free: int
        needed: int
        def __init__(self, kind: _Optional[_Union[ImportHistoryResponse.Limit.Kind, str]] = ..., is_peer: _Optional[bool] = ..., free: _Optional[int] = ..., needed: _Optional[int] = ...) -> None: ...
    HEADER_FIELD_NUMBER: _ClassVar[int]
    IMPORTED_FIELD_NUMBER: _ClassVar[int]
    OUT_OF_ORDER_MESSAGE_IDS_FIELD_NUMBER: _ClassVar[int]
    UNLINKED_REPLIES_FIELD_NUMBER: _ClassVar[int]
    EVICTED_FIELD_NUMBER: _ClassVar[int]
    OUTCOMES_FIELD_NUMBER: _ClassVar[int]
    IS_SHARDED_FIELD_NUMBER: _ClassVar[int]
    LIMITS_FIELD_NUMBER: _ClassVar[int]
    LISTED_MESSAGE_IDS_FIELD_NUMBER: _ClassVar[int]
    NEXT_REVISION_FIELD_NUMBER: _ClassVar[int]
    INEXACT_READ_USER_IDS_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    imported: int
    out_of_order_message_ids: _containers.RepeatedScalarFieldContainer[str]
    unlinked_replies: int
    evicted: int
    outcomes: _containers.RepeatedScalarFieldContainer[ImportHistoryResponse.Outcome]
    is_sharded: bool
    limits: _containers.RepeatedCompositeFieldContainer[ImportHistoryResponse.Limit]
    listed_message_ids: _containers.RepeatedScalarFieldContainer[str]
    next_revision: int
    inexact_read_user_ids: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., imported: _Optional[int] = ..., out_of_order_message_ids: _Optional[_Iterable[str]] = ..., unlinked_replies: _Optional[int] = ..., evicted: _Optional[int] = ..., outcomes: _Optional[_Iterable[_Union[ImportHistoryResponse.Outcome, str]]] = ..., is_sharded: _Optional[bool] = ..., limits: _Optional[_Iterable[_Union[ImportHistoryResponse.Limit, _Mapping]]] = ..., listed_message_ids: _Optional[_Iterable[str]] = ..., next_revision: _Optional[int] = ..., inexact_read_user_ids: _Optional[_Iterable[str]] = ...) -> None: ...

class ClearConversationRequest(_message.Message):
    __slots__ = ("user_id", "peer_id", "group_id", "through_revision", "device_id", "request_id")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    PEER_ID_FIELD_NUMBER: _ClassVar[int]
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    THROUGH_REVISION_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    peer_id: str
    group_id: str
    through_revision: int
    device_id: str
    request_id: _common_pb2.RequestId
    def __init__(self, user_id: _Optional[str] = ..., peer_id: _Optional[str] = ..., group_id: _Optional[str] = ..., through_revision: _Optional[int] = ..., device_id: _Optional[str] = ..., request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ...) -> None: ...

class ClearConversationResponse(_message.Message):
    __slots__ = ("header", "through_revision")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    THROUGH_REVISION_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    through_revision: int
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., through_revision: _Optional[int] = ...) -> None: ...

class PushToken(_message.Message):
    __slots__ = ("provider", "token", "alerts_only")
    PROVIDER_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    ALERTS_ONLY_FIELD_NUMBER: _ClassVar[int]
    provider: str
    token: str
    alerts_only: bool
    def __init__(self, provider: _Optional[str] = ..., token: _Optional[str] = ..., alerts_only: _Optional[bool] = ...) -> None: ...

class SetPushTokenRequest(_message.Message):
    __slots__ = ("user_id", "device_id", "token", "request_id", "kind")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    device_id: str
    token: PushToken
    request_id: _common_pb2.RequestId
    kind: PushTokenKind
    def __init__(self, user_id: _Optional[str] = ..., device_id: _Optional[str] = ..., token: _Optional[_Union[PushToken, _Mapping]] = ..., request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ..., kind: _Optional[_Union[PushTokenKind, str]] = ...) -> None: ...

class SetPushTokenResponse(_message.Message):
    __slots__ = ("header",)
    HEADER_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ...) -> None: ...

class DeletePushTokenRequest(_message.Message):
    __slots__ = ("user_id", "device_id", "request_id", "kind")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    device_id: str
    request_id: _common_pb2.RequestId
    kind: PushTokenKind
    def __init__(self, user_id: _Optional[str] = ..., device_id: _Optional[str] = ..., request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ..., kind: _Optional[_Union[PushTokenKind, str]] = ...) -> None: ...

class DeletePushTokenResponse(_message.Message):
    __slots__ = ("header", "deleted")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    DELETED_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    deleted: bool
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., deleted: _Optional[bool] = ...) -> None: ...

class PushEntry(_message.Message):
    __slots__ = ("user_id", "device_id", "token", "lease_revision", "waiting_messages", "attempt", "create_time", "alert", "unread_count", "voip_token", "approximate", "retracts")
    class Alert(_message.Message):
        __slots__ = ("sender_id", "group_id", "content_type", "message_id", "revision", "unlisted")
        SENDER_ID_FIELD_NUMBER: _ClassVar[int]
        GROUP_ID_FIELD_NUMBER: _ClassVar[int]
        CONTENT_TYPE_FIELD_NUMBER: _ClassVar[int]
        MESSAGE_ID_FIELD_NUMBER: _ClassVar[int]
        REVISION_FIELD_NUMBER: _ClassVar[int]
        UNLISTED_FIELD_NUMBER: _ClassVar[int]
        sender_id: str
        group_id: str
        content_type: ContentType
        message_id: str
        revision: int
        unlisted: bool
        def __init__(self, sender_id: _Optional[str] = ..., group_id: _Optional[str] = ..., content_type: _Optional[_Union[ContentType, str]] = ..., message_id: _Optional[str] = ..., revision: _Optional[int] = ..., unlisted: _Optional[bool] = ...) -> None: ...
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    LEASE_REVISION_FIELD_NUMBER: _ClassVar[int]
    WAITING_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    CREATE_TIME_FIELD_NUMBER: _ClassVar[int]
    ALERT_FIELD_NUMBER: _ClassVar[int]
    UNREAD_COUNT_FIELD_NUMBER: _ClassVar[int]
    VOIP_TOKEN_FIELD_NUMBER: _ClassVar[int]
    APPROXIMATE_FIELD_NUMBER: _ClassVar[int]
    RETRACTS_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    device_id: str
    token: PushToken
    lease_revision: int
    waiting_messages: int
    attempt: int
    create_time: _timestamp_pb2.Timestamp
    alert: PushEntry.Alert
    unread_count: int
    voip_token: PushToken
    approximate: bool
    retracts: bool
    def __init__(self, user_id: _Optional[str] = ..., device_id: _Optional[str] = ..., token: _Optional[_Union[PushToken, _Mapping]] = ..., lease_revision: _Optional[int] = ..., waiting_messages: _Optional[int] = ..., attempt: _Optional[int] = ..., create_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., alert: _Optional[_Union[PushEntry.Alert, _Mapping]] = ..., unread_count: _Optional[int] = ..., voip_token: _Optional[_Union[PushToken, _Mapping]] = ..., approximate: _Optional[bool] = ..., retracts: _Optional[bool] = ...) -> None: ...

class LeasePushEntriesRequest(_message.Message):
    __slots__ = ("max_entries", "lease_duration", "wait", "request_id", "per_conversation", "badge_excludes_muted", "badge_includes_muted")
    MAX_ENTRIES_FIELD_NUMBER: _ClassVar[int]
    LEASE_DURATION_FIELD_NUMBER: _ClassVar[int]
    WAIT_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    PER_CONVERSATION_FIELD_NUMBER: _ClassVar[int]
    BADGE_EXCLUDES_MUTED_FIELD_NUMBER: _ClassVar[int]
    BADGE_INCLUDES_MUTED_FIELD_NUMBER: _ClassVar[int]
    max_entries: int
    lease_duration: _duration_pb2.Duration
    wait: _duration_pb2.Duration
    request_id: _common_pb2.RequestId
    per_conversation: bool
    badge_excludes_muted: bool
    badge_includes_muted: bool
    def __init__(self, max_entries: _Optional[int] = ..., lease_duration: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., wait: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ..., per_conversation: _Optional[bool] = ..., badge_excludes_muted: _Optional[bool] = ..., badge_includes_muted: _Optional[bool] = ...) -> None: ...

class LeasePushEntriesResponse(_message.Message):
    __slots__ = ("header", "entries")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    entries: _containers.RepeatedCompositeFieldContainer[PushEntry]
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., entries: _Optional[_Iterable[_Union[PushEntry, _Mapping]]] = ...) -> None: ...

class PushResult(_message.Message):
    __slots__ = ("user_id", "device_id", "lease_revision", "outcome", "retry_delay", "token_kind", "dropped")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    LEASE_REVISION_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    RETRY_DELAY_FIELD_NUMBER: _ClassVar[int]
    TOKEN_KIND_FIELD_NUMBER: _ClassVar[int]
    DROPPED_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    device_id: str
    lease_revision: int
    outcome: PushOutcome
    retry_delay: _duration_pb2.Duration
    token_kind: PushTokenKind
    dropped: bool
    def __init__(self, user_id: _Optional[str] = ..., device_id: _Optional[str] = ..., lease_revision: _Optional[int] = ..., outcome: _Optional[_Union[PushOutcome, str]] = ..., retry_delay: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., token_kind: _Optional[_Union[PushTokenKind, str]] = ..., dropped: _Optional[bool] = ...) -> None: ...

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

class Media(_message.Message):
    __slots__ = ("user_id", "media_id", "ref", "create_time", "expire_time", "references", "file_name")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    MEDIA_ID_FIELD_NUMBER: _ClassVar[int]
    REF_FIELD_NUMBER: _ClassVar[int]
    CREATE_TIME_FIELD_NUMBER: _ClassVar[int]
    EXPIRE_TIME_FIELD_NUMBER: _ClassVar[int]
    REFERENCES_FIELD_NUMBER: _ClassVar[int]
    FILE_NAME_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    media_id: str
    ref: MediaRef
    create_time: _timestamp_pb2.Timestamp
    expire_time: _timestamp_pb2.Timestamp
    references: int
    file_name: str
    def __init__(self, user_id: _Optional[str] = ..., media_id: _Optional[str] = ..., ref: _Optional[_Union[MediaRef, _Mapping]] = ..., create_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., expire_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., references: _Optional[int] = ..., file_name: _Optional[str] = ...) -> None: ...

class DeleteMediaRequest(_message.Message):
    __slots__ = ("user_id", "media_id", "request_id", "whole_file")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    MEDIA_ID_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    WHOLE_FILE_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    media_id: str
    request_id: _common_pb2.RequestId
    whole_file: bool
    def __init__(self, user_id: _Optional[str] = ..., media_id: _Optional[str] = ..., request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ..., whole_file: _Optional[bool] = ...) -> None: ...

class DeleteMediaResponse(_message.Message):
    __slots__ = ("header", "deleted")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    DELETED_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    deleted: bool
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., deleted: _Optional[bool] = ...) -> None: ...

class ReserveMediaCommand(_message.Message):
    __slots__ = ("user_id", "media_id", "object_name", "mime_type", "size_bytes", "sha256", "quota_bytes", "timeout_ms", "file_name", "resumable", "lifetime_ms", "metadata", "expires_with_message")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    MEDIA_ID_FIELD_NUMBER: _ClassVar[int]
    OBJECT_NAME_FIELD_NUMBER: _ClassVar[int]
    MIME_TYPE_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    SHA256_FIELD_NUMBER: _ClassVar[int]
    QUOTA_BYTES_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    FILE_NAME_FIELD_NUMBER: _ClassVar[int]
    RESUMABLE_FIELD_NUMBER: _ClassVar[int]
    LIFETIME_MS_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_WITH_MESSAGE_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    media_id: str
    object_name: bytes
    mime_type: str
    size_bytes: int
    sha256: bytes
    quota_bytes: int
    timeout_ms: int
    file_name: str
    resumable: bool
    lifetime_ms: int
    metadata: str
    expires_with_message: bool
    def __init__(self, user_id: _Optional[str] = ..., media_id: _Optional[str] = ..., object_name: _Optional[bytes] = ..., mime_type: _Optional[str] = ..., size_bytes: _Optional[int] = ..., sha256: _Optional[bytes] = ..., quota_bytes: _Optional[int] = ..., timeout_ms: _Optional[int] = ..., file_name: _Optional[str] = ..., resumable: _Optional[bool] = ..., lifetime_ms: _Optional[int] = ..., metadata: _Optional[str] = ..., expires_with_message: _Optional[bool] = ...) -> None: ...

class ReserveMediaResponse(_message.Message):
    __slots__ = ("media",)
    MEDIA_FIELD_NUMBER: _ClassVar[int]
    media: Media
    def __init__(self, media: _Optional[_Union[Media, _Mapping]] = ...) -> None: ...

class UpdateUploadCommand(_message.Message):
    __slots__ = ("user_id", "media_id", "object_name", "step", "timeout_ms", "lifetime_ms", "writer", "received_bytes", "part_version", "sha256", "part")
    class Step(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        STEP_UNSPECIFIED: _ClassVar[UpdateUploadCommand.Step]
        STEP_RENEW: _ClassVar[UpdateUploadCommand.Step]
        STEP_COMMIT: _ClassVar[UpdateUploadCommand.Step]
        STEP_ABORT: _ClassVar[UpdateUploadCommand.Step]
        STEP_CLAIM: _ClassVar[UpdateUploadCommand.Step]
        STEP_SAVE: _ClassVar[UpdateUploadCommand.Step]
        STEP_RELEASE: _ClassVar[UpdateUploadCommand.Step]
    STEP_UNSPECIFIED: UpdateUploadCommand.Step
    STEP_RENEW: UpdateUploadCommand.Step
    STEP_COMMIT: UpdateUploadCommand.Step
    STEP_ABORT: UpdateUploadCommand.Step
    STEP_CLAIM: UpdateUploadCommand.Step
    STEP_SAVE: UpdateUploadCommand.Step
    STEP_RELEASE: UpdateUploadCommand.Step
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    MEDIA_ID_FIELD_NUMBER: _ClassVar[int]
    OBJECT_NAME_FIELD_NUMBER: _ClassVar[int]
    STEP_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    LIFETIME_MS_FIELD_NUMBER: _ClassVar[int]
    WRITER_FIELD_NUMBER: _ClassVar[int]
    RECEIVED_BYTES_FIELD_NUMBER: _ClassVar[int]
    PART_VERSION_FIELD_NUMBER: _ClassVar[int]
    SHA256_FIELD_NUMBER: _ClassVar[int]
    PART_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    media_id: str
    object_name: bytes
    step: UpdateUploadCommand.Step
    timeout_ms: int
    lifetime_ms: int
    writer: int
    received_bytes: int
    part_version: int
    sha256: bytes
    part: int
    def __init__(self, user_id: _Optional[str] = ..., media_id: _Optional[str] = ..., object_name: _Optional[bytes] = ..., step: _Optional[_Union[UpdateUploadCommand.Step, str]] = ..., timeout_ms: _Optional[int] = ..., lifetime_ms: _Optional[int] = ..., writer: _Optional[int] = ..., received_bytes: _Optional[int] = ..., part_version: _Optional[int] = ..., sha256: _Optional[bytes] = ..., part: _Optional[int] = ...) -> None: ...

class UpdateUploadResponse(_message.Message):
    __slots__ = ("media",)
    MEDIA_FIELD_NUMBER: _ClassVar[int]
    media: Media
    def __init__(self, media: _Optional[_Union[Media, _Mapping]] = ...) -> None: ...

class BindMediaStoreCommand(_message.Message):
    __slots__ = ("store_id", "marker", "adopt")
    STORE_ID_FIELD_NUMBER: _ClassVar[int]
    MARKER_FIELD_NUMBER: _ClassVar[int]
    ADOPT_FIELD_NUMBER: _ClassVar[int]
    store_id: bytes
    marker: bytes
    adopt: bool
    def __init__(self, store_id: _Optional[bytes] = ..., marker: _Optional[bytes] = ..., adopt: _Optional[bool] = ...) -> None: ...

class BindMediaStoreResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ForgetMediaCommand(_message.Message):
    __slots__ = ("entries",)
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    entries: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, entries: _Optional[_Iterable[bytes]] = ...) -> None: ...

class ForgetMediaResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class Subscription(_message.Message):
    __slots__ = ("name", "kinds", "include_payloads", "max_age", "max_bytes")
    NAME_FIELD_NUMBER: _ClassVar[int]
    KINDS_FIELD_NUMBER: _ClassVar[int]
    INCLUDE_PAYLOADS_FIELD_NUMBER: _ClassVar[int]
    MAX_AGE_FIELD_NUMBER: _ClassVar[int]
    MAX_BYTES_FIELD_NUMBER: _ClassVar[int]
    name: str
    kinds: _containers.RepeatedScalarFieldContainer[ChangeKind]
    include_payloads: bool
    max_age: _duration_pb2.Duration
    max_bytes: int
    def __init__(self, name: _Optional[str] = ..., kinds: _Optional[_Iterable[_Union[ChangeKind, str]]] = ..., include_payloads: _Optional[bool] = ..., max_age: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., max_bytes: _Optional[int] = ...) -> None: ...

class ChangeEvent(_message.Message):
    __slots__ = ("kind", "revision", "time", "message", "erased_user_id", "lost_events", "has_history", "blocked", "content_removed", "redacted")
    KIND_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    TIME_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    ERASED_USER_ID_FIELD_NUMBER: _ClassVar[int]
    LOST_EVENTS_FIELD_NUMBER: _ClassVar[int]
    HAS_HISTORY_FIELD_NUMBER: _ClassVar[int]
    BLOCKED_FIELD_NUMBER: _ClassVar[int]
    CONTENT_REMOVED_FIELD_NUMBER: _ClassVar[int]
    REDACTED_FIELD_NUMBER: _ClassVar[int]
    kind: ChangeKind
    revision: int
    time: _timestamp_pb2.Timestamp
    message: Message
    erased_user_id: str
    lost_events: int
    has_history: bool
    blocked: bool
    content_removed: bool
    redacted: bool
    def __init__(self, kind: _Optional[_Union[ChangeKind, str]] = ..., revision: _Optional[int] = ..., time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., message: _Optional[_Union[Message, _Mapping]] = ..., erased_user_id: _Optional[str] = ..., lost_events: _Optional[int] = ..., has_history: _Optional[bool] = ..., blocked: _Optional[bool] = ..., content_removed: _Optional[bool] = ..., redacted: _Optional[bool] = ...) -> None: ...

class ChangeBatch(_message.Message):
    __slots__ = ("partition", "lease_revision", "events", "attempt")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    LEASE_REVISION_FIELD_NUMBER: _ClassVar[int]
    EVENTS_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    partition: int
    lease_revision: int
    events: _containers.RepeatedCompositeFieldContainer[ChangeEvent]
    attempt: int
    def __init__(self, partition: _Optional[int] = ..., lease_revision: _Optional[int] = ..., events: _Optional[_Iterable[_Union[ChangeEvent, _Mapping]]] = ..., attempt: _Optional[int] = ...) -> None: ...

class AcknowledgeChangesRequest(_message.Message):
    __slots__ = ("subscription", "results", "request_id")
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    subscription: str
    results: _containers.RepeatedCompositeFieldContainer[ChangeResult]
    request_id: _common_pb2.RequestId
    def __init__(self, subscription: _Optional[str] = ..., results: _Optional[_Iterable[_Union[ChangeResult, _Mapping]]] = ..., request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ...) -> None: ...

class ChangeResult(_message.Message):
    __slots__ = ("partition", "lease_revision", "retry_delay")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    LEASE_REVISION_FIELD_NUMBER: _ClassVar[int]
    RETRY_DELAY_FIELD_NUMBER: _ClassVar[int]
    partition: int
    lease_revision: int
    retry_delay: _duration_pb2.Duration
    def __init__(self, partition: _Optional[int] = ..., lease_revision: _Optional[int] = ..., retry_delay: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class AcknowledgeChangesResponse(_message.Message):
    __slots__ = ("header", "acknowledged")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    ACKNOWLEDGED_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    acknowledged: int
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., acknowledged: _Optional[int] = ...) -> None: ...

class UpdateSubscriptionCommand(_message.Message):
    __slots__ = ("subscription", "expected")
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_FIELD_NUMBER: _ClassVar[int]
    subscription: Subscription
    expected: Subscription
    def __init__(self, subscription: _Optional[_Union[Subscription, _Mapping]] = ..., expected: _Optional[_Union[Subscription, _Mapping]] = ...) -> None: ...

class UpdateSubscriptionResult(_message.Message):
    __slots__ = ("subscription",)
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    subscription: Subscription
    def __init__(self, subscription: _Optional[_Union[Subscription, _Mapping]] = ...) -> None: ...

class DeleteSubscriptionCommand(_message.Message):
    __slots__ = ("subscription",)
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    subscription: str
    def __init__(self, subscription: _Optional[str] = ...) -> None: ...

class DeleteSubscriptionResult(_message.Message):
    __slots__ = ("deleted",)
    DELETED_FIELD_NUMBER: _ClassVar[int]
    deleted: bool
    def __init__(self, deleted: _Optional[bool] = ...) -> None: ...

class LeaseChangesCommand(_message.Message):
    __slots__ = ("subscription", "max_events", "lease_ms")
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    MAX_EVENTS_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    subscription: str
    max_events: int
    lease_ms: int
    def __init__(self, subscription: _Optional[str] = ..., max_events: _Optional[int] = ..., lease_ms: _Optional[int] = ...) -> None: ...

class LeaseChangesResult(_message.Message):
    __slots__ = ("batches",)
    BATCHES_FIELD_NUMBER: _ClassVar[int]
    batches: _containers.RepeatedCompositeFieldContainer[ChangeBatch]
    def __init__(self, batches: _Optional[_Iterable[_Union[ChangeBatch, _Mapping]]] = ...) -> None: ...
