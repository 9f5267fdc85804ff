import datetime

from google.protobuf import timestamp_pb2 as _timestamp_pb2
from kvraft.internal.v1 import media_row_pb2 as _media_row_pb2
from kvraft.v1 import cell_pb2 as _cell_pb2
from kvraft.v1 import contact_pb2 as _contact_pb2
from kvraft.v1 import message_pb2 as _message_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class StateRow(_message.Message):
    __slots__ = ("key", "value")
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    value: bytes
    def __init__(self, key: _Optional[bytes] = ..., value: _Optional[bytes] = ...) -> None: ...

class BlockRow(_message.Message):
    __slots__ = ("user_id", "scope", "block_time", "widen_time", "dropped")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    SCOPE_FIELD_NUMBER: _ClassVar[int]
    BLOCK_TIME_FIELD_NUMBER: _ClassVar[int]
    WIDEN_TIME_FIELD_NUMBER: _ClassVar[int]
    DROPPED_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    scope: _contact_pb2.BlockScope
    block_time: _timestamp_pb2.Timestamp
    widen_time: _timestamp_pb2.Timestamp
    dropped: _containers.RepeatedCompositeFieldContainer[DroppedRange]
    def __init__(self, user_id: _Optional[str] = ..., scope: _Optional[_Union[_contact_pb2.BlockScope, str]] = ..., block_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., widen_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., dropped: _Optional[_Iterable[_Union[DroppedRange, _Mapping]]] = ...) -> None: ...

class DroppedRange(_message.Message):
    __slots__ = ("group_id", "first_revision", "last_revision")
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    FIRST_REVISION_FIELD_NUMBER: _ClassVar[int]
    LAST_REVISION_FIELD_NUMBER: _ClassVar[int]
    group_id: str
    first_revision: int
    last_revision: int
    def __init__(self, group_id: _Optional[str] = ..., first_revision: _Optional[int] = ..., last_revision: _Optional[int] = ...) -> None: ...

class CellRow(_message.Message):
    __slots__ = ("cell_id", "secret", "since_revision", "since_ms")
    CELL_ID_FIELD_NUMBER: _ClassVar[int]
    SECRET_FIELD_NUMBER: _ClassVar[int]
    SINCE_REVISION_FIELD_NUMBER: _ClassVar[int]
    SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    cell_id: int
    secret: bytes
    since_revision: int
    since_ms: int
    def __init__(self, cell_id: _Optional[int] = ..., secret: _Optional[bytes] = ..., since_revision: _Optional[int] = ..., since_ms: _Optional[int] = ...) -> None: ...

class MoveRow(_message.Message):
    __slots__ = ("move", "phase", "phase_ms", "chunks", "rows", "digest", "seal", "sweep_key", "open_erasures")
    MOVE_FIELD_NUMBER: _ClassVar[int]
    PHASE_FIELD_NUMBER: _ClassVar[int]
    PHASE_MS_FIELD_NUMBER: _ClassVar[int]
    CHUNKS_FIELD_NUMBER: _ClassVar[int]
    ROWS_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    SEAL_FIELD_NUMBER: _ClassVar[int]
    SWEEP_KEY_FIELD_NUMBER: _ClassVar[int]
    OPEN_ERASURES_FIELD_NUMBER: _ClassVar[int]
    move: _cell_pb2.ShardMove
    phase: _cell_pb2.MovePhase
    phase_ms: int
    chunks: int
    rows: int
    digest: int
    seal: ShardCommand.Seal
    sweep_key: bytes
    open_erasures: OpenErasures
    def __init__(self, move: _Optional[_Union[_cell_pb2.ShardMove, _Mapping]] = ..., phase: _Optional[_Union[_cell_pb2.MovePhase, str]] = ..., phase_ms: _Optional[int] = ..., chunks: _Optional[int] = ..., rows: _Optional[int] = ..., digest: _Optional[int] = ..., seal: _Optional[_Union[ShardCommand.Seal, _Mapping]] = ..., sweep_key: _Optional[bytes] = ..., open_erasures: _Optional[_Union[OpenErasures, _Mapping]] = ...) -> None: ...

class OpenErasures(_message.Message):
    __slots__ = ("since_ms", "notice_revision")
    SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    NOTICE_REVISION_FIELD_NUMBER: _ClassVar[int]
    since_ms: int
    notice_revision: int
    def __init__(self, since_ms: _Optional[int] = ..., notice_revision: _Optional[int] = ...) -> None: ...

class CellCommand(_message.Message):
    __slots__ = ("join", "change_map", "copy_map", "copy_auth", "merge_revocations", "shard", "deliver", "confirm", "end_sessions", "hold", "copy_erasure_notice", "earlier_keys", "restored", "erase_again", "resume", "repair", "repaired", "merge_traces")
    JOIN_FIELD_NUMBER: _ClassVar[int]
    CHANGE_MAP_FIELD_NUMBER: _ClassVar[int]
    COPY_MAP_FIELD_NUMBER: _ClassVar[int]
    COPY_AUTH_FIELD_NUMBER: _ClassVar[int]
    MERGE_REVOCATIONS_FIELD_NUMBER: _ClassVar[int]
    SHARD_FIELD_NUMBER: _ClassVar[int]
    DELIVER_FIELD_NUMBER: _ClassVar[int]
    CONFIRM_FIELD_NUMBER: _ClassVar[int]
    END_SESSIONS_FIELD_NUMBER: _ClassVar[int]
    HOLD_FIELD_NUMBER: _ClassVar[int]
    COPY_ERASURE_NOTICE_FIELD_NUMBER: _ClassVar[int]
    EARLIER_KEYS_FIELD_NUMBER: _ClassVar[int]
    RESTORED_FIELD_NUMBER: _ClassVar[int]
    ERASE_AGAIN_FIELD_NUMBER: _ClassVar[int]
    RESUME_FIELD_NUMBER: _ClassVar[int]
    REPAIR_FIELD_NUMBER: _ClassVar[int]
    REPAIRED_FIELD_NUMBER: _ClassVar[int]
    MERGE_TRACES_FIELD_NUMBER: _ClassVar[int]
    join: CellRow
    change_map: MapCommand
    copy_map: _cell_pb2.ShardMap
    copy_auth: RowsCommand
    merge_revocations: RowsCommand
    shard: ShardCommand
    deliver: OutboxEntry
    confirm: OutboxEntry
    end_sessions: EndSessionsCommand
    hold: HoldCommand
    copy_erasure_notice: ErasureNotice
    earlier_keys: bytes
    restored: _cell_pb2.Cell
    erase_again: EraseAgainCommand
    resume: ResumeCommand
    repair: Reference
    repaired: RepairProgress
    merge_traces: RowsCommand
    def __init__(self, join: _Optional[_Union[CellRow, _Mapping]] = ..., change_map: _Optional[_Union[MapCommand, _Mapping]] = ..., copy_map: _Optional[_Union[_cell_pb2.ShardMap, _Mapping]] = ..., copy_auth: _Optional[_Union[RowsCommand, _Mapping]] = ..., merge_revocations: _Optional[_Union[RowsCommand, _Mapping]] = ..., shard: _Optional[_Union[ShardCommand, _Mapping]] = ..., deliver: _Optional[_Union[OutboxEntry, _Mapping]] = ..., confirm: _Optional[_Union[OutboxEntry, _Mapping]] = ..., end_sessions: _Optional[_Union[EndSessionsCommand, _Mapping]] = ..., hold: _Optional[_Union[HoldCommand, _Mapping]] = ..., copy_erasure_notice: _Optional[_Union[ErasureNotice, _Mapping]] = ..., earlier_keys: _Optional[bytes] = ..., restored: _Optional[_Union[_cell_pb2.Cell, _Mapping]] = ..., erase_again: _Optional[_Union[EraseAgainCommand, _Mapping]] = ..., resume: _Optional[_Union[ResumeCommand, _Mapping]] = ..., repair: _Optional[_Union[Reference, _Mapping]] = ..., repaired: _Optional[_Union[RepairProgress, _Mapping]] = ..., merge_traces: _Optional[_Union[RowsCommand, _Mapping]] = ...) -> None: ...

class RestoreRow(_message.Message):
    __slots__ = ("cell_id", "incarnation", "state_revision", "state_ms", "restore_ms", "is_waiting", "losses", "empty_shards", "released_shards", "erased_users")
    class Loss(_message.Message):
        __slots__ = ("cell_id", "is_counted", "received_effects", "sent_effects")
        CELL_ID_FIELD_NUMBER: _ClassVar[int]
        IS_COUNTED_FIELD_NUMBER: _ClassVar[int]
        RECEIVED_EFFECTS_FIELD_NUMBER: _ClassVar[int]
        SENT_EFFECTS_FIELD_NUMBER: _ClassVar[int]
        cell_id: int
        is_counted: bool
        received_effects: int
        sent_effects: int
        def __init__(self, cell_id: _Optional[int] = ..., is_counted: _Optional[bool] = ..., received_effects: _Optional[int] = ..., sent_effects: _Optional[int] = ...) -> None: ...
    CELL_ID_FIELD_NUMBER: _ClassVar[int]
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    STATE_REVISION_FIELD_NUMBER: _ClassVar[int]
    STATE_MS_FIELD_NUMBER: _ClassVar[int]
    RESTORE_MS_FIELD_NUMBER: _ClassVar[int]
    IS_WAITING_FIELD_NUMBER: _ClassVar[int]
    LOSSES_FIELD_NUMBER: _ClassVar[int]
    EMPTY_SHARDS_FIELD_NUMBER: _ClassVar[int]
    RELEASED_SHARDS_FIELD_NUMBER: _ClassVar[int]
    ERASED_USERS_FIELD_NUMBER: _ClassVar[int]
    cell_id: int
    incarnation: int
    state_revision: int
    state_ms: int
    restore_ms: int
    is_waiting: bool
    losses: _containers.RepeatedCompositeFieldContainer[RestoreRow.Loss]
    empty_shards: _containers.RepeatedScalarFieldContainer[int]
    released_shards: _containers.RepeatedScalarFieldContainer[int]
    erased_users: int
    def __init__(self, cell_id: _Optional[int] = ..., incarnation: _Optional[int] = ..., state_revision: _Optional[int] = ..., state_ms: _Optional[int] = ..., restore_ms: _Optional[int] = ..., is_waiting: _Optional[bool] = ..., losses: _Optional[_Iterable[_Union[RestoreRow.Loss, _Mapping]]] = ..., empty_shards: _Optional[_Iterable[int]] = ..., released_shards: _Optional[_Iterable[int]] = ..., erased_users: _Optional[int] = ...) -> None: ...

class ShardRestoreRow(_message.Message):
    __slots__ = ("repaired_generation", "lost_after", "incarnation", "restore_ms")
    REPAIRED_GENERATION_FIELD_NUMBER: _ClassVar[int]
    LOST_AFTER_FIELD_NUMBER: _ClassVar[int]
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    RESTORE_MS_FIELD_NUMBER: _ClassVar[int]
    repaired_generation: int
    lost_after: int
    incarnation: int
    restore_ms: int
    def __init__(self, repaired_generation: _Optional[int] = ..., lost_after: _Optional[int] = ..., incarnation: _Optional[int] = ..., restore_ms: _Optional[int] = ...) -> None: ...

class EraseAgainCommand(_message.Message):
    __slots__ = ("user_ids", "digests")
    USER_IDS_FIELD_NUMBER: _ClassVar[int]
    DIGESTS_FIELD_NUMBER: _ClassVar[int]
    user_ids: _containers.RepeatedScalarFieldContainer[str]
    digests: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, user_ids: _Optional[_Iterable[str]] = ..., digests: _Optional[_Iterable[bytes]] = ...) -> None: ...

class ResumeCommand(_message.Message):
    __slots__ = ("shard_map", "losses", "revision")
    SHARD_MAP_FIELD_NUMBER: _ClassVar[int]
    LOSSES_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    shard_map: _cell_pb2.ShardMap
    losses: _containers.RepeatedCompositeFieldContainer[RestoreRow.Loss]
    revision: int
    def __init__(self, shard_map: _Optional[_Union[_cell_pb2.ShardMap, _Mapping]] = ..., losses: _Optional[_Iterable[_Union[RestoreRow.Loss, _Mapping]]] = ..., revision: _Optional[int] = ...) -> None: ...

class Reference(_message.Message):
    __slots__ = ("member", "token", "channel", "direct", "share", "setting", "former_member", "timeline", "reactor")
    class Reactor(_message.Message):
        __slots__ = ("owner_id", "is_group", "user_id", "through_ms")
        OWNER_ID_FIELD_NUMBER: _ClassVar[int]
        IS_GROUP_FIELD_NUMBER: _ClassVar[int]
        USER_ID_FIELD_NUMBER: _ClassVar[int]
        THROUGH_MS_FIELD_NUMBER: _ClassVar[int]
        owner_id: str
        is_group: bool
        user_id: str
        through_ms: int
        def __init__(self, owner_id: _Optional[str] = ..., is_group: _Optional[bool] = ..., user_id: _Optional[str] = ..., through_ms: _Optional[int] = ...) -> None: ...
    class Member(_message.Message):
        __slots__ = ("group_id", "user_id", "listed_revision", "read_revision")
        GROUP_ID_FIELD_NUMBER: _ClassVar[int]
        USER_ID_FIELD_NUMBER: _ClassVar[int]
        LISTED_REVISION_FIELD_NUMBER: _ClassVar[int]
        READ_REVISION_FIELD_NUMBER: _ClassVar[int]
        group_id: str
        user_id: str
        listed_revision: int
        read_revision: int
        def __init__(self, group_id: _Optional[str] = ..., user_id: _Optional[str] = ..., listed_revision: _Optional[int] = ..., read_revision: _Optional[int] = ...) -> None: ...
    class Direct(_message.Message):
        __slots__ = ("user_id", "peer_id", "read_revision")
        USER_ID_FIELD_NUMBER: _ClassVar[int]
        PEER_ID_FIELD_NUMBER: _ClassVar[int]
        READ_REVISION_FIELD_NUMBER: _ClassVar[int]
        user_id: str
        peer_id: str
        read_revision: int
        def __init__(self, user_id: _Optional[str] = ..., peer_id: _Optional[str] = ..., read_revision: _Optional[int] = ...) -> None: ...
    class Token(_message.Message):
        __slots__ = ("user_id", "device_id", "kind", "deleted_version")
        USER_ID_FIELD_NUMBER: _ClassVar[int]
        DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
        KIND_FIELD_NUMBER: _ClassVar[int]
        DELETED_VERSION_FIELD_NUMBER: _ClassVar[int]
        user_id: str
        device_id: str
        kind: int
        deleted_version: int
        def __init__(self, user_id: _Optional[str] = ..., device_id: _Optional[str] = ..., kind: _Optional[int] = ..., deleted_version: _Optional[int] = ...) -> None: ...
    class Channel(_message.Message):
        __slots__ = ("source", "destination")
        SOURCE_FIELD_NUMBER: _ClassVar[int]
        DESTINATION_FIELD_NUMBER: _ClassVar[int]
        source: int
        destination: int
        def __init__(self, source: _Optional[int] = ..., destination: _Optional[int] = ...) -> None: ...
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    CHANNEL_FIELD_NUMBER: _ClassVar[int]
    DIRECT_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    SETTING_FIELD_NUMBER: _ClassVar[int]
    FORMER_MEMBER_FIELD_NUMBER: _ClassVar[int]
    TIMELINE_FIELD_NUMBER: _ClassVar[int]
    REACTOR_FIELD_NUMBER: _ClassVar[int]
    member: Reference.Member
    token: Reference.Token
    channel: Reference.Channel
    direct: Reference.Direct
    share: Effect.MediaShare
    setting: Reference.Direct
    former_member: Reference.Member
    timeline: Reference.Member
    reactor: Reference.Reactor
    def __init__(self, member: _Optional[_Union[Reference.Member, _Mapping]] = ..., token: _Optional[_Union[Reference.Token, _Mapping]] = ..., channel: _Optional[_Union[Reference.Channel, _Mapping]] = ..., direct: _Optional[_Union[Reference.Direct, _Mapping]] = ..., share: _Optional[_Union[Effect.MediaShare, _Mapping]] = ..., setting: _Optional[_Union[Reference.Direct, _Mapping]] = ..., former_member: _Optional[_Union[Reference.Member, _Mapping]] = ..., timeline: _Optional[_Union[Reference.Member, _Mapping]] = ..., reactor: _Optional[_Union[Reference.Reactor, _Mapping]] = ...) -> None: ...

class RepairCount(_message.Message):
    __slots__ = ("kind", "count")
    KIND_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    kind: str
    count: int
    def __init__(self, kind: _Optional[str] = ..., count: _Optional[int] = ...) -> None: ...

class RepairProgress(_message.Message):
    __slots__ = ("generation", "shards", "repairs", "is_done")
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    SHARDS_FIELD_NUMBER: _ClassVar[int]
    REPAIRS_FIELD_NUMBER: _ClassVar[int]
    IS_DONE_FIELD_NUMBER: _ClassVar[int]
    generation: int
    shards: _containers.RepeatedScalarFieldContainer[int]
    repairs: _containers.RepeatedCompositeFieldContainer[RepairCount]
    is_done: bool
    def __init__(self, generation: _Optional[int] = ..., shards: _Optional[_Iterable[int]] = ..., repairs: _Optional[_Iterable[_Union[RepairCount, _Mapping]]] = ..., is_done: _Optional[bool] = ...) -> None: ...

class RestoreReport(_message.Message):
    __slots__ = ("restore", "repairs", "repairing_cells")
    RESTORE_FIELD_NUMBER: _ClassVar[int]
    REPAIRS_FIELD_NUMBER: _ClassVar[int]
    REPAIRING_CELLS_FIELD_NUMBER: _ClassVar[int]
    restore: RestoreRow
    repairs: _containers.RepeatedCompositeFieldContainer[RepairCount]
    repairing_cells: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, restore: _Optional[_Union[RestoreRow, _Mapping]] = ..., repairs: _Optional[_Iterable[_Union[RepairCount, _Mapping]]] = ..., repairing_cells: _Optional[_Iterable[int]] = ...) -> None: ...

class ErasureNotice(_message.Message):
    __slots__ = ("revision", "erase_ms", "recent", "unlisted_revision", "unlisted_ms")
    REVISION_FIELD_NUMBER: _ClassVar[int]
    ERASE_MS_FIELD_NUMBER: _ClassVar[int]
    RECENT_FIELD_NUMBER: _ClassVar[int]
    UNLISTED_REVISION_FIELD_NUMBER: _ClassVar[int]
    UNLISTED_MS_FIELD_NUMBER: _ClassVar[int]
    revision: int
    erase_ms: int
    recent: _containers.RepeatedCompositeFieldContainer[ErasedUser]
    unlisted_revision: int
    unlisted_ms: int
    def __init__(self, revision: _Optional[int] = ..., erase_ms: _Optional[int] = ..., recent: _Optional[_Iterable[_Union[ErasedUser, _Mapping]]] = ..., unlisted_revision: _Optional[int] = ..., unlisted_ms: _Optional[int] = ...) -> None: ...

class ErasedUser(_message.Message):
    __slots__ = ("digest", "create_ms", "erase_ms", "revision")
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    CREATE_MS_FIELD_NUMBER: _ClassVar[int]
    ERASE_MS_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    digest: bytes
    create_ms: int
    erase_ms: int
    revision: int
    def __init__(self, digest: _Optional[bytes] = ..., create_ms: _Optional[int] = ..., erase_ms: _Optional[int] = ..., revision: _Optional[int] = ...) -> None: ...

class QueueRemovalRow(_message.Message):
    __slots__ = ("due_ms", "ranges", "through_revision", "clearing", "blocking", "departure", "purging")
    class Range(_message.Message):
        __slots__ = ("device_id", "start", "end")
        DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
        START_FIELD_NUMBER: _ClassVar[int]
        END_FIELD_NUMBER: _ClassVar[int]
        device_id: str
        start: bytes
        end: bytes
        def __init__(self, device_id: _Optional[str] = ..., start: _Optional[bytes] = ..., end: _Optional[bytes] = ...) -> None: ...
    DUE_MS_FIELD_NUMBER: _ClassVar[int]
    RANGES_FIELD_NUMBER: _ClassVar[int]
    THROUGH_REVISION_FIELD_NUMBER: _ClassVar[int]
    CLEARING_FIELD_NUMBER: _ClassVar[int]
    BLOCKING_FIELD_NUMBER: _ClassVar[int]
    DEPARTURE_FIELD_NUMBER: _ClassVar[int]
    PURGING_FIELD_NUMBER: _ClassVar[int]
    due_ms: int
    ranges: _containers.RepeatedCompositeFieldContainer[QueueRemovalRow.Range]
    through_revision: int
    clearing: _message_pb2.ClearConversationRequest
    blocking: _contact_pb2.BlockUserRequest
    departure: Effect.Cancellation
    purging: _message_pb2.PurgeQueueRequest
    def __init__(self, due_ms: _Optional[int] = ..., ranges: _Optional[_Iterable[_Union[QueueRemovalRow.Range, _Mapping]]] = ..., through_revision: _Optional[int] = ..., clearing: _Optional[_Union[_message_pb2.ClearConversationRequest, _Mapping]] = ..., blocking: _Optional[_Union[_contact_pb2.BlockUserRequest, _Mapping]] = ..., departure: _Optional[_Union[Effect.Cancellation, _Mapping]] = ..., purging: _Optional[_Union[_message_pb2.PurgeQueueRequest, _Mapping]] = ...) -> None: ...

class RowsCommand(_message.Message):
    __slots__ = ("rows",)
    ROWS_FIELD_NUMBER: _ClassVar[int]
    rows: _containers.RepeatedCompositeFieldContainer[StateRow]
    def __init__(self, rows: _Optional[_Iterable[_Union[StateRow, _Mapping]]] = ...) -> None: ...

class EndSessionsCommand(_message.Message):
    __slots__ = ("lease_ids", "through_revision")
    LEASE_IDS_FIELD_NUMBER: _ClassVar[int]
    THROUGH_REVISION_FIELD_NUMBER: _ClassVar[int]
    lease_ids: _containers.RepeatedScalarFieldContainer[int]
    through_revision: int
    def __init__(self, lease_ids: _Optional[_Iterable[int]] = ..., through_revision: _Optional[int] = ...) -> None: ...

class HoldCommand(_message.Message):
    __slots__ = ("hold_id", "duration_ms")
    HOLD_ID_FIELD_NUMBER: _ClassVar[int]
    DURATION_MS_FIELD_NUMBER: _ClassVar[int]
    hold_id: int
    duration_ms: int
    def __init__(self, hold_id: _Optional[int] = ..., duration_ms: _Optional[int] = ...) -> None: ...

class MapCommand(_message.Message):
    __slots__ = ("put_cell", "set_state", "begin", "abort", "retry", "commit", "finish", "label_cell", "label_shards")
    class ShardLabel(_message.Message):
        __slots__ = ("first_shard", "shard_count", "region")
        FIRST_SHARD_FIELD_NUMBER: _ClassVar[int]
        SHARD_COUNT_FIELD_NUMBER: _ClassVar[int]
        REGION_FIELD_NUMBER: _ClassVar[int]
        first_shard: int
        shard_count: int
        region: str
        def __init__(self, first_shard: _Optional[int] = ..., shard_count: _Optional[int] = ..., region: _Optional[str] = ...) -> None: ...
    PUT_CELL_FIELD_NUMBER: _ClassVar[int]
    SET_STATE_FIELD_NUMBER: _ClassVar[int]
    BEGIN_FIELD_NUMBER: _ClassVar[int]
    ABORT_FIELD_NUMBER: _ClassVar[int]
    RETRY_FIELD_NUMBER: _ClassVar[int]
    COMMIT_FIELD_NUMBER: _ClassVar[int]
    FINISH_FIELD_NUMBER: _ClassVar[int]
    LABEL_CELL_FIELD_NUMBER: _ClassVar[int]
    LABEL_SHARDS_FIELD_NUMBER: _ClassVar[int]
    put_cell: _cell_pb2.Cell
    set_state: _cell_pb2.Cell
    begin: _cell_pb2.MoveShardsRequest
    abort: int
    retry: int
    commit: int
    finish: int
    label_cell: _cell_pb2.Cell
    label_shards: MapCommand.ShardLabel
    def __init__(self, put_cell: _Optional[_Union[_cell_pb2.Cell, _Mapping]] = ..., set_state: _Optional[_Union[_cell_pb2.Cell, _Mapping]] = ..., begin: _Optional[_Union[_cell_pb2.MoveShardsRequest, _Mapping]] = ..., abort: _Optional[int] = ..., retry: _Optional[int] = ..., commit: _Optional[int] = ..., finish: _Optional[int] = ..., label_cell: _Optional[_Union[_cell_pb2.Cell, _Mapping]] = ..., label_shards: _Optional[_Union[MapCommand.ShardLabel, _Mapping]] = ...) -> None: ...

class ShardCommand(_message.Message):
    __slots__ = ("move", "step", "rows", "chunk", "seal", "bodies", "open_erasures")
    class Step(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        STEP_UNSPECIFIED: _ClassVar[ShardCommand.Step]
        STEP_OPEN: _ClassVar[ShardCommand.Step]
        STEP_LEAVE: _ClassVar[ShardCommand.Step]
        STEP_LOCALIZE: _ClassVar[ShardCommand.Step]
        STEP_IMPORT: _ClassVar[ShardCommand.Step]
        STEP_FREEZE: _ClassVar[ShardCommand.Step]
        STEP_VERIFY: _ClassVar[ShardCommand.Step]
        STEP_ADOPT: _ClassVar[ShardCommand.Step]
        STEP_RELEASE: _ClassVar[ShardCommand.Step]
        STEP_CANCEL: _ClassVar[ShardCommand.Step]
        STEP_SWEEP: _ClassVar[ShardCommand.Step]
    STEP_UNSPECIFIED: ShardCommand.Step
    STEP_OPEN: ShardCommand.Step
    STEP_LEAVE: ShardCommand.Step
    STEP_LOCALIZE: ShardCommand.Step
    STEP_IMPORT: ShardCommand.Step
    STEP_FREEZE: ShardCommand.Step
    STEP_VERIFY: ShardCommand.Step
    STEP_ADOPT: ShardCommand.Step
    STEP_RELEASE: ShardCommand.Step
    STEP_CANCEL: ShardCommand.Step
    STEP_SWEEP: ShardCommand.Step
    class Body(_message.Message):
        __slots__ = ("body_id", "digest", "message")
        BODY_ID_FIELD_NUMBER: _ClassVar[int]
        DIGEST_FIELD_NUMBER: _ClassVar[int]
        MESSAGE_FIELD_NUMBER: _ClassVar[int]
        body_id: int
        digest: bytes
        message: bytes
        def __init__(self, body_id: _Optional[int] = ..., digest: _Optional[bytes] = ..., message: _Optional[bytes] = ...) -> None: ...
    class Seal(_message.Message):
        __slots__ = ("rows", "digest", "revision", "clock_ms", "sequence_floor", "clean_notice_revision", "has_traces", "lead_ms")
        ROWS_FIELD_NUMBER: _ClassVar[int]
        DIGEST_FIELD_NUMBER: _ClassVar[int]
        REVISION_FIELD_NUMBER: _ClassVar[int]
        CLOCK_MS_FIELD_NUMBER: _ClassVar[int]
        SEQUENCE_FLOOR_FIELD_NUMBER: _ClassVar[int]
        CLEAN_NOTICE_REVISION_FIELD_NUMBER: _ClassVar[int]
        HAS_TRACES_FIELD_NUMBER: _ClassVar[int]
        LEAD_MS_FIELD_NUMBER: _ClassVar[int]
        rows: int
        digest: int
        revision: int
        clock_ms: int
        sequence_floor: int
        clean_notice_revision: int
        has_traces: bool
        lead_ms: int
        def __init__(self, rows: _Optional[int] = ..., digest: _Optional[int] = ..., revision: _Optional[int] = ..., clock_ms: _Optional[int] = ..., sequence_floor: _Optional[int] = ..., clean_notice_revision: _Optional[int] = ..., has_traces: _Optional[bool] = ..., lead_ms: _Optional[int] = ...) -> None: ...
    MOVE_FIELD_NUMBER: _ClassVar[int]
    STEP_FIELD_NUMBER: _ClassVar[int]
    ROWS_FIELD_NUMBER: _ClassVar[int]
    CHUNK_FIELD_NUMBER: _ClassVar[int]
    SEAL_FIELD_NUMBER: _ClassVar[int]
    BODIES_FIELD_NUMBER: _ClassVar[int]
    OPEN_ERASURES_FIELD_NUMBER: _ClassVar[int]
    move: _cell_pb2.ShardMove
    step: ShardCommand.Step
    rows: _containers.RepeatedCompositeFieldContainer[StateRow]
    chunk: int
    seal: ShardCommand.Seal
    bodies: _containers.RepeatedCompositeFieldContainer[ShardCommand.Body]
    open_erasures: OpenErasures
    def __init__(self, move: _Optional[_Union[_cell_pb2.ShardMove, _Mapping]] = ..., step: _Optional[_Union[ShardCommand.Step, str]] = ..., rows: _Optional[_Iterable[_Union[StateRow, _Mapping]]] = ..., chunk: _Optional[int] = ..., seal: _Optional[_Union[ShardCommand.Seal, _Mapping]] = ..., bodies: _Optional[_Iterable[_Union[ShardCommand.Body, _Mapping]]] = ..., open_erasures: _Optional[_Union[OpenErasures, _Mapping]] = ...) -> None: ...

class OutboxEntry(_message.Message):
    __slots__ = ("source", "destination", "seq", "effect", "is_urgent", "previous_seq")
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    DESTINATION_FIELD_NUMBER: _ClassVar[int]
    SEQ_FIELD_NUMBER: _ClassVar[int]
    EFFECT_FIELD_NUMBER: _ClassVar[int]
    IS_URGENT_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_SEQ_FIELD_NUMBER: _ClassVar[int]
    source: int
    destination: int
    seq: int
    effect: Effect
    is_urgent: bool
    previous_seq: int
    def __init__(self, source: _Optional[int] = ..., destination: _Optional[int] = ..., seq: _Optional[int] = ..., effect: _Optional[_Union[Effect, _Mapping]] = ..., is_urgent: _Optional[bool] = ..., previous_seq: _Optional[int] = ...) -> None: ...

class Effect(_message.Message):
    __slots__ = ("owner_ids", "revision", "clock_ms", "message", "body_id", "incarnations", "has_copy", "enqueue", "keep_for_sender", "marker", "joined", "left", "erased", "change", "reaction", "reaction_erasure", "sessions", "revocations", "media_share", "media_withdrawal", "media_unlink", "media_reader", "feed_entry", "feed_erasure", "keys_changed", "directory_changed", "erasure", "erased_user", "log_floor_request", "log_floor", "cancellation", "media_removal", "media_probe", "media_release", "media_revocation", "media_deletion", "disappearance", "claim_token", "unclaim_token", "release_token", "claim_old_tokens", "group_changed", "group_announced", "membership", "flush", "blocked", "dropped", "imported_user", "direct_import", "group_import", "backfill", "channel_post")
    class ImportedEntry(_message.Message):
        __slots__ = ("revision", "sender_id", "message_id", "encoded", "number", "floor_revision")
        REVISION_FIELD_NUMBER: _ClassVar[int]
        SENDER_ID_FIELD_NUMBER: _ClassVar[int]
        MESSAGE_ID_FIELD_NUMBER: _ClassVar[int]
        ENCODED_FIELD_NUMBER: _ClassVar[int]
        NUMBER_FIELD_NUMBER: _ClassVar[int]
        FLOOR_REVISION_FIELD_NUMBER: _ClassVar[int]
        revision: int
        sender_id: str
        message_id: str
        encoded: bytes
        number: int
        floor_revision: int
        def __init__(self, revision: _Optional[int] = ..., sender_id: _Optional[str] = ..., message_id: _Optional[str] = ..., encoded: _Optional[bytes] = ..., number: _Optional[int] = ..., floor_revision: _Optional[int] = ...) -> None: ...
    class ImportedEdit(_message.Message):
        __slots__ = ("message", "is_needed")
        MESSAGE_FIELD_NUMBER: _ClassVar[int]
        IS_NEEDED_FIELD_NUMBER: _ClassVar[int]
        message: _message_pb2.Message
        is_needed: bool
        def __init__(self, message: _Optional[_Union[_message_pb2.Message, _Mapping]] = ..., is_needed: _Optional[bool] = ...) -> None: ...
    class DirectImport(_message.Message):
        __slots__ = ("user_id", "entries", "reacted", "read_times", "last_time_us", "through_revision", "edits", "deleted_message_ids", "update", "prevent_eviction", "keep_user_reactions")
        USER_ID_FIELD_NUMBER: _ClassVar[int]
        ENTRIES_FIELD_NUMBER: _ClassVar[int]
        REACTED_FIELD_NUMBER: _ClassVar[int]
        READ_TIMES_FIELD_NUMBER: _ClassVar[int]
        LAST_TIME_US_FIELD_NUMBER: _ClassVar[int]
        THROUGH_REVISION_FIELD_NUMBER: _ClassVar[int]
        EDITS_FIELD_NUMBER: _ClassVar[int]
        DELETED_MESSAGE_IDS_FIELD_NUMBER: _ClassVar[int]
        UPDATE_FIELD_NUMBER: _ClassVar[int]
        PREVENT_EVICTION_FIELD_NUMBER: _ClassVar[int]
        KEEP_USER_REACTIONS_FIELD_NUMBER: _ClassVar[int]
        user_id: str
        entries: _containers.RepeatedCompositeFieldContainer[Effect.ImportedEntry]
        reacted: _containers.RepeatedCompositeFieldContainer[_message_pb2.ImportHistoryRequest.Item]
        read_times: _containers.RepeatedCompositeFieldContainer[_message_pb2.ImportHistoryRequest.ReadTime]
        last_time_us: int
        through_revision: int
        edits: _containers.RepeatedCompositeFieldContainer[Effect.ImportedEdit]
        deleted_message_ids: _containers.RepeatedScalarFieldContainer[str]
        update: bool
        prevent_eviction: bool
        keep_user_reactions: bool
        def __init__(self, user_id: _Optional[str] = ..., entries: _Optional[_Iterable[_Union[Effect.ImportedEntry, _Mapping]]] = ..., reacted: _Optional[_Iterable[_Union[_message_pb2.ImportHistoryRequest.Item, _Mapping]]] = ..., read_times: _Optional[_Iterable[_Union[_message_pb2.ImportHistoryRequest.ReadTime, _Mapping]]] = ..., last_time_us: _Optional[int] = ..., through_revision: _Optional[int] = ..., edits: _Optional[_Iterable[_Union[Effect.ImportedEdit, _Mapping]]] = ..., deleted_message_ids: _Optional[_Iterable[str]] = ..., update: _Optional[bool] = ..., prevent_eviction: _Optional[bool] = ..., keep_user_reactions: _Optional[bool] = ...) -> None: ...
    class GroupImport(_message.Message):
        __slots__ = ("group_id", "entries", "read", "changed_revision", "fills_view")
        GROUP_ID_FIELD_NUMBER: _ClassVar[int]
        ENTRIES_FIELD_NUMBER: _ClassVar[int]
        READ_FIELD_NUMBER: _ClassVar[int]
        CHANGED_REVISION_FIELD_NUMBER: _ClassVar[int]
        FILLS_VIEW_FIELD_NUMBER: _ClassVar[int]
        group_id: str
        entries: _containers.RepeatedCompositeFieldContainer[Effect.ImportedEntry]
        read: Effect.Membership.Position
        changed_revision: int
        fills_view: bool
        def __init__(self, group_id: _Optional[str] = ..., entries: _Optional[_Iterable[_Union[Effect.ImportedEntry, _Mapping]]] = ..., read: _Optional[_Union[Effect.Membership.Position, _Mapping]] = ..., changed_revision: _Optional[int] = ..., fills_view: _Optional[bool] = ...) -> None: ...
    class Membership(_message.Message):
        __slots__ = ("group_id", "join_revision", "joined", "last", "read", "floor_revision")
        class Position(_message.Message):
            __slots__ = ("number", "revision")
            NUMBER_FIELD_NUMBER: _ClassVar[int]
            REVISION_FIELD_NUMBER: _ClassVar[int]
            number: int
            revision: int
            def __init__(self, number: _Optional[int] = ..., revision: _Optional[int] = ...) -> None: ...
        GROUP_ID_FIELD_NUMBER: _ClassVar[int]
        JOIN_REVISION_FIELD_NUMBER: _ClassVar[int]
        JOINED_FIELD_NUMBER: _ClassVar[int]
        LAST_FIELD_NUMBER: _ClassVar[int]
        READ_FIELD_NUMBER: _ClassVar[int]
        FLOOR_REVISION_FIELD_NUMBER: _ClassVar[int]
        group_id: str
        join_revision: int
        joined: Effect.Membership.Position
        last: Effect.Membership.Position
        read: Effect.Membership.Position
        floor_revision: int
        def __init__(self, group_id: _Optional[str] = ..., join_revision: _Optional[int] = ..., joined: _Optional[_Union[Effect.Membership.Position, _Mapping]] = ..., last: _Optional[_Union[Effect.Membership.Position, _Mapping]] = ..., read: _Optional[_Union[Effect.Membership.Position, _Mapping]] = ..., floor_revision: _Optional[int] = ...) -> None: ...
    class MediaCopies(_message.Message):
        __slots__ = ("message", "revision", "user_ids", "group_id", "accept_ms", "logs")
        MESSAGE_FIELD_NUMBER: _ClassVar[int]
        REVISION_FIELD_NUMBER: _ClassVar[int]
        USER_IDS_FIELD_NUMBER: _ClassVar[int]
        GROUP_ID_FIELD_NUMBER: _ClassVar[int]
        ACCEPT_MS_FIELD_NUMBER: _ClassVar[int]
        LOGS_FIELD_NUMBER: _ClassVar[int]
        message: bytes
        revision: int
        user_ids: _containers.RepeatedScalarFieldContainer[str]
        group_id: str
        accept_ms: int
        logs: int
        def __init__(self, message: _Optional[bytes] = ..., revision: _Optional[int] = ..., user_ids: _Optional[_Iterable[str]] = ..., group_id: _Optional[str] = ..., accept_ms: _Optional[int] = ..., logs: _Optional[int] = ...) -> None: ...
    class MediaShare(_message.Message):
        __slots__ = ("file", "object_name", "message", "row")
        FILE_FIELD_NUMBER: _ClassVar[int]
        OBJECT_NAME_FIELD_NUMBER: _ClassVar[int]
        MESSAGE_FIELD_NUMBER: _ClassVar[int]
        ROW_FIELD_NUMBER: _ClassVar[int]
        file: bytes
        object_name: bytes
        message: bytes
        row: _media_row_pb2.MediaShareRow
        def __init__(self, file: _Optional[bytes] = ..., object_name: _Optional[bytes] = ..., message: _Optional[bytes] = ..., row: _Optional[_Union[_media_row_pb2.MediaShareRow, _Mapping]] = ...) -> None: ...
    class Enqueue(_message.Message):
        __slots__ = ("due_ms", "expire_ms", "collapse_key", "honors_blocks", "device_id", "log_number", "log_floor_revision", "log_messages_from", "is_expendable", "is_kept", "needed_by", "first_receipt_only", "conversations", "revisions")
        DUE_MS_FIELD_NUMBER: _ClassVar[int]
        EXPIRE_MS_FIELD_NUMBER: _ClassVar[int]
        COLLAPSE_KEY_FIELD_NUMBER: _ClassVar[int]
        HONORS_BLOCKS_FIELD_NUMBER: _ClassVar[int]
        DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
        LOG_NUMBER_FIELD_NUMBER: _ClassVar[int]
        LOG_FLOOR_REVISION_FIELD_NUMBER: _ClassVar[int]
        LOG_MESSAGES_FROM_FIELD_NUMBER: _ClassVar[int]
        IS_EXPENDABLE_FIELD_NUMBER: _ClassVar[int]
        IS_KEPT_FIELD_NUMBER: _ClassVar[int]
        NEEDED_BY_FIELD_NUMBER: _ClassVar[int]
        FIRST_RECEIPT_ONLY_FIELD_NUMBER: _ClassVar[int]
        CONVERSATIONS_FIELD_NUMBER: _ClassVar[int]
        REVISIONS_FIELD_NUMBER: _ClassVar[int]
        due_ms: int
        expire_ms: int
        collapse_key: str
        honors_blocks: bool
        device_id: str
        log_number: int
        log_floor_revision: int
        log_messages_from: int
        is_expendable: bool
        is_kept: bool
        needed_by: str
        first_receipt_only: bool
        conversations: _containers.RepeatedScalarFieldContainer[str]
        revisions: _containers.RepeatedScalarFieldContainer[int]
        def __init__(self, due_ms: _Optional[int] = ..., expire_ms: _Optional[int] = ..., collapse_key: _Optional[str] = ..., honors_blocks: _Optional[bool] = ..., device_id: _Optional[str] = ..., log_number: _Optional[int] = ..., log_floor_revision: _Optional[int] = ..., log_messages_from: _Optional[int] = ..., is_expendable: _Optional[bool] = ..., is_kept: _Optional[bool] = ..., needed_by: _Optional[str] = ..., first_receipt_only: _Optional[bool] = ..., conversations: _Optional[_Iterable[str]] = ..., revisions: _Optional[_Iterable[int]] = ...) -> None: ...
    class DirectoryChange(_message.Message):
        __slots__ = ("user_id", "group_id", "members_max")
        USER_ID_FIELD_NUMBER: _ClassVar[int]
        GROUP_ID_FIELD_NUMBER: _ClassVar[int]
        MEMBERS_MAX_FIELD_NUMBER: _ClassVar[int]
        user_id: str
        group_id: str
        members_max: int
        def __init__(self, user_id: _Optional[str] = ..., group_id: _Optional[str] = ..., members_max: _Optional[int] = ...) -> None: ...
    class Disappearance(_message.Message):
        __slots__ = ("user_id", "after_ms", "version", "cause")
        class Cause(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
            __slots__ = ()
            CAUSE_UNSPECIFIED: _ClassVar[Effect.Disappearance.Cause]
            CAUSE_IGNORED: _ClassVar[Effect.Disappearance.Cause]
            CAUSE_ERASED: _ClassVar[Effect.Disappearance.Cause]
        CAUSE_UNSPECIFIED: Effect.Disappearance.Cause
        CAUSE_IGNORED: Effect.Disappearance.Cause
        CAUSE_ERASED: Effect.Disappearance.Cause
        USER_ID_FIELD_NUMBER: _ClassVar[int]
        AFTER_MS_FIELD_NUMBER: _ClassVar[int]
        VERSION_FIELD_NUMBER: _ClassVar[int]
        CAUSE_FIELD_NUMBER: _ClassVar[int]
        user_id: str
        after_ms: int
        version: int
        cause: Effect.Disappearance.Cause
        def __init__(self, user_id: _Optional[str] = ..., after_ms: _Optional[int] = ..., version: _Optional[int] = ..., cause: _Optional[_Union[Effect.Disappearance.Cause, str]] = ...) -> None: ...
    class TokenClaim(_message.Message):
        __slots__ = ("token", "holder", "version")
        TOKEN_FIELD_NUMBER: _ClassVar[int]
        HOLDER_FIELD_NUMBER: _ClassVar[int]
        VERSION_FIELD_NUMBER: _ClassVar[int]
        token: bytes
        holder: bytes
        version: int
        def __init__(self, token: _Optional[bytes] = ..., holder: _Optional[bytes] = ..., version: _Optional[int] = ...) -> None: ...
    class LogFloor(_message.Message):
        __slots__ = ("group_id", "revision")
        GROUP_ID_FIELD_NUMBER: _ClassVar[int]
        REVISION_FIELD_NUMBER: _ClassVar[int]
        group_id: str
        revision: int
        def __init__(self, group_id: _Optional[str] = ..., revision: _Optional[int] = ...) -> None: ...
    class Marker(_message.Message):
        __slots__ = ("after_revision", "notifies", "blocked_ids", "spans")
        AFTER_REVISION_FIELD_NUMBER: _ClassVar[int]
        NOTIFIES_FIELD_NUMBER: _ClassVar[int]
        BLOCKED_IDS_FIELD_NUMBER: _ClassVar[int]
        SPANS_FIELD_NUMBER: _ClassVar[int]
        after_revision: int
        notifies: bool
        blocked_ids: _containers.RepeatedScalarFieldContainer[str]
        spans: _containers.RepeatedScalarFieldContainer[int]
        def __init__(self, after_revision: _Optional[int] = ..., notifies: _Optional[bool] = ..., blocked_ids: _Optional[_Iterable[str]] = ..., spans: _Optional[_Iterable[int]] = ...) -> None: ...
    class Dropped(_message.Message):
        __slots__ = ("blocker_id", "ranges")
        BLOCKER_ID_FIELD_NUMBER: _ClassVar[int]
        RANGES_FIELD_NUMBER: _ClassVar[int]
        blocker_id: str
        ranges: _containers.RepeatedCompositeFieldContainer[DroppedRange]
        def __init__(self, blocker_id: _Optional[str] = ..., ranges: _Optional[_Iterable[_Union[DroppedRange, _Mapping]]] = ...) -> None: ...
    class FeedErasure(_message.Message):
        __slots__ = ("user", "shard")
        USER_FIELD_NUMBER: _ClassVar[int]
        SHARD_FIELD_NUMBER: _ClassVar[int]
        user: bytes
        shard: int
        def __init__(self, user: _Optional[bytes] = ..., shard: _Optional[int] = ...) -> None: ...
    class Cancellation(_message.Message):
        __slots__ = ("group_id", "sender_ids")
        GROUP_ID_FIELD_NUMBER: _ClassVar[int]
        SENDER_IDS_FIELD_NUMBER: _ClassVar[int]
        group_id: str
        sender_ids: _containers.RepeatedScalarFieldContainer[str]
        def __init__(self, group_id: _Optional[str] = ..., sender_ids: _Optional[_Iterable[str]] = ...) -> None: ...
    class Erased(_message.Message):
        __slots__ = ("user_id", "join_revision")
        USER_ID_FIELD_NUMBER: _ClassVar[int]
        JOIN_REVISION_FIELD_NUMBER: _ClassVar[int]
        user_id: str
        join_revision: int
        def __init__(self, user_id: _Optional[str] = ..., join_revision: _Optional[int] = ...) -> None: ...
    class ReactionErasure(_message.Message):
        __slots__ = ("user_id", "slot", "through_ms")
        USER_ID_FIELD_NUMBER: _ClassVar[int]
        SLOT_FIELD_NUMBER: _ClassVar[int]
        THROUGH_MS_FIELD_NUMBER: _ClassVar[int]
        user_id: str
        slot: bytes
        through_ms: int
        def __init__(self, user_id: _Optional[str] = ..., slot: _Optional[bytes] = ..., through_ms: _Optional[int] = ...) -> None: ...
    class Change(_message.Message):
        __slots__ = ("payloads", "accept_ms", "due_ms", "expire_ms", "is_kept", "max_age_ms", "is_repeated", "is_broadcast")
        PAYLOADS_FIELD_NUMBER: _ClassVar[int]
        ACCEPT_MS_FIELD_NUMBER: _ClassVar[int]
        DUE_MS_FIELD_NUMBER: _ClassVar[int]
        EXPIRE_MS_FIELD_NUMBER: _ClassVar[int]
        IS_KEPT_FIELD_NUMBER: _ClassVar[int]
        MAX_AGE_MS_FIELD_NUMBER: _ClassVar[int]
        IS_REPEATED_FIELD_NUMBER: _ClassVar[int]
        IS_BROADCAST_FIELD_NUMBER: _ClassVar[int]
        payloads: _containers.RepeatedCompositeFieldContainer[StateRow]
        accept_ms: int
        due_ms: int
        expire_ms: int
        is_kept: bool
        max_age_ms: int
        is_repeated: bool
        is_broadcast: bool
        def __init__(self, payloads: _Optional[_Iterable[_Union[StateRow, _Mapping]]] = ..., accept_ms: _Optional[int] = ..., due_ms: _Optional[int] = ..., expire_ms: _Optional[int] = ..., is_kept: _Optional[bool] = ..., max_age_ms: _Optional[int] = ..., is_repeated: _Optional[bool] = ..., is_broadcast: _Optional[bool] = ...) -> None: ...
    class SessionChanges(_message.Message):
        __slots__ = ("rows", "previous")
        ROWS_FIELD_NUMBER: _ClassVar[int]
        PREVIOUS_FIELD_NUMBER: _ClassVar[int]
        rows: _containers.RepeatedCompositeFieldContainer[StateRow]
        previous: _containers.RepeatedCompositeFieldContainer[StateRow]
        def __init__(self, rows: _Optional[_Iterable[_Union[StateRow, _Mapping]]] = ..., previous: _Optional[_Iterable[_Union[StateRow, _Mapping]]] = ...) -> None: ...
    OWNER_IDS_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    CLOCK_MS_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    BODY_ID_FIELD_NUMBER: _ClassVar[int]
    INCARNATIONS_FIELD_NUMBER: _ClassVar[int]
    HAS_COPY_FIELD_NUMBER: _ClassVar[int]
    ENQUEUE_FIELD_NUMBER: _ClassVar[int]
    KEEP_FOR_SENDER_FIELD_NUMBER: _ClassVar[int]
    MARKER_FIELD_NUMBER: _ClassVar[int]
    JOINED_FIELD_NUMBER: _ClassVar[int]
    LEFT_FIELD_NUMBER: _ClassVar[int]
    ERASED_FIELD_NUMBER: _ClassVar[int]
    CHANGE_FIELD_NUMBER: _ClassVar[int]
    REACTION_FIELD_NUMBER: _ClassVar[int]
    REACTION_ERASURE_FIELD_NUMBER: _ClassVar[int]
    SESSIONS_FIELD_NUMBER: _ClassVar[int]
    REVOCATIONS_FIELD_NUMBER: _ClassVar[int]
    MEDIA_SHARE_FIELD_NUMBER: _ClassVar[int]
    MEDIA_WITHDRAWAL_FIELD_NUMBER: _ClassVar[int]
    MEDIA_UNLINK_FIELD_NUMBER: _ClassVar[int]
    MEDIA_READER_FIELD_NUMBER: _ClassVar[int]
    FEED_ENTRY_FIELD_NUMBER: _ClassVar[int]
    FEED_ERASURE_FIELD_NUMBER: _ClassVar[int]
    KEYS_CHANGED_FIELD_NUMBER: _ClassVar[int]
    DIRECTORY_CHANGED_FIELD_NUMBER: _ClassVar[int]
    ERASURE_FIELD_NUMBER: _ClassVar[int]
    ERASED_USER_FIELD_NUMBER: _ClassVar[int]
    LOG_FLOOR_REQUEST_FIELD_NUMBER: _ClassVar[int]
    LOG_FLOOR_FIELD_NUMBER: _ClassVar[int]
    CANCELLATION_FIELD_NUMBER: _ClassVar[int]
    MEDIA_REMOVAL_FIELD_NUMBER: _ClassVar[int]
    MEDIA_PROBE_FIELD_NUMBER: _ClassVar[int]
    MEDIA_RELEASE_FIELD_NUMBER: _ClassVar[int]
    MEDIA_REVOCATION_FIELD_NUMBER: _ClassVar[int]
    MEDIA_DELETION_FIELD_NUMBER: _ClassVar[int]
    DISAPPEARANCE_FIELD_NUMBER: _ClassVar[int]
    CLAIM_TOKEN_FIELD_NUMBER: _ClassVar[int]
    UNCLAIM_TOKEN_FIELD_NUMBER: _ClassVar[int]
    RELEASE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    CLAIM_OLD_TOKENS_FIELD_NUMBER: _ClassVar[int]
    GROUP_CHANGED_FIELD_NUMBER: _ClassVar[int]
    GROUP_ANNOUNCED_FIELD_NUMBER: _ClassVar[int]
    MEMBERSHIP_FIELD_NUMBER: _ClassVar[int]
    FLUSH_FIELD_NUMBER: _ClassVar[int]
    BLOCKED_FIELD_NUMBER: _ClassVar[int]
    DROPPED_FIELD_NUMBER: _ClassVar[int]
    IMPORTED_USER_FIELD_NUMBER: _ClassVar[int]
    DIRECT_IMPORT_FIELD_NUMBER: _ClassVar[int]
    GROUP_IMPORT_FIELD_NUMBER: _ClassVar[int]
    BACKFILL_FIELD_NUMBER: _ClassVar[int]
    CHANNEL_POST_FIELD_NUMBER: _ClassVar[int]
    owner_ids: _containers.RepeatedScalarFieldContainer[str]
    revision: int
    clock_ms: int
    message: bytes
    body_id: int
    incarnations: _containers.RepeatedScalarFieldContainer[int]
    has_copy: bool
    enqueue: Effect.Enqueue
    keep_for_sender: bool
    marker: Effect.Marker
    joined: str
    left: str
    erased: Effect.Erased
    change: Effect.Change
    reaction: bool
    reaction_erasure: Effect.ReactionErasure
    sessions: Effect.SessionChanges
    revocations: RowsCommand
    media_share: Effect.MediaShare
    media_withdrawal: Effect.MediaShare
    media_unlink: bytes
    media_reader: bool
    feed_entry: bytes
    feed_erasure: Effect.FeedErasure
    keys_changed: Effect.DirectoryChange
    directory_changed: Effect.DirectoryChange
    erasure: bool
    erased_user: ErasedUser
    log_floor_request: str
    log_floor: Effect.LogFloor
    cancellation: Effect.Cancellation
    media_removal: Effect.MediaCopies
    media_probe: Effect.MediaCopies
    media_release: Effect.MediaCopies
    media_revocation: Effect.MediaCopies
    media_deletion: Effect.MediaShare
    disappearance: Effect.Disappearance
    claim_token: Effect.TokenClaim
    unclaim_token: Effect.TokenClaim
    release_token: Effect.TokenClaim
    claim_old_tokens: bool
    group_changed: str
    group_announced: str
    membership: Effect.Membership
    flush: bool
    blocked: bool
    dropped: Effect.Dropped
    imported_user: bool
    direct_import: Effect.DirectImport
    group_import: Effect.GroupImport
    backfill: Effect.Membership
    channel_post: Effect.Enqueue
    def __init__(self, owner_ids: _Optional[_Iterable[str]] = ..., revision: _Optional[int] = ..., clock_ms: _Optional[int] = ..., message: _Optional[bytes] = ..., body_id: _Optional[int] = ..., incarnations: _Optional[_Iterable[int]] = ..., has_copy: _Optional[bool] = ..., enqueue: _Optional[_Union[Effect.Enqueue, _Mapping]] = ..., keep_for_sender: _Optional[bool] = ..., marker: _Optional[_Union[Effect.Marker, _Mapping]] = ..., joined: _Optional[str] = ..., left: _Optional[str] = ..., erased: _Optional[_Union[Effect.Erased, _Mapping]] = ..., change: _Optional[_Union[Effect.Change, _Mapping]] = ..., reaction: _Optional[bool] = ..., reaction_erasure: _Optional[_Union[Effect.ReactionErasure, _Mapping]] = ..., sessions: _Optional[_Union[Effect.SessionChanges, _Mapping]] = ..., revocations: _Optional[_Union[RowsCommand, _Mapping]] = ..., media_share: _Optional[_Union[Effect.MediaShare, _Mapping]] = ..., media_withdrawal: _Optional[_Union[Effect.MediaShare, _Mapping]] = ..., media_unlink: _Optional[bytes] = ..., media_reader: _Optional[bool] = ..., feed_entry: _Optional[bytes] = ..., feed_erasure: _Optional[_Union[Effect.FeedErasure, _Mapping]] = ..., keys_changed: _Optional[_Union[Effect.DirectoryChange, _Mapping]] = ..., directory_changed: _Optional[_Union[Effect.DirectoryChange, _Mapping]] = ..., erasure: _Optional[bool] = ..., erased_user: _Optional[_Union[ErasedUser, _Mapping]] = ..., log_floor_request: _Optional[str] = ..., log_floor: _Optional[_Union[Effect.LogFloor, _Mapping]] = ..., cancellation: _Optional[_Union[Effect.Cancellation, _Mapping]] = ..., media_removal: _Optional[_Union[Effect.MediaCopies, _Mapping]] = ..., media_probe: _Optional[_Union[Effect.MediaCopies, _Mapping]] = ..., media_release: _Optional[_Union[Effect.MediaCopies, _Mapping]] = ..., media_revocation: _Optional[_Union[Effect.MediaCopies, _Mapping]] = ..., media_deletion: _Optional[_Union[Effect.MediaShare, _Mapping]] = ..., disappearance: _Optional[_Union[Effect.Disappearance, _Mapping]] = ..., claim_token: _Optional[_Union[Effect.TokenClaim, _Mapping]] = ..., unclaim_token: _Optional[_Union[Effect.TokenClaim, _Mapping]] = ..., release_token: _Optional[_Union[Effect.TokenClaim, _Mapping]] = ..., claim_old_tokens: _Optional[bool] = ..., group_changed: _Optional[str] = ..., group_announced: _Optional[str] = ..., membership: _Optional[_Union[Effect.Membership, _Mapping]] = ..., flush: _Optional[bool] = ..., blocked: _Optional[bool] = ..., dropped: _Optional[_Union[Effect.Dropped, _Mapping]] = ..., imported_user: _Optional[bool] = ..., direct_import: _Optional[_Union[Effect.DirectImport, _Mapping]] = ..., group_import: _Optional[_Union[Effect.GroupImport, _Mapping]] = ..., backfill: _Optional[_Union[Effect.Membership, _Mapping]] = ..., channel_post: _Optional[_Union[Effect.Enqueue, _Mapping]] = ...) -> None: ...
