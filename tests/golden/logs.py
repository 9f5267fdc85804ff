"""Raft logs with a checksum of what each entry did, and their replay on a bare state machine."""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from kvraft.api.digest import MASK, row_hash
from kvraft.machine.answers import encode_answer
from kvraft.machine.machine import Machine
from kvraft.machine.work import ENDLESS
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import EntryKind
from kvraft.storage.log.segmented_log import SegmentedLog
from tests.unit.machine.plain_state import PlainState

_HEADER = struct.Struct(">IHB4I")


class Entry(NamedTuple):
    """A command batch, with the arguments of `Machine.apply`."""

    data: bytes
    term: int
    level: int


class Outcome(NamedTuple):
    """What applying an entry did."""

    rows: int
    """The low 32 bits of the state digest afterwards."""
    results: int
    """A checksum of the commands' results."""
    events: int
    """A checksum of the changes that watches receive."""
    work: int
    """The cost, which decides where a long list of commands is cut off."""


class DigestedState(PlainState):
    """A state with the digest that a node reports."""

    digest = 0

    def put(self, key: bytes, value: bytes, previous: bytes | None) -> None:
        super().put(key, value, previous)
        removed = 0 if previous is None else row_hash(key, previous)
        self.digest = (self.digest + row_hash(key, value) - removed) & MASK

    def delete(self, key: bytes, previous: bytes) -> None:
        super().delete(key, previous)
        self.digest = (self.digest - row_hash(key, previous)) & MASK


def replay(entries: Iterable[Entry], state: DigestedState) -> Iterator[Outcome]:
    machine = Machine(state)
    for entry in entries:
        machine.allowance = allowance = 2 * ENDLESS - 1  # so that it never pauses
        results = [encode_answer(each) for group in machine.apply(*entry) for each in group.answers]
        changes = [(revision, [tuple(each) for each in made]) for revision, made in machine.changes]
        checksums = (zlib.crc32(repr(each).encode()) for each in (results, changes))
        yield Outcome(state.digest & 0xFFFF_FFFF, *checksums, allowance - machine.allowance)


def of_node(data_directory: Path) -> Iterator[Entry]:
    """Yields the commands in the complete log of a stopped node."""
    log, level = SegmentedLog.examine(data_directory / "log"), 0
    try:
        assert log.recovered.base_index == 0, "the log was compacted"
        for index in range(1, log.recovered.last_index + 1):
            (entry,) = log.entries(index, index, 1 << 30)
            if entry.kind is EntryKind.CONFIGURATION:
                level = Configuration.decode(entry.data).level
            elif entry.kind is EntryKind.COMMAND:
                yield Entry(entry.data, entry.term, level)
    finally:
        log.close()


def encode(entries: list[Entry], state: DigestedState) -> bytes:
    """Returns the entries with their outcomes in this version."""
    pairs = zip(entries, replay(entries, state), strict=True)
    return b"".join(_HEADER.pack(len(data), *rest, *outcome) + data for (data, *rest), outcome in pairs)


def decode(encoded: bytes) -> Iterator[tuple[Entry, Outcome]]:
    end = 0
    while end < len(encoded):
        size, term, level, *outcome = _HEADER.unpack_from(encoded, end)
        end += _HEADER.size + size
        yield Entry(encoded[end - size : end], term, level), Outcome(*outcome)
