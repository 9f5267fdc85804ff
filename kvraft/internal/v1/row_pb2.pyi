from kvraft.v1 import common_pb2 as _common_pb2
from kvraft.v1 import message_pb2 as _message_pb2
from kvraft.v1 import prekey_pb2 as _prekey_pb2
from kvraft.v1 import session_pb2 as _session_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class AuthRow(_message.Message):
    __slots__ = ("enabled", "revision", "has_issuers", "checks_login_time")
    ENABLED_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    HAS_ISSUERS_FIELD_NUMBER: _ClassVar[int]
    CHECKS_LOGIN_TIME_FIELD_NUMBER: _ClassVar[int]
    enabled: bool
    revision: int
    has_issuers: bool
    checks_login_time: bool
    def __init__(self, enabled: _Optional[bool] = ..., revision: _Optional[int] = ..., has_issuers: _Optional[bool] = ..., checks_login_time: _Optional[bool] = ...) -> None: ...

class RevocationRow(_message.Message):
    __slots__ = ("revision", "write_time_ms", "user_time_ms", "devices", "suspension_end_ms", "suspension_change_ms", "keep_until_ms", "erase_time_ms", "erase_revision", "reuse_time_ms", "removals", "stolen_logins_ms", "refresh_time_ms", "erased_through_ms")
    class Device(_message.Message):
        __slots__ = ("digest", "time_ms")
        DIGEST_FIELD_NUMBER: _ClassVar[int]
        TIME_MS_FIELD_NUMBER: _ClassVar[int]
        digest: bytes
        time_ms: int
        def __init__(self, digest: _Optional[bytes] = ..., time_ms: _Optional[int] = ...) -> None: ...
    class Removal(_message.Message):
        __slots__ = ("digest", "time_ms", "create_ms", "login_ms")
        DIGEST_FIELD_NUMBER: _ClassVar[int]
        TIME_MS_FIELD_NUMBER: _ClassVar[int]
        CREATE_MS_FIELD_NUMBER: _ClassVar[int]
        LOGIN_MS_FIELD_NUMBER: _ClassVar[int]
        digest: bytes
        time_ms: int
        create_ms: int
        login_ms: int
        def __init__(self, digest: _Optional[bytes] = ..., time_ms: _Optional[int] = ..., create_ms: _Optional[int] = ..., login_ms: _Optional[int] = ...) -> None: ...
    REVISION_FIELD_NUMBER: _ClassVar[int]
    WRITE_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    USER_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    DEVICES_FIELD_NUMBER: _ClassVar[int]
    SUSPENSION_END_MS_FIELD_NUMBER: _ClassVar[int]
    SUSPENSION_CHANGE_MS_FIELD_NUMBER: _ClassVar[int]
    KEEP_UNTIL_MS_FIELD_NUMBER: _ClassVar[int]
    ERASE_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    ERASE_REVISION_FIELD_NUMBER: _ClassVar[int]
    REUSE_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    REMOVALS_FIELD_NUMBER: _ClassVar[int]
    STOLEN_LOGINS_MS_FIELD_NUMBER: _ClassVar[int]
    REFRESH_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    ERASED_THROUGH_MS_FIELD_NUMBER: _ClassVar[int]
    revision: int
    write_time_ms: int
    user_time_ms: int
    devices: _containers.RepeatedCompositeFieldContainer[RevocationRow.Device]
    suspension_end_ms: int
    suspension_change_ms: int
    keep_until_ms: int
    erase_time_ms: int
    erase_revision: int
    reuse_time_ms: int
    removals: _containers.RepeatedCompositeFieldContainer[RevocationRow.Removal]
    stolen_logins_ms: _containers.RepeatedScalarFieldContainer[int]
    refresh_time_ms: int
    erased_through_ms: int
    def __init__(self, revision: _Optional[int] = ..., write_time_ms: _Optional[int] = ..., user_time_ms: _Optional[int] = ..., devices: _Optional[_Iterable[_Union[RevocationRow.Device, _Mapping]]] = ..., suspension_end_ms: _Optional[int] = ..., suspension_change_ms: _Optional[int] = ..., keep_until_ms: _Optional[int] = ..., erase_time_ms: _Optional[int] = ..., erase_revision: _Optional[int] = ..., reuse_time_ms: _Optional[int] = ..., removals: _Optional[_Iterable[_Union[RevocationRow.Removal, _Mapping]]] = ..., stolen_logins_ms: _Optional[_Iterable[int]] = ..., refresh_time_ms: _Optional[int] = ..., erased_through_ms: _Optional[int] = ...) -> None: ...

class UserRow(_message.Message):
    __slots__ = ("devices", "device_set_revision", "revoke_time_ms", "last_seen_day_ms", "contacts", "deleted_contacts", "contacts_floor_revision", "blocked", "groups", "settings", "create_ms", "unqueued_receipt_device_ids", "receipt_marker_device_ids", "receipt_time_device_ids", "keys_revision", "earlier_logins")
    DEVICES_FIELD_NUMBER: _ClassVar[int]
    DEVICE_SET_REVISION_FIELD_NUMBER: _ClassVar[int]
    REVOKE_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    LAST_SEEN_DAY_MS_FIELD_NUMBER: _ClassVar[int]
    CONTACTS_FIELD_NUMBER: _ClassVar[int]
    DELETED_CONTACTS_FIELD_NUMBER: _ClassVar[int]
    CONTACTS_FLOOR_REVISION_FIELD_NUMBER: _ClassVar[int]
    BLOCKED_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    CREATE_MS_FIELD_NUMBER: _ClassVar[int]
    UNQUEUED_RECEIPT_DEVICE_IDS_FIELD_NUMBER: _ClassVar[int]
    RECEIPT_MARKER_DEVICE_IDS_FIELD_NUMBER: _ClassVar[int]
    RECEIPT_TIME_DEVICE_IDS_FIELD_NUMBER: _ClassVar[int]
    KEYS_REVISION_FIELD_NUMBER: _ClassVar[int]
    EARLIER_LOGINS_FIELD_NUMBER: _ClassVar[int]
    devices: _containers.RepeatedCompositeFieldContainer[_session_pb2.Device]
    device_set_revision: int
    revoke_time_ms: int
    last_seen_day_ms: int
    contacts: int
    deleted_contacts: int
    contacts_floor_revision: int
    blocked: int
    groups: int
    settings: _common_pb2.UserSettings
    create_ms: int
    unqueued_receipt_device_ids: _containers.RepeatedScalarFieldContainer[str]
    receipt_marker_device_ids: _containers.RepeatedScalarFieldContainer[str]
    receipt_time_device_ids: _containers.RepeatedScalarFieldContainer[str]
    keys_revision: int
    earlier_logins: _containers.RepeatedCompositeFieldContainer[_session_pb2.Device]
    def __init__(self, devices: _Optional[_Iterable[_Union[_session_pb2.Device, _Mapping]]] = ..., device_set_revision: _Optional[int] = ..., revoke_time_ms: _Optional[int] = ..., last_seen_day_ms: _Optional[int] = ..., contacts: _Optional[int] = ..., deleted_contacts: _Optional[int] = ..., contacts_floor_revision: _Optional[int] = ..., blocked: _Optional[int] = ..., groups: _Optional[int] = ..., settings: _Optional[_Union[_common_pb2.UserSettings, _Mapping]] = ..., create_ms: _Optional[int] = ..., unqueued_receipt_device_ids: _Optional[_Iterable[str]] = ..., receipt_marker_device_ids: _Optional[_Iterable[str]] = ..., receipt_time_device_ids: _Optional[_Iterable[str]] = ..., keys_revision: _Optional[int] = ..., earlier_logins: _Optional[_Iterable[_Union[_session_pb2.Device, _Mapping]]] = ...) -> None: ...

class PushRow(_message.Message):
    __slots__ = ("token", "create_ms", "ready_ms", "return_ms", "lease_revision", "leased_seq", "notified_seq", "attempts", "voip_token", "registration", "voip_registration", "last_attempt_ms", "last_outcome", "last_alerted", "notified_revision", "is_unreachable", "last_dropped", "notifications")
    class Notifications(_message.Message):
        __slots__ = ("scanned_seq", "chats", "badge", "update_ms", "retracts", "last_update_ms", "wake_ms", "is_leased", "leased_name", "is_behind", "excludes_muted", "start_revision")
        SCANNED_SEQ_FIELD_NUMBER: _ClassVar[int]
        CHATS_FIELD_NUMBER: _ClassVar[int]
        BADGE_FIELD_NUMBER: _ClassVar[int]
        UPDATE_MS_FIELD_NUMBER: _ClassVar[int]
        RETRACTS_FIELD_NUMBER: _ClassVar[int]
        LAST_UPDATE_MS_FIELD_NUMBER: _ClassVar[int]
        WAKE_MS_FIELD_NUMBER: _ClassVar[int]
        IS_LEASED_FIELD_NUMBER: _ClassVar[int]
        LEASED_NAME_FIELD_NUMBER: _ClassVar[int]
        IS_BEHIND_FIELD_NUMBER: _ClassVar[int]
        EXCLUDES_MUTED_FIELD_NUMBER: _ClassVar[int]
        START_REVISION_FIELD_NUMBER: _ClassVar[int]
        scanned_seq: int
        chats: _containers.RepeatedCompositeFieldContainer[PushRow.Chat]
        badge: int
        update_ms: int
        retracts: bool
        last_update_ms: int
        wake_ms: int
        is_leased: bool
        leased_name: bytes
        is_behind: bool
        excludes_muted: bool
        start_revision: int
        def __init__(self, scanned_seq: _Optional[int] = ..., chats: _Optional[_Iterable[_Union[PushRow.Chat, _Mapping]]] = ..., badge: _Optional[int] = ..., update_ms: _Optional[int] = ..., retracts: _Optional[bool] = ..., last_update_ms: _Optional[int] = ..., wake_ms: _Optional[int] = ..., is_leased: _Optional[bool] = ..., leased_name: _Optional[bytes] = ..., is_behind: _Optional[bool] = ..., excludes_muted: _Optional[bool] = ..., start_revision: _Optional[int] = ...) -> None: ...
    class Chat(_message.Message):
        __slots__ = ("name", "is_due", "first_seq", "last_seq", "shown_revision", "announced_revision", "seen_number", "read_revision", "disappear_ms", "is_edited", "is_closing", "was_muted")
        NAME_FIELD_NUMBER: _ClassVar[int]
        IS_DUE_FIELD_NUMBER: _ClassVar[int]
        FIRST_SEQ_FIELD_NUMBER: _ClassVar[int]
        LAST_SEQ_FIELD_NUMBER: _ClassVar[int]
        SHOWN_REVISION_FIELD_NUMBER: _ClassVar[int]
        ANNOUNCED_REVISION_FIELD_NUMBER: _ClassVar[int]
        SEEN_NUMBER_FIELD_NUMBER: _ClassVar[int]
        READ_REVISION_FIELD_NUMBER: _ClassVar[int]
        DISAPPEAR_MS_FIELD_NUMBER: _ClassVar[int]
        IS_EDITED_FIELD_NUMBER: _ClassVar[int]
        IS_CLOSING_FIELD_NUMBER: _ClassVar[int]
        WAS_MUTED_FIELD_NUMBER: _ClassVar[int]
        name: bytes
        is_due: bool
        first_seq: int
        last_seq: int
        shown_revision: int
        announced_revision: int
        seen_number: int
        read_revision: int
        disappear_ms: _containers.RepeatedScalarFieldContainer[int]
        is_edited: bool
        is_closing: bool
        was_muted: bool
        def __init__(self, name: _Optional[bytes] = ..., is_due: _Optional[bool] = ..., first_seq: _Optional[int] = ..., last_seq: _Optional[int] = ..., shown_revision: _Optional[int] = ..., announced_revision: _Optional[int] = ..., seen_number: _Optional[int] = ..., read_revision: _Optional[int] = ..., disappear_ms: _Optional[_Iterable[int]] = ..., is_edited: _Optional[bool] = ..., is_closing: _Optional[bool] = ..., was_muted: _Optional[bool] = ...) -> None: ...
    class Registration(_message.Message):
        __slots__ = ("version", "is_renewed", "previous_shard", "lose_ms", "is_taken_over")
        VERSION_FIELD_NUMBER: _ClassVar[int]
        IS_RENEWED_FIELD_NUMBER: _ClassVar[int]
        PREVIOUS_SHARD_FIELD_NUMBER: _ClassVar[int]
        LOSE_MS_FIELD_NUMBER: _ClassVar[int]
        IS_TAKEN_OVER_FIELD_NUMBER: _ClassVar[int]
        version: int
        is_renewed: bool
        previous_shard: int
        lose_ms: int
        is_taken_over: bool
        def __init__(self, version: _Optional[int] = ..., is_renewed: _Optional[bool] = ..., previous_shard: _Optional[int] = ..., lose_ms: _Optional[int] = ..., is_taken_over: _Optional[bool] = ...) -> None: ...
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    CREATE_MS_FIELD_NUMBER: _ClassVar[int]
    READY_MS_FIELD_NUMBER: _ClassVar[int]
    RETURN_MS_FIELD_NUMBER: _ClassVar[int]
    LEASE_REVISION_FIELD_NUMBER: _ClassVar[int]
    LEASED_SEQ_FIELD_NUMBER: _ClassVar[int]
    NOTIFIED_SEQ_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    VOIP_TOKEN_FIELD_NUMBER: _ClassVar[int]
    REGISTRATION_FIELD_NUMBER: _ClassVar[int]
    VOIP_REGISTRATION_FIELD_NUMBER: _ClassVar[int]
    LAST_ATTEMPT_MS_FIELD_NUMBER: _ClassVar[int]
    LAST_OUTCOME_FIELD_NUMBER: _ClassVar[int]
    LAST_ALERTED_FIELD_NUMBER: _ClassVar[int]
    NOTIFIED_REVISION_FIELD_NUMBER: _ClassVar[int]
    IS_UNREACHABLE_FIELD_NUMBER: _ClassVar[int]
    LAST_DROPPED_FIELD_NUMBER: _ClassVar[int]
    NOTIFICATIONS_FIELD_NUMBER: _ClassVar[int]
    token: _message_pb2.PushToken
    create_ms: int
    ready_ms: int
    return_ms: int
    lease_revision: int
    leased_seq: int
    notified_seq: int
    attempts: int
    voip_token: _message_pb2.PushToken
    registration: PushRow.Registration
    voip_registration: PushRow.Registration
    last_attempt_ms: int
    last_outcome: _message_pb2.PushOutcome
    last_alerted: bool
    notified_revision: int
    is_unreachable: bool
    last_dropped: bool
    notifications: PushRow.Notifications
    def __init__(self, token: _Optional[_Union[_message_pb2.PushToken, _Mapping]] = ..., create_ms: _Optional[int] = ..., ready_ms: _Optional[int] = ..., return_ms: _Optional[int] = ..., lease_revision: _Optional[int] = ..., leased_seq: _Optional[int] = ..., notified_seq: _Optional[int] = ..., attempts: _Optional[int] = ..., voip_token: _Optional[_Union[_message_pb2.PushToken, _Mapping]] = ..., registration: _Optional[_Union[PushRow.Registration, _Mapping]] = ..., voip_registration: _Optional[_Union[PushRow.Registration, _Mapping]] = ..., last_attempt_ms: _Optional[int] = ..., last_outcome: _Optional[_Union[_message_pb2.PushOutcome, str]] = ..., last_alerted: _Optional[bool] = ..., notified_revision: _Optional[int] = ..., is_unreachable: _Optional[bool] = ..., last_dropped: _Optional[bool] = ..., notifications: _Optional[_Union[PushRow.Notifications, _Mapping]] = ...) -> None: ...

class SubscriptionsRow(_message.Message):
    __slots__ = ("items", "revision")
    class Item(_message.Message):
        __slots__ = ("id", "subscription")
        ID_FIELD_NUMBER: _ClassVar[int]
        SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
        id: int
        subscription: _message_pb2.Subscription
        def __init__(self, id: _Optional[int] = ..., subscription: _Optional[_Union[_message_pb2.Subscription, _Mapping]] = ...) -> None: ...
    ITEMS_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    items: _containers.RepeatedCompositeFieldContainer[SubscriptionsRow.Item]
    revision: int
    def __init__(self, items: _Optional[_Iterable[_Union[SubscriptionsRow.Item, _Mapping]]] = ..., revision: _Optional[int] = ...) -> None: ...

class PrekeysRow(_message.Message):
    __slots__ = ("identity_key", "signed_prekey", "low_prekey_threshold")
    IDENTITY_KEY_FIELD_NUMBER: _ClassVar[int]
    SIGNED_PREKEY_FIELD_NUMBER: _ClassVar[int]
    LOW_PREKEY_THRESHOLD_FIELD_NUMBER: _ClassVar[int]
    identity_key: bytes
    signed_prekey: _prekey_pb2.Prekey
    low_prekey_threshold: int
    def __init__(self, identity_key: _Optional[bytes] = ..., signed_prekey: _Optional[_Union[_prekey_pb2.Prekey, _Mapping]] = ..., low_prekey_threshold: _Optional[int] = ...) -> None: ...

class PrekeySetRow(_message.Message):
    __slots__ = ("one_time", "last_key_id", "taken_key_id", "last_resort")
    ONE_TIME_FIELD_NUMBER: _ClassVar[int]
    LAST_KEY_ID_FIELD_NUMBER: _ClassVar[int]
    TAKEN_KEY_ID_FIELD_NUMBER: _ClassVar[int]
    LAST_RESORT_FIELD_NUMBER: _ClassVar[int]
    one_time: int
    last_key_id: int
    taken_key_id: int
    last_resort: _prekey_pb2.Prekey
    def __init__(self, one_time: _Optional[int] = ..., last_key_id: _Optional[int] = ..., taken_key_id: _Optional[int] = ..., last_resort: _Optional[_Union[_prekey_pb2.Prekey, _Mapping]] = ...) -> None: ...

class ChannelRow(_message.Message):
    __slots__ = ("due_ms", "count", "next_number", "position", "reached")
    DUE_MS_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    NEXT_NUMBER_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    REACHED_FIELD_NUMBER: _ClassVar[int]
    due_ms: int
    count: int
    next_number: int
    position: bytes
    reached: int
    def __init__(self, due_ms: _Optional[int] = ..., count: _Optional[int] = ..., next_number: _Optional[int] = ..., position: _Optional[bytes] = ..., reached: _Optional[int] = ...) -> None: ...
