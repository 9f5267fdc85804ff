from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class MediaRow(_message.Message):
    __slots__ = ("object_name", "mime_type", "size_bytes", "sha256", "create_ms", "expire_ms", "due_ms", "references", "withdrawn_create_ms", "file_name", "ended_forwards", "part_versions", "resumable", "metadata", "expires_with_message")
    OBJECT_NAME_FIELD_NUMBER: _ClassVar[int]
    MIME_TYPE_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    SHA256_FIELD_NUMBER: _ClassVar[int]
    CREATE_MS_FIELD_NUMBER: _ClassVar[int]
    EXPIRE_MS_FIELD_NUMBER: _ClassVar[int]
    DUE_MS_FIELD_NUMBER: _ClassVar[int]
    REFERENCES_FIELD_NUMBER: _ClassVar[int]
    WITHDRAWN_CREATE_MS_FIELD_NUMBER: _ClassVar[int]
    FILE_NAME_FIELD_NUMBER: _ClassVar[int]
    ENDED_FORWARDS_FIELD_NUMBER: _ClassVar[int]
    PART_VERSIONS_FIELD_NUMBER: _ClassVar[int]
    RESUMABLE_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_WITH_MESSAGE_FIELD_NUMBER: _ClassVar[int]
    object_name: bytes
    mime_type: str
    size_bytes: int
    sha256: bytes
    create_ms: int
    expire_ms: int
    due_ms: int
    references: int
    withdrawn_create_ms: int
    file_name: str
    ended_forwards: _containers.RepeatedScalarFieldContainer[bytes]
    part_versions: _containers.RepeatedScalarFieldContainer[int]
    resumable: ResumableUpload
    metadata: str
    expires_with_message: bool
    def __init__(self, object_name: _Optional[bytes] = ..., mime_type: _Optional[str] = ..., size_bytes: _Optional[int] = ..., sha256: _Optional[bytes] = ..., create_ms: _Optional[int] = ..., expire_ms: _Optional[int] = ..., due_ms: _Optional[int] = ..., references: _Optional[int] = ..., withdrawn_create_ms: _Optional[int] = ..., file_name: _Optional[str] = ..., ended_forwards: _Optional[_Iterable[bytes]] = ..., part_versions: _Optional[_Iterable[int]] = ..., resumable: _Optional[_Union[ResumableUpload, _Mapping]] = ..., metadata: _Optional[str] = ..., expires_with_message: _Optional[bool] = ...) -> None: ...

class ResumableUpload(_message.Message):
    __slots__ = ("received_bytes", "writer", "lifetime_ms")
    RECEIVED_BYTES_FIELD_NUMBER: _ClassVar[int]
    WRITER_FIELD_NUMBER: _ClassVar[int]
    LIFETIME_MS_FIELD_NUMBER: _ClassVar[int]
    received_bytes: int
    writer: int
    lifetime_ms: int
    def __init__(self, received_bytes: _Optional[int] = ..., writer: _Optional[int] = ..., lifetime_ms: _Optional[int] = ...) -> None: ...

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

class MediaLinkRow(_message.Message):
    __slots__ = ("file", "share", "due_ms", "expire_ms", "has_history", "holders", "keep_until_ms", "queued_until_ms", "probed_id", "is_changed", "is_withdrawn")
    FILE_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    DUE_MS_FIELD_NUMBER: _ClassVar[int]
    EXPIRE_MS_FIELD_NUMBER: _ClassVar[int]
    HAS_HISTORY_FIELD_NUMBER: _ClassVar[int]
    HOLDERS_FIELD_NUMBER: _ClassVar[int]
    KEEP_UNTIL_MS_FIELD_NUMBER: _ClassVar[int]
    QUEUED_UNTIL_MS_FIELD_NUMBER: _ClassVar[int]
    PROBED_ID_FIELD_NUMBER: _ClassVar[int]
    IS_CHANGED_FIELD_NUMBER: _ClassVar[int]
    IS_WITHDRAWN_FIELD_NUMBER: _ClassVar[int]
    file: bytes
    share: MediaShareRow
    due_ms: int
    expire_ms: int
    has_history: bool
    holders: int
    keep_until_ms: int
    queued_until_ms: int
    probed_id: str
    is_changed: bool
    is_withdrawn: bool
    def __init__(self, file: _Optional[bytes] = ..., share: _Optional[_Union[MediaShareRow, _Mapping]] = ..., due_ms: _Optional[int] = ..., expire_ms: _Optional[int] = ..., has_history: _Optional[bool] = ..., holders: _Optional[int] = ..., keep_until_ms: _Optional[int] = ..., queued_until_ms: _Optional[int] = ..., probed_id: _Optional[str] = ..., is_changed: _Optional[bool] = ..., is_withdrawn: _Optional[bool] = ...) -> None: ...

class MediaSweepRow(_message.Message):
    __slots__ = ("group_id", "due_ms", "after")
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    DUE_MS_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    group_id: str
    due_ms: int
    after: bytes
    def __init__(self, group_id: _Optional[str] = ..., due_ms: _Optional[int] = ..., after: _Optional[bytes] = ...) -> None: ...

class MediaHoldRow(_message.Message):
    __slots__ = ("revision", "due_ms", "interval_ms", "is_delivered", "accept_ms")
    REVISION_FIELD_NUMBER: _ClassVar[int]
    DUE_MS_FIELD_NUMBER: _ClassVar[int]
    INTERVAL_MS_FIELD_NUMBER: _ClassVar[int]
    IS_DELIVERED_FIELD_NUMBER: _ClassVar[int]
    ACCEPT_MS_FIELD_NUMBER: _ClassVar[int]
    revision: int
    due_ms: int
    interval_ms: int
    is_delivered: bool
    accept_ms: int
    def __init__(self, revision: _Optional[int] = ..., due_ms: _Optional[int] = ..., interval_ms: _Optional[int] = ..., is_delivered: _Optional[bool] = ..., accept_ms: _Optional[int] = ...) -> None: ...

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
