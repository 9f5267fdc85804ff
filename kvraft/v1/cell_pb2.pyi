import datetime

from google.protobuf import duration_pb2 as _duration_pb2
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

class CellState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CELL_STATE_UNSPECIFIED: _ClassVar[CellState]
    CELL_STATE_OPEN: _ClassVar[CellState]
    CELL_STATE_DRAINING: _ClassVar[CellState]
    CELL_STATE_REMOVED: _ClassVar[CellState]

class MovePhase(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    MOVE_PHASE_UNSPECIFIED: _ClassVar[MovePhase]
    MOVE_PHASE_COPYING: _ClassVar[MovePhase]
    MOVE_PHASE_FROZEN: _ClassVar[MovePhase]
    MOVE_PHASE_RECEIVING: _ClassVar[MovePhase]
    MOVE_PHASE_VERIFIED: _ClassVar[MovePhase]
    MOVE_PHASE_CLEANING: _ClassVar[MovePhase]
CELL_STATE_UNSPECIFIED: CellState
CELL_STATE_OPEN: CellState
CELL_STATE_DRAINING: CellState
CELL_STATE_REMOVED: CellState
MOVE_PHASE_UNSPECIFIED: MovePhase
MOVE_PHASE_COPYING: MovePhase
MOVE_PHASE_FROZEN: MovePhase
MOVE_PHASE_RECEIVING: MovePhase
MOVE_PHASE_VERIFIED: MovePhase
MOVE_PHASE_CLEANING: MovePhase

class CellMember(_message.Message):
    __slots__ = ("node_id", "client_address", "peer_address")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    CLIENT_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    PEER_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    node_id: int
    client_address: str
    peer_address: str
    def __init__(self, node_id: _Optional[int] = ..., client_address: _Optional[str] = ..., peer_address: _Optional[str] = ...) -> None: ...

class Cell(_message.Message):
    __slots__ = ("cell_id", "state", "members", "incarnation", "region")
    CELL_ID_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    REGION_FIELD_NUMBER: _ClassVar[int]
    cell_id: int
    state: CellState
    members: _containers.RepeatedCompositeFieldContainer[CellMember]
    incarnation: int
    region: str
    def __init__(self, cell_id: _Optional[int] = ..., state: _Optional[_Union[CellState, str]] = ..., members: _Optional[_Iterable[_Union[CellMember, _Mapping]]] = ..., incarnation: _Optional[int] = ..., region: _Optional[str] = ...) -> None: ...

class ShardMove(_message.Message):
    __slots__ = ("move_id", "first_shard", "shard_count", "source", "destination", "committed", "retries")
    MOVE_ID_FIELD_NUMBER: _ClassVar[int]
    FIRST_SHARD_FIELD_NUMBER: _ClassVar[int]
    SHARD_COUNT_FIELD_NUMBER: _ClassVar[int]
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    DESTINATION_FIELD_NUMBER: _ClassVar[int]
    COMMITTED_FIELD_NUMBER: _ClassVar[int]
    RETRIES_FIELD_NUMBER: _ClassVar[int]
    move_id: int
    first_shard: int
    shard_count: int
    source: int
    destination: int
    committed: bool
    retries: int
    def __init__(self, move_id: _Optional[int] = ..., first_shard: _Optional[int] = ..., shard_count: _Optional[int] = ..., source: _Optional[int] = ..., destination: _Optional[int] = ..., committed: _Optional[bool] = ..., retries: _Optional[int] = ...) -> None: ...

class RegionRange(_message.Message):
    __slots__ = ("first_shard", "shard_count", "region")
    FIRST_SHARD_FIELD_NUMBER: _ClassVar[int]
    SHARD_COUNT_FIELD_NUMBER: _ClassVar[int]
    REGION_FIELD_NUMBER: _ClassVar[int]
    first_shard: int
    shard_count: int
    region: str
    def __init__(self, first_shard: _Optional[int] = ..., shard_count: _Optional[int] = ..., region: _Optional[str] = ...) -> None: ...

class ShardMap(_message.Message):
    __slots__ = ("version", "cells", "owners", "moves", "regions")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    CELLS_FIELD_NUMBER: _ClassVar[int]
    OWNERS_FIELD_NUMBER: _ClassVar[int]
    MOVES_FIELD_NUMBER: _ClassVar[int]
    REGIONS_FIELD_NUMBER: _ClassVar[int]
    version: int
    cells: _containers.RepeatedCompositeFieldContainer[Cell]
    owners: _containers.RepeatedScalarFieldContainer[int]
    moves: _containers.RepeatedCompositeFieldContainer[ShardMove]
    regions: _containers.RepeatedCompositeFieldContainer[RegionRange]
    def __init__(self, version: _Optional[int] = ..., cells: _Optional[_Iterable[_Union[Cell, _Mapping]]] = ..., owners: _Optional[_Iterable[int]] = ..., moves: _Optional[_Iterable[_Union[ShardMove, _Mapping]]] = ..., regions: _Optional[_Iterable[_Union[RegionRange, _Mapping]]] = ...) -> None: ...

class GetShardMapRequest(_message.Message):
    __slots__ = ("linearizable",)
    LINEARIZABLE_FIELD_NUMBER: _ClassVar[int]
    linearizable: bool
    def __init__(self, linearizable: _Optional[bool] = ...) -> None: ...

class GetShardMapResponse(_message.Message):
    __slots__ = ("header", "shard_map", "cell_id")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    SHARD_MAP_FIELD_NUMBER: _ClassVar[int]
    CELL_ID_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    shard_map: ShardMap
    cell_id: int
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., shard_map: _Optional[_Union[ShardMap, _Mapping]] = ..., cell_id: _Optional[int] = ...) -> None: ...

class MoveProgress(_message.Message):
    __slots__ = ("move_id", "first_shard", "shard_count", "phase", "rows", "phase_time")
    MOVE_ID_FIELD_NUMBER: _ClassVar[int]
    FIRST_SHARD_FIELD_NUMBER: _ClassVar[int]
    SHARD_COUNT_FIELD_NUMBER: _ClassVar[int]
    PHASE_FIELD_NUMBER: _ClassVar[int]
    ROWS_FIELD_NUMBER: _ClassVar[int]
    PHASE_TIME_FIELD_NUMBER: _ClassVar[int]
    move_id: int
    first_shard: int
    shard_count: int
    phase: MovePhase
    rows: int
    phase_time: _timestamp_pb2.Timestamp
    def __init__(self, move_id: _Optional[int] = ..., first_shard: _Optional[int] = ..., shard_count: _Optional[int] = ..., phase: _Optional[_Union[MovePhase, str]] = ..., rows: _Optional[int] = ..., phase_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class CellStatus(_message.Message):
    __slots__ = ("cell", "error", "shard_count", "leader_id", "revision", "feature_level", "time", "outbox_entries", "moves", "mismatched")
    CELL_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    SHARD_COUNT_FIELD_NUMBER: _ClassVar[int]
    LEADER_ID_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    FEATURE_LEVEL_FIELD_NUMBER: _ClassVar[int]
    TIME_FIELD_NUMBER: _ClassVar[int]
    OUTBOX_ENTRIES_FIELD_NUMBER: _ClassVar[int]
    MOVES_FIELD_NUMBER: _ClassVar[int]
    MISMATCHED_FIELD_NUMBER: _ClassVar[int]
    cell: Cell
    error: str
    shard_count: int
    leader_id: int
    revision: int
    feature_level: int
    time: _timestamp_pb2.Timestamp
    outbox_entries: int
    moves: _containers.RepeatedCompositeFieldContainer[MoveProgress]
    mismatched: bool
    def __init__(self, cell: _Optional[_Union[Cell, _Mapping]] = ..., error: _Optional[str] = ..., shard_count: _Optional[int] = ..., leader_id: _Optional[int] = ..., revision: _Optional[int] = ..., feature_level: _Optional[int] = ..., time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., outbox_entries: _Optional[int] = ..., moves: _Optional[_Iterable[_Union[MoveProgress, _Mapping]]] = ..., mismatched: _Optional[bool] = ...) -> None: ...

class ListCellsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListCellsResponse(_message.Message):
    __slots__ = ("header", "cells")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    CELLS_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    cells: _containers.RepeatedCompositeFieldContainer[CellStatus]
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., cells: _Optional[_Iterable[_Union[CellStatus, _Mapping]]] = ...) -> None: ...

class AddCellRequest(_message.Message):
    __slots__ = ("cell_id", "peer_addresses")
    CELL_ID_FIELD_NUMBER: _ClassVar[int]
    PEER_ADDRESSES_FIELD_NUMBER: _ClassVar[int]
    cell_id: int
    peer_addresses: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, cell_id: _Optional[int] = ..., peer_addresses: _Optional[_Iterable[str]] = ...) -> None: ...

class AddCellResponse(_message.Message):
    __slots__ = ("header", "shard_map")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    SHARD_MAP_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    shard_map: ShardMap
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., shard_map: _Optional[_Union[ShardMap, _Mapping]] = ...) -> None: ...

class RejoinCellRequest(_message.Message):
    __slots__ = ("cell_id", "peer_addresses", "allow_empty_shards")
    CELL_ID_FIELD_NUMBER: _ClassVar[int]
    PEER_ADDRESSES_FIELD_NUMBER: _ClassVar[int]
    ALLOW_EMPTY_SHARDS_FIELD_NUMBER: _ClassVar[int]
    cell_id: int
    peer_addresses: _containers.RepeatedScalarFieldContainer[str]
    allow_empty_shards: bool
    def __init__(self, cell_id: _Optional[int] = ..., peer_addresses: _Optional[_Iterable[str]] = ..., allow_empty_shards: _Optional[bool] = ...) -> None: ...

class RejoinCellResponse(_message.Message):
    __slots__ = ("header", "incarnation")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    incarnation: int
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., incarnation: _Optional[int] = ...) -> None: ...

class GetCellRestoreRequest(_message.Message):
    __slots__ = ("cell_id",)
    CELL_ID_FIELD_NUMBER: _ClassVar[int]
    cell_id: int
    def __init__(self, cell_id: _Optional[int] = ...) -> None: ...

class GetCellRestoreResponse(_message.Message):
    __slots__ = ("header", "restore")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    RESTORE_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    restore: CellRestore
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., restore: _Optional[_Union[CellRestore, _Mapping]] = ...) -> None: ...

class CellRestore(_message.Message):
    __slots__ = ("cell_id", "incarnation", "state_time", "restore_time", "waiting", "repairing_cell_ids", "losses", "empty_shards", "released_shards", "erased_users", "repairs")
    class Loss(_message.Message):
        __slots__ = ("cell_id", "counted", "received_effects", "sent_effects")
        CELL_ID_FIELD_NUMBER: _ClassVar[int]
        COUNTED_FIELD_NUMBER: _ClassVar[int]
        RECEIVED_EFFECTS_FIELD_NUMBER: _ClassVar[int]
        SENT_EFFECTS_FIELD_NUMBER: _ClassVar[int]
        cell_id: int
        counted: bool
        received_effects: int
        sent_effects: int
        def __init__(self, cell_id: _Optional[int] = ..., counted: _Optional[bool] = ..., received_effects: _Optional[int] = ..., sent_effects: _Optional[int] = ...) -> None: ...
    class Repair(_message.Message):
        __slots__ = ("kind", "count")
        KIND_FIELD_NUMBER: _ClassVar[int]
        COUNT_FIELD_NUMBER: _ClassVar[int]
        kind: str
        count: int
        def __init__(self, kind: _Optional[str] = ..., count: _Optional[int] = ...) -> None: ...
    CELL_ID_FIELD_NUMBER: _ClassVar[int]
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    STATE_TIME_FIELD_NUMBER: _ClassVar[int]
    RESTORE_TIME_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    REPAIRING_CELL_IDS_FIELD_NUMBER: _ClassVar[int]
    LOSSES_FIELD_NUMBER: _ClassVar[int]
    EMPTY_SHARDS_FIELD_NUMBER: _ClassVar[int]
    RELEASED_SHARDS_FIELD_NUMBER: _ClassVar[int]
    ERASED_USERS_FIELD_NUMBER: _ClassVar[int]
    REPAIRS_FIELD_NUMBER: _ClassVar[int]
    cell_id: int
    incarnation: int
    state_time: _timestamp_pb2.Timestamp
    restore_time: _timestamp_pb2.Timestamp
    waiting: bool
    repairing_cell_ids: _containers.RepeatedScalarFieldContainer[int]
    losses: _containers.RepeatedCompositeFieldContainer[CellRestore.Loss]
    empty_shards: _containers.RepeatedScalarFieldContainer[int]
    released_shards: _containers.RepeatedScalarFieldContainer[int]
    erased_users: int
    repairs: _containers.RepeatedCompositeFieldContainer[CellRestore.Repair]
    def __init__(self, cell_id: _Optional[int] = ..., incarnation: _Optional[int] = ..., state_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., restore_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., waiting: _Optional[bool] = ..., repairing_cell_ids: _Optional[_Iterable[int]] = ..., losses: _Optional[_Iterable[_Union[CellRestore.Loss, _Mapping]]] = ..., empty_shards: _Optional[_Iterable[int]] = ..., released_shards: _Optional[_Iterable[int]] = ..., erased_users: _Optional[int] = ..., repairs: _Optional[_Iterable[_Union[CellRestore.Repair, _Mapping]]] = ...) -> None: ...

class DrainCellRequest(_message.Message):
    __slots__ = ("cell_id", "undo")
    CELL_ID_FIELD_NUMBER: _ClassVar[int]
    UNDO_FIELD_NUMBER: _ClassVar[int]
    cell_id: int
    undo: bool
    def __init__(self, cell_id: _Optional[int] = ..., undo: _Optional[bool] = ...) -> None: ...

class DrainCellResponse(_message.Message):
    __slots__ = ("header", "shard_map")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    SHARD_MAP_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    shard_map: ShardMap
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., shard_map: _Optional[_Union[ShardMap, _Mapping]] = ...) -> None: ...

class RemoveCellRequest(_message.Message):
    __slots__ = ("cell_id",)
    CELL_ID_FIELD_NUMBER: _ClassVar[int]
    cell_id: int
    def __init__(self, cell_id: _Optional[int] = ...) -> None: ...

class RemoveCellResponse(_message.Message):
    __slots__ = ("header", "shard_map")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    SHARD_MAP_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    shard_map: ShardMap
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., shard_map: _Optional[_Union[ShardMap, _Mapping]] = ...) -> None: ...

class MoveShardsRequest(_message.Message):
    __slots__ = ("first_shard", "shard_count", "destination", "ignore_region")
    FIRST_SHARD_FIELD_NUMBER: _ClassVar[int]
    SHARD_COUNT_FIELD_NUMBER: _ClassVar[int]
    DESTINATION_FIELD_NUMBER: _ClassVar[int]
    IGNORE_REGION_FIELD_NUMBER: _ClassVar[int]
    first_shard: int
    shard_count: int
    destination: int
    ignore_region: bool
    def __init__(self, first_shard: _Optional[int] = ..., shard_count: _Optional[int] = ..., destination: _Optional[int] = ..., ignore_region: _Optional[bool] = ...) -> None: ...

class MoveShardsResponse(_message.Message):
    __slots__ = ("header", "shard_map")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    SHARD_MAP_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    shard_map: ShardMap
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., shard_map: _Optional[_Union[ShardMap, _Mapping]] = ...) -> None: ...

class AbortMoveRequest(_message.Message):
    __slots__ = ("shard",)
    SHARD_FIELD_NUMBER: _ClassVar[int]
    shard: int
    def __init__(self, shard: _Optional[int] = ...) -> None: ...

class AbortMoveResponse(_message.Message):
    __slots__ = ("header", "shard_map")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    SHARD_MAP_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    shard_map: ShardMap
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., shard_map: _Optional[_Union[ShardMap, _Mapping]] = ...) -> None: ...

class LabelCellRequest(_message.Message):
    __slots__ = ("cell_id", "region")
    CELL_ID_FIELD_NUMBER: _ClassVar[int]
    REGION_FIELD_NUMBER: _ClassVar[int]
    cell_id: int
    region: str
    def __init__(self, cell_id: _Optional[int] = ..., region: _Optional[str] = ...) -> None: ...

class LabelCellResponse(_message.Message):
    __slots__ = ("header", "shard_map")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    SHARD_MAP_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    shard_map: ShardMap
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., shard_map: _Optional[_Union[ShardMap, _Mapping]] = ...) -> None: ...

class LabelShardsRequest(_message.Message):
    __slots__ = ("first_shard", "shard_count", "region")
    FIRST_SHARD_FIELD_NUMBER: _ClassVar[int]
    SHARD_COUNT_FIELD_NUMBER: _ClassVar[int]
    REGION_FIELD_NUMBER: _ClassVar[int]
    first_shard: int
    shard_count: int
    region: str
    def __init__(self, first_shard: _Optional[int] = ..., shard_count: _Optional[int] = ..., region: _Optional[str] = ...) -> None: ...

class LabelShardsResponse(_message.Message):
    __slots__ = ("header", "shard_map")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    SHARD_MAP_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    shard_map: ShardMap
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., shard_map: _Optional[_Union[ShardMap, _Mapping]] = ...) -> None: ...

class ShardUsage(_message.Message):
    __slots__ = ("shard", "size_bytes", "commands_per_second", "period")
    SHARD_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    COMMANDS_PER_SECOND_FIELD_NUMBER: _ClassVar[int]
    PERIOD_FIELD_NUMBER: _ClassVar[int]
    shard: int
    size_bytes: int
    commands_per_second: float
    period: _duration_pb2.Duration
    def __init__(self, shard: _Optional[int] = ..., size_bytes: _Optional[int] = ..., commands_per_second: _Optional[float] = ..., period: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class GetShardUsageRequest(_message.Message):
    __slots__ = ("cell_id",)
    CELL_ID_FIELD_NUMBER: _ClassVar[int]
    cell_id: int
    def __init__(self, cell_id: _Optional[int] = ...) -> None: ...

class GetShardUsageResponse(_message.Message):
    __slots__ = ("header", "shards", "other_bytes", "other_commands_per_second", "available_bytes", "is_counting")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    SHARDS_FIELD_NUMBER: _ClassVar[int]
    OTHER_BYTES_FIELD_NUMBER: _ClassVar[int]
    OTHER_COMMANDS_PER_SECOND_FIELD_NUMBER: _ClassVar[int]
    AVAILABLE_BYTES_FIELD_NUMBER: _ClassVar[int]
    IS_COUNTING_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    shards: _containers.RepeatedCompositeFieldContainer[ShardUsage]
    other_bytes: int
    other_commands_per_second: float
    available_bytes: int
    is_counting: bool
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., shards: _Optional[_Iterable[_Union[ShardUsage, _Mapping]]] = ..., other_bytes: _Optional[int] = ..., other_commands_per_second: _Optional[float] = ..., available_bytes: _Optional[int] = ..., is_counting: _Optional[bool] = ...) -> None: ...

class HoldCellsRequest(_message.Message):
    __slots__ = ("duration", "hold_id")
    DURATION_FIELD_NUMBER: _ClassVar[int]
    HOLD_ID_FIELD_NUMBER: _ClassVar[int]
    duration: _duration_pb2.Duration
    hold_id: int
    def __init__(self, duration: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., hold_id: _Optional[int] = ...) -> None: ...

class HoldCellsResponse(_message.Message):
    __slots__ = ("header", "shard_map", "held")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    SHARD_MAP_FIELD_NUMBER: _ClassVar[int]
    HELD_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    shard_map: ShardMap
    held: bool
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., shard_map: _Optional[_Union[ShardMap, _Mapping]] = ..., held: _Optional[bool] = ...) -> None: ...
