"""The files of the archive. All consist of encrypted frames (`kvraft.backup.frames`) and are never changed.

    NAME.archive/cellN/CLUSTER_ID/TIME-FIRST-LAST.KIND

    base       a backup of the cell at the log index LAST
    log        a header, then the committed entries FIRST to LAST; none if FIRST is above LAST
    erasures   the audit entries of all erasures up to TIME; it replaces the earlier file of this kind

With a base or log file, the cell can be restored up to its TIME, which is replicated time. Each restore
renews the cluster ID, so the files of different histories never mix.
"""

from __future__ import annotations

import io
import re
import struct
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from enum import Enum

from kvraft.backup.errors import BackupError
from kvraft.backup.frames import FrameReader, FrameWriter
from kvraft.raft.types import Entry, Term
from kvraft.storage.data_directory import FORMAT_VERSION
from kvraft.storage.interfaces import LogWrite
from kvraft.storage.log.contents import decode_write, encode_write

UNFINISHED = ".part"
_EPOCH, _MILLISECOND = datetime.fromtimestamp(0, UTC), timedelta(milliseconds=1)
_NAME = re.compile(
    r"cell([0-9]+)/([0-9a-f]{16})/([0-9]{8}T[0-9]{6}\.[0-9]{3}Z)-([0-9]+)-([0-9]+)\.(base|log|erasures)"
)
_HEADER = struct.Struct(">IQ")
"""The data format and the state digest after the last entry. The file's name follows."""
_ERASURE = struct.Struct(">QQ32s")
_ERASURES_PER_FRAME = 10_000

Erasure = tuple[int, int, bytes]
"""The replicated time in milliseconds, the revision, and the SHA-256 of the user ID."""


class Kind(Enum):
    """The ending of a file's name."""

    BASE = "base"
    LOG = "log"
    ERASURES = "erasures"


@dataclass(frozen=True, slots=True, kw_only=True)
class File:
    """A file, as its name describes it."""

    cell_id: int
    cluster_id: int
    kind: Kind
    time_ms: int
    first: int = 0
    last: int
    size_bytes: int = 0

    @classmethod
    def parse(cls, name: str, size_bytes: int = 0) -> File | None:
        """Returns None for a name that the archive does not use."""
        if (match := _NAME.fullmatch(name)) is None:
            return None
        try:
            time = datetime.fromisoformat(match[3])
        except ValueError:
            return None
        return cls(
            cell_id=int(match[1]),
            cluster_id=int(match[2], 16),
            kind=Kind(match[6]),
            time_ms=milliseconds(time),
            first=int(match[4]),
            last=int(match[5]),
            size_bytes=size_bytes,
        )

    @property
    def name(self) -> str:
        """The path inside the archive."""
        time = re.sub("[-:]", "", format_time(self.time_ms))
        return f"cell{self.cell_id}/{self.cluster_id:016x}/{time}-{self.first}-{self.last}.{self.kind.value}"


def milliseconds(time: datetime) -> int:
    """Returns a time in milliseconds since the Unix epoch."""
    return (time - _EPOCH) // _MILLISECOND


def time_of(time_ms: int) -> datetime:
    """The inverse of `milliseconds`."""
    return _EPOCH + time_ms * _MILLISECOND


def format_time(time_ms: int) -> str:
    """Returns a time as `kvraft restore --until` takes it."""
    return time_of(time_ms).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def encode(key: bytes, frames: Iterable[bytes]) -> Iterator[bytes]:
    """Yields the bytes of a file. Raises BackupError if the key is too short."""
    writer = FrameWriter(key)
    yield writer.head
    yield from map(writer.frame, frames)


def log_frames(file: File, digest: int, batches: Iterable[Sequence[Entry]]) -> Iterator[bytes]:
    """Yields the frames of a log file."""
    yield _HEADER.pack(FORMAT_VERSION, digest) + file.name.encode()
    for entries in batches:
        yield encode_write(LogWrite(entries=tuple(entries)), Term(0))


def read_log(file: File, data: bytes, key: bytes) -> tuple[list[Entry], int]:
    """Returns the entries of a log file, and the state digest after them. Raises BackupError."""
    digest, frames = _open(file, data, key)
    entries = [entry for frame in frames for entry in decode_write(memoryview(frame))[0].entries]
    if len(entries) != file.last - file.first + 1:
        raise BackupError("it is truncated")
    return entries, digest


def erasure_frames(file: File, erasures: Sequence[Erasure]) -> Iterator[bytes]:
    """Yields the frames of an erasures file, whose header has their number in place of a digest."""
    yield _HEADER.pack(FORMAT_VERSION, len(erasures)) + file.name.encode()
    for start in range(0, len(erasures), _ERASURES_PER_FRAME):
        yield b"".join(_ERASURE.pack(*each) for each in erasures[start : start + _ERASURES_PER_FRAME])


def read_erasures(file: File, data: bytes, key: bytes) -> list[Erasure]:
    """Returns the contents of an erasures file. Raises BackupError."""
    count, frames = _open(file, data, key)
    erasures: list[Erasure] = [each for frame in frames for each in _ERASURE.iter_unpack(frame)]
    if len(erasures) != count:
        raise BackupError("it is truncated")
    return erasures


def _open(file: File, data: bytes, key: bytes) -> tuple[int, Iterator[bytes]]:
    frames = FrameReader(io.BytesIO(data), key).frames()
    if (header := next(frames, None)) is None:
        raise BackupError("it is truncated")
    if header[_HEADER.size :] != file.name.encode():
        raise BackupError("it was written under another name")
    data_format, number = _HEADER.unpack_from(header)
    if data_format != FORMAT_VERSION:
        raise BackupError(f"it has data format {data_format}, but this version supports {FORMAT_VERSION}")
    return number, frames
