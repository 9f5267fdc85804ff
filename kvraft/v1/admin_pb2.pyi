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

class LifetimePolicy(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    LIFETIME_POLICY_UNSPECIFIED: _ClassVar[LifetimePolicy]
    LIFETIME_POLICY_STANDARD: _ClassVar[LifetimePolicy]
    LIFETIME_POLICY_LEGACY: _ClassVar[LifetimePolicy]

class MessageOutcome(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    MESSAGE_OUTCOME_UNSPECIFIED: _ClassVar[MessageOutcome]
    MESSAGE_OUTCOME_UNKNOWN: _ClassVar[MessageOutcome]
    MESSAGE_OUTCOME_NOT_FOUND: _ClassVar[MessageOutcome]
    MESSAGE_OUTCOME_ACKNOWLEDGED: _ClassVar[MessageOutcome]
    MESSAGE_OUTCOME_QUEUED: _ClassVar[MessageOutcome]
    MESSAGE_OUTCOME_SCHEDULED: _ClassVar[MessageOutcome]
    MESSAGE_OUTCOME_IN_TRANSIT: _ClassVar[MessageOutcome]
    MESSAGE_OUTCOME_DEAD_LETTER: _ClassVar[MessageOutcome]
    MESSAGE_OUTCOME_DEAD_LETTER_DELETED: _ClassVar[MessageOutcome]
    MESSAGE_OUTCOME_BLOCKED: _ClassVar[MessageOutcome]
    MESSAGE_OUTCOME_QUEUE_FULL: _ClassVar[MessageOutcome]
    MESSAGE_OUTCOME_EXPIRED: _ClassVar[MessageOutcome]
    MESSAGE_OUTCOME_DISAPPEARED: _ClassVar[MessageOutcome]
    MESSAGE_OUTCOME_DELETED: _ClassVar[MessageOutcome]
    MESSAGE_OUTCOME_CANCELED: _ClassVar[MessageOutcome]
    MESSAGE_OUTCOME_REPLACED: _ClassVar[MessageOutcome]
    MESSAGE_OUTCOME_PURGED: _ClassVar[MessageOutcome]
    MESSAGE_OUTCOME_CLEARED: _ClassVar[MessageOutcome]
    MESSAGE_OUTCOME_NOT_MEMBER: _ClassVar[MessageOutcome]
    MESSAGE_OUTCOME_REGISTERED_LATER: _ClassVar[MessageOutcome]
    MESSAGE_OUTCOME_DEVICE_REMOVED: _ClassVar[MessageOutcome]
LIFETIME_POLICY_UNSPECIFIED: LifetimePolicy
LIFETIME_POLICY_STANDARD: LifetimePolicy
LIFETIME_POLICY_LEGACY: LifetimePolicy
MESSAGE_OUTCOME_UNSPECIFIED: MessageOutcome
MESSAGE_OUTCOME_UNKNOWN: MessageOutcome
MESSAGE_OUTCOME_NOT_FOUND: MessageOutcome
MESSAGE_OUTCOME_ACKNOWLEDGED: MessageOutcome
MESSAGE_OUTCOME_QUEUED: MessageOutcome
MESSAGE_OUTCOME_SCHEDULED: MessageOutcome
MESSAGE_OUTCOME_IN_TRANSIT: MessageOutcome
MESSAGE_OUTCOME_DEAD_LETTER: MessageOutcome
MESSAGE_OUTCOME_DEAD_LETTER_DELETED: MessageOutcome
MESSAGE_OUTCOME_BLOCKED: MessageOutcome
MESSAGE_OUTCOME_QUEUE_FULL: MessageOutcome
MESSAGE_OUTCOME_EXPIRED: MessageOutcome
MESSAGE_OUTCOME_DISAPPEARED: MessageOutcome
MESSAGE_OUTCOME_DELETED: MessageOutcome
MESSAGE_OUTCOME_CANCELED: MessageOutcome
MESSAGE_OUTCOME_REPLACED: MessageOutcome
MESSAGE_OUTCOME_PURGED: MessageOutcome
MESSAGE_OUTCOME_CLEARED: MessageOutcome
MESSAGE_OUTCOME_NOT_MEMBER: MessageOutcome
MESSAGE_OUTCOME_REGISTERED_LATER: MessageOutcome
MESSAGE_OUTCOME_DEVICE_REMOVED: MessageOutcome

class Quotas(_message.Message):
    __slots__ = ("queue_share_percent", "user_history_bytes", "group_history_bytes", "user_daily_bytes")
    QUEUE_SHARE_PERCENT_FIELD_NUMBER: _ClassVar[int]
    USER_HISTORY_BYTES_FIELD_NUMBER: _ClassVar[int]
    GROUP_HISTORY_BYTES_FIELD_NUMBER: _ClassVar[int]
    USER_DAILY_BYTES_FIELD_NUMBER: _ClassVar[int]
    queue_share_percent: int
    user_history_bytes: int
    group_history_bytes: int
    user_daily_bytes: int
    def __init__(self, queue_share_percent: _Optional[int] = ..., user_history_bytes: _Optional[int] = ..., group_history_bytes: _Optional[int] = ..., user_daily_bytes: _Optional[int] = ...) -> None: ...

class GetQuotasRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class GetQuotasResponse(_message.Message):
    __slots__ = ("header", "quotas", "defaults", "evict_reactions", "absent_after", "evict_history", "history_retention", "backlog_jobs")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    QUOTAS_FIELD_NUMBER: _ClassVar[int]
    DEFAULTS_FIELD_NUMBER: _ClassVar[int]
    EVICT_REACTIONS_FIELD_NUMBER: _ClassVar[int]
    ABSENT_AFTER_FIELD_NUMBER: _ClassVar[int]
    EVICT_HISTORY_FIELD_NUMBER: _ClassVar[int]
    HISTORY_RETENTION_FIELD_NUMBER: _ClassVar[int]
    BACKLOG_JOBS_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    quotas: Quotas
    defaults: Quotas
    evict_reactions: bool
    absent_after: _duration_pb2.Duration
    evict_history: bool
    history_retention: _common_pb2.Retention
    backlog_jobs: int
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., quotas: _Optional[_Union[Quotas, _Mapping]] = ..., defaults: _Optional[_Union[Quotas, _Mapping]] = ..., evict_reactions: _Optional[bool] = ..., absent_after: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., evict_history: _Optional[bool] = ..., history_retention: _Optional[_Union[_common_pb2.Retention, _Mapping]] = ..., backlog_jobs: _Optional[int] = ...) -> None: ...

class UpdateQuotasRequest(_message.Message):
    __slots__ = ("quotas", "update_mask", "request_id", "evict_reactions", "absent_after", "evict_history", "history_retention", "backlog_jobs")
    QUOTAS_FIELD_NUMBER: _ClassVar[int]
    UPDATE_MASK_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    EVICT_REACTIONS_FIELD_NUMBER: _ClassVar[int]
    ABSENT_AFTER_FIELD_NUMBER: _ClassVar[int]
    EVICT_HISTORY_FIELD_NUMBER: _ClassVar[int]
    HISTORY_RETENTION_FIELD_NUMBER: _ClassVar[int]
    BACKLOG_JOBS_FIELD_NUMBER: _ClassVar[int]
    quotas: Quotas
    update_mask: _field_mask_pb2.FieldMask
    request_id: _common_pb2.RequestId
    evict_reactions: bool
    absent_after: _duration_pb2.Duration
    evict_history: bool
    history_retention: _common_pb2.Retention
    backlog_jobs: int
    def __init__(self, quotas: _Optional[_Union[Quotas, _Mapping]] = ..., update_mask: _Optional[_Union[_field_mask_pb2.FieldMask, _Mapping]] = ..., request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ..., evict_reactions: _Optional[bool] = ..., absent_after: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., evict_history: _Optional[bool] = ..., history_retention: _Optional[_Union[_common_pb2.Retention, _Mapping]] = ..., backlog_jobs: _Optional[int] = ...) -> None: ...

class UpdateQuotasResponse(_message.Message):
    __slots__ = ("header", "quotas", "evict_reactions", "absent_after", "evict_history", "history_retention", "backlog_jobs")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    QUOTAS_FIELD_NUMBER: _ClassVar[int]
    EVICT_REACTIONS_FIELD_NUMBER: _ClassVar[int]
    ABSENT_AFTER_FIELD_NUMBER: _ClassVar[int]
    EVICT_HISTORY_FIELD_NUMBER: _ClassVar[int]
    HISTORY_RETENTION_FIELD_NUMBER: _ClassVar[int]
    BACKLOG_JOBS_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    quotas: Quotas
    evict_reactions: bool
    absent_after: _duration_pb2.Duration
    evict_history: bool
    history_retention: _common_pb2.Retention
    backlog_jobs: int
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., quotas: _Optional[_Union[Quotas, _Mapping]] = ..., evict_reactions: _Optional[bool] = ..., absent_after: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., evict_history: _Optional[bool] = ..., history_retention: _Optional[_Union[_common_pb2.Retention, _Mapping]] = ..., backlog_jobs: _Optional[int] = ...) -> None: ...

class GetLifetimePolicyRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class GetLifetimePolicyResponse(_message.Message):
    __slots__ = ("header", "policy")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    POLICY_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    policy: LifetimePolicy
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., policy: _Optional[_Union[LifetimePolicy, str]] = ...) -> None: ...

class PreviewLifetimePolicyRequest(_message.Message):
    __slots__ = ("page_token",)
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    page_token: str
    def __init__(self, page_token: _Optional[str] = ...) -> None: ...

class PreviewLifetimePolicyResponse(_message.Message):
    __slots__ = ("header", "expired_dead_letters", "other_dead_letters", "attached_files", "attached_file_bytes", "next_page_token")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    EXPIRED_DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    OTHER_DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    ATTACHED_FILES_FIELD_NUMBER: _ClassVar[int]
    ATTACHED_FILE_BYTES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    expired_dead_letters: int
    other_dead_letters: int
    attached_files: int
    attached_file_bytes: int
    next_page_token: str
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., expired_dead_letters: _Optional[int] = ..., other_dead_letters: _Optional[int] = ..., attached_files: _Optional[int] = ..., attached_file_bytes: _Optional[int] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class UpdateLifetimePolicyRequest(_message.Message):
    __slots__ = ("policy", "request_id")
    POLICY_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    policy: LifetimePolicy
    request_id: _common_pb2.RequestId
    def __init__(self, policy: _Optional[_Union[LifetimePolicy, str]] = ..., request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ...) -> None: ...

class UpdateLifetimePolicyResponse(_message.Message):
    __slots__ = ("header",)
    HEADER_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ...) -> None: ...

class SuspendUserRequest(_message.Message):
    __slots__ = ("user_id", "end_time", "note", "request_id")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    END_TIME_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    end_time: _timestamp_pb2.Timestamp
    note: str
    request_id: _common_pb2.RequestId
    def __init__(self, user_id: _Optional[str] = ..., end_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., note: _Optional[str] = ..., request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ...) -> None: ...

class SuspendUserResponse(_message.Message):
    __slots__ = ("header", "closed_sessions")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    CLOSED_SESSIONS_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    closed_sessions: int
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., closed_sessions: _Optional[int] = ...) -> None: ...

class GetUserStatusRequest(_message.Message):
    __slots__ = ("user_id", "consistency", "min_revision")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    MIN_REVISION_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    consistency: _common_pb2.Consistency
    min_revision: int
    def __init__(self, user_id: _Optional[str] = ..., consistency: _Optional[_Union[_common_pb2.Consistency, str]] = ..., min_revision: _Optional[int] = ...) -> None: ...

class GetUserStatusResponse(_message.Message):
    __slots__ = ("header", "suspension_end_time", "history_bytes", "quotas", "daily_bytes")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    SUSPENSION_END_TIME_FIELD_NUMBER: _ClassVar[int]
    HISTORY_BYTES_FIELD_NUMBER: _ClassVar[int]
    QUOTAS_FIELD_NUMBER: _ClassVar[int]
    DAILY_BYTES_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    suspension_end_time: _timestamp_pb2.Timestamp
    history_bytes: int
    quotas: Quotas
    daily_bytes: int
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., suspension_end_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., history_bytes: _Optional[int] = ..., quotas: _Optional[_Union[Quotas, _Mapping]] = ..., daily_bytes: _Optional[int] = ...) -> None: ...

class LookupMessageRequest(_message.Message):
    __slots__ = ("user_id", "sender_id", "message_id", "group_id", "note")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    SENDER_ID_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_ID_FIELD_NUMBER: _ClassVar[int]
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    sender_id: str
    message_id: str
    group_id: str
    note: str
    def __init__(self, user_id: _Optional[str] = ..., sender_id: _Optional[str] = ..., message_id: _Optional[str] = ..., group_id: _Optional[str] = ..., note: _Optional[str] = ...) -> None: ...

class LookupMessageResponse(_message.Message):
    __slots__ = ("header", "found", "revision", "accept_time", "deliver_time", "deleted", "muted", "since_time", "devices")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    FOUND_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    ACCEPT_TIME_FIELD_NUMBER: _ClassVar[int]
    DELIVER_TIME_FIELD_NUMBER: _ClassVar[int]
    DELETED_FIELD_NUMBER: _ClassVar[int]
    MUTED_FIELD_NUMBER: _ClassVar[int]
    SINCE_TIME_FIELD_NUMBER: _ClassVar[int]
    DEVICES_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    found: bool
    revision: int
    accept_time: _timestamp_pb2.Timestamp
    deliver_time: _timestamp_pb2.Timestamp
    deleted: bool
    muted: bool
    since_time: _timestamp_pb2.Timestamp
    devices: _containers.RepeatedCompositeFieldContainer[DeviceOutcome]
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., found: _Optional[bool] = ..., revision: _Optional[int] = ..., accept_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., deliver_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., deleted: _Optional[bool] = ..., muted: _Optional[bool] = ..., since_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., devices: _Optional[_Iterable[_Union[DeviceOutcome, _Mapping]]] = ...) -> None: ...

class DeviceOutcome(_message.Message):
    __slots__ = ("device_id", "outcome", "time", "seq", "attempts", "connected", "queue_full", "absent")
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    TIME_FIELD_NUMBER: _ClassVar[int]
    SEQ_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    CONNECTED_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FULL_FIELD_NUMBER: _ClassVar[int]
    ABSENT_FIELD_NUMBER: _ClassVar[int]
    device_id: str
    outcome: MessageOutcome
    time: _timestamp_pb2.Timestamp
    seq: int
    attempts: int
    connected: bool
    queue_full: bool
    absent: bool
    def __init__(self, device_id: _Optional[str] = ..., outcome: _Optional[_Union[MessageOutcome, str]] = ..., time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., seq: _Optional[int] = ..., attempts: _Optional[int] = ..., connected: _Optional[bool] = ..., queue_full: _Optional[bool] = ..., absent: _Optional[bool] = ...) -> None: ...

class GetUndeliveredMessagesRequest(_message.Message):
    __slots__ = ("user_id",)
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    def __init__(self, user_id: _Optional[str] = ...) -> None: ...

class GetUndeliveredMessagesResponse(_message.Message):
    __slots__ = ("header", "outcomes")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    OUTCOMES_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    outcomes: _containers.RepeatedCompositeFieldContainer[DeviceOutcome]
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., outcomes: _Optional[_Iterable[_Union[DeviceOutcome, _Mapping]]] = ...) -> None: ...

class ExportUserRequest(_message.Message):
    __slots__ = ("user_id", "note")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    note: str
    def __init__(self, user_id: _Optional[str] = ..., note: _Optional[str] = ...) -> None: ...

class ExportUserResponse(_message.Message):
    __slots__ = ("header", "lines")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    LINES_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    lines: bytes
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., lines: _Optional[bytes] = ...) -> None: ...

class EraseUserRequest(_message.Message):
    __slots__ = ("user_id", "note", "request_id")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    note: str
    request_id: _common_pb2.RequestId
    def __init__(self, user_id: _Optional[str] = ..., note: _Optional[str] = ..., request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ...) -> None: ...

class EraseUserResponse(_message.Message):
    __slots__ = ("header", "existed", "erasure_id", "removed_rows", "revoke_time")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    EXISTED_FIELD_NUMBER: _ClassVar[int]
    ERASURE_ID_FIELD_NUMBER: _ClassVar[int]
    REMOVED_ROWS_FIELD_NUMBER: _ClassVar[int]
    REVOKE_TIME_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    existed: bool
    erasure_id: int
    removed_rows: int
    revoke_time: _timestamp_pb2.Timestamp
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., existed: _Optional[bool] = ..., erasure_id: _Optional[int] = ..., removed_rows: _Optional[int] = ..., revoke_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class GetErasureRequest(_message.Message):
    __slots__ = ("erasure_id", "remote_erase_time")
    ERASURE_ID_FIELD_NUMBER: _ClassVar[int]
    REMOTE_ERASE_TIME_FIELD_NUMBER: _ClassVar[int]
    erasure_id: int
    remote_erase_time: _timestamp_pb2.Timestamp
    def __init__(self, erasure_id: _Optional[int] = ..., remote_erase_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class GetErasureResponse(_message.Message):
    __slots__ = ("header", "applied", "log_clean", "state_clean", "clean_time", "backups_until", "media_pending", "erase_time", "rewrite_id", "rewrite_time", "replaced_directories")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    APPLIED_FIELD_NUMBER: _ClassVar[int]
    LOG_CLEAN_FIELD_NUMBER: _ClassVar[int]
    STATE_CLEAN_FIELD_NUMBER: _ClassVar[int]
    CLEAN_TIME_FIELD_NUMBER: _ClassVar[int]
    BACKUPS_UNTIL_FIELD_NUMBER: _ClassVar[int]
    MEDIA_PENDING_FIELD_NUMBER: _ClassVar[int]
    ERASE_TIME_FIELD_NUMBER: _ClassVar[int]
    REWRITE_ID_FIELD_NUMBER: _ClassVar[int]
    REWRITE_TIME_FIELD_NUMBER: _ClassVar[int]
    REPLACED_DIRECTORIES_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    applied: bool
    log_clean: bool
    state_clean: bool
    clean_time: _timestamp_pb2.Timestamp
    backups_until: _timestamp_pb2.Timestamp
    media_pending: bool
    erase_time: _timestamp_pb2.Timestamp
    rewrite_id: int
    rewrite_time: _timestamp_pb2.Timestamp
    replaced_directories: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., applied: _Optional[bool] = ..., log_clean: _Optional[bool] = ..., state_clean: _Optional[bool] = ..., clean_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., backups_until: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., media_pending: _Optional[bool] = ..., erase_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., rewrite_id: _Optional[int] = ..., rewrite_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., replaced_directories: _Optional[_Iterable[str]] = ...) -> None: ...

class ForceRewriteRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ForceRewriteResponse(_message.Message):
    __slots__ = ("header",)
    HEADER_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ...) -> None: ...

class CheckStateRequest(_message.Message):
    __slots__ = ("max_findings", "compare_cells")
    MAX_FINDINGS_FIELD_NUMBER: _ClassVar[int]
    COMPARE_CELLS_FIELD_NUMBER: _ClassVar[int]
    max_findings: int
    compare_cells: bool
    def __init__(self, max_findings: _Optional[int] = ..., compare_cells: _Optional[bool] = ...) -> None: ...

class CheckStateResponse(_message.Message):
    __slots__ = ("header", "findings", "checked_rows", "total_rows", "done")
    class Finding(_message.Message):
        __slots__ = ("law", "subject", "detail")
        LAW_FIELD_NUMBER: _ClassVar[int]
        SUBJECT_FIELD_NUMBER: _ClassVar[int]
        DETAIL_FIELD_NUMBER: _ClassVar[int]
        law: str
        subject: str
        detail: str
        def __init__(self, law: _Optional[str] = ..., subject: _Optional[str] = ..., detail: _Optional[str] = ...) -> None: ...
    HEADER_FIELD_NUMBER: _ClassVar[int]
    FINDINGS_FIELD_NUMBER: _ClassVar[int]
    CHECKED_ROWS_FIELD_NUMBER: _ClassVar[int]
    TOTAL_ROWS_FIELD_NUMBER: _ClassVar[int]
    DONE_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    findings: _containers.RepeatedCompositeFieldContainer[CheckStateResponse.Finding]
    checked_rows: int
    total_rows: int
    done: bool
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., findings: _Optional[_Iterable[_Union[CheckStateResponse.Finding, _Mapping]]] = ..., checked_rows: _Optional[int] = ..., total_rows: _Optional[int] = ..., done: _Optional[bool] = ...) -> None: ...

class ListAuditEntriesRequest(_message.Message):
    __slots__ = ("page_size", "page_token", "consistency", "min_revision", "with_deletions")
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    MIN_REVISION_FIELD_NUMBER: _ClassVar[int]
    WITH_DELETIONS_FIELD_NUMBER: _ClassVar[int]
    page_size: int
    page_token: str
    consistency: _common_pb2.Consistency
    min_revision: int
    with_deletions: bool
    def __init__(self, page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., consistency: _Optional[_Union[_common_pb2.Consistency, str]] = ..., min_revision: _Optional[int] = ..., with_deletions: _Optional[bool] = ...) -> None: ...

class ListAuditEntriesResponse(_message.Message):
    __slots__ = ("header", "entries", "next_page_token")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    entries: _containers.RepeatedCompositeFieldContainer[AuditEntry]
    next_page_token: str
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., entries: _Optional[_Iterable[_Union[AuditEntry, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class AuditEntry(_message.Message):
    __slots__ = ("revision", "time", "action", "user_id_sha256", "note", "principal", "subject", "previous_sha256")
    class Action(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        ACTION_UNSPECIFIED: _ClassVar[AuditEntry.Action]
        ACTION_EXPORT_USER: _ClassVar[AuditEntry.Action]
        ACTION_ERASE_USER: _ClassVar[AuditEntry.Action]
        ACTION_ENABLE_AUTH: _ClassVar[AuditEntry.Action]
        ACTION_DISABLE_AUTH: _ClassVar[AuditEntry.Action]
        ACTION_UPDATE_ROLE: _ClassVar[AuditEntry.Action]
        ACTION_DELETE_ROLE: _ClassVar[AuditEntry.Action]
        ACTION_UPDATE_PRINCIPAL: _ClassVar[AuditEntry.Action]
        ACTION_DELETE_PRINCIPAL: _ClassVar[AuditEntry.Action]
        ACTION_CREATE_TOKEN: _ClassVar[AuditEntry.Action]
        ACTION_DELETE_TOKEN: _ClassVar[AuditEntry.Action]
        ACTION_UPDATE_ISSUER: _ClassVar[AuditEntry.Action]
        ACTION_DELETE_ISSUER: _ClassVar[AuditEntry.Action]
        ACTION_OPERATE: _ClassVar[AuditEntry.Action]
        ACTION_SUSPEND_USER: _ClassVar[AuditEntry.Action]
        ACTION_UPDATE_QUOTAS: _ClassVar[AuditEntry.Action]
        ACTION_DELETE: _ClassVar[AuditEntry.Action]
    ACTION_UNSPECIFIED: AuditEntry.Action
    ACTION_EXPORT_USER: AuditEntry.Action
    ACTION_ERASE_USER: AuditEntry.Action
    ACTION_ENABLE_AUTH: AuditEntry.Action
    ACTION_DISABLE_AUTH: AuditEntry.Action
    ACTION_UPDATE_ROLE: AuditEntry.Action
    ACTION_DELETE_ROLE: AuditEntry.Action
    ACTION_UPDATE_PRINCIPAL: AuditEntry.Action
    ACTION_DELETE_PRINCIPAL: AuditEntry.Action
    ACTION_CREATE_TOKEN: AuditEntry.Action
    ACTION_DELETE_TOKEN: AuditEntry.Action
    ACTION_UPDATE_ISSUER: AuditEntry.Action
    ACTION_DELETE_ISSUER: AuditEntry.Action
    ACTION_OPERATE: AuditEntry.Action
    ACTION_SUSPEND_USER: AuditEntry.Action
    ACTION_UPDATE_QUOTAS: AuditEntry.Action
    ACTION_DELETE: AuditEntry.Action
    REVISION_FIELD_NUMBER: _ClassVar[int]
    TIME_FIELD_NUMBER: _ClassVar[int]
    ACTION_FIELD_NUMBER: _ClassVar[int]
    USER_ID_SHA256_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_SHA256_FIELD_NUMBER: _ClassVar[int]
    revision: int
    time: _timestamp_pb2.Timestamp
    action: AuditEntry.Action
    user_id_sha256: bytes
    note: str
    principal: str
    subject: str
    previous_sha256: bytes
    def __init__(self, revision: _Optional[int] = ..., time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., action: _Optional[_Union[AuditEntry.Action, str]] = ..., user_id_sha256: _Optional[bytes] = ..., note: _Optional[str] = ..., principal: _Optional[str] = ..., subject: _Optional[str] = ..., previous_sha256: _Optional[bytes] = ...) -> None: ...
