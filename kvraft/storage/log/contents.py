"""The payloads of log records. This is a disk format.

Integers are unsigned and little-endian. Each field is followed by its size in bytes.

    start of a segment  cluster id 8, node id 8, incarnation 8, seed 8, size of the segment file 8,
                        last index 8, last term 8, chain of the previous record 16, then: name,
                        configuration, hard state, flags 1 (1: installed snapshot, 4: diverged, 8: promise),
                        promise and installed snapshot if flagged
    write               flags 1 (1: installed snapshot, 2: hard state, 4: diverged, 8: promise), each if
                        flagged, then first index 8, term of the entry before it 8, count 4, the heads of all
                        entries, the data of all entries
    head of an entry    term 8, kind 1, length of the data 4
    hard state          term 8, voted for 8 (0: none)
    promise             milliseconds 4; only with lease reads, from feature level 6
    installed snapshot  index 8, term 8, generation 8, configuration
    configuration       length 4, `kvraft.raft.configuration.Configuration.encode`
    name                length 2, UTF-8
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Entry, EntryKind, HardState, Index, NodeId, SnapshotMetadata, Standing, Term
from kvraft.storage.interfaces import Identity, InstalledSnapshot, LogWrite

_START = struct.Struct("<QQQQQQQ16s")
_LENGTH = struct.Struct("<I")
_COUNT = struct.Struct("<H")
_FLAGS = struct.Struct("<B")
_HARD_STATE = struct.Struct("<QQ")
_PROMISE = struct.Struct("<I")
_SNAPSHOT = struct.Struct("<QQQ")
_ENTRIES = struct.Struct("<QQI")
_HEAD = struct.Struct("<QBI")
_HAS_SNAPSHOT = 1
_HAS_HARD_STATE = 2
_IS_DIVERGED = 4
_HAS_PROMISE = 8
_KINDS = {kind.value: kind for kind in EntryKind}
_KIND_VALUES = {kind: kind.value for kind in EntryKind}


class MalformedContentsError(Exception):
    """A payload is invalid although its checksums match."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SegmentStart:
    """The state that earlier segments established, so that they can be dropped."""

    identity: Identity
    seed: int
    """The seed of header checksums: chosen at random with the log, and never disclosed."""
    segment_bytes: int
    """The size of the file, by which recovery detects a truncated copy."""
    last_index: Index
    """The log's last index when the segment was created. Its records may overwrite earlier entries."""
    last_term: Term
    previous_chain: bytes
    hard_state: HardState
    installed_snapshot: InstalledSnapshot | None


def encode_start(start: SegmentStart) -> bytes:
    """Returns the payload of a segment's first record. Raises ValueError if the identity does not fit the
    format."""
    identity, snapshot = start.identity, start.installed_snapshot
    name = identity.cluster_name.encode()
    try:
        return b"".join(
            (
                _START.pack(
                    identity.cluster_id,
                    identity.node_id,
                    identity.incarnation,
                    start.seed,
                    start.segment_bytes,
                    start.last_index,
                    start.last_term,
                    start.previous_chain,
                ),
                _COUNT.pack(len(name)),
                name,
                _encode_configuration(identity.founders),
                _encode_hard_state(start.hard_state),
                _FLAGS.pack((0 if snapshot is None else _HAS_SNAPSHOT) | _flags_of(start.hard_state)),
                _encode_promise(start.hard_state),
                b"" if snapshot is None else _encode_snapshot(snapshot),
            )
        )
    except struct.error as error:
        raise ValueError(f"{identity} does not fit the format of the log: {error}") from error


def decode_start(contents: memoryview) -> SegmentStart:
    """The inverse of `encode_start`. Raises MalformedContentsError."""
    cursor = _Cursor(contents)
    cluster_id, node_id, incarnation, seed, segment_bytes, last_index, last_term, previous_chain = (
        cursor.unpack(_START)
    )
    (name_length,) = cursor.unpack(_COUNT)
    try:
        name = cursor.take(name_length).decode()
    except UnicodeDecodeError as error:
        raise MalformedContentsError(f"the cluster's name is not UTF-8: {error}") from error
    identity = Identity(
        cluster_id=cluster_id,
        cluster_name=name,
        node_id=node_id,
        incarnation=incarnation,
        founders=cursor.configuration(),
    )
    hard_state = cursor.hard_state()
    (flags,) = cursor.unpack(_FLAGS)
    _check_flags(flags, _HAS_SNAPSHOT | _IS_DIVERGED | _HAS_PROMISE)
    hard_state = replace(hard_state, standing=_standing(flags), promise_ms=cursor.promise(flags))
    start = SegmentStart(
        identity=identity,
        seed=seed,
        segment_bytes=segment_bytes,
        last_index=Index(last_index),
        last_term=Term(last_term),
        previous_chain=previous_chain,
        hard_state=hard_state,
        installed_snapshot=cursor.snapshot() if flags & _HAS_SNAPSHOT else None,
    )
    cursor.finish()
    return start


def encode_write(write: LogWrite, previous_term: Term) -> bytes:
    """Returns the payload of a write. `previous_term` is its prevLogTerm, or 0 without entries. Recovery
    needs it for the base term if the segment of that entry has been dropped."""
    snapshot, hard_state, entries = write.installed_snapshot, write.hard_state, write.entries
    flags = 0 if snapshot is None else _HAS_SNAPSHOT
    if hard_state is not None:
        flags |= _HAS_HARD_STATE | _flags_of(hard_state)
    parts = [_FLAGS.pack(flags)]
    if snapshot is not None:
        parts.append(_encode_snapshot(snapshot))
    if hard_state is not None:
        parts.append(_encode_hard_state(hard_state) + _encode_promise(hard_state))
    parts.append(_ENTRIES.pack(entries[0].index if entries else 0, previous_term, len(entries)))
    pack = _HEAD.pack
    parts.extend([pack(entry.term, _KIND_VALUES[entry.kind], len(entry.data)) for entry in entries])
    parts.extend([entry.data for entry in entries])
    return b"".join(parts)


def decode_write(contents: memoryview) -> tuple[LogWrite, Term]:
    """Returns the write and its `previous_term`. Raises MalformedContentsError."""
    cursor = _Cursor(contents)
    (flags,) = cursor.unpack(_FLAGS)
    known = _HAS_SNAPSHOT | _HAS_HARD_STATE
    _check_flags(flags, known | _IS_DIVERGED | _HAS_PROMISE if flags & _HAS_HARD_STATE else known)
    snapshot = cursor.snapshot() if flags & _HAS_SNAPSHOT else None
    hard_state = None
    if flags & _HAS_HARD_STATE:
        hard_state = replace(cursor.hard_state(), standing=_standing(flags), promise_ms=cursor.promise(flags))
    first_index, previous_term, count = cursor.unpack(_ENTRIES)
    heads = cursor.take(count * _HEAD.size)
    try:
        entries = tuple(
            [
                Entry(Index(index), Term(term), _KINDS[kind], cursor.take(length))
                for index, (term, kind, length) in enumerate(_HEAD.iter_unpack(heads), first_index)
            ]
        )
    except KeyError as error:
        raise MalformedContentsError(f"unknown entry kind {error}") from error
    cursor.finish()
    write = LogWrite(installed_snapshot=snapshot, hard_state=hard_state, entries=entries)
    return write, Term(previous_term)


@dataclass(frozen=True, slots=True)
class Decoders:
    """Decodes the records of one data format. Migrations supply those of earlier formats."""

    start: Callable[[memoryview], SegmentStart]
    write: Callable[[memoryview], tuple[LogWrite, Term]]


DECODERS = Decoders(decode_start, decode_write)


def _encode_configuration(configuration: Configuration) -> bytes:
    encoded = configuration.encode()
    return _LENGTH.pack(len(encoded)) + encoded


def _encode_hard_state(hard_state: HardState) -> bytes:
    return _HARD_STATE.pack(hard_state.term, hard_state.voted_for or 0)


def _flags_of(hard_state: HardState) -> int:
    """Returns the flags for the fields that the hard state's fixed 16 bytes do not include."""
    diverged = _IS_DIVERGED if hard_state.standing is Standing.DIVERGED else 0
    return diverged | (_HAS_PROMISE if hard_state.promise_ms else 0)


def _encode_promise(hard_state: HardState) -> bytes:
    """Omits a promise of 0, so that releases without lease reads can read the log."""
    return _PROMISE.pack(hard_state.promise_ms) if hard_state.promise_ms else b""


def _encode_snapshot(snapshot: InstalledSnapshot) -> bytes:
    metadata = snapshot.metadata
    head = _SNAPSHOT.pack(metadata.index, metadata.term, snapshot.generation)
    return head + _encode_configuration(metadata.configuration)


def _standing(flags: int) -> Standing:
    return Standing.DIVERGED if flags & _IS_DIVERGED else Standing.MEMBER


def _check_flags(flags: int, known: int) -> None:
    """Rejects unknown flags, which may announce fields that this version would misread."""
    if flags & ~known:
        raise MalformedContentsError(f"unknown flags {flags:#x}")


class _Cursor:
    """Reads a payload's fields in order. Raises MalformedContentsError at an invalid or missing one."""

    __slots__ = ("_contents", "_offset")

    def __init__(self, contents: memoryview) -> None:
        self._contents = contents
        self._offset = 0

    def take(self, length: int) -> bytes:
        start = self._offset
        self._offset += length
        if self._offset > len(self._contents):
            raise MalformedContentsError(f"{length} bytes expected at {start} of {len(self._contents)}")
        return bytes(self._contents[start : self._offset])

    def unpack(self, layout: struct.Struct) -> tuple[Any, ...]:
        return layout.unpack(self.take(layout.size))

    def configuration(self) -> Configuration:
        (length,) = self.unpack(_LENGTH)
        try:
            return Configuration.decode(self.take(length))
        except ValueError as error:
            raise MalformedContentsError(f"invalid configuration: {error}") from error

    def hard_state(self) -> HardState:
        term, voted_for = self.unpack(_HARD_STATE)
        return HardState(Term(term), NodeId(voted_for) if voted_for else None)

    def promise(self, flags: int) -> int:
        return int(self.unpack(_PROMISE)[0]) if flags & _HAS_PROMISE else 0

    def snapshot(self) -> InstalledSnapshot:
        index, term, generation = self.unpack(_SNAPSHOT)
        metadata = SnapshotMetadata(index=Index(index), term=Term(term), configuration=self.configuration())
        return InstalledSnapshot(metadata=metadata, generation=generation)

    def finish(self) -> None:
        """Rejects trailing bytes."""
        if self._offset != len(self._contents):
            raise MalformedContentsError(f"{len(self._contents) - self._offset} bytes too many")
