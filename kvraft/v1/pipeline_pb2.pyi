from kvraft.v1 import common_pb2 as _common_pb2
from kvraft.v1 import kv_pb2 as _kv_pb2
from kvraft.v1 import lease_pb2 as _lease_pb2
from kvraft.v1 import operation_pb2 as _operation_pb2
from kvraft.v1 import user_data_pb2 as _user_data_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class PipelineRequest(_message.Message):
    __slots__ = ("tag", "writes", "reads", "trace_parents", "timeout_ms", "dropped_writes")
    TAG_FIELD_NUMBER: _ClassVar[int]
    WRITES_FIELD_NUMBER: _ClassVar[int]
    READS_FIELD_NUMBER: _ClassVar[int]
    TRACE_PARENTS_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    DROPPED_WRITES_FIELD_NUMBER: _ClassVar[int]
    tag: int
    writes: WriteBatch
    reads: ReadBatch
    trace_parents: _containers.RepeatedScalarFieldContainer[str]
    timeout_ms: int
    dropped_writes: int
    def __init__(self, tag: _Optional[int] = ..., writes: _Optional[_Union[WriteBatch, _Mapping]] = ..., reads: _Optional[_Union[ReadBatch, _Mapping]] = ..., trace_parents: _Optional[_Iterable[str]] = ..., timeout_ms: _Optional[int] = ..., dropped_writes: _Optional[int] = ...) -> None: ...

class WriteBatch(_message.Message):
    __slots__ = ("request_id", "commands", "allow_partial", "allow_interim", "tracks_attempts")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    COMMANDS_FIELD_NUMBER: _ClassVar[int]
    ALLOW_PARTIAL_FIELD_NUMBER: _ClassVar[int]
    ALLOW_INTERIM_FIELD_NUMBER: _ClassVar[int]
    TRACKS_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    request_id: _common_pb2.RequestId
    commands: _containers.RepeatedCompositeFieldContainer[WriteCommand]
    allow_partial: bool
    allow_interim: bool
    tracks_attempts: bool
    def __init__(self, request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ..., commands: _Optional[_Iterable[_Union[WriteCommand, _Mapping]]] = ..., allow_partial: _Optional[bool] = ..., allow_interim: _Optional[bool] = ..., tracks_attempts: _Optional[bool] = ...) -> None: ...

class WriteCommand(_message.Message):
    __slots__ = ("put", "delete", "delete_range", "compare_and_set", "batch_write", "txn", "grant_lease", "revoke_lease", "user_data", "touch", "increment")
    PUT_FIELD_NUMBER: _ClassVar[int]
    DELETE_FIELD_NUMBER: _ClassVar[int]
    DELETE_RANGE_FIELD_NUMBER: _ClassVar[int]
    COMPARE_AND_SET_FIELD_NUMBER: _ClassVar[int]
    BATCH_WRITE_FIELD_NUMBER: _ClassVar[int]
    TXN_FIELD_NUMBER: _ClassVar[int]
    GRANT_LEASE_FIELD_NUMBER: _ClassVar[int]
    REVOKE_LEASE_FIELD_NUMBER: _ClassVar[int]
    USER_DATA_FIELD_NUMBER: _ClassVar[int]
    TOUCH_FIELD_NUMBER: _ClassVar[int]
    INCREMENT_FIELD_NUMBER: _ClassVar[int]
    put: _kv_pb2.PutRequest
    delete: _kv_pb2.DeleteRequest
    delete_range: _kv_pb2.DeleteRangeRequest
    compare_and_set: _kv_pb2.CompareAndSetRequest
    batch_write: _kv_pb2.BatchWriteRequest
    txn: _kv_pb2.TxnRequest
    grant_lease: _lease_pb2.GrantLeaseRequest
    revoke_lease: _lease_pb2.RevokeLeaseRequest
    user_data: _user_data_pb2.UserDataCommand
    touch: _kv_pb2.TouchRequest
    increment: _kv_pb2.IncrementRequest
    def __init__(self, put: _Optional[_Union[_kv_pb2.PutRequest, _Mapping]] = ..., delete: _Optional[_Union[_kv_pb2.DeleteRequest, _Mapping]] = ..., delete_range: _Optional[_Union[_kv_pb2.DeleteRangeRequest, _Mapping]] = ..., compare_and_set: _Optional[_Union[_kv_pb2.CompareAndSetRequest, _Mapping]] = ..., batch_write: _Optional[_Union[_kv_pb2.BatchWriteRequest, _Mapping]] = ..., txn: _Optional[_Union[_kv_pb2.TxnRequest, _Mapping]] = ..., grant_lease: _Optional[_Union[_lease_pb2.GrantLeaseRequest, _Mapping]] = ..., revoke_lease: _Optional[_Union[_lease_pb2.RevokeLeaseRequest, _Mapping]] = ..., user_data: _Optional[_Union[_user_data_pb2.UserDataCommand, _Mapping]] = ..., touch: _Optional[_Union[_kv_pb2.TouchRequest, _Mapping]] = ..., increment: _Optional[_Union[_kv_pb2.IncrementRequest, _Mapping]] = ...) -> None: ...

class ReadBatch(_message.Message):
    __slots__ = ("keys", "consistency", "min_revision", "owner")
    KEYS_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    MIN_REVISION_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    keys: _containers.RepeatedScalarFieldContainer[bytes]
    consistency: _common_pb2.Consistency
    min_revision: int
    owner: str
    def __init__(self, keys: _Optional[_Iterable[bytes]] = ..., consistency: _Optional[_Union[_common_pb2.Consistency, str]] = ..., min_revision: _Optional[int] = ..., owner: _Optional[str] = ...) -> None: ...

class PipelineResponse(_message.Message):
    __slots__ = ("tag", "header", "results", "values", "error", "interim", "positions")
    TAG_FIELD_NUMBER: _ClassVar[int]
    HEADER_FIELD_NUMBER: _ClassVar[int]
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    VALUES_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    INTERIM_FIELD_NUMBER: _ClassVar[int]
    POSITIONS_FIELD_NUMBER: _ClassVar[int]
    tag: int
    header: _common_pb2.ResponseHeader
    results: _containers.RepeatedCompositeFieldContainer[WriteResult]
    values: _containers.RepeatedCompositeFieldContainer[ReadResult]
    error: PipelineError
    interim: bool
    positions: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, tag: _Optional[int] = ..., header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., results: _Optional[_Iterable[_Union[WriteResult, _Mapping]]] = ..., values: _Optional[_Iterable[_Union[ReadResult, _Mapping]]] = ..., error: _Optional[_Union[PipelineError, _Mapping]] = ..., interim: _Optional[bool] = ..., positions: _Optional[_Iterable[int]] = ...) -> None: ...

class WriteResult(_message.Message):
    __slots__ = ("revision", "put", "delete", "delete_range", "compare_and_set", "batch_write", "txn", "grant_lease", "revoke_lease", "user_data", "touch", "increment", "error")
    REVISION_FIELD_NUMBER: _ClassVar[int]
    PUT_FIELD_NUMBER: _ClassVar[int]
    DELETE_FIELD_NUMBER: _ClassVar[int]
    DELETE_RANGE_FIELD_NUMBER: _ClassVar[int]
    COMPARE_AND_SET_FIELD_NUMBER: _ClassVar[int]
    BATCH_WRITE_FIELD_NUMBER: _ClassVar[int]
    TXN_FIELD_NUMBER: _ClassVar[int]
    GRANT_LEASE_FIELD_NUMBER: _ClassVar[int]
    REVOKE_LEASE_FIELD_NUMBER: _ClassVar[int]
    USER_DATA_FIELD_NUMBER: _ClassVar[int]
    TOUCH_FIELD_NUMBER: _ClassVar[int]
    INCREMENT_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    revision: int
    put: _kv_pb2.PutResponse
    delete: _kv_pb2.DeleteResponse
    delete_range: _kv_pb2.DeleteRangeResponse
    compare_and_set: _kv_pb2.CompareAndSetResponse
    batch_write: _kv_pb2.BatchWriteResponse
    txn: _kv_pb2.TxnResponse
    grant_lease: _lease_pb2.GrantLeaseResponse
    revoke_lease: _lease_pb2.RevokeLeaseResponse
    user_data: _user_data_pb2.UserDataResponse
    touch: _kv_pb2.TouchResponse
    increment: _kv_pb2.IncrementResponse
    error: PipelineError
    def __init__(self, revision: _Optional[int] = ..., put: _Optional[_Union[_kv_pb2.PutResponse, _Mapping]] = ..., delete: _Optional[_Union[_kv_pb2.DeleteResponse, _Mapping]] = ..., delete_range: _Optional[_Union[_kv_pb2.DeleteRangeResponse, _Mapping]] = ..., compare_and_set: _Optional[_Union[_kv_pb2.CompareAndSetResponse, _Mapping]] = ..., batch_write: _Optional[_Union[_kv_pb2.BatchWriteResponse, _Mapping]] = ..., txn: _Optional[_Union[_kv_pb2.TxnResponse, _Mapping]] = ..., grant_lease: _Optional[_Union[_lease_pb2.GrantLeaseResponse, _Mapping]] = ..., revoke_lease: _Optional[_Union[_lease_pb2.RevokeLeaseResponse, _Mapping]] = ..., user_data: _Optional[_Union[_user_data_pb2.UserDataResponse, _Mapping]] = ..., touch: _Optional[_Union[_kv_pb2.TouchResponse, _Mapping]] = ..., increment: _Optional[_Union[_kv_pb2.IncrementResponse, _Mapping]] = ..., error: _Optional[_Union[PipelineError, _Mapping]] = ...) -> None: ...

class ReadResult(_message.Message):
    __slots__ = ("kv", "omitted")
    KV_FIELD_NUMBER: _ClassVar[int]
    OMITTED_FIELD_NUMBER: _ClassVar[int]
    kv: _kv_pb2.KeyValue
    omitted: bool
    def __init__(self, kv: _Optional[_Union[_kv_pb2.KeyValue, _Mapping]] = ..., omitted: _Optional[bool] = ...) -> None: ...

class PipelineError(_message.Message):
    __slots__ = ("code", "reason", "message", "maybe_applied", "retry_after_ms", "field", "refused_positions", "metadata", "stored")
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
    MAYBE_APPLIED_FIELD_NUMBER: _ClassVar[int]
    RETRY_AFTER_MS_FIELD_NUMBER: _ClassVar[int]
    FIELD_FIELD_NUMBER: _ClassVar[int]
    REFUSED_POSITIONS_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    STORED_FIELD_NUMBER: _ClassVar[int]
    code: int
    reason: str
    message: str
    maybe_applied: bool
    retry_after_ms: int
    field: str
    refused_positions: _containers.RepeatedScalarFieldContainer[int]
    metadata: _containers.ScalarMap[str, str]
    stored: bool
    def __init__(self, code: _Optional[int] = ..., reason: _Optional[str] = ..., message: _Optional[str] = ..., maybe_applied: _Optional[bool] = ..., retry_after_ms: _Optional[int] = ..., field: _Optional[str] = ..., refused_positions: _Optional[_Iterable[int]] = ..., metadata: _Optional[_Mapping[str, str]] = ..., stored: _Optional[bool] = ...) -> None: ...

class BatchCallRequest(_message.Message):
    __slots__ = ("calls",)
    class Call(_message.Message):
        __slots__ = ("method", "request", "trace_parent")
        METHOD_FIELD_NUMBER: _ClassVar[int]
        REQUEST_FIELD_NUMBER: _ClassVar[int]
        TRACE_PARENT_FIELD_NUMBER: _ClassVar[int]
        method: str
        request: bytes
        trace_parent: str
        def __init__(self, method: _Optional[str] = ..., request: _Optional[bytes] = ..., trace_parent: _Optional[str] = ...) -> None: ...
    CALLS_FIELD_NUMBER: _ClassVar[int]
    calls: _containers.RepeatedCompositeFieldContainer[BatchCallRequest.Call]
    def __init__(self, calls: _Optional[_Iterable[_Union[BatchCallRequest.Call, _Mapping]]] = ...) -> None: ...

class BatchCallResponse(_message.Message):
    __slots__ = ("answers",)
    class Answer(_message.Message):
        __slots__ = ("position", "response", "status")
        POSITION_FIELD_NUMBER: _ClassVar[int]
        RESPONSE_FIELD_NUMBER: _ClassVar[int]
        STATUS_FIELD_NUMBER: _ClassVar[int]
        position: int
        response: bytes
        status: bytes
        def __init__(self, position: _Optional[int] = ..., response: _Optional[bytes] = ..., status: _Optional[bytes] = ...) -> None: ...
    ANSWERS_FIELD_NUMBER: _ClassVar[int]
    answers: _containers.RepeatedCompositeFieldContainer[BatchCallResponse.Answer]
    def __init__(self, answers: _Optional[_Iterable[_Union[BatchCallResponse.Answer, _Mapping]]] = ...) -> None: ...
