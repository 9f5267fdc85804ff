"""Raft logs with a checksum of what each entry did, and their replay on a bare state machine."""

from __future__ import annotations

import struct
import tarfile
import zlib
from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing
from functools import cache
from itertools import takewhile
from pathlib import Path
from typing import NamedTuple

from kvraft.api.digest import MASK, row_hash
from kvraft.machine.answers import encode_answer
from kvraft.machine.machine import Machine
from kvraft.machine.work import ENDLESS
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import EntryKind
from kvraft.storage.log.segmented_log import SegmentedLog
from kvraft.storage.state import examine_state
from tests.unit.machine.plain_state import PlainState

_HEADER = struct.Struct(">IHB4I")
_ROW = struct.Struct(">II")
_FOLLOWER_ID, _FOLLOWER_ALLOWANCE, _RESTART_ENTRIES = 99, 20, 50

Rows = Mapping[bytes, bytes]


class Entry(NamedTuple):
    """A command batch, with the arguments of `Machine.apply`."""

    data: bytes
    term: int
    level: int

    @property
    def is_initialization(self) -> bool:
        return len(self.data) <= 1 and not self.term


def initialization(level: int, previous_level: int) -> Entry:
    """Stands for a configuration that raises the feature level, which `Machine.initialize` applies."""
    return Entry(bytes((previous_level,)) if previous_level else b"", 0, level)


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


class Log(NamedTuple):
    """A recorded log."""

    rows: Rows
    """The state before the first entry. It is empty unless the log begins with a snapshot."""
    entries: list[Entry]
    outcomes: list[Outcome]

    @property
    def size_bytes(self) -> int:
        return sum(len(each.data) for each in self.entries) + sum(map(len, (*self.rows, *self.rows.values())))


class Start(NamedTuple):
    """The snapshot with which a node's log begins."""

    rows: Rows
    index: int
    level: int


EMPTY = Start({}, 0, 0)


class DigestedState(PlainState):
    """A state with the digest that a node reports."""

    def __init__(self, rows: Rows = EMPTY.rows) -> None:
        super().__init__()
        self.rows.update(rows)
        self.digest = sum(row_hash(key, row) for key, row in rows.items()) & MASK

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
        if entry.is_initialization:
            machine.initialize(entry.level, int.from_bytes(entry.data))
            yield Outcome(state.digest & 0xFFFF_FFFF, 0, 0, 0)
            continue
        machine.allowance = allowance = 2 * ENDLESS - 1  # so that it never pauses
        results = [encode_answer(each) for group in machine.apply(*entry) for each in group.answers]
        changes = [(revision, [tuple(each) for each in made]) for revision, made in machine.changes]
        checksums = (zlib.crc32(repr(each).encode()) for each in (results, changes))
        yield Outcome(state.digest & 0xFFFF_FFFF, *checksums, allowance - machine.allowance)


class FlushedState(DigestedState):
    """As with LMDB, a scan fails if a flush has ended since it began. That can happen at every pause."""

    flushes = 0

    def scan(self, *bounds, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        flushes = self.flushes
        for row in super().scan(*bounds, reverse=reverse):
            yield row
            assert self.flushes == flushes, "a scan continues after a pause"


def replay_as_follower(entries: Iterable[Entry], state: FlushedState) -> Iterator[int]:
    """Yields `Outcome.rows` on a node that discards the results, pauses often, and restarts at times. In
    every other life its disk is slow, so that it pauses at every step."""
    for position, entry in enumerate(entries):
        if position % _RESTART_ENTRIES == 0:
            machine = Machine(state)
            machine.node_id, machine.reads_slowly = _FOLLOWER_ID, position // _RESTART_ENTRIES % 2 == 0
            if machine.reads_slowly:
                machine.local_work = lambda: _FOLLOWER_ALLOWANCE
        if entry.is_initialization:
            machine.initialize(entry.level, int.from_bytes(entry.data))
        else:
            machine.allowance = _FOLLOWER_ALLOWANCE
            for _ in machine.apply(*entry):
                state.flushes += 1
                machine.allowance = _FOLLOWER_ALLOWANCE
        yield state.digest & 0xFFFF_FFFF


def start_of(data_directory: Path) -> Start:
    """Returns the state of a node that was restored and has not run yet."""
    with closing(SegmentedLog.examine(data_directory / "log")) as log:
        generation = log.recovered.installed_snapshot.generation
    with closing(examine_state(data_directory / "state", generation)) as state:
        return Start(dict(state.scan(b"", None)), state.applied.index, state.applied.configuration.level)


def of_node(data_directory: Path, start: Start = EMPTY) -> Iterator[Entry]:
    """Yields the entries in the log of a stopped node, which must be complete from `start`."""
    level = start.level
    with closing(SegmentedLog.examine(data_directory / "log")) as log:
        assert log.recovered.base_index == start.index, "the log was compacted"
        for index in range(start.index + 1, log.recovered.last_index + 1):
            (entry,) = log.entries(index, index, 1 << 30)
            if entry.kind is EntryKind.CONFIGURATION:
                previous, level = level, Configuration.decode(entry.data).level
                if level > previous:
                    yield initialization(level, previous)
            elif entry.kind is EntryKind.COMMAND:
                yield Entry(entry.data, entry.term, level)


def write(directory: Path, name: str, entries: list[Entry], rows: Rows) -> int:
    """Writes `logs/NAME`, and `states/NAME` if the log begins with rows. Returns the final digest."""
    state = DigestedState(rows)
    pairs = zip(entries, replay(entries, state), strict=True)
    files = {
        "logs": [_HEADER.pack(len(data), *rest, *outcome) + data for (data, *rest), outcome in pairs],
        "states": [_ROW.pack(len(key), len(row)) + key + row for key, row in sorted(rows.items())],
    }
    for kind, parts in files.items():
        if parts:
            (directory / kind).mkdir(exist_ok=True)
            (directory / kind / name).write_bytes(b"".join(parts))
    return state.digest


@cache
def in_archive(archive: Path) -> dict[str, Log]:
    """Returns the logs by their file names."""
    files = {}
    with tarfile.open(archive) as opened:
        for member in takewhile(lambda each: each.name != "facts.json", opened):
            if member.name.startswith(("logs/", "states/")):
                files[member.name] = opened.extractfile(member).read()
    return {
        name: Log(dict(_decode_rows(files.get(name.replace("logs/", "states/"), b""))), *_decode(data))
        for name, data in files.items()
        if name.startswith("logs/")
    }


def _decode(encoded: bytes) -> tuple[list[Entry], list[Outcome]]:
    entries, outcomes, end = [], [], 0
    while end < len(encoded):
        size, term, level, *outcome = _HEADER.unpack_from(encoded, end)
        end += _HEADER.size + size
        entries.append(Entry(encoded[end - size : end], term, level))
        outcomes.append(Outcome(*outcome))
    return entries, outcomes


def _decode_rows(encoded: bytes) -> Iterator[tuple[bytes, bytes]]:
    end = 0
    while end < len(encoded):
        key_size, row_size = _ROW.unpack_from(encoded, end)
        middle = end + _ROW.size + key_size
        end = middle + row_size
        yield encoded[middle - key_size : middle], encoded[middle:end]
