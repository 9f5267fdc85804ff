import datetime

from google.protobuf import timestamp_pb2 as _timestamp_pb2
from kvraft.v1 import backup_pb2 as _backup_pb2
from kvraft.v1 import common_pb2 as _common_pb2
from kvraft.v1 import operation_pb2 as _operation_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Role(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    ROLE_UNSPECIFIED: _ClassVar[Role]
    ROLE_FOLLOWER: _ClassVar[Role]
    ROLE_PRE_CANDIDATE: _ClassVar[Role]
    ROLE_CANDIDATE: _ClassVar[Role]
    ROLE_LEADER: _ClassVar[Role]

class AlarmKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    ALARM_KIND_UNSPECIFIED: _ClassVar[AlarmKind]
    ALARM_KIND_NO_SPACE: _ClassVar[AlarmKind]
    ALARM_KIND_DIVERGED: _ClassVar[AlarmKind]
    ALARM_KIND_PEER_REFUSED: _ClassVar[AlarmKind]
    ALARM_KIND_CLOCK_SKEW: _ClassVar[AlarmKind]
    ALARM_KIND_SPACE_LOW: _ClassVar[AlarmKind]
    ALARM_KIND_MEMBER_DOWN: _ClassVar[AlarmKind]
    ALARM_KIND_NO_LEADER: _ClassVar[AlarmKind]
    ALARM_KIND_CERTIFICATE_EXPIRING: _ClassVar[AlarmKind]
    ALARM_KIND_TLS_MISCONFIGURED: _ClassVar[AlarmKind]
    ALARM_KIND_ERASURE_OVERDUE: _ClassVar[AlarmKind]
    ALARM_KIND_AUTH_DISABLED: _ClassVar[AlarmKind]
    ALARM_KIND_TOKEN_EXPIRING: _ClassVar[AlarmKind]
    ALARM_KIND_JWKS_REFRESH_FAILED: _ClassVar[AlarmKind]
    ALARM_KIND_MEDIA_STORE_UNUSABLE: _ClassVar[AlarmKind]
    ALARM_KIND_ARCHIVE_STALLED: _ClassVar[AlarmKind]
    ALARM_KIND_ISSUERS_OVERLAP: _ClassVar[AlarmKind]
    ALARM_KIND_JOB_FAILED: _ClassVar[AlarmKind]
    ALARM_KIND_CLIENT_CERTIFICATE_EXPIRING: _ClassVar[AlarmKind]
    ALARM_KIND_DISK_STALLED: _ClassVar[AlarmKind]
    ALARM_KIND_LEADER_UNREACHABLE: _ClassVar[AlarmKind]
    ALARM_KIND_MEMBER_BEHIND: _ClassVar[AlarmKind]
    ALARM_KIND_CELL_LEADER_UNREACHABLE: _ClassVar[AlarmKind]
    ALARM_KIND_OVERLOADED: _ClassVar[AlarmKind]
    ALARM_KIND_HISTORY_QUOTA: _ClassVar[AlarmKind]
ROLE_UNSPECIFIED: Role
ROLE_FOLLOWER: Role
ROLE_PRE_CANDIDATE: Role
ROLE_CANDIDATE: Role
ROLE_LEADER: Role
ALARM_KIND_UNSPECIFIED: AlarmKind
ALARM_KIND_NO_SPACE: AlarmKind
ALARM_KIND_DIVERGED: AlarmKind
ALARM_KIND_PEER_REFUSED: AlarmKind
ALARM_KIND_CLOCK_SKEW: AlarmKind
ALARM_KIND_SPACE_LOW: AlarmKind
ALARM_KIND_MEMBER_DOWN: AlarmKind
ALARM_KIND_NO_LEADER: AlarmKind
ALARM_KIND_CERTIFICATE_EXPIRING: AlarmKind
ALARM_KIND_TLS_MISCONFIGURED: AlarmKind
ALARM_KIND_ERASURE_OVERDUE: AlarmKind
ALARM_KIND_AUTH_DISABLED: AlarmKind
ALARM_KIND_TOKEN_EXPIRING: AlarmKind
ALARM_KIND_JWKS_REFRESH_FAILED: AlarmKind
ALARM_KIND_MEDIA_STORE_UNUSABLE: AlarmKind
ALARM_KIND_ARCHIVE_STALLED: AlarmKind
ALARM_KIND_ISSUERS_OVERLAP: AlarmKind
ALARM_KIND_JOB_FAILED: AlarmKind
ALARM_KIND_CLIENT_CERTIFICATE_EXPIRING: AlarmKind
ALARM_KIND_DISK_STALLED: AlarmKind
ALARM_KIND_LEADER_UNREACHABLE: AlarmKind
ALARM_KIND_MEMBER_BEHIND: AlarmKind
ALARM_KIND_CELL_LEADER_UNREACHABLE: AlarmKind
ALARM_KIND_OVERLOADED: AlarmKind
ALARM_KIND_HISTORY_QUOTA: AlarmKind

class HashLogRequest(_message.Message):
    __slots__ = ("first_index", "last_index")
    FIRST_INDEX_FIELD_NUMBER: _ClassVar[int]
    LAST_INDEX_FIELD_NUMBER: _ClassVar[int]
    first_index: int
    last_index: int
    def __init__(self, first_index: _Optional[int] = ..., last_index: _Optional[int] = ...) -> None: ...

class HashLogResponse(_message.Message):
    __slots__ = ("header", "first_index", "last_index", "log_hash", "state_digest")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    FIRST_INDEX_FIELD_NUMBER: _ClassVar[int]
    LAST_INDEX_FIELD_NUMBER: _ClassVar[int]
    LOG_HASH_FIELD_NUMBER: _ClassVar[int]
    STATE_DIGEST_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    first_index: int
    last_index: int
    log_hash: int
    state_digest: int
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., first_index: _Optional[int] = ..., last_index: _Optional[int] = ..., log_hash: _Optional[int] = ..., state_digest: _Optional[int] = ...) -> None: ...

class ListLargestOwnersRequest(_message.Message):
    __slots__ = ("limit",)
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    limit: int
    def __init__(self, limit: _Optional[int] = ...) -> None: ...

class ListLargestOwnersResponse(_message.Message):
    __slots__ = ("header", "progress", "done", "users", "groups")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    DONE_FIELD_NUMBER: _ClassVar[int]
    USERS_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    progress: float
    done: bool
    users: _containers.RepeatedCompositeFieldContainer[OwnerSize]
    groups: _containers.RepeatedCompositeFieldContainer[OwnerSize]
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., progress: _Optional[float] = ..., done: _Optional[bool] = ..., users: _Optional[_Iterable[_Union[OwnerSize, _Mapping]]] = ..., groups: _Optional[_Iterable[_Union[OwnerSize, _Mapping]]] = ...) -> None: ...

class OwnerSize(_message.Message):
    __slots__ = ("id", "size_bytes", "bytes_by_kind")
    class BytesByKindEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    ID_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    BYTES_BY_KIND_FIELD_NUMBER: _ClassVar[int]
    id: str
    size_bytes: int
    bytes_by_kind: _containers.ScalarMap[str, int]
    def __init__(self, id: _Optional[str] = ..., size_bytes: _Optional[int] = ..., bytes_by_kind: _Optional[_Mapping[str, int]] = ...) -> None: ...

class ScanStateRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ScanStateResponse(_message.Message):
    __slots__ = ("header", "progress", "scanned_rows", "done")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    SCANNED_ROWS_FIELD_NUMBER: _ClassVar[int]
    DONE_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    progress: float
    scanned_rows: int
    done: bool
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., progress: _Optional[float] = ..., scanned_rows: _Optional[int] = ..., done: _Optional[bool] = ...) -> None: ...

class CompactStateRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class CompactStateResponse(_message.Message):
    __slots__ = ("header",)
    HEADER_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ...) -> None: ...

class AddMemberRequest(_message.Message):
    __slots__ = ("client_address", "peer_address", "labels", "standby")
    class LabelsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    CLIENT_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    PEER_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    LABELS_FIELD_NUMBER: _ClassVar[int]
    STANDBY_FIELD_NUMBER: _ClassVar[int]
    client_address: str
    peer_address: str
    labels: _containers.ScalarMap[str, str]
    standby: bool
    def __init__(self, client_address: _Optional[str] = ..., peer_address: _Optional[str] = ..., labels: _Optional[_Mapping[str, str]] = ..., standby: _Optional[bool] = ...) -> None: ...

class AddMemberResponse(_message.Message):
    __slots__ = ("header", "member", "invitation", "serve_flags")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    INVITATION_FIELD_NUMBER: _ClassVar[int]
    SERVE_FLAGS_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    member: Member
    invitation: str
    serve_flags: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., member: _Optional[_Union[Member, _Mapping]] = ..., invitation: _Optional[str] = ..., serve_flags: _Optional[_Iterable[str]] = ...) -> None: ...

class UpdateMemberRequest(_message.Message):
    __slots__ = ("member_id", "client_address", "peer_address", "labels", "set_labels")
    class LabelsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    CLIENT_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    PEER_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    LABELS_FIELD_NUMBER: _ClassVar[int]
    SET_LABELS_FIELD_NUMBER: _ClassVar[int]
    member_id: int
    client_address: str
    peer_address: str
    labels: _containers.ScalarMap[str, str]
    set_labels: bool
    def __init__(self, member_id: _Optional[int] = ..., client_address: _Optional[str] = ..., peer_address: _Optional[str] = ..., labels: _Optional[_Mapping[str, str]] = ..., set_labels: _Optional[bool] = ...) -> None: ...

class UpdateMemberResponse(_message.Message):
    __slots__ = ("header", "member")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    member: Member
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., member: _Optional[_Union[Member, _Mapping]] = ...) -> None: ...

class PromoteMemberRequest(_message.Message):
    __slots__ = ("member_id",)
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    member_id: int
    def __init__(self, member_id: _Optional[int] = ...) -> None: ...

class PromoteMemberResponse(_message.Message):
    __slots__ = ("header",)
    HEADER_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ...) -> None: ...

class ReseedMemberRequest(_message.Message):
    __slots__ = ("member_id",)
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    member_id: int
    def __init__(self, member_id: _Optional[int] = ...) -> None: ...

class ReseedMemberResponse(_message.Message):
    __slots__ = ("header",)
    HEADER_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ...) -> None: ...

class RemoveMemberRequest(_message.Message):
    __slots__ = ("member_id",)
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    member_id: int
    def __init__(self, member_id: _Optional[int] = ...) -> None: ...

class RemoveMemberResponse(_message.Message):
    __slots__ = ("header",)
    HEADER_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ...) -> None: ...

class TransferLeadershipRequest(_message.Message):
    __slots__ = ("member_id",)
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    member_id: int
    def __init__(self, member_id: _Optional[int] = ...) -> None: ...

class TransferLeadershipResponse(_message.Message):
    __slots__ = ("header",)
    HEADER_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ...) -> None: ...

class FinalizeUpgradeRequest(_message.Message):
    __slots__ = ("dry_run",)
    DRY_RUN_FIELD_NUMBER: _ClassVar[int]
    dry_run: bool
    def __init__(self, dry_run: _Optional[bool] = ...) -> None: ...

class FinalizeUpgradeResponse(_message.Message):
    __slots__ = ("header", "previous_level", "feature_level")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_LEVEL_FIELD_NUMBER: _ClassVar[int]
    FEATURE_LEVEL_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    previous_level: int
    feature_level: int
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., previous_level: _Optional[int] = ..., feature_level: _Optional[int] = ...) -> None: ...

class StatusRequest(_message.Message):
    __slots__ = ("with_load",)
    WITH_LOAD_FIELD_NUMBER: _ClassVar[int]
    with_load: bool
    def __init__(self, with_load: _Optional[bool] = ...) -> None: ...

class Load(_message.Message):
    __slots__ = ("operations", "calls_open", "command_counts", "command_seconds_max", "receivers", "watches")
    OPERATIONS_FIELD_NUMBER: _ClassVar[int]
    CALLS_OPEN_FIELD_NUMBER: _ClassVar[int]
    COMMAND_COUNTS_FIELD_NUMBER: _ClassVar[int]
    COMMAND_SECONDS_MAX_FIELD_NUMBER: _ClassVar[int]
    RECEIVERS_FIELD_NUMBER: _ClassVar[int]
    WATCHES_FIELD_NUMBER: _ClassVar[int]
    operations: int
    calls_open: int
    command_counts: _containers.RepeatedScalarFieldContainer[int]
    command_seconds_max: _containers.RepeatedScalarFieldContainer[float]
    receivers: int
    watches: int
    def __init__(self, operations: _Optional[int] = ..., calls_open: _Optional[int] = ..., command_counts: _Optional[_Iterable[int]] = ..., command_seconds_max: _Optional[_Iterable[float]] = ..., receivers: _Optional[int] = ..., watches: _Optional[int] = ...) -> None: ...

class StatusResponse(_message.Message):
    __slots__ = ("header", "version", "cluster_name", "role", "commit_index", "applied_index", "first_log_index", "last_log_index", "state_digest", "flushed_index", "state_bytes", "memory_table_bytes", "log_bytes", "uptime_ms", "members", "alarms", "feature_level", "feature_level_min", "feature_level_max", "state_file_bytes", "history_bytes", "compacted_bytes", "load", "transport", "compiled", "bytes_by_kind", "auth_enabled", "advisory_alarms")
    class BytesByKindEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    HEADER_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_NAME_FIELD_NUMBER: _ClassVar[int]
    ROLE_FIELD_NUMBER: _ClassVar[int]
    COMMIT_INDEX_FIELD_NUMBER: _ClassVar[int]
    APPLIED_INDEX_FIELD_NUMBER: _ClassVar[int]
    FIRST_LOG_INDEX_FIELD_NUMBER: _ClassVar[int]
    LAST_LOG_INDEX_FIELD_NUMBER: _ClassVar[int]
    STATE_DIGEST_FIELD_NUMBER: _ClassVar[int]
    FLUSHED_INDEX_FIELD_NUMBER: _ClassVar[int]
    STATE_BYTES_FIELD_NUMBER: _ClassVar[int]
    MEMORY_TABLE_BYTES_FIELD_NUMBER: _ClassVar[int]
    LOG_BYTES_FIELD_NUMBER: _ClassVar[int]
    UPTIME_MS_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    ALARMS_FIELD_NUMBER: _ClassVar[int]
    FEATURE_LEVEL_FIELD_NUMBER: _ClassVar[int]
    FEATURE_LEVEL_MIN_FIELD_NUMBER: _ClassVar[int]
    FEATURE_LEVEL_MAX_FIELD_NUMBER: _ClassVar[int]
    STATE_FILE_BYTES_FIELD_NUMBER: _ClassVar[int]
    HISTORY_BYTES_FIELD_NUMBER: _ClassVar[int]
    COMPACTED_BYTES_FIELD_NUMBER: _ClassVar[int]
    LOAD_FIELD_NUMBER: _ClassVar[int]
    TRANSPORT_FIELD_NUMBER: _ClassVar[int]
    COMPILED_FIELD_NUMBER: _ClassVar[int]
    BYTES_BY_KIND_FIELD_NUMBER: _ClassVar[int]
    AUTH_ENABLED_FIELD_NUMBER: _ClassVar[int]
    ADVISORY_ALARMS_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    version: str
    cluster_name: str
    role: Role
    commit_index: int
    applied_index: int
    first_log_index: int
    last_log_index: int
    state_digest: int
    flushed_index: int
    state_bytes: int
    memory_table_bytes: int
    log_bytes: int
    uptime_ms: int
    members: _containers.RepeatedCompositeFieldContainer[Member]
    alarms: _containers.RepeatedCompositeFieldContainer[Alarm]
    feature_level: int
    feature_level_min: int
    feature_level_max: int
    state_file_bytes: int
    history_bytes: int
    compacted_bytes: int
    load: Load
    transport: str
    compiled: bool
    bytes_by_kind: _containers.ScalarMap[str, int]
    auth_enabled: bool
    advisory_alarms: _containers.RepeatedCompositeFieldContainer[Alarm]
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., version: _Optional[str] = ..., cluster_name: _Optional[str] = ..., role: _Optional[_Union[Role, str]] = ..., commit_index: _Optional[int] = ..., applied_index: _Optional[int] = ..., first_log_index: _Optional[int] = ..., last_log_index: _Optional[int] = ..., state_digest: _Optional[int] = ..., flushed_index: _Optional[int] = ..., state_bytes: _Optional[int] = ..., memory_table_bytes: _Optional[int] = ..., log_bytes: _Optional[int] = ..., uptime_ms: _Optional[int] = ..., members: _Optional[_Iterable[_Union[Member, _Mapping]]] = ..., alarms: _Optional[_Iterable[_Union[Alarm, _Mapping]]] = ..., feature_level: _Optional[int] = ..., feature_level_min: _Optional[int] = ..., feature_level_max: _Optional[int] = ..., state_file_bytes: _Optional[int] = ..., history_bytes: _Optional[int] = ..., compacted_bytes: _Optional[int] = ..., load: _Optional[_Union[Load, _Mapping]] = ..., transport: _Optional[str] = ..., compiled: _Optional[bool] = ..., bytes_by_kind: _Optional[_Mapping[str, int]] = ..., auth_enabled: _Optional[bool] = ..., advisory_alarms: _Optional[_Iterable[_Union[Alarm, _Mapping]]] = ...) -> None: ...

class Member(_message.Message):
    __slots__ = ("id", "client_address", "peer_address", "learner", "match_index", "active", "standby", "labels", "incarnation", "version", "feature_level_min", "feature_level_max")
    class LabelsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    ID_FIELD_NUMBER: _ClassVar[int]
    CLIENT_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    PEER_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    LEARNER_FIELD_NUMBER: _ClassVar[int]
    MATCH_INDEX_FIELD_NUMBER: _ClassVar[int]
    ACTIVE_FIELD_NUMBER: _ClassVar[int]
    STANDBY_FIELD_NUMBER: _ClassVar[int]
    LABELS_FIELD_NUMBER: _ClassVar[int]
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    FEATURE_LEVEL_MIN_FIELD_NUMBER: _ClassVar[int]
    FEATURE_LEVEL_MAX_FIELD_NUMBER: _ClassVar[int]
    id: int
    client_address: str
    peer_address: str
    learner: bool
    match_index: int
    active: bool
    standby: bool
    labels: _containers.ScalarMap[str, str]
    incarnation: int
    version: str
    feature_level_min: int
    feature_level_max: int
    def __init__(self, id: _Optional[int] = ..., client_address: _Optional[str] = ..., peer_address: _Optional[str] = ..., learner: _Optional[bool] = ..., match_index: _Optional[int] = ..., active: _Optional[bool] = ..., standby: _Optional[bool] = ..., labels: _Optional[_Mapping[str, str]] = ..., incarnation: _Optional[int] = ..., version: _Optional[str] = ..., feature_level_min: _Optional[int] = ..., feature_level_max: _Optional[int] = ...) -> None: ...

class Alarm(_message.Message):
    __slots__ = ("kind", "member_id", "message", "since")
    KIND_FIELD_NUMBER: _ClassVar[int]
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    kind: AlarmKind
    member_id: int
    message: str
    since: _timestamp_pb2.Timestamp
    def __init__(self, kind: _Optional[_Union[AlarmKind, str]] = ..., member_id: _Optional[int] = ..., message: _Optional[str] = ..., since: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...
