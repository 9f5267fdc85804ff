"""Reads the log and the state of a format 2 directory without modifying them.

Record framing, row checksums and history blocks are the same as in format 9. Segment headers, snapshot
records and the state's metadata differ: they list node IDs where format 9 has a configuration.
"""

from __future__ import annotations

import struct
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

from kvraft.raft.configuration import Configuration
from kvraft.raft.types import HardState, Index, SnapshotMetadata, Term
from kvraft.storage.errors import CorruptionError
from kvraft.storage.interfaces import Identity, InstalledSnapshot, LogWrite
from kvraft.storage.log import contents
from kvraft.storage.log.contents import Decoders, MalformedContentsError, SegmentStart
from kvraft.storage.state.block_files import BLOCKS_DIRECTORY, BlockFiles
from kvraft.storage.state.lmdb_engine import LmdbReader, open_read_only, pad_truncated_file
from kvraft.storage.state.lmdb_errors import errors_of
from kvraft.storage.state.meta_records import decode_record

_HAS_SNAPSHOT = 1


class _Cursor:
    """Reads little-endian fields in sequence."""

    def __init__(self, data: memoryview) -> None:
        self.rest = data

    def take(self, size: int) -> bytes:
        if size > len(self.rest):
            raise MalformedContentsError(f"expected {size} bytes, found {len(self.rest)}")
        taken, self.rest = self.rest[:size], self.rest[size:]
        return bytes(taken)

    def number(self, size: int = 8) -> int:
        return int.from_bytes(self.take(size), "little")

    def node_ids(self) -> list[int]:
        return [self.number() for _ in range(self.number(2))]

    def snapshot(self) -> InstalledSnapshot:
        index, term, generation = struct.unpack("<QQQ", self.take(24))
        members = Configuration.of(self.node_ids(), self.node_ids())
        metadata = SnapshotMetadata(index=index, term=term, configuration=members)
        return InstalledSnapshot(metadata=metadata, generation=generation)


def _decode_start(data: memoryview) -> SegmentStart:
    cursor = _Cursor(data)
    cluster_id, node_id, size, last_index, last_term, chain = struct.unpack("<5Q16s", cursor.take(56))
    name = cursor.take(cursor.number(2)).decode(errors="replace")
    founders = Configuration.of(cursor.node_ids())
    term, voted_for = struct.unpack("<QQ", cursor.take(16))
    return SegmentStart(
        identity=Identity(
            cluster_id=cluster_id, cluster_name=name, node_id=node_id, incarnation=0, founders=founders
        ),
        seed=0,
        segment_bytes=size,
        last_index=last_index,
        last_term=last_term,
        previous_chain=chain,
        hard_state=HardState(term, voted_for or None),
        installed_snapshot=cursor.snapshot() if cursor.number(1) & _HAS_SNAPSHOT else None,
    )


def _decode_write(data: memoryview) -> tuple[LogWrite, Term]:
    cursor = _Cursor(data)
    flags = cursor.number(1)
    if not flags & _HAS_SNAPSHOT:
        return contents.decode_write(data)
    snapshot = cursor.snapshot()
    write, previous_term = contents.decode_write(memoryview(bytes([flags ^ _HAS_SNAPSHOT]) + cursor.rest))
    return replace(write, installed_snapshot=snapshot), previous_term


LOG_DECODERS = Decoders(_decode_start, _decode_write)


class StateFiles:
    """One generation of the state, as of its last flush."""

    def __init__(self, path: Path, stack: ExitStack) -> None:
        """`stack` closes the files. Raises CorruptionError, StorageError, OSError."""
        file = self.file = path / "data.mdb"
        if not file.exists() or not file.stat().st_size:
            raise CorruptionError(f"{file} is missing or empty")
        with errors_of(file):
            environment = open_read_only(file)
            stack.callback(environment.close)
            pad_truncated_file(
                file, environment
            )  # the only write, which the release also made at every start
            rows, blocks, meta = (
                environment.open_db(name, create=False) for name in (b"rows", b"history", b"meta")
            )
            transaction = environment.begin(db=rows)
            applied = decode_record(file, transaction.get(b"applied", db=meta) or b"", "applied index")
            extent = transaction.get(b"history", db=meta)
            stat = transaction.stat(rows)
        block_files = BlockFiles(path / BLOCKS_DIRECTORY, 0, 1 << 32)
        stack.callback(block_files.close)
        self.reader = LmdbReader(file, transaction, blocks, block_files)
        stack.callback(self.reader.close)
        self.index = Index(applied["index"])
        self.digest: int = applied["digest"]
        self.row_count: int = stat["entries"]
        self.rows_bytes: int = (stat["leaf_pages"] + stat["overflow_pages"]) * stat["psize"]
        self.history_bytes = block_files.size_bytes
        self.oldest_revision: int | None = (
            decode_record(file, extent, "history")["oldest_revision"] if extent else None
        )
