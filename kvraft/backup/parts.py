"""The parts of a backup: a manifest, the rows in key order, and a summary that they must match."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import IO

from google.protobuf.message import DecodeError

from kvraft.api.digest import MASK, row_hash
from kvraft.backup.errors import BackupError
from kvraft.backup.frames import FrameReader
from kvraft.v1 import backup_pb2


@dataclass(frozen=True, slots=True)
class BackupCell:
    """Identifies one cell's part of the backup of a sharded cluster."""

    cell_id: int
    hold_id: int
    cell_ids: tuple[int, ...]
    """All cells of the cluster."""
    partial: bool = False
    """Whether the backup lacks some of them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Backup:
    """A backup's metadata."""

    cluster_id: int
    cluster_name: str
    member_id: int
    """The node that was asked."""
    version: str
    """The kvraft version that wrote it."""
    data_format: int
    """Only versions with this number can restore it."""
    feature_level: int
    revision: int
    """Everything up to this revision is in it, and nothing later."""
    index: int
    term: int
    clock: datetime
    """Replicated time at that revision."""
    create_time: datetime
    row_count: int
    key_count: int
    """Rows that are keys of the key-value space; the others are users, groups, messages, leases."""
    state_digest: int
    cell: BackupCell | None = None
    """Set if the backup holds only one cell."""
    history_id: int = 0
    """Names the cell's life since its founding or last restore; 0 if `cluster_id` does."""
    deployment_id: int = 0
    """Equal in the backups of a cluster before and after a restore in place; 0 if it is unknown."""
    peer_addresses: tuple[str, ...] = ()
    """Of the members."""
    state_bytes: int = field(default=0, compare=False)
    """The approximate size of the restored state."""

    @classmethod
    def of(cls, manifest: backup_pb2.BackupManifest, summary: backup_pb2.BackupSummary) -> Backup:
        part = manifest.cell
        cell = BackupCell(part.cell_id, part.hold_id, tuple(part.cell_ids), part.partial)
        return cls(
            cluster_id=manifest.cluster_id,
            cluster_name=manifest.cluster_name,
            member_id=manifest.member_id,
            version=manifest.version,
            data_format=manifest.data_format,
            feature_level=manifest.feature_level,
            revision=manifest.revision,
            index=manifest.index,
            term=manifest.term,
            clock=manifest.clock.ToDatetime(UTC),
            create_time=manifest.create_time.ToDatetime(UTC),
            row_count=summary.row_count,
            key_count=summary.key_count,
            state_digest=summary.state_digest,
            cell=cell if manifest.HasField("cell") else None,
            history_id=manifest.history_id,
            deployment_id=manifest.deployment_id,
            peer_addresses=tuple(manifest.peer_addresses),
            state_bytes=manifest.state_bytes,
        )


class Contents:
    """Checks parts while they pass, in whatever direction."""

    def __init__(self) -> None:
        self.manifest: backup_pb2.BackupManifest | None = None
        self.summary: backup_pb2.BackupSummary | None = None
        self.rows_bytes = 0
        """Of the rows so far."""
        self._row_count = 0
        self._digest = 0
        self._last_key = b""

    def take(self, part: backup_pb2.BackupResponse) -> None:
        """Raises BackupError if it cannot follow what came before."""
        kind = part.WhichOneof("part")
        if kind is None or self.summary is not None or (kind == "manifest") is not (self.manifest is None):
            raise BackupError("the parts of the backup are not in order")
        if kind == "manifest":
            self.manifest = part.manifest
        elif kind == "rows":
            self._take_rows(part.rows)
        else:
            summary = part.summary
            if (summary.row_count, summary.state_digest) != (self._row_count, self._digest & MASK):
                raise BackupError(
                    f"the backup has {self._row_count:,} rows with digest {self._digest & MASK:016x}, but "
                    f"should have {summary.row_count:,} with digest {summary.state_digest:016x}"
                )
            self.summary = summary

    def _take_rows(self, rows: backup_pb2.BackupRows) -> None:
        if len(rows.keys) != len(rows.values):
            raise BackupError(f"a part of the backup has {len(rows.keys)} keys but {len(rows.values)} values")
        for key, value in zip(rows.keys, rows.values, strict=True):
            if key <= self._last_key:
                raise BackupError("the rows of the backup are not in order")
            self._last_key = key
            self._digest += row_hash(key, value)
            self.rows_bytes += len(key) + len(value)
        self._row_count += len(rows.keys)

    def finish(self) -> Backup:
        """Returns the backup's description. Raises BackupError if it is incomplete."""
        if self.manifest is None or self.summary is None:
            raise BackupError("the backup is truncated")
        return Backup.of(self.manifest, self.summary)


def read_parts(file: IO[bytes], key: bytes | None = None) -> Iterator[backup_pb2.BackupResponse]:
    """Yields the parts of a backup and checks them. Only after the last one is it known to be whole. Raises
    BackupError."""
    contents = Contents()
    for data in FrameReader(file, key).frames():
        part = _decoded(data)
        contents.take(part)
        yield part
    contents.finish()


def read_rows(file: Path, key: bytes | None) -> Iterator[list[tuple[bytes, bytes]]]:
    """Like `read_parts`, but yields the rows of each part that has any. Raises BackupError, OSError."""
    with file.open("rb") as opened:
        for part in read_parts(opened, key):
            if part.HasField("rows"):
                yield list(zip(part.rows.keys, part.rows.values, strict=True))


def verify(file: IO[bytes], key: bytes | None = None, tell: Callable[[int], None] = lambda _: None) -> Backup:
    """Reads and describes a whole backup. `tell` receives the row bytes read so far. Raises BackupError."""
    contents = Contents()
    for data in FrameReader(file, key).frames():
        contents.take(_decoded(data))
        tell(contents.rows_bytes)
    return contents.finish()


def describe(file: IO[bytes], key: bytes | None = None) -> Backup:
    """Returns a backup's metadata without reading its rows. Raises BackupError."""
    first, last = (_decoded(data) for data in FrameReader(file, key).ends())
    if not first.HasField("manifest") or not last.HasField("summary"):
        raise BackupError("the backup is truncated")
    return Backup.of(first.manifest, last.summary)


def read_manifest(file: IO[bytes], key: bytes | None) -> backup_pb2.BackupManifest:
    """Reads only the start of a backup. Raises BackupError."""
    first = _decoded(next(FrameReader(file, key).frames(), b""))
    if not first.HasField("manifest"):
        raise BackupError("the backup is truncated")
    return first.manifest


def _decoded(data: bytes) -> backup_pb2.BackupResponse:
    try:
        return backup_pb2.BackupResponse.FromString(data)
    except DecodeError:
        raise BackupError("the backup is damaged: a part of it cannot be read") from None
