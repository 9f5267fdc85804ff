"""Replays a log at startup, and distinguishes a torn tail from corruption.

Every record's checksums, sequence number and chain are verified. An append starts only when the previous one
is durable, so a power loss can tear only the last record, leaving zeros in it. Such a *torn tail* was never
acknowledged, and is discarded. Any other damage is *corruption*, and the log does not open.

Truncating at the first bad record would be unsafe. Suppose that nodes A and B of three have committed entry
7, and a bit flips in B's copy. If B dropped the entry, B and C could elect a leader that overwrites it.

After the last intact record of a segment:

1. Only zeros follow: a clean end.
2. Later segments exist: corruption.
3. The next header is damaged: torn if its end marker is zero and no intact later record follows.
4. Only the body is damaged: torn if its end marker or an additional sector is zero, and only zeros follow.

A segment is named only after its first record is durable, so damage to that record is always corruption.

Limits: if the disk later zeros an end marker or a sector of the last record, that looks like a torn write.
The loss of whole records or segments at the end of the log is also undetectable. A flipped bit in a record is
always detected; one in the unused zeros is discarded as torn, which loses nothing.
"""

from __future__ import annotations

import contextlib
from dataclasses import dataclass
from pathlib import Path

from kvraft.raft.types import Index, Term
from kvraft.storage.errors import CorruptionError, StorageError
from kvraft.storage.interfaces import Identity, LogWrite
from kvraft.storage.log.catalog import LogCatalog
from kvraft.storage.log.contents import DECODERS, Decoders, MalformedContentsError, decode_start
from kvraft.storage.log.record import (
    ALIGNMENT_BYTES,
    FORMAT_VERSION,
    HEADER_BYTES,
    MAGIC,
    Header,
    Kind,
    intact_body,
    is_body_unfinished,
    is_chained,
    is_header_unfinished,
    parse_header,
)
from kvraft.storage.log.segment import Segment, segment_paths

_ZEROS = bytes(1 << 20)
_START_BYTES_MAX = 64 << 10
"""The bytes that `read_identity` reads to find a segment's first record."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Recovery:
    """The result of replaying a log, before any repair."""

    catalog: LogCatalog
    next_sequence: int
    chain: bytes
    """The chain hash of the last intact record."""
    last_offset: int
    """The offset of the last intact record, in the last segment."""
    end_offset: int
    """The offset of the next append."""
    torn_bytes: int
    """The distance from `end_offset` to the end of the nonzero bytes."""


def recover(directory: Path, decoders: Decoders = DECODERS) -> Recovery:
    """Replays a log that has at least one segment, without changing it. Raises CorruptionError, OSError, and
    StorageError for a newer format."""
    paths = dict(segment_paths(directory))
    assert paths, f"{directory} holds no log"
    reader, last_sequence = _Reader(min(paths), decoders), max(paths)
    for sequence, path in paths.items():
        reader.read_segment(sequence, path, is_last=sequence == last_sequence)
    return reader.result()


def read_identity(directory: Path) -> Identity | None:
    """Returns the identity in a log's first segment; None if it is missing or corrupt. Raises OSError."""
    for _, path in segment_paths(directory)[:1]:
        with path.open("rb") as file:
            data = memoryview(file.read(_START_BYTES_MAX))
        header = parse_header(data, 0)
        body = None if header is None else intact_body(header, data, 0)
        if header is not None and body is not None and header.kind == Kind.SEGMENT_START:
            with contextlib.suppress(MalformedContentsError):
                return decode_start(body[: header.length_bytes]).identity
    return None


def corruption(path: Path, offset: int, problem: str) -> CorruptionError:
    """Returns the error for a damaged record, with its location and the remedy."""
    return CorruptionError(
        f"the log is corrupt: {path}, offset {offset}: {problem}. Nothing was changed. The node cannot run "
        "because acknowledged entries may be lost. To recover them from the other nodes, while a majority "
        "is up, move this node's data directory aside (do not delete it yet), run `kvctl member reseed` "
        "for it, and start it again"
    )


class _Reader:
    """Verifies and replays the segments in order.

    Invariant: the catalog, chain, sequence number and offsets reflect exactly the records verified so far.
    """

    __slots__ = (
        "_catalog",
        "_chain",
        "_decoders",
        "_end_offset",
        "_last_offset",
        "_next_sequence",
        "_torn_bytes",
    )

    def __init__(self, first_sequence: int, decoders: Decoders) -> None:
        self._decoders = decoders
        self._next_sequence = first_sequence
        self._catalog: LogCatalog | None = None
        self._chain = b""
        self._last_offset = self._end_offset = self._torn_bytes = 0

    def result(self) -> Recovery:
        assert self._catalog is not None
        return Recovery(
            catalog=self._catalog,
            next_sequence=self._next_sequence,
            chain=self._chain,
            last_offset=self._last_offset,
            end_offset=self._end_offset,
            torn_bytes=self._torn_bytes,
        )

    @property
    def _seed(self) -> int:
        assert self._catalog is not None
        return self._catalog.seed

    def read_segment(self, sequence: int, path: Path, *, is_last: bool) -> None:
        """Replays one file. `sequence` comes from its name, and a gap means that records were lost."""
        if sequence != self._next_sequence:
            raise corruption(
                path,
                0,
                f"the previous segment ends with record {self._next_sequence - 1}{self._intact_note()}, so "
                f"records {self._next_sequence}..{sequence - 1} are missing",
            )
        data = memoryview(path.read_bytes())
        self._read_start(path, data)
        self._read_records(path, data)
        self._torn_bytes = self._check_tail(path, data, is_last=is_last)

    def _read_start(self, path: Path, data: memoryview) -> None:
        """Verifies a segment's first record. That of the oldest segment initializes the catalog, and each
        later one must agree with the replay so far."""
        header = parse_header(data, 0)
        body = None if header is None else intact_body(header, data, 0)
        if header is None or body is None:
            raise corruption(path, 0, f"the segment's first record is damaged{self._intact_note()}")
        if header.version > FORMAT_VERSION:
            raise self._newer_format(path, header)
        if header.kind != Kind.SEGMENT_START or header.sequence != self._next_sequence:
            raise corruption(
                path,
                0,
                f"record {header.sequence} of kind {header.kind} is not valid at the start of this segment",
            )
        try:
            start = self._decoders.start(body[: header.length_bytes])
        except MalformedContentsError as error:
            raise corruption(path, 0, f"its first record has unreadable contents: {error}") from error
        if start.segment_bytes != len(data):
            raise corruption(
                path, 0, f"the file has {len(data)} bytes but was created with {start.segment_bytes}"
            )
        if self._catalog is None:
            self._catalog = LogCatalog(start)
        elif start != self._catalog.start_of_next_segment(start.segment_bytes, self._chain):
            raise corruption(path, 0, f"the segment does not follow the previous one{self._intact_note()}")
        if not is_chained(header, data, 0, start.previous_chain):
            raise corruption(path, 0, "the chain hash of the first record does not match")
        self._catalog.segments.append(Segment(path, len(data)))
        self._advance(header, 0)

    def _read_records(self, path: Path, data: memoryview) -> None:
        """Replays the records up to the first checksum mismatch, which is left to `_check_tail`. No torn
        write explains an intact record that is out of sequence, so that is corruption."""
        while (offset := self._end_offset) + HEADER_BYTES <= len(data):
            header = parse_header(data, offset, self._seed)
            body = None if header is None else intact_body(header, data, offset)
            if header is None or body is None:
                break
            if header.version > FORMAT_VERSION:
                raise self._newer_format(path, header)
            if (
                header.sequence != self._next_sequence
                or header.kind != Kind.WRITE
                or not is_chained(header, data, offset, self._chain)
            ):
                raise corruption(
                    path,
                    offset,
                    f"record {header.sequence} of kind {header.kind} is intact, but is not record "
                    f"{self._next_sequence} of this log{self._intact_note()}",
                )
            try:
                write, previous_term = self._decoders.write(body[: header.length_bytes])
                self._apply(write, previous_term, offset)
            except MalformedContentsError as error:
                raise corruption(
                    path, offset, f"record {header.sequence} has unreadable contents: {error}"
                ) from error
            self._advance(header, offset)

    def _apply(self, write: LogWrite, previous_term: Term, offset: int) -> None:
        """Adds a write to the catalog, after the consistency check of AppendEntries: its entries must leave
        no gap, and the preceding entry must have `previous_term`. Raises MalformedContentsError."""
        assert self._catalog is not None
        if write.entries:
            before = Index(write.entries[0].index - 1)
            snapshot = write.installed_snapshot
            last_index = self._catalog.last_index if snapshot is None else snapshot.metadata.index
            if not (0 if snapshot is None else last_index) <= before <= last_index:
                raise MalformedContentsError(f"entry {before + 1} cannot follow entry {last_index}")
            if (
                snapshot is None
                and before >= self._catalog.base_index
                and self._catalog.term(before) != previous_term
            ):
                raise MalformedContentsError(
                    f"entry {before} has term {self._catalog.term(before)}, not {previous_term}"
                )
        self._catalog.apply(write, previous_term, offset)

    def _check_tail(self, path: Path, data: memoryview, *, is_last: bool) -> int:
        """Classifies the bytes after the last intact record by the module's rules. Returns the size of a torn
        tail, or 0. Raises CorruptionError."""
        offset = self._end_offset
        used = _used_bytes(data, offset)
        if used == offset:
            return 0
        broken = f"record {self._next_sequence} is damaged{self._intact_note()}"
        if not is_last:
            raise corruption(path, offset, f"{broken}, and later segments follow")
        header = parse_header(data, offset, self._seed)
        if header is None:
            later = _find_record(data, offset + ALIGNMENT_BYTES, self._next_sequence, self._seed)
            if later is not None:
                raise corruption(path, offset, f"{broken}, and an intact record follows at {later}")
            if not is_header_unfinished(data, offset):
                raise corruption(path, offset, f"{broken}: its header was changed")
        elif header.sequence != self._next_sequence or offset + header.size_bytes > len(data):
            raise corruption(path, offset, f"{broken}: its header does not belong here")
        elif used > offset + header.size_bytes:
            raise corruption(path, offset, f"{broken}, and something was written after it")
        elif not is_body_unfinished(header, data, offset):
            raise corruption(path, offset, f"{broken}: its body was changed")
        return used - offset

    def _advance(self, header: Header, offset: int) -> None:
        """Moves past a verified record."""
        self._next_sequence += 1
        self._chain = header.chain
        self._last_offset = offset
        self._end_offset = offset + header.size_bytes

    def _intact_note(self) -> str:
        """Returns the part of an error message that says how much of the log is intact."""
        return (
            "" if self._catalog is None else f" (everything up to entry {self._catalog.last_index} is intact)"
        )

    def _newer_format(self, path: Path, header: Header) -> StorageError:
        return StorageError(
            f"{path}: record {header.sequence} has format {header.version}, but this version supports "
            f"formats up to {FORMAT_VERSION}: start the version of kvraft that wrote it, or a newer one"
        )


def _used_bytes(data: memoryview, start: int) -> int:
    """Returns the offset after the last nonzero byte, and at least `start`."""
    raw = data.obj
    assert isinstance(raw, bytes)
    end = len(raw)
    while end > start:
        piece = min(len(_ZEROS), end - start)
        # Compares `bytes`, because a memoryview is compared byte by byte, at 0.5 s per segment.
        if not raw.startswith(_ZEROS[:piece], end - piece):
            return end - piece + len(raw[end - piece : end].rstrip(b"\0"))
        end -= piece
    return start


def _find_record(data: memoryview, start: int, sequence: int, seed: int) -> int | None:
    """Returns the offset of an intact record from `start` on whose number is at least `sequence`, or None.
    Such a record proves that the damaged one before it had been durable."""
    raw = data.obj
    assert isinstance(raw, bytes)
    offset = raw.find(MAGIC, start)
    while offset >= 0:
        header = None if offset % ALIGNMENT_BYTES else parse_header(data, offset, seed)
        if header and header.sequence >= sequence and intact_body(header, data, offset) is not None:
            return offset
        offset = raw.find(MAGIC, offset + 1)
    return None
