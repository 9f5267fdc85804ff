from kvraft.internal.v1 import cell_pb2 as _cell_pb2
from kvraft.v1 import cell_pb2 as _cell_pb2_1
from kvraft.v1 import cluster_pb2 as _cluster_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class CellEnvelope(_message.Message):
    __slots__ = ("cell_id", "secret", "cluster_name", "source_cell_id", "source_incarnation", "incarnation", "may_relay")
    CELL_ID_FIELD_NUMBER: _ClassVar[int]
    SECRET_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_NAME_FIELD_NUMBER: _ClassVar[int]
    SOURCE_CELL_ID_FIELD_NUMBER: _ClassVar[int]
    SOURCE_INCARNATION_FIELD_NUMBER: _ClassVar[int]
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    MAY_RELAY_FIELD_NUMBER: _ClassVar[int]
    cell_id: int
    secret: bytes
    cluster_name: str
    source_cell_id: int
    source_incarnation: int
    incarnation: int
    may_relay: bool
    def __init__(self, cell_id: _Optional[int] = ..., secret: _Optional[bytes] = ..., cluster_name: _Optional[str] = ..., source_cell_id: _Optional[int] = ..., source_incarnation: _Optional[int] = ..., incarnation: _Optional[int] = ..., may_relay: _Optional[bool] = ...) -> None: ...

class CellError(_message.Message):
    __slots__ = ("reason", "message", "maybe_applied", "retry_after_ms", "field", "metadata")
    class MetadataEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    REASON_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    MAYBE_APPLIED_FIELD_NUMBER: _ClassVar[int]
    RETRY_AFTER_MS_FIELD_NUMBER: _ClassVar[int]
    FIELD_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    reason: str
    message: str
    maybe_applied: bool
    retry_after_ms: int
    field: str
    metadata: _containers.ScalarMap[str, str]
    def __init__(self, reason: _Optional[str] = ..., message: _Optional[str] = ..., maybe_applied: _Optional[bool] = ..., retry_after_ms: _Optional[int] = ..., field: _Optional[str] = ..., metadata: _Optional[_Mapping[str, str]] = ...) -> None: ...

class CellReply(_message.Message):
    __slots__ = ("error", "leader_address", "superseded_by")
    ERROR_FIELD_NUMBER: _ClassVar[int]
    LEADER_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    SUPERSEDED_BY_FIELD_NUMBER: _ClassVar[int]
    error: CellError
    leader_address: str
    superseded_by: int
    def __init__(self, error: _Optional[_Union[CellError, _Mapping]] = ..., leader_address: _Optional[str] = ..., superseded_by: _Optional[int] = ...) -> None: ...

class ProposeRequest(_message.Message):
    __slots__ = ("envelope", "command", "grows_state", "trace_parents", "timeout_ms")
    ENVELOPE_FIELD_NUMBER: _ClassVar[int]
    COMMAND_FIELD_NUMBER: _ClassVar[int]
    GROWS_STATE_FIELD_NUMBER: _ClassVar[int]
    TRACE_PARENTS_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    envelope: CellEnvelope
    command: bytes
    grows_state: bool
    trace_parents: _containers.RepeatedScalarFieldContainer[str]
    timeout_ms: int
    def __init__(self, envelope: _Optional[_Union[CellEnvelope, _Mapping]] = ..., command: _Optional[bytes] = ..., grows_state: _Optional[bool] = ..., trace_parents: _Optional[_Iterable[str]] = ..., timeout_ms: _Optional[int] = ...) -> None: ...

class ProposeResponse(_message.Message):
    __slots__ = ("reply", "answer", "details")
    class Detail(_message.Message):
        __slots__ = ("position", "name", "metadata", "response")
        POSITION_FIELD_NUMBER: _ClassVar[int]
        NAME_FIELD_NUMBER: _ClassVar[int]
        METADATA_FIELD_NUMBER: _ClassVar[int]
        RESPONSE_FIELD_NUMBER: _ClassVar[int]
        position: int
        name: str
        metadata: _containers.RepeatedScalarFieldContainer[str]
        response: bytes
        def __init__(self, position: _Optional[int] = ..., name: _Optional[str] = ..., metadata: _Optional[_Iterable[str]] = ..., response: _Optional[bytes] = ...) -> None: ...
    REPLY_FIELD_NUMBER: _ClassVar[int]
    ANSWER_FIELD_NUMBER: _ClassVar[int]
    DETAILS_FIELD_NUMBER: _ClassVar[int]
    reply: CellReply
    answer: bytes
    details: _containers.RepeatedCompositeFieldContainer[ProposeResponse.Detail]
    def __init__(self, reply: _Optional[_Union[CellReply, _Mapping]] = ..., answer: _Optional[bytes] = ..., details: _Optional[_Iterable[_Union[ProposeResponse.Detail, _Mapping]]] = ...) -> None: ...

class ProposeAllRequest(_message.Message):
    __slots__ = ("envelope", "proposals")
    class Proposal(_message.Message):
        __slots__ = ("command", "grows_state", "trace_parents", "source", "destination", "timeout_ms")
        COMMAND_FIELD_NUMBER: _ClassVar[int]
        GROWS_STATE_FIELD_NUMBER: _ClassVar[int]
        TRACE_PARENTS_FIELD_NUMBER: _ClassVar[int]
        SOURCE_FIELD_NUMBER: _ClassVar[int]
        DESTINATION_FIELD_NUMBER: _ClassVar[int]
        TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
        command: bytes
        grows_state: bool
        trace_parents: _containers.RepeatedScalarFieldContainer[str]
        source: int
        destination: int
        timeout_ms: int
        def __init__(self, command: _Optional[bytes] = ..., grows_state: _Optional[bool] = ..., trace_parents: _Optional[_Iterable[str]] = ..., source: _Optional[int] = ..., destination: _Optional[int] = ..., timeout_ms: _Optional[int] = ...) -> None: ...
    ENVELOPE_FIELD_NUMBER: _ClassVar[int]
    PROPOSALS_FIELD_NUMBER: _ClassVar[int]
    envelope: CellEnvelope
    proposals: _containers.RepeatedCompositeFieldContainer[ProposeAllRequest.Proposal]
    def __init__(self, envelope: _Optional[_Union[CellEnvelope, _Mapping]] = ..., proposals: _Optional[_Iterable[_Union[ProposeAllRequest.Proposal, _Mapping]]] = ...) -> None: ...

class ProposeAllResponse(_message.Message):
    __slots__ = ("reply", "results")
    class Result(_message.Message):
        __slots__ = ("response", "last_entry")
        RESPONSE_FIELD_NUMBER: _ClassVar[int]
        LAST_ENTRY_FIELD_NUMBER: _ClassVar[int]
        response: ProposeResponse
        last_entry: int
        def __init__(self, response: _Optional[_Union[ProposeResponse, _Mapping]] = ..., last_entry: _Optional[int] = ...) -> None: ...
    REPLY_FIELD_NUMBER: _ClassVar[int]
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    reply: CellReply
    results: _containers.RepeatedCompositeFieldContainer[ProposeAllResponse.Result]
    def __init__(self, reply: _Optional[_Union[CellReply, _Mapping]] = ..., results: _Optional[_Iterable[_Union[ProposeAllResponse.Result, _Mapping]]] = ...) -> None: ...

class ReadRowsRequest(_message.Message):
    __slots__ = ("envelope", "keys", "ranges", "without_contents")
    class Range(_message.Message):
        __slots__ = ("start", "end", "reverse", "limit")
        START_FIELD_NUMBER: _ClassVar[int]
        END_FIELD_NUMBER: _ClassVar[int]
        REVERSE_FIELD_NUMBER: _ClassVar[int]
        LIMIT_FIELD_NUMBER: _ClassVar[int]
        start: bytes
        end: bytes
        reverse: bool
        limit: int
        def __init__(self, start: _Optional[bytes] = ..., end: _Optional[bytes] = ..., reverse: _Optional[bool] = ..., limit: _Optional[int] = ...) -> None: ...
    ENVELOPE_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    RANGES_FIELD_NUMBER: _ClassVar[int]
    WITHOUT_CONTENTS_FIELD_NUMBER: _ClassVar[int]
    envelope: CellEnvelope
    keys: _containers.RepeatedScalarFieldContainer[bytes]
    ranges: _containers.RepeatedCompositeFieldContainer[ReadRowsRequest.Range]
    without_contents: bool
    def __init__(self, envelope: _Optional[_Union[CellEnvelope, _Mapping]] = ..., keys: _Optional[_Iterable[bytes]] = ..., ranges: _Optional[_Iterable[_Union[ReadRowsRequest.Range, _Mapping]]] = ..., without_contents: _Optional[bool] = ...) -> None: ...

class ReadRowsResponse(_message.Message):
    __slots__ = ("reply", "rows", "pages", "revision", "clock_ms")
    class Page(_message.Message):
        __slots__ = ("rows", "more")
        ROWS_FIELD_NUMBER: _ClassVar[int]
        MORE_FIELD_NUMBER: _ClassVar[int]
        rows: _containers.RepeatedCompositeFieldContainer[_cell_pb2.StateRow]
        more: bool
        def __init__(self, rows: _Optional[_Iterable[_Union[_cell_pb2.StateRow, _Mapping]]] = ..., more: _Optional[bool] = ...) -> None: ...
    REPLY_FIELD_NUMBER: _ClassVar[int]
    ROWS_FIELD_NUMBER: _ClassVar[int]
    PAGES_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    CLOCK_MS_FIELD_NUMBER: _ClassVar[int]
    reply: CellReply
    rows: _containers.RepeatedCompositeFieldContainer[_cell_pb2.StateRow]
    pages: _containers.RepeatedCompositeFieldContainer[ReadRowsResponse.Page]
    revision: int
    clock_ms: int
    def __init__(self, reply: _Optional[_Union[CellReply, _Mapping]] = ..., rows: _Optional[_Iterable[_Union[_cell_pb2.StateRow, _Mapping]]] = ..., pages: _Optional[_Iterable[_Union[ReadRowsResponse.Page, _Mapping]]] = ..., revision: _Optional[int] = ..., clock_ms: _Optional[int] = ...) -> None: ...

class Frame(_message.Message):
    __slots__ = ("envelope", "reply", "entries", "entry_numbers", "applied", "failed", "writes", "results", "is_retired", "slack_ms", "queued_ms")
    class Write(_message.Message):
        __slots__ = ("number", "command", "grows_state", "work", "trace_parents", "source", "destination", "after_seq", "timeout_ms")
        NUMBER_FIELD_NUMBER: _ClassVar[int]
        COMMAND_FIELD_NUMBER: _ClassVar[int]
        GROWS_STATE_FIELD_NUMBER: _ClassVar[int]
        WORK_FIELD_NUMBER: _ClassVar[int]
        TRACE_PARENTS_FIELD_NUMBER: _ClassVar[int]
        SOURCE_FIELD_NUMBER: _ClassVar[int]
        DESTINATION_FIELD_NUMBER: _ClassVar[int]
        AFTER_SEQ_FIELD_NUMBER: _ClassVar[int]
        TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
        number: int
        command: bytes
        grows_state: bool
        work: int
        trace_parents: _containers.RepeatedScalarFieldContainer[str]
        source: int
        destination: int
        after_seq: int
        timeout_ms: int
        def __init__(self, number: _Optional[int] = ..., command: _Optional[bytes] = ..., grows_state: _Optional[bool] = ..., work: _Optional[int] = ..., trace_parents: _Optional[_Iterable[str]] = ..., source: _Optional[int] = ..., destination: _Optional[int] = ..., after_seq: _Optional[int] = ..., timeout_ms: _Optional[int] = ...) -> None: ...
    class Result(_message.Message):
        __slots__ = ("number", "result")
        NUMBER_FIELD_NUMBER: _ClassVar[int]
        RESULT_FIELD_NUMBER: _ClassVar[int]
        number: int
        result: ProposeAllResponse.Result
        def __init__(self, number: _Optional[int] = ..., result: _Optional[_Union[ProposeAllResponse.Result, _Mapping]] = ...) -> None: ...
    ENVELOPE_FIELD_NUMBER: _ClassVar[int]
    REPLY_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    ENTRY_NUMBERS_FIELD_NUMBER: _ClassVar[int]
    APPLIED_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    WRITES_FIELD_NUMBER: _ClassVar[int]
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    IS_RETIRED_FIELD_NUMBER: _ClassVar[int]
    SLACK_MS_FIELD_NUMBER: _ClassVar[int]
    QUEUED_MS_FIELD_NUMBER: _ClassVar[int]
    envelope: CellEnvelope
    reply: CellReply
    entries: bytes
    entry_numbers: _containers.RepeatedScalarFieldContainer[int]
    applied: _containers.RepeatedScalarFieldContainer[int]
    failed: _containers.RepeatedScalarFieldContainer[int]
    writes: _containers.RepeatedCompositeFieldContainer[Frame.Write]
    results: _containers.RepeatedCompositeFieldContainer[Frame.Result]
    is_retired: bool
    slack_ms: int
    queued_ms: int
    def __init__(self, envelope: _Optional[_Union[CellEnvelope, _Mapping]] = ..., reply: _Optional[_Union[CellReply, _Mapping]] = ..., entries: _Optional[bytes] = ..., entry_numbers: _Optional[_Iterable[int]] = ..., applied: _Optional[_Iterable[int]] = ..., failed: _Optional[_Iterable[int]] = ..., writes: _Optional[_Iterable[_Union[Frame.Write, _Mapping]]] = ..., results: _Optional[_Iterable[_Union[Frame.Result, _Mapping]]] = ..., is_retired: _Optional[bool] = ..., slack_ms: _Optional[int] = ..., queued_ms: _Optional[int] = ...) -> None: ...

class ExchangeRequest(_message.Message):
    __slots__ = ("calls",)
    class Call(_message.Message):
        __slots__ = ("id", "propose", "propose_all", "read_rows")
        ID_FIELD_NUMBER: _ClassVar[int]
        PROPOSE_FIELD_NUMBER: _ClassVar[int]
        PROPOSE_ALL_FIELD_NUMBER: _ClassVar[int]
        READ_ROWS_FIELD_NUMBER: _ClassVar[int]
        id: int
        propose: ProposeRequest
        propose_all: ProposeAllRequest
        read_rows: ReadRowsRequest
        def __init__(self, id: _Optional[int] = ..., propose: _Optional[_Union[ProposeRequest, _Mapping]] = ..., propose_all: _Optional[_Union[ProposeAllRequest, _Mapping]] = ..., read_rows: _Optional[_Union[ReadRowsRequest, _Mapping]] = ...) -> None: ...
    CALLS_FIELD_NUMBER: _ClassVar[int]
    calls: _containers.RepeatedCompositeFieldContainer[ExchangeRequest.Call]
    def __init__(self, calls: _Optional[_Iterable[_Union[ExchangeRequest.Call, _Mapping]]] = ...) -> None: ...

class ExchangeResponse(_message.Message):
    __slots__ = ("results",)
    class Result(_message.Message):
        __slots__ = ("id", "propose", "propose_all", "read_rows")
        ID_FIELD_NUMBER: _ClassVar[int]
        PROPOSE_FIELD_NUMBER: _ClassVar[int]
        PROPOSE_ALL_FIELD_NUMBER: _ClassVar[int]
        READ_ROWS_FIELD_NUMBER: _ClassVar[int]
        id: int
        propose: ProposeResponse
        propose_all: ProposeAllResponse
        read_rows: ReadRowsResponse
        def __init__(self, id: _Optional[int] = ..., propose: _Optional[_Union[ProposeResponse, _Mapping]] = ..., propose_all: _Optional[_Union[ProposeAllResponse, _Mapping]] = ..., read_rows: _Optional[_Union[ReadRowsResponse, _Mapping]] = ...) -> None: ...
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    results: _containers.RepeatedCompositeFieldContainer[ExchangeResponse.Result]
    def __init__(self, results: _Optional[_Iterable[_Union[ExchangeResponse.Result, _Mapping]]] = ...) -> None: ...

class DescribeRequest(_message.Message):
    __slots__ = ("envelope",)
    ENVELOPE_FIELD_NUMBER: _ClassVar[int]
    envelope: CellEnvelope
    def __init__(self, envelope: _Optional[_Union[CellEnvelope, _Mapping]] = ...) -> None: ...

class DescribeResponse(_message.Message):
    __slots__ = ("reply", "status", "joined", "members", "is_refusing", "lead_ms", "room_bytes", "deployment_id")
    REPLY_FIELD_NUMBER: _ClassVar[int]
    STATUS_FIELD_NUMBER: _ClassVar[int]
    JOINED_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    IS_REFUSING_FIELD_NUMBER: _ClassVar[int]
    LEAD_MS_FIELD_NUMBER: _ClassVar[int]
    ROOM_BYTES_FIELD_NUMBER: _ClassVar[int]
    DEPLOYMENT_ID_FIELD_NUMBER: _ClassVar[int]
    reply: CellReply
    status: _cell_pb2_1.CellStatus
    joined: bool
    members: _containers.RepeatedCompositeFieldContainer[_cluster_pb2.Member]
    is_refusing: bool
    lead_ms: int
    room_bytes: int
    deployment_id: int
    def __init__(self, reply: _Optional[_Union[CellReply, _Mapping]] = ..., status: _Optional[_Union[_cell_pb2_1.CellStatus, _Mapping]] = ..., joined: _Optional[bool] = ..., members: _Optional[_Iterable[_Union[_cluster_pb2.Member, _Mapping]]] = ..., is_refusing: _Optional[bool] = ..., lead_ms: _Optional[int] = ..., room_bytes: _Optional[int] = ..., deployment_id: _Optional[int] = ...) -> None: ...

class TunnelRequest(_message.Message):
    __slots__ = ("opening", "request", "is_last", "renewed_token", "has_client_id")
    class Opening(_message.Message):
        __slots__ = ("envelope", "method", "needs_leader", "connection", "token", "certificate", "is_local", "trace_parents", "follower_id", "cluster_id")
        ENVELOPE_FIELD_NUMBER: _ClassVar[int]
        METHOD_FIELD_NUMBER: _ClassVar[int]
        NEEDS_LEADER_FIELD_NUMBER: _ClassVar[int]
        CONNECTION_FIELD_NUMBER: _ClassVar[int]
        TOKEN_FIELD_NUMBER: _ClassVar[int]
        CERTIFICATE_FIELD_NUMBER: _ClassVar[int]
        IS_LOCAL_FIELD_NUMBER: _ClassVar[int]
        TRACE_PARENTS_FIELD_NUMBER: _ClassVar[int]
        FOLLOWER_ID_FIELD_NUMBER: _ClassVar[int]
        CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
        envelope: CellEnvelope
        method: str
        needs_leader: bool
        connection: str
        token: str
        certificate: str
        is_local: bool
        trace_parents: _containers.RepeatedScalarFieldContainer[str]
        follower_id: int
        cluster_id: int
        def __init__(self, envelope: _Optional[_Union[CellEnvelope, _Mapping]] = ..., method: _Optional[str] = ..., needs_leader: _Optional[bool] = ..., connection: _Optional[str] = ..., token: _Optional[str] = ..., certificate: _Optional[str] = ..., is_local: _Optional[bool] = ..., trace_parents: _Optional[_Iterable[str]] = ..., follower_id: _Optional[int] = ..., cluster_id: _Optional[int] = ...) -> None: ...
    OPENING_FIELD_NUMBER: _ClassVar[int]
    REQUEST_FIELD_NUMBER: _ClassVar[int]
    IS_LAST_FIELD_NUMBER: _ClassVar[int]
    RENEWED_TOKEN_FIELD_NUMBER: _ClassVar[int]
    HAS_CLIENT_ID_FIELD_NUMBER: _ClassVar[int]
    opening: TunnelRequest.Opening
    request: bytes
    is_last: bool
    renewed_token: str
    has_client_id: bool
    def __init__(self, opening: _Optional[_Union[TunnelRequest.Opening, _Mapping]] = ..., request: _Optional[bytes] = ..., is_last: _Optional[bool] = ..., renewed_token: _Optional[str] = ..., has_client_id: _Optional[bool] = ...) -> None: ...

class TunnelResponse(_message.Message):
    __slots__ = ("reply", "wants_requests", "response", "status")
    REPLY_FIELD_NUMBER: _ClassVar[int]
    WANTS_REQUESTS_FIELD_NUMBER: _ClassVar[int]
    RESPONSE_FIELD_NUMBER: _ClassVar[int]
    STATUS_FIELD_NUMBER: _ClassVar[int]
    reply: CellReply
    wants_requests: bool
    response: bytes
    status: bytes
    def __init__(self, reply: _Optional[_Union[CellReply, _Mapping]] = ..., wants_requests: _Optional[bool] = ..., response: _Optional[bytes] = ..., status: _Optional[bytes] = ...) -> None: ...

class HandOverRequest(_message.Message):
    __slots__ = ("envelope", "message", "member_ids")
    ENVELOPE_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    MEMBER_IDS_FIELD_NUMBER: _ClassVar[int]
    envelope: CellEnvelope
    message: bytes
    member_ids: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, envelope: _Optional[_Union[CellEnvelope, _Mapping]] = ..., message: _Optional[bytes] = ..., member_ids: _Optional[_Iterable[str]] = ...) -> None: ...

class HandOverResponse(_message.Message):
    __slots__ = ("reply", "accepting", "blocking", "reached")
    REPLY_FIELD_NUMBER: _ClassVar[int]
    ACCEPTING_FIELD_NUMBER: _ClassVar[int]
    BLOCKING_FIELD_NUMBER: _ClassVar[int]
    REACHED_FIELD_NUMBER: _ClassVar[int]
    reply: CellReply
    accepting: int
    blocking: int
    reached: int
    def __init__(self, reply: _Optional[_Union[CellReply, _Mapping]] = ..., accepting: _Optional[int] = ..., blocking: _Optional[int] = ..., reached: _Optional[int] = ...) -> None: ...

class RejoinRequest(_message.Message):
    __slots__ = ("envelope", "approve", "cells")
    ENVELOPE_FIELD_NUMBER: _ClassVar[int]
    APPROVE_FIELD_NUMBER: _ClassVar[int]
    CELLS_FIELD_NUMBER: _ClassVar[int]
    envelope: CellEnvelope
    approve: bool
    cells: _containers.RepeatedCompositeFieldContainer[_cell_pb2_1.Cell]
    def __init__(self, envelope: _Optional[_Union[CellEnvelope, _Mapping]] = ..., approve: _Optional[bool] = ..., cells: _Optional[_Iterable[_Union[_cell_pb2_1.Cell, _Mapping]]] = ...) -> None: ...

class RejoinResponse(_message.Message):
    __slots__ = ("reply", "is_waiting", "incarnation", "is_approved", "shards", "feature_level_max")
    REPLY_FIELD_NUMBER: _ClassVar[int]
    IS_WAITING_FIELD_NUMBER: _ClassVar[int]
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    IS_APPROVED_FIELD_NUMBER: _ClassVar[int]
    SHARDS_FIELD_NUMBER: _ClassVar[int]
    FEATURE_LEVEL_MAX_FIELD_NUMBER: _ClassVar[int]
    reply: CellReply
    is_waiting: bool
    incarnation: int
    is_approved: bool
    shards: _containers.RepeatedScalarFieldContainer[int]
    feature_level_max: int
    def __init__(self, reply: _Optional[_Union[CellReply, _Mapping]] = ..., is_waiting: _Optional[bool] = ..., incarnation: _Optional[int] = ..., is_approved: _Optional[bool] = ..., shards: _Optional[_Iterable[int]] = ..., feature_level_max: _Optional[int] = ...) -> None: ...

class BackUpRequest(_message.Message):
    __slots__ = ("envelope", "partial_id")
    ENVELOPE_FIELD_NUMBER: _ClassVar[int]
    PARTIAL_ID_FIELD_NUMBER: _ClassVar[int]
    envelope: CellEnvelope
    partial_id: int
    def __init__(self, envelope: _Optional[_Union[CellEnvelope, _Mapping]] = ..., partial_id: _Optional[int] = ...) -> None: ...

class BackUpResponse(_message.Message):
    __slots__ = ("reply", "part")
    REPLY_FIELD_NUMBER: _ClassVar[int]
    PART_FIELD_NUMBER: _ClassVar[int]
    reply: CellReply
    part: bytes
    def __init__(self, reply: _Optional[_Union[CellReply, _Mapping]] = ..., part: _Optional[bytes] = ...) -> None: ...
