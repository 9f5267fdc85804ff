from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable
from typing import ClassVar as _ClassVar, Optional as _Optional

DESCRIPTOR: _descriptor.FileDescriptor

class MediaRow(_message.Message):
    __slots__ = ("object_name", "mime_type", "size_bytes", "sha256", "create_ms", "expire_ms", "due_ms", "references", "withdrawn_create_ms")
    OBJECT_NAME_FIELD_NUMBER: _ClassVar[int]
    MIME_TYPE_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    SHA256_FIELD_NUMBER: _ClassVar[int]
    CREATE_MS_FIELD_NUMBER: _ClassVar[int]
    EXPIRE_MS_FIELD_NUMBER: _ClassVar[int]
    DUE_MS_FIELD_NUMBER: _ClassVar[int]
    REFERENCES_FIELD_NUMBER: _ClassVar[int]
    WITHDRAWN_CREATE_MS_FIELD_NUMBER: _ClassVar[int]
    object_name: bytes
    mime_type: str
    size_bytes: int
    sha256: bytes
    create_ms: int
    expire_ms: int
    due_ms: int
    references: int
    withdrawn_create_ms: int
    def __init__(self, object_name: _Optional[bytes] = ..., mime_type: _Optional[str] = ..., size_bytes: _Optional[int] = ..., sha256: _Optional[bytes] = ..., create_ms: _Optional[int] = ..., expire_ms: _Optional[int] = ..., due_ms: _Optional[int] = ..., references: _Optional[int] = ..., withdrawn_create_ms: _Optional[int] = ...) -> None: ...

class MediaShareRow(_message.Message):
    __slots__ = ("revision", "readers", "group_id", "excluded", "is_unchecked")
    REVISION_FIELD_NUMBER: _ClassVar[int]
    READERS_FIELD_NUMBER: _ClassVar[int]
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    EXCLUDED_FIELD_NUMBER: _ClassVar[int]
    IS_UNCHECKED_FIELD_NUMBER: _ClassVar[int]
    revision: int
    readers: _containers.RepeatedScalarFieldContainer[bytes]
    group_id: str
    excluded: _containers.RepeatedScalarFieldContainer[bytes]
    is_unchecked: bool
    def __init__(self, revision: _Optional[int] = ..., readers: _Optional[_Iterable[bytes]] = ..., group_id: _Optional[str] = ..., excluded: _Optional[_Iterable[bytes]] = ..., is_unchecked: _Optional[bool] = ...) -> None: ...

class MediaUsageRow(_message.Message):
    __slots__ = ("files", "size_bytes")
    FILES_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    files: int
    size_bytes: int
    def __init__(self, files: _Optional[int] = ..., size_bytes: _Optional[int] = ...) -> None: ...

class MediaStoreRow(_message.Message):
    __slots__ = ("store_id", "marker")
    STORE_ID_FIELD_NUMBER: _ClassVar[int]
    MARKER_FIELD_NUMBER: _ClassVar[int]
    store_id: bytes
    marker: bytes
    def __init__(self, store_id: _Optional[bytes] = ..., marker: _Optional[bytes] = ...) -> None: ...
