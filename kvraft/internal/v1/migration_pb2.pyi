from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class MigrationRoute(_message.Message):
    __slots__ = ("cluster_id", "sender_id", "target_id")
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    SENDER_ID_FIELD_NUMBER: _ClassVar[int]
    TARGET_ID_FIELD_NUMBER: _ClassVar[int]
    cluster_id: int
    sender_id: int
    target_id: int
    def __init__(self, cluster_id: _Optional[int] = ..., sender_id: _Optional[int] = ..., target_id: _Optional[int] = ...) -> None: ...

class LogPosition(_message.Message):
    __slots__ = ("term", "index")
    TERM_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    term: int
    index: int
    def __init__(self, term: _Optional[int] = ..., index: _Optional[int] = ...) -> None: ...

class Ballot(_message.Message):
    __slots__ = ("round", "node_id")
    ROUND_FIELD_NUMBER: _ClassVar[int]
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    round: int
    node_id: int
    def __init__(self, round: _Optional[int] = ..., node_id: _Optional[int] = ...) -> None: ...

class AgreeRequest(_message.Message):
    __slots__ = ("route", "ballot", "position")
    ROUTE_FIELD_NUMBER: _ClassVar[int]
    BALLOT_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    route: MigrationRoute
    ballot: Ballot
    position: LogPosition
    def __init__(self, route: _Optional[_Union[MigrationRoute, _Mapping]] = ..., ballot: _Optional[_Union[Ballot, _Mapping]] = ..., position: _Optional[_Union[LogPosition, _Mapping]] = ...) -> None: ...

class AgreeResponse(_message.Message):
    __slots__ = ("promised", "accepted", "position", "decided")
    PROMISED_FIELD_NUMBER: _ClassVar[int]
    ACCEPTED_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    DECIDED_FIELD_NUMBER: _ClassVar[int]
    promised: Ballot
    accepted: Ballot
    position: LogPosition
    decided: bool
    def __init__(self, promised: _Optional[_Union[Ballot, _Mapping]] = ..., accepted: _Optional[_Union[Ballot, _Mapping]] = ..., position: _Optional[_Union[LogPosition, _Mapping]] = ..., decided: _Optional[bool] = ...) -> None: ...

class FetchStateRequest(_message.Message):
    __slots__ = ("route",)
    ROUTE_FIELD_NUMBER: _ClassVar[int]
    route: MigrationRoute
    def __init__(self, route: _Optional[_Union[MigrationRoute, _Mapping]] = ...) -> None: ...

class FetchStateResponse(_message.Message):
    __slots__ = ("keys", "values", "applied", "configuration", "state_digest")
    KEYS_FIELD_NUMBER: _ClassVar[int]
    VALUES_FIELD_NUMBER: _ClassVar[int]
    APPLIED_FIELD_NUMBER: _ClassVar[int]
    CONFIGURATION_FIELD_NUMBER: _ClassVar[int]
    STATE_DIGEST_FIELD_NUMBER: _ClassVar[int]
    keys: _containers.RepeatedScalarFieldContainer[bytes]
    values: _containers.RepeatedScalarFieldContainer[bytes]
    applied: LogPosition
    configuration: bytes
    state_digest: int
    def __init__(self, keys: _Optional[_Iterable[bytes]] = ..., values: _Optional[_Iterable[bytes]] = ..., applied: _Optional[_Union[LogPosition, _Mapping]] = ..., configuration: _Optional[bytes] = ..., state_digest: _Optional[int] = ...) -> None: ...
